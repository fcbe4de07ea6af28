/* SPDX-License-Identifier: MIT */
/* Which Received headers are believed, and when a login counts as lost. */
#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>

#include "tools/adapters/postfix/lib/checks_text.h"
#include "tools/adapters/postfix/lib/lifetime.h"
#include "tools/adapters/postfix/lib/login_notes.h"
#include "tools/adapters/postfix/lib/records.h"
#include "tools/adapters/postfix/lib/sender.h"

/* Each line is a record, and begins with its type. The file has the queue ID NEW. A rule has
 * removed headers between the times 100 and 200. */
#define FROM "Sany@shop.example\n"
#define ENVELOPE "from:any@shop.example"
#define CLIENT(address, port, id)                                                                  \
    "Alog_ident=" id "\nAlog_client_address=" address "\nAclient_address=" address                 \
    "\nAserver_port=" port "\nM\n"
#define SMTPD(address, id)                                                                         \
    "NReceived: from pc (unknown [" address "])\nN\tby mta (Postfix) with ESMTP id " id ";\n"
#define LOGIN(name, id)                                                                            \
    "NReceived: from pc (unknown [198.51.100.9])\nN\t(Authenticated sender: " name ")\n"           \
    "N\tby mta (Postfix) with ESMTPSA id " id "\n"
#define PICKUP(uid, id) "NReceived: by mta (Postfix, from userid " uid ")\nN\tid " id "; today\n"
#define FILTERED(id) CLIENT("127.0.0.1", "10025", id) SMTPD("127.0.0.1", "NEW")
#define FORGED LOGIN("victim", "GUESS")

static int write_queue_file(const char *records) {
    const int file = memfd_create("queue file", 0);
    for (const char *at = records; *at != '\0'; at = strchr(at, '\n') + 1) {
        const int length = (int)strcspn(at + 1, "\n");
        assert_true(dprintf(file, "%c%c%.*s", *at, length, length, at + 1) > 0);
    }
    return file;
}

static struct postfix_sender expect(const char *name, enum loss loss, const char *records) {
    const int file = write_queue_file(records);
    const struct own_hops own = {geteuid(), "port:10025+uid:70120+192.0.2.7/32", {100, 200}};
    const struct postfix_sender sender = postfix_find_sender(file, "active/NEW", &own);
    (void)close(file);
    assert_string_equal(sender.name, name);
    assert_int_equal(sender.loss, loss);
    return sender;
}

static void the_header_below_an_own_hop_is_believed(void **state) {
    (void)state;
    expect("bob", LOSS_NONE, FROM FILTERED("OLD") LOGIN("bob", "OLD") FORGED);
    expect("bob", LOSS_NONE, FROM "M\n" PICKUP("70120", "NEW") LOGIN("bob", "OLD") FORGED);
}

static void no_header_below_another_client_or_user_is_believed(void **state) {
    (void)state;
    expect(ENVELOPE, LOSS_NONE, FROM FILTERED("OLD") SMTPD("192.0.2.8", "OLD") FORGED);
    expect(ENVELOPE, LOSS_NONE, FROM FILTERED("OLD") SMTPD("127.0.0.1", "OLD") FORGED);
    expect("uid:70001", LOSS_NONE, FROM "M\n" PICKUP("70001", "NEW") FORGED);
}

static void a_client_cannot_replace_its_removed_header(void **state) {
    (void)state;
    expect(ENVELOPE, LOSS_NONE,
           FROM CLIENT("192.0.2.8", "25", "NEW") SMTPD("192.0.2.7", "GUESS") FORGED);
    expect(ENVELOPE, LOSS_NONE, FROM CLIENT("192.0.2.8", "10025", "NEW") FORGED);
}

static void a_local_user_cannot_replace_its_removed_header(void **state) {
    (void)state;
    expect(ENVELOPE, LOSS_UNREADABLE, FROM "M\n" PICKUP("70002", "GUESS"));
}

static void a_login_cannot_replace_a_header_that_was_removed_before_the_filter(void **state) {
    (void)state;
    expect(ENVELOPE, LOSS_UNREADABLE, FROM FILTERED("OLD") FORGED);
    expect("", LOSS_UNREADABLE, "S\n" FILTERED("OLD"));
}

static void only_a_rule_that_changes_received_headers_counts(void **state) {
    (void)state;
    assert_true(checks_change_header("/^Received:.*with ESMTPSA/\n  IGNORE\n"));
    assert_true(checks_change_header("if /^Received:/\n/a/ WARN\n/b/ IGNORE\nendif\n"));
    assert_false(checks_change_header("if /^Received:/\n/a/ REJECT\nendif\n/^X-B:/ IGNORE\n"));
    assert_false(checks_change_header("# /^Received:/ IGNORE\n/^X-Received:/ IGNORE\n"));
    assert_false(checks_change_header("/^Received:.*spam/ REJECT\n/^User-Agent:/ IGNORE\n"));
}

static void under_a_rule_no_header_behind_a_pipe_or_proxy_is_believed(void **state) {
    (void)state;
    expect(ENVELOPE, LOSS_UNREADABLE, "T150\n" FROM "M\n" PICKUP("70120", "NEW") FORGED);
    expect(ENVELOPE, LOSS_UNREADABLE, "T150\n" FROM FILTERED("NEW") FORGED);
    expect(ENVELOPE, LOSS_UNREADABLE, "T150\n" FROM FILTERED("NEW") PICKUP("70002", "GUESS"));
}

static void under_a_rule_a_queue_id_still_proves_a_header(void **state) {
    (void)state;
    expect("bob", LOSS_NONE, "T150\n" FROM FILTERED("OLD") LOGIN("bob", "OLD"));
    expect("uid:70001", LOSS_NONE, "T150\n" FROM "M\n" PICKUP("70001", "NEW"));
}

static void mail_from_before_or_after_a_rule_keeps_its_login(void **state) {
    (void)state;
    expect("bob", LOSS_NONE, "T99\n" FROM FILTERED("NEW") LOGIN("bob", "OLD"));
    expect("bob", LOSS_NONE, "T201\n" FROM FILTERED("NEW") LOGIN("bob", "OLD"));
}

static void a_hidden_session_is_no_own_hop(void **state) {
    (void)state;
    expect(ENVELOPE, LOSS_UNREADABLE,
           FROM FILTERED("NEW") "NReceived: by mta (Postfix)\nN\tfor <a@b>; today\n" FORGED);
}

static void a_wrapped_message_has_lost_its_login(void **state) {
    (void)state;
    expect(ENVELOPE, LOSS_UNREADABLE,
           FROM "M\n" PICKUP("70120", "NEW") "NReceived: from localhost by mta\nN\n" FORGED);
}

static void a_header_without_the_name_has_lost_its_login(void **state) {
    (void)state;
    expect(ENVELOPE, LOSS_UNNAMED,
           FROM FILTERED("OLD") "NReceived: from pc (unknown [192.0.2.8])\n"
                                "N\tby mta (Postfix) with ESMTPSA id OLD\n" FORGED);
}

static void an_untrusted_filter_has_lost_the_login(void **state) {
    (void)state;
    expect(ENVELOPE, LOSS_UNTRUSTED,
           FROM CLIENT("127.0.0.1", "10027", "OLD") SMTPD("127.0.0.1", "NEW") LOGIN("bob", "OLD"));
}

static void a_notice_has_lost_nothing(void **state) {
    (void)state;
    expect(ENVELOPE, LOSS_NONE, FROM "M\nNReceived: by mta (Postfix)\nN\tid NEW; today\n");
    expect("", LOSS_NONE, "S\n" FILTERED("NEW"));
}

#define UNNAMED(id)                                                                                \
    "NReceived: from pc (unknown [192.0.2.8])\nN\tby mta (Postfix) with ESMTPSA id " id "\n"
#define NOTES_TEMPLATE "/tmp/slotshare-notes-XXXXXX"
#define NOTES WATCHER_DIRECTORY "/" LOGIN_NOTES_NAME

static int make_notes(void **state) {
    static char queue[sizeof NOTES_TEMPLATE];
    memcpy(queue, NOTES_TEMPLATE, sizeof queue);
    *state = mkdtemp(queue);
    return *state == NULL || chdir(*state) != 0 || mkdir(WATCHER_DIRECTORY, 0700) != 0 ||
           close(creat(NOTES, 0600)) != 0;
}

static int remove_notes(void **state) {
    return unlink(NOTES) != 0 || rmdir(WATCHER_DIRECTORY) != 0 || chdir("/") != 0 ||
           rmdir(*state) != 0;
}

static void a_note_names_the_login_of_just_its_message(void **state) {
    (void)state;
    const struct postfix_sender before =
        expect("bob", LOSS_NONE, FROM "Asasl_username=Bob\nM\n" UNNAMED("NEW"));
    login_notes_put(before.mark, before.name);
    expect("bob", LOSS_NONE, FROM FILTERED("NEW") UNNAMED("NEW"));
    expect(ENVELOPE, LOSS_UNNAMED, FROM FILTERED("NEW") UNNAMED("OTHER"));
    expect(ENVELOPE, LOSS_NONE, FROM FILTERED("OLD") SMTPD("192.0.2.8", "OLD") UNNAMED("NEW"));
}

static void a_note_names_a_login_that_has_said_helo(void **state) {
    (void)state;
    const struct postfix_sender before =
        expect("bob", LOSS_NONE, FROM "Asasl_username=bob\nM\n" SMTPD("192.0.2.8", "NEW"));
    login_notes_put(before.mark, before.name);

    expect("bob", LOSS_NONE, FROM FILTERED("NEW") SMTPD("192.0.2.8", "NEW"));
    expect(ENVELOPE, LOSS_NONE, FROM FILTERED("NEW") SMTPD("192.0.2.8", "OTHER"));
}

#define INTERNAL "NReceived: by mta (Postfix)\nN\tid NEW; today\n"
#define BOUNDARY(id) "NContent-Type: multipart/report;\nN\tboundary=\"" id ".1700000000/mta\"\n"
#define NOTICE(id) "S\nOany@shop.example\nRowner@far.example\nM\n" INTERNAL BOUNDARY(id)

static void a_notice_has_the_names_of_its_mail(void **state) {
    (void)state;
    login_notes_put(postfix_mark_for_notices("OLD"), "bob");

    assert_true(expect("bob", LOSS_NONE, NOTICE("OLD")).is_notice);
    assert_string_equal(expect("", LOSS_NONE, NOTICE("OTHER")).envelope, ENVELOPE);
}

static void an_author_cannot_pass_for_a_notice(void **state) {
    (void)state;
    login_notes_put(postfix_mark_for_notices("OLD"), "bob");

    assert_false(
        expect("uid:70001", LOSS_NONE, "S\nM\n" PICKUP("70001", "NEW") INTERNAL BOUNDARY("OLD"))
            .is_notice);
    assert_false(expect(ENVELOPE, LOSS_NONE, FROM "M\n" INTERNAL BOUNDARY("OLD")).is_notice);
}

#define DIRECT(address) "O" address "\nR" address "\n"
#define ALIAS(address) "O" address "\nRowner@far.example\n"
#define TO(recipients, client)                                                                     \
    FROM "Alog_client_address=" client "\n" recipients "M\n" SMTPD(client, "NEW")

static void outside_mail_to_an_alias_counts_apart(void **state) {
    (void)state;
    expect(ENVELOPE ".forwarded", LOSS_NONE, TO(ALIAS("a@b.example"), "192.0.2.8"));
    expect(ENVELOPE ".forwarded", LOSS_NONE,
           TO(DIRECT("box@b.example") ALIAS("a@b.example"), "192.0.2.8"));
    expect(ENVELOPE ".forwarded", LOSS_NONE,
           TO(ALIAS("a@b.example") ALIAS("a@c.example"), "192.0.2.8"));
    assert_string_equal(
        expect(ENVELOPE ".forwarded", LOSS_NONE, TO(ALIAS("a@b.example"), "2001:db8::8")).envelope,
        ENVELOPE);
}

static void own_mail_keeps_its_name_at_an_alias(void **state) {
    (void)state;
    expect(ENVELOPE, LOSS_NONE, TO(ALIAS("a@b.example"), "10.1.2.3"));
    expect(ENVELOPE, LOSS_NONE, TO(ALIAS("a@b.example") DIRECT("u@far.example"), "192.0.2.8"));
    expect(ENVELOPE, LOSS_NONE,
           TO("Adsn_orig_rcpt=rfc822;a@b.example\n" DIRECT("u@far.example"), "192.0.2.8"));
    expect("bob", LOSS_NONE, TO("Asasl_username=bob\n" ALIAS("a@b.example"), "192.0.2.8"));
}

#define SRS "SSRS0=ab=XY=shop.example=any@mta.example\n"

static void forwarded_mail_is_automatic(void **state) {
    (void)state;
    assert_true(expect(ENVELOPE ".forwarded", LOSS_NONE, TO(ALIAS("a@b.example"), "192.0.2.8"))
                    .is_automatic);
    assert_true(
        expect(ENVELOPE ".srs", LOSS_NONE, SRS CLIENT("10.1.2.3", "25", "NEW")).is_automatic);
    assert_true(
        expect("uid:70001", LOSS_NONE, FROM "M\n" INTERNAL PICKUP("70001", "OLD")).is_automatic);
    assert_true(expect("uid:70001", LOSS_NONE, "S\nM\n" PICKUP("70001", "NEW")).is_automatic);
}

static void no_envelope_makes_the_mail_of_a_login_automatic(void **state) {
    (void)state;
    assert_false(expect("bob", LOSS_NONE, "S\n" FILTERED("OLD") LOGIN("bob", "OLD")).is_automatic);
    assert_false(expect("bob", LOSS_NONE, SRS FILTERED("OLD") LOGIN("bob", "OLD")).is_automatic);
    assert_false(
        expect("uid:70001", LOSS_NONE, SRS "M\n" PICKUP("70001", "NEW") INTERNAL).is_automatic);
}

/* Renew a file with two times, and return those. */
static void renew(const char *records, int32_t age_s, long long times[2]) {
    struct reader in = {.fd = write_queue_file(records)};

    lifetime_renew(in.fd, age_s);
    for (int i = 0; i < 2 && records_read_next(&in); i++) {
        times[i] = strtoll(in.text + strcspn(in.text, "0123456789"), NULL, 10);
    }
    (void)close(in.fd);
}

static void a_renewal_moves_the_lifetime_and_the_warning_only_forward(void **state) {
    const time_t before = time(NULL);
    long long times[2] = {0};
    (void)state;

    renew("Acreate_time=1000000000\nW     1000000500\nM\n", 70, times);
    assert_in_range(times[0], before - 70, time(NULL) - 70);
    assert_int_equal(times[1], times[0] + 500);

    renew("Acreate_time=9000000000\nW     9000000500\nM\n", 70, times);
    assert_int_equal(times[0], 9000000000);
    renew("Acreate_time=1000000000.5\nW     1000000500\nM\n", 70, times);
    assert_true(times[0] == 1000000000 && times[1] == 1000000500);
}

#define WITH_NOTES(test) cmocka_unit_test_setup_teardown(test, make_notes, remove_notes)

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_header_below_an_own_hop_is_believed),
        cmocka_unit_test(no_header_below_another_client_or_user_is_believed),
        cmocka_unit_test(a_client_cannot_replace_its_removed_header),
        cmocka_unit_test(a_local_user_cannot_replace_its_removed_header),
        cmocka_unit_test(a_login_cannot_replace_a_header_that_was_removed_before_the_filter),
        cmocka_unit_test(only_a_rule_that_changes_received_headers_counts),
        cmocka_unit_test(under_a_rule_no_header_behind_a_pipe_or_proxy_is_believed),
        cmocka_unit_test(under_a_rule_a_queue_id_still_proves_a_header),
        cmocka_unit_test(mail_from_before_or_after_a_rule_keeps_its_login),
        cmocka_unit_test(a_hidden_session_is_no_own_hop),
        cmocka_unit_test(a_wrapped_message_has_lost_its_login),
        cmocka_unit_test(a_header_without_the_name_has_lost_its_login),
        cmocka_unit_test(an_untrusted_filter_has_lost_the_login),
        WITH_NOTES(a_note_names_the_login_of_just_its_message),
        WITH_NOTES(a_note_names_a_login_that_has_said_helo),
        WITH_NOTES(a_notice_has_the_names_of_its_mail),
        WITH_NOTES(an_author_cannot_pass_for_a_notice),
        cmocka_unit_test(forwarded_mail_is_automatic),
        cmocka_unit_test(no_envelope_makes_the_mail_of_a_login_automatic),
        cmocka_unit_test(a_renewal_moves_the_lifetime_and_the_warning_only_forward),
        cmocka_unit_test(outside_mail_to_an_alias_counts_apart),
        cmocka_unit_test(own_mail_keeps_its_name_at_an_alias),
        cmocka_unit_test(a_notice_has_lost_nothing)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
