/* SPDX-License-Identifier: MIT */
/* The rules of shm/monitor/mail/receiver_health.h, each on both sides of its edge, on a given
 * clock. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include <cmocka.h>

#include "shm/monitor/mail/receiver_health.h"

static int64_t now_s;

/* Attempt the messages 0 to count - 1 of a domain. */
static void attempt(const char *domain, int count, enum mail_outcome outcome, const char *reply) {
    for (int i = 0; i < count; i++) {
        char message[64];
        (void)snprintf(message, sizeof message, "%s%d", domain, i);
        receiver_health_note(&(struct delivery_result){.outcome = outcome,
                                                       .reply = reply,
                                                       .domain = domain,
                                                       .host = domain,
                                                       .message = message},
                             now_s);
    }
}

static void fail_at_domains(const char *prefix, int count, int64_t age_s) {
    now_s += 30;
    for (int i = 0; i < count; i++) {
        char domain[64];
        (void)snprintf(domain, sizeof domain, "%s%d", prefix, i);
        receiver_health_note(&(struct delivery_result){.outcome = MAIL_UNREACHABLE,
                                                       .domain = domain,
                                                       .age_s = age_s},
                             now_s);
    }
}

/* Count them half a minute later. */
static size_t alarms(void) {
    json_t *report = json_object();
    receiver_health_report(report, now_s + 30);
    const size_t count = json_array_size(json_object_get(report, "refusing")) +
                         (json_object_get(report, "unreachable_s") != NULL);
    json_decref(report);
    return count;
}

static int next_day(void **state) {
    (void)state;
    now_s += 86400;
    attempt("good0", 1, MAIL_ACCEPTED, NULL);
    attempt("good1", 1, MAIL_ACCEPTED, NULL);
    return (int)alarms();
}

static void dead_domains_are_no_outage(void **state) {
    (void)state;
    fail_at_domains("end-of-campaign", 50, 31);
    now_s += 3600;
    fail_at_domains("retried", 50, 1000);
    fail_at_domains("new", 4, 0);
    fail_at_domains("new", 4, 0);
    assert_int_equal(alarms(), 0);
    fail_at_domains("new", 5, 0);
    assert_int_equal(alarms(), 1);
}

static void an_outage_ends_with_a_reply_from_outside(void **state) {
    (void)state;
    fail_at_domains("good", 1, 1000);
    assert_int_equal(alarms(), 0);
    fail_at_domains("good", 2, 1000);
    attempt("127.0.0.1", 1, MAIL_ACCEPTED, NULL);
    assert_int_equal(alarms(), 1);
    attempt("other", 1, MAIL_DEFERRED, "451 later");
    assert_int_equal(alarms(), 0);
}

static void deferrals_must_last_and_be_of_many_messages(void **state) {
    (void)state;
    for (int i = 0; i < 3; i++, now_s += 600) {
        assert_int_equal(alarms(), 0);
        attempt("small", 19, MAIL_DEFERRED, "451 4.7.1 later");
        attempt("full", 30, MAIL_DEFERRED, "452 4.2.2 full");
        attempt("large", 20, MAIL_DEFERRED, "451 4.7.1 later");
    }
    assert_int_equal(alarms(), 1);
}

static void rejections_must_be_nearly_all_and_noticeable(void **state) {
    (void)state;
    for (int i = 0; i < 10; i++) {
        attempt("picky", 8, MAIL_REJECTED, "550 no");
        attempt("picky", 1, MAIL_ACCEPTED, NULL);
    }
    assert_int_equal(alarms(), 0);
    attempt("large", 100, MAIL_REJECTED, "550 no");
    attempt("large", 4, MAIL_ACCEPTED, NULL);
    assert_int_equal(alarms(), 1);
    attempt("large", 1, MAIL_ACCEPTED, NULL);
    assert_int_equal(alarms(), 0);

    attempt("minor", 20, MAIL_REJECTED, "550 no");
    attempt("good0", 1000, MAIL_ACCEPTED, NULL);
    assert_int_equal(alarms(), 0);
}

static void removed_mailboxes_count_only_if_all_mail_bounces(void **state) {
    (void)state;
    attempt("removed", 25, MAIL_REJECTED, "550 5.1.1 no such user");
    attempt("disabled", 25, MAIL_REJECTED, "550-5.2.1 disabled");
    assert_int_equal(alarms(), 1);
    attempt("good0", 150, MAIL_ACCEPTED, NULL);
    assert_int_equal(alarms(), 0);
}

static void accepted_bounces_do_not_hide_a_blocklist(void **state) {
    (void)state;
    for (char domain[] = "a"; domain[0] < 'a' + 20; domain[0]++) {
        assert_int_equal(alarms(), 0);
        attempt(domain, 1, MAIL_REJECTED, "554 5.7.1 blocked");
        attempt("ours", 1, MAIL_ACCEPTED, NULL);
    }
    attempt("good0", 1, MAIL_ACCEPTED, NULL);
    assert_int_equal(alarms(), 1);
    attempt("good1", 1, MAIL_ACCEPTED, NULL);
    assert_int_equal(alarms(), 0);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(dead_domains_are_no_outage, next_day),
        cmocka_unit_test_setup(an_outage_ends_with_a_reply_from_outside, next_day),
        cmocka_unit_test_setup(deferrals_must_last_and_be_of_many_messages, next_day),
        cmocka_unit_test_setup(rejections_must_be_nearly_all_and_noticeable, next_day),
        cmocka_unit_test_setup(removed_mailboxes_count_only_if_all_mail_bounces, next_day),
        cmocka_unit_test_setup(accepted_bounces_do_not_hide_a_blocklist, next_day),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
