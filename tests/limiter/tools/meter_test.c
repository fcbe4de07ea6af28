/* SPDX-License-Identifier: MIT */
/* The record of outcomes: its windows, its sums, and its form in a report. */
#include "shm/monitor/mail/rows.h"
#include "shm/monitor/mail/sent_meter.h"
#include "tests/kit/c/run.h"

#define MINUTE_MS INT64_C(60000)

TEST(outcomes_leave_each_window) {
    struct sent_meter meter = {0};
    sent_meter_record(&meter, MAIL_DEFERRED, "450 later\r\n", MINUTE_MS);
    assert_int_equal(sent_meter_read(&meter, 2 * MINUTE_MS - 1).minute[MAIL_DEFERRED], 1);
    assert_int_equal(sent_meter_read(&meter, 2 * MINUTE_MS).minute[MAIL_DEFERRED], 0);
    assert_int_equal(sent_meter_read(&meter, 16 * MINUTE_MS - 1).recent[MAIL_DEFERRED], 1);

    sent_meter_record(&meter, MAIL_ACCEPTED, NULL,
                      16 * MINUTE_MS); /* the same place in both rings */
    const struct mail_outcomes read = sent_meter_read(&meter, 16 * MINUTE_MS);
    assert_int_equal(mail_outcomes_attempts(read.minute), 1);
    assert_int_equal(mail_outcomes_attempts(read.recent), 1);
    assert_int_equal(mail_outcomes_attempts(read.total), 2);
    assert_string_equal(read.reply, "450 later");
}

TEST(accepted_mail_counts_for_as_long_as_refused_mail) {
    struct sent_meter meter = {0};
    sent_meter_record(&meter, MAIL_ACCEPTED, NULL, MINUTE_MS);
    struct mail_figures mail = mail_figures_of_meter(&meter, 15 * MINUTE_MS);
    assert_true(mail_figures_matter(&mail));
    mail = mail_figures_of_meter(&meter, 16 * MINUTE_MS);
    assert_false(mail_figures_matter(&mail));
}

TEST(a_sum_has_the_later_reply) {
    struct mail_outcomes sum = {.reply_at = 10, .reply = "first"};
    mail_outcomes_add(&sum, &(struct mail_outcomes){.reply_at = 30, .reply = "third"});
    mail_outcomes_add(&sum, &(struct mail_outcomes){.reply_at = 20, .reply = "second"});
    assert_string_equal(sum.reply, "third");
}

TEST(a_report_can_have_anything) {
    json_t *report = json_loads("{\"format\": 1,"
                                "\"outcomes\": {\"total\": [-1, 2, 9000000000000000000, \"x\", 7],"
                                "\"minute\": 3, \"reply\": \"a\\u001b\\nb\", \"reply_at\": 1}}",
                                0, NULL);
    struct mail_report *decoded = mail_report_decode(report);
    const struct mail_outcomes read = decoded->outcomes;
    mail_report_free(decoded);
    json_decref(report);
    assert_int_equal(mail_outcomes_attempts(read.total), 2);
    assert_int_equal(mail_outcomes_attempts(read.minute), 0);
    assert_string_equal(read.reply, "a? b");
}
