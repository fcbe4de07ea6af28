/* SPDX-License-Identifier: MIT */
/* What the credit of a deferred message pays for, under a quota of an hour. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "tools/lib/service/events.h"
#include "tools/lib/service/late_mail.h"
#include "tools/slotshare-watcher/base/charge.h"
#include "tools/slotshare-watcher/base/problems.h"
#include "tools/slotshare-watcher/base/segment.h"

enum { MINUTE_MS = 60000, HOUR_MS = 60 * MINUTE_MS, ACCOUNT = 1 };

static struct bound quota;

void problem_set(enum problem problem, const char *format, ...) {
    fail_msg("%d: %s", (int)problem, format);
}

static int begin_with_new_quota(void **state) {
    (void)state;
    quota = (struct bound){.id = quota.id + 4,
                           .unit = SLOTSHARE_UNIT_RECIPIENTS,
                           .flags = SLOTSHARE_DETAIL_BY_SENDER,
                           .admits = true,
                           .limit = 100,
                           .share = 100,
                           .window_ms = HOUR_MS};
    return 0;
}

static void pass_minutes(int64_t minutes) {
    now += minutes * MINUTE_MS;
}

static struct limits_view snapshot(void) {
    return (struct limits_view){.has_quota = true, .count = 1, .bound = {quota}};
}

static bool is_paid(unsigned recipients) {
    struct limits_view limits = snapshot();
    return charge_drop_paid_quotas(ACCOUNT, &limits, recipients) && limits.count == 0;
}

static void send_content(unsigned recipients, const char *reply) {
    const struct limits_view limits = snapshot();
    struct charge charge = charge_begin(ACCOUNT, &limits, recipients, is_paid(recipients));
    charge_end(&charge, reply);
}

static void assert_top_up(unsigned recipients, struct volume expected) {
    const struct limits_view limits = snapshot();
    const struct volume shortfall = charge_find_shortfall(ACCOUNT, &limits, recipients);
    assert_int_equal(shortfall.batches, expected.batches);
    assert_int_equal(shortfall.recipients, expected.recipients);
    charge_add_shortfall(ACCOUNT, &limits, shortfall);
}

static bool admits(unsigned recipients) {
    struct limits_view limits = snapshot();
    late_mail_add_to_view(&limits, recipients, now);
    return limits.bound[0].admits;
}

static void credit_pays_for_no_more_recipients_than_were_counted(void **state) {
    (void)state;
    send_content(50, "451");
    send_content(50, "451");
    send_content(20, "250");
    assert_true(is_paid(30));
    assert_false(is_paid(31));
}

static void credit_pays_for_no_more_messages_than_were_counted(void **state) {
    (void)state;
    quota.unit = SLOTSHARE_UNIT_MESSAGES;
    send_content(50, "451");
    send_content(20, "250");
    assert_false(is_paid(30));
}

static void parts_of_a_message_pay_only_what_its_credit_lacks(void **state) {
    (void)state;
    send_content(50, "451");
    assert_top_up(10, (struct volume){0, 0});
    send_content(10, "250");

    assert_top_up(50, (struct volume){1, 10});
    assert_true(is_paid(50));
    assert_false(is_paid(51));
}

static void more_recipients_are_no_further_message(void **state) {
    (void)state;
    quota.unit = SLOTSHARE_UNIT_MESSAGES;
    send_content(10, "451");
    assert_top_up(50, (struct volume){0, 40});
    send_content(20, "250");
    assert_false(is_paid(1));
}

static void only_a_deferral_leaves_credit(void **state) {
    (void)state;
    send_content(5, "250");
    send_content(6, "554");
    send_content(7, "");
    assert_false(is_paid(1));
}

static void credit_expires_with_its_first_count(void **state) {
    (void)state;
    send_content(50, "451");
    pass_minutes(59);
    assert_true(is_paid(50));

    send_content(50, "451");
    pass_minutes(1);
    assert_false(is_paid(50));
}

static void credit_does_not_pass_a_stop(void **state) {
    (void)state;
    send_content(50, "451");
    quota.is_closed = true;
    assert_false(is_paid(50));
}

static void credit_does_not_pay_for_another_quota(void **state) {
    (void)state;
    send_content(50, "451");
    quota.id += 2;
    assert_false(is_paid(50));
}

static void credit_pays_only_for_senders(void **state) {
    (void)state;
    quota.flags = 0;
    send_content(50, "451");
    assert_false(is_paid(50));

    quota.flags = SLOTSHARE_DETAIL_BY_SENDER;
    send_content(50, "451");
    assert_true(is_paid(50));
}

static void late_mail_keeps_its_room_for_a_whole_window(void **state) {
    (void)state;
    send_content(50, "451");
    pass_minutes(15);
    send_content(50, "250");

    pass_minutes(59);
    assert_true(admits(50));
    assert_false(admits(51));

    pass_minutes(2);
    assert_true(admits(100));
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(credit_pays_for_no_more_recipients_than_were_counted,
                               begin_with_new_quota),
        cmocka_unit_test_setup(credit_pays_for_no_more_messages_than_were_counted,
                               begin_with_new_quota),
        cmocka_unit_test_setup(parts_of_a_message_pay_only_what_its_credit_lacks,
                               begin_with_new_quota),
        cmocka_unit_test_setup(more_recipients_are_no_further_message, begin_with_new_quota),
        cmocka_unit_test_setup(only_a_deferral_leaves_credit, begin_with_new_quota),
        cmocka_unit_test_setup(credit_expires_with_its_first_count, begin_with_new_quota),
        cmocka_unit_test_setup(credit_does_not_pass_a_stop, begin_with_new_quota),
        cmocka_unit_test_setup(credit_does_not_pay_for_another_quota, begin_with_new_quota),
        cmocka_unit_test_setup(credit_pays_only_for_senders, begin_with_new_quota),
        cmocka_unit_test_setup(late_mail_keeps_its_room_for_a_whole_window, begin_with_new_quota)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
