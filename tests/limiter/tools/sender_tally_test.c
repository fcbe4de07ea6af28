/* SPDX-License-Identifier: MIT */
/* Which senders raise the alarm "rejected", from what a holder notes of their recipients.
 * Labels: quick */
#include <stdio.h>
#include <string.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "shm/monitor/mail/rows.h"
#include "shm/monitor/mail/sender_tally.h"
#include "tests/kit/c/run.h"

static int64_t now_s;

/* Begin after all earlier counts have expired. */
static struct sender_mail begin(const char *sender) {
    now_s += DAY_S;
    sender_tally_set_waiting(sender, 0, now_s);
    return (struct sender_mail){.sender = sender};
}

static void bounce(const struct sender_mail *mail, enum fate fate, int count) {
    static int number;

    for (int i = 0; i < count; i++) {
        char recipient[32];
        (void)snprintf(recipient, sizeof recipient, "u%d@far.example", number++);
        sender_tally_note_bounce(mail, recipient, fate, now_s);
    }
}

static struct sender_figures figures_of(const char *sender) {
    struct sender_figures figures = {.name = ""};
    struct mail_report *report = mail_report_create("test");

    sender_tally_report(NULL, report, now_s);
    for (size_t i = 0; i < report->senders; i++) {
        if (strcmp(report->sender[i].name, sender) == 0) {
            figures = report->sender[i];
        }
    }
    mail_report_free(report);
    return figures;
}

static bool has_alarm(const struct sender_mail *mail) {
    const struct sender_figures figures = figures_of(mail->sender);

    return sender_figures_mostly_unknown(&figures);
}

TEST(the_alarm_needs_twenty_unknown_recipients_and_more_than_half) {
    const struct sender_mail mail = begin("eve");
    bounce(&mail, FATE_NO_MAILBOX, 19);
    assert_false(has_alarm(&mail));
    bounce(&mail, FATE_NO_MAILBOX, 1);
    assert_true(has_alarm(&mail));

    sender_tally_note(&mail, FATE_ACCEPTED, 19, now_s);
    assert_true(has_alarm(&mail));
    sender_tally_note(&mail, FATE_ACCEPTED, 1, now_s);
    assert_false(has_alarm(&mail));
}

TEST(the_alarm_ends_within_an_hour) {
    const struct sender_mail mail = begin("eve");
    bounce(&mail, FATE_NO_DOMAIN, 50);

    now_s += 44 * (int64_t)MINUTE_S;
    assert_true(has_alarm(&mail));
    now_s += 16 * (int64_t)MINUTE_S;
    assert_false(has_alarm(&mail));
}

TEST(a_receiver_that_blocks_or_greylists_leaves_a_newsletter_alone) {
    struct sender_mail mail = begin("news");
    bounce(&mail, FATE_NO_DOMAIN, 100);
    bounce(&mail, FATE_REJECTED, 900);
    now_s += MINUTE_S;
    assert_false(has_alarm(&mail));

    mail = begin("news");
    bounce(&mail, FATE_NO_MAILBOX, 100);
    sender_tally_note(&mail, FATE_DEFERRED, 900, now_s);
    assert_false(has_alarm(&mail));
}

TEST(recipients_that_wait_count_for_their_sender) {
    struct sender_mail mail = begin("news"); /* one receiver rejects, and the other hangs */
    bounce(&mail, FATE_NO_MAILBOX, 20);
    sender_tally_set_waiting(mail.sender, 180, now_s);
    assert_false(has_alarm(&mail));
    sender_tally_set_waiting(mail.sender, 0, now_s);
    assert_true(has_alarm(&mail));

    mail = begin("news");
    sender_tally_note(&mail, FATE_TRIED, 40, now_s);
    bounce(&mail, FATE_NO_MAILBOX, 20);
    assert_false(has_alarm(&mail));
    bounce(&mail, FATE_NO_MAILBOX, 1);
    assert_true(has_alarm(&mail));
}

TEST(an_endless_queue_hides_no_spammer) {
    const struct sender_mail mail = begin("eve");
    sender_tally_note(&mail, FATE_TRIED, 20000, now_s);
    bounce(&mail, FATE_NO_MAILBOX, 200);
    assert_false(has_alarm(&mail));
    bounce(&mail, FATE_NO_MAILBOX, 1);
    assert_true(has_alarm(&mail));
}

TEST(a_few_deferrals_hide_no_list_of_dead_domains) {
    const struct sender_mail mail = begin("eve");
    sender_tally_note(&mail, FATE_TRIED, 100, now_s);
    bounce(&mail, FATE_NO_DOMAIN, 80);
    sender_tally_note(&mail, FATE_DEFERRED, 10, now_s);
    sender_tally_note(&mail, FATE_ACCEPTED, 10, now_s);
    assert_true(has_alarm(&mail));
}

TEST(greylisting_hides_no_spammer) {
    const struct sender_mail mail = begin("eve");
    sender_tally_note(&mail, FATE_DEFERRED, 100, now_s);
    bounce(&mail, FATE_NO_MAILBOX, 85);
    sender_tally_note(&mail, FATE_ACCEPTED, 15, now_s);
    assert_true(has_alarm(&mail));
}

static bool has_alarm_at_its_limit(const struct sender_mail *mail) {
    struct sender_figures figures = figures_of(mail->sender);

    figures.room = 0;
    return sender_figures_mostly_unknown(&figures);
}

TEST(dead_domains_that_overtake_the_other_mail_raise_no_alarm) {
    struct sender_mail mail = begin("news");
    bounce(&mail, FATE_NO_DOMAIN, 1000);
    sender_tally_set_waiting(mail.sender, 9000, now_s);
    assert_false(has_alarm(&mail));

    mail = begin("news"); /* they have used its quota, and the others come again and again */
    bounce(&mail, FATE_NO_DOMAIN, 200);
    sender_tally_set_waiting(mail.sender, 3800, now_s);
    for (int attempt = 0; attempt < 20; attempt++) {
        sender_tally_note_held_bounce(&mail, "first@gone.example", 200, now_s);
    }
    assert_false(has_alarm_at_its_limit(&mail));
}

TEST(mail_that_its_own_limit_holds_hides_no_spammer) {
    struct sender_mail mail = begin("eve");
    bounce(&mail, FATE_NO_MAILBOX, 25);
    sender_tally_note(&mail, FATE_ACCEPTED, 5, now_s);
    sender_tally_set_waiting(mail.sender, 20000, now_s);
    assert_true(has_alarm_at_its_limit(&mail));

    mail = begin("eve");
    bounce(&mail, FATE_NO_DOMAIN, 170);
    sender_tally_note(&mail, FATE_ACCEPTED, 30, now_s);
    sender_tally_note_held_bounce(&mail, "first@gone.example", 1700, now_s);
    sender_tally_set_waiting(mail.sender, 2000, now_s);
    assert_true(has_alarm_at_its_limit(&mail));
}

TEST(forwarded_mail_and_a_repeated_typo_are_rejected_but_no_evidence) {
    struct sender_mail mail = begin("form");
    for (int i = 0; i < 100; i++) {
        sender_tally_note_bounce(&mail, "inof@far.example", FATE_NO_MAILBOX, now_s);
    }
    mail.is_automatic = true;
    bounce(&mail, FATE_NO_MAILBOX, 100);

    const struct sender_figures figures = figures_of("form");
    assert_int_equal(sender_figures_unknown(&figures), 1);
    assert_int_equal(sender_figures_bounced(&figures), 200);
}

TEST(mail_that_a_pause_has_held_raises_no_alarm_after_it) {
    struct sender_mail mail = begin("eve"); /* paused before its first bounce */
    sender_tally_note_paused(mail.sender, now_s);
    now_s += MINUTE_S;
    mail.age_s = 2 * (int64_t)MINUTE_S;
    bounce(&mail, FATE_NO_MAILBOX, 100);
    assert_false(has_alarm(&mail));

    mail.age_s = 1;
    bounce(&mail, FATE_NO_MAILBOX, 20);
    assert_true(has_alarm(&mail));
}

TEST(accepted_spam_from_before_a_pause_hides_no_second_hack) {
    struct sender_mail mail = begin("eve");
    sender_tally_note(&mail, FATE_ACCEPTED, 60, now_s);
    sender_tally_note_paused(mail.sender, now_s);
    now_s += MINUTE_S;
    mail.age_s = 2 * (int64_t)MINUTE_S;
    sender_tally_note(&mail, FATE_ACCEPTED, 40, now_s);

    mail.age_s = 1;
    bounce(&mail, FATE_NO_MAILBOX, 20);
    const struct sender_figures figures = figures_of("eve");
    assert_true(sender_figures_mostly_unknown(&figures));
    assert_int_equal(sender_figures_accepted(&figures), 100);
}

TEST(a_newsletter_after_a_pause_has_its_waiting_recipients) {
    struct sender_mail mail = begin("news");
    sender_tally_note(&mail, FATE_ACCEPTED, 300, now_s);
    sender_tally_note_paused(mail.sender, now_s);
    now_s += MINUTE_S;

    sender_tally_note(&mail, FATE_TRIED, 250, now_s);
    bounce(&mail, FATE_NO_DOMAIN, 25);
    assert_false(has_alarm(&mail));
}

TEST(a_hundred_thousand_senders_displace_no_spammer) {
    const struct sender_mail mail = begin("eve");
    bounce(&mail, FATE_NO_MAILBOX, 25);

    for (int i = 0; i < 100000; i++) {
        char name[32];
        (void)snprintf(name, sizeof name, "customer%d", i);
        sender_tally_note(&(struct sender_mail){.sender = name}, FATE_ACCEPTED, 3, now_s);
        if (i % 1000 == 0) {
            now_s += 2;
            assert_true(has_alarm(&mail));
        }
    }
}

TEST(only_an_unknown_recipient_is_evidence) {
    static const char *const unknown[] = {
        "550 5.1.1 <sender.block@far.example>: Recipient address rejected: User unknown",
        "550-5.1.1 The email account that you tried to reach does not exist.\r\n550 5.1.1 Please",
        "550 5.5.0 Requested action not taken: mailbox unavailable (S2017062302).",
        "550 5.4.1 Recipient address rejected: Access denied.",
        "554 delivery error: dd This user doesn't have a yahoo.com account (a@yahoo.com)",
        "553 sorry, no mailbox here by that name. (#5.1.1)",
        "550 5.1.2 <a@gone.example>: Recipient address rejected: Domain not found",
        "550 Unrouteable address",
        "550 No Such User Here",
    };
    static const char *const other[] = {
        "450 4.1.1 <a@far.example>: Recipient address rejected: User unknown",
        "550 5.7.1 Service unavailable; client host [192.0.2.1] blocked",
        "554 5.7.1 <a@far.example>: Recipient address rejected: Access denied",
        "550 5.1.1 <a@shop.example>: Sender address rejected: User unknown",
        "550-Unrouteable address\r\n550 Sender verify failed",
        "550 Requested action not taken: mailbox unavailable. Your IP is on a blocklist",
        "552 5.1.1 Recipient overquota",
        "552 5.2.2 Mailbox full",
        "550 5.7.1 <no.such.user@far.example>: refused",
        "",
    };

    for (size_t i = 0; i < ARRAY_SIZE(unknown); i++) {
        assert_int_equal(sender_tally_fate_of_reply(unknown[i]), FATE_NO_MAILBOX);
    }
    for (size_t i = 0; i < ARRAY_SIZE(other); i++) {
        assert_int_equal(sender_tally_fate_of_reply(other[i]), FATE_REJECTED);
    }
}
