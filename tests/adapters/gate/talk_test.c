/* SPDX-License-Identifier: MIT */
/* The gate follows a conversation, however its bytes are divided. */
#include <string.h>

#include "tests/kit/c/run.h"
#include "tools/adapters/gate/flows/smtp_tracker.h"

static struct smtp_tracker talk;
static int reports;

static void report(void *arg, const char *line) {
    (void)arg;
    assert_non_null(strchr("45", line[0]));
    reports++;
}

/* Follow the parts of a script, between which is '|', in pieces of this size. The receiver begins,
 * and the sides take turns. After a leading '~', the tracker joins in the middle. */
static void play(const char *script, size_t piece) {
    talk = (struct smtp_tracker){0};
    reports = 0;
    (*script == '~' ? smtp_tracker_begin_mid_session : smtp_tracker_begin)(&talk);
    script += *script == '~';
    for (bool receives = true; *script != '\0';) {
        const size_t left = strcspn(script, "|");
        size_t size = left < piece ? left : piece;
        if (size == 0) {
            receives = !receives;
            size = 1;
        } else if (receives) {
            smtp_tracker_on_reply(&talk, script, size, report, NULL);
        } else {
            size = smtp_tracker_on_command(&talk, script, size);
        }
        script += size;
    }
}

#define HELLO "220 mx\r\n|EHLO me\r\n|250-mx\r\n250 PIPELINING\r\n|"
#define DATA HELLO "MAIL FROM:<>\r\nRCPT TO:<a>\r\nDATA\r\n|250 Ok\r\n250 Ok\r\n354 Go\r\n|"

TEST(phases) {
    static const struct {
        const char *script;
        enum smtp_phase phase;
        bool can_move;
        int messages, reports;
    } cases[] = {
        {"220-mx\r\n", SMTP_BUSY, false, 0, 0},
        {"421-too\r\n421 many\r\n", SMTP_IDLE, true, 0, 2},
        {HELLO, SMTP_IDLE, true, 0, 0},
        {HELLO "mail FROM:<>\r\n|250 Ok\r\n", SMTP_IN_MAIL, false, 1, 0},
        {HELLO "MAIL FROM:<>\r\n|450 No\r\n|RSET\r\n|250 Ok\r\n", SMTP_IDLE, true, 1, 1},
        {HELLO "NO", SMTP_IN_MAIL, false, 0, 0},
        {DATA "MAIL is a word\r\n..\r\n", SMTP_BUSY, false, 1, 0},
        {DATA "a.\r\n.b\r\n\r\nc.\r\n|451 Early\r\n", SMTP_UNKNOWN, false, 1, 1},
        {DATA "a.\r\n.b\r\n\r\nc.\r\n.\r\n|250 Ok\r\n", SMTP_IDLE, true, 1, 0},
        {DATA "text\r\n.\r\n", SMTP_BUSY, false, 1, 0},
        {DATA "text\r\n.\r\n|250 Ok\r\n", SMTP_IDLE, true, 1, 0},
        {DATA "text\r\n.\r\nMAIL FROM:<>\r\n|250 Ok\r\n", SMTP_BUSY, false, 2, 0},
        {DATA "text\n.\n", SMTP_BUSY, false, 1, 0},
        {DATA "text\n.\n|250 Ok\n|MAIL FROM:<>\n|250 Ok\n", SMTP_IN_MAIL, false, 2, 0},
        {DATA "text\n.\nMAIL is a word\r\n.\r\n|250 Ok\r\n", SMTP_IDLE, true, 1, 0},
        {HELLO "DATA\n|354 Go\n|text\n.\nMAIL FROM:<>\n|250 Ok\n", SMTP_BUSY, false, 1, 0},
        {"|DATA\r\nMail\r\n|220 mx\r\n|Mail\r\n|354 Go\r\n|Mail\r\n", SMTP_BUSY, false, 0, 0},
        {HELLO "DATA\r\nMail\r\n.\r\n|354 Go\r\n|MAIL FROM:<>\r\n", SMTP_BUSY, false, 1, 0},
        {HELLO "RCPT TO:<a>\r\nDATA\r\n|550 No\r\n554 No\r\n|MAIL FROM:<>\r\n", SMTP_BUSY, false, 1,
         2},
        {HELLO "AUTH LOGIN\r\n|334 x\r\n|bDAt\r\n|334 x\r\n|MAil\r\n|235 Ok\r\n", SMTP_IDLE, false,
         0, 0},
        {HELLO "AUTH PLAIN eA==\r\n|235 Ok\r\n", SMTP_IDLE, false, 0, 0},
        {HELLO "STARTTLS\r\n|454 No\r\n", SMTP_IDLE, false, 0, 1},
        {HELLO "STARTTLS\r\n|220 Go\r\n|MAIL\n|421 x\n", SMTP_UNKNOWN, false, 0, 0},
        {"|\x16\x03|421 x\n|x", SMTP_BUSY, false, 0, 0},
        {HELLO "BDAT 5 LAST\r\nMAIL\n|451 No\r\n", SMTP_UNKNOWN, false, 0, 1},
        {HELLO "|250 unasked\r\n", SMTP_UNKNOWN, false, 0, 0},
    };
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        for (size_t piece = 1; piece <= strlen(cases[i].script); piece++) {
            play(cases[i].script, piece);
            assert_int_equal(smtp_phase(&talk), cases[i].phase);
            assert_int_equal(smtp_tracker_can_reconnect(&talk), cases[i].can_move);
            assert_int_equal(talk.messages, cases[i].messages);
            assert_int_equal(reports, cases[i].reports);
        }
    }
}

TEST(only_a_reply_shows_that_a_line_was_a_command) {
    static const struct {
        const char *script;
        enum smtp_step missed;
        bool in_data, is_lost;
    } cases[] = {
        {"~|MAIL FROM:<>\r\n", STEP_NONE, false, false},
        {"~|MAIL FROM:<>\r\n|rest of a line\r\n", STEP_NONE, false, false},
        {"~|MAIL FROM:<>\r\n|250 Ok\r\n", STEP_MAIL, false, false},
        {"~|MAIL FROM:<>\r\nDATA\r\nBDAT 5\r\n.\r\n|250 Ok\r\n", STEP_NONE, false, false},
        {"~|text\r\n.\r\nMAIL FROM:<>\r\n|250 Ok\r\n", STEP_MAIL, false, false},
        {"~|Mailing\r\nData are\r\n|250 The end of a chunk\r\n", STEP_NONE, false, false},
        {"~|DATA\r\n|354 Go\r\n", STEP_TEXT, true, false},
        {"~354 Go\r\n", STEP_NONE, true, false},
        {"~|BDAT 99\r\n|250 Ok\r\n", STEP_NONE, false, true},
        {"~|STARTTLS\r\n|220 Go\r\n", STEP_NONE, false, true},
    };
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        for (size_t piece = 1; piece <= strlen(cases[i].script); piece++) {
            play(cases[i].script, piece);
            assert_int_equal(smtp_tracker_missed_step(&talk), cases[i].missed);
            assert_int_equal(talk.in_data, cases[i].in_data);
            assert_int_equal(talk.is_lost, cases[i].is_lost);
        }
    }
}

TEST(stops_before_the_next_message) {
    static const char both[] = ".\r\nMAIL FROM:<>\r\n";
    play(DATA, SIZE_MAX);
    assert_int_equal(smtp_tracker_on_command(&talk, both, strlen(both)), 3);
    assert_int_equal(smtp_tracker_classify_command(&talk, both + 3, strlen(both + 3)), STEP_MAIL);
    assert_string_equal(talk.hello.text, "EHLO me\r\n");
}

TEST(stops_when_all_recipients_are_known) {
    static const char all[] = "MAIL FROM:<>\r\nRCPT TO:<a>\r\nrcpt TO:<b>\r\nDATA\r\n";
    play(DATA "RCPT is a word\r\n.\r\n|250 Ok\r\n", SIZE_MAX);
    assert_int_equal(talk.recipients, 1);
    const char *rest = all + smtp_tracker_on_command(&talk, all, strlen(all));
    assert_string_equal(rest, "DATA\r\n");
    assert_int_equal(smtp_tracker_classify_command(&talk, rest, strlen(rest)), STEP_TEXT);
    assert_int_equal(talk.recipients, 2);
    play("", 1);
    assert_int_equal(smtp_tracker_classify_command(&talk, "\x16\x03\x01\x02", 4), STEP_TEXT);
}

TEST(a_hello_that_is_too_long_is_not_repeated) {
    char script[2048] = "220 mx\r\n|EHLO ";
    memset(script + strlen(script), 'x', 1000);
    memcpy(script + strlen(script), "\r\n|250 Ok\r\n", sizeof "\r\n|250 Ok\r\n");
    play(script, 100);
    assert_int_equal(smtp_phase(&talk), SMTP_IDLE);
    assert_false(smtp_tracker_can_reconnect(&talk));
}
