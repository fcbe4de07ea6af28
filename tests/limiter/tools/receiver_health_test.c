/* SPDX-License-Identifier: MIT */
/* The rules of shm/monitor/mail/receiver_health.h, each on both sides of its edge, on a given
 * clock. */
#include <ftw.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>
#include <slotshare/stat.h>

#include "shm/monitor/mail/receiver_health.h"
#include "shm/monitor/mail/rows.h"

static int64_t now_s;
static slotshare *handle;
static char folder[] = "/tmp/slotshare-health-XXXXXX";
static struct delivery_result usual; /* what the attempts of a test have in common */
static struct mail_report report;

/* NOLINTBEGIN(bugprone-reserved-identifier): a name of the linker's --wrap */
uint64_t __wrap_clock_boot(void);
uint64_t __wrap_clock_boot(void) {
    return (uint64_t)(now_s + 1) * 1000;
}
/* NOLINTEND(bugprone-reserved-identifier) */

static void write_limits(int of_large) {
    FILE *file = fopen("limits.ini", "we");
    assert_non_null(file);
    fprintf(file,
            "[node]\ncounters = 64\nslots = 64\nowners = 8\n"
            "[limit \"each\"]\ncount_per = domain\nconnections = 9\n"
            "[limit \"large\"]\ndomains = large hosted\nconnections = %d\nmessage_rate = 9/s\n",
            of_large);
    assert_int_equal(fclose(file), 0);
}

static int open_segment(void **state) {
    (void)state;
    assert_non_null(mkdtemp(folder));
    assert_int_equal(chdir(folder), 0);
    write_limits(5);
    const struct slotshare_options options = {
        .size = sizeof options, .directory = folder, .config = "limits.ini"};
    return slotshare_open(&handle, "health", &options);
}

static int remove_entry(const char *path, const struct stat *file, int type, struct FTW *place) {
    (void)file, (void)type, (void)place;
    return remove(path);
}

static int remove_segment(void **state) {
    (void)state;
    slotshare_close(handle);
    return nftw(folder, remove_entry, 2, FTW_DEPTH | FTW_PHYS);
}

/* Attempt the messages 0 to count - 1 of a domain. */
static void attempt(const char *domain, int count, enum mail_outcome outcome, const char *reply) {
    for (int i = 0; i < count; i++) {
        char message[64];
        (void)snprintf(message, sizeof message, "%s%d", domain, i);
        receiver_health_note(handle,
                             &(struct delivery_result){.outcome = outcome,
                                                       .reply = reply,
                                                       .to = {NULL, domain, domain},
                                                       .is_relay = usual.is_relay,
                                                       .is_filter = usual.is_filter,
                                                       .is_of_worker = usual.is_of_worker,
                                                       .is_bounce = usual.is_bounce,
                                                       .sender = usual.sender,
                                                       .message = message},
                             now_s);
    }
}

static void fail_at_domains(const char *prefix, int count, int64_t age_s) {
    now_s += 30;
    for (int i = 0; i < count; i++) {
        char domain[64];
        (void)snprintf(domain, sizeof domain, "%s%d", prefix, i);
        receiver_health_note(handle,
                             &(struct delivery_result){
                                 .outcome = MAIL_UNREACHABLE, .to.domain = domain, .age_s = age_s},
                             now_s);
    }
}

/* Count them half a minute later. */
static size_t alarms(void) {
    report = (struct mail_report){0};
    receiver_health_report(handle, &report, now_s + 30);
    return report.failings + (report.unreachable_s > 0);
}

static int next_day(void **state) {
    (void)state;
    now_s += 86400;
    usual = (struct delivery_result){0};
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

static void four_different_messages_must_fail_under_a_limit(void **state) {
    (void)state;
    attempt("large", 3, MAIL_REJECTED, "554 5.7.1 no");
    attempt("large", 3, MAIL_REJECTED, "554 5.7.1 no");
    assert_int_equal(alarms(), 0);
    attempt("hosted", 1, MAIL_REJECTED, "554 5.7.1 no");
    assert_int_equal(alarms(), 1);
    assert_string_equal(report.failing[0].name, "limit:large");
}

static void an_accepted_message_ends_the_alarm(void **state) {
    (void)state;
    attempt("large", 5, MAIL_REJECTED, "554 5.7.1 no");
    assert_int_equal(alarms(), 1);
    attempt("hosted", 1, MAIL_ACCEPTED, NULL);
    now_s += 900;
    assert_int_equal(alarms(), 0);
}

static void nothing_must_be_accepted_for_two_minutes(void **state) {
    (void)state;
    attempt("large", 1, MAIL_ACCEPTED, NULL);
    attempt("large", 50, MAIL_REJECTED, "554 5.7.1 no");
    now_s += 89;
    assert_int_equal(alarms(), 0);
    now_s += 1;
    assert_int_equal(alarms(), 1);
}

static void deferrals_must_last_fifteen_minutes(void **state) {
    (void)state;
    attempt("large", 50, MAIL_DEFERRED, "451 4.7.1 later");
    attempt("large", 3, MAIL_DEFERRED, NULL);
    now_s += 869;
    assert_int_equal(alarms(), 0);
    now_s += 1;
    assert_int_equal(alarms(), 1);
}

static void a_session_without_a_reply_is_a_failure(void **state) {
    (void)state;
    usual.is_relay = true;
    attempt("relay", 5, MAIL_DEFERRED, NULL);
    assert_int_equal(alarms(), 1);
    assert_string_equal(report.failing[0].name, "relay");
}

static void ten_messages_an_hour_show_a_wrong_password(void **state) {
    (void)state;
    usual.is_relay = true;
    for (int queued = 1; queued <= 4; queued++) {
        now_s += 360;
        assert_int_equal(alarms(), 0);
        attempt("relay", queued, MAIL_DEFERRED, "535 5.7.8 no");
    }
    assert_int_equal(alarms(), 1);
}

static void three_attempts_show_that_the_relay_is_down(void **state) {
    (void)state;
    usual.is_relay = true;
    for (int i = 0; i < 3; i++) {
        assert_int_equal(alarms(), 0);
        attempt("relay", 1, MAIL_UNREACHABLE, NULL);
    }
    assert_int_equal(alarms(), 1);
    receiver_health_forget_relay();
    assert_int_equal(alarms(), 0);
}

static void an_unknown_sender_is_no_reply_about_a_mailbox(void **state) {
    (void)state;
    attempt("large", 5, MAIL_REJECTED, "550 5.1.0 <a>: Sender address rejected: User unknown");
    assert_int_equal(alarms(), 1);
}

static void a_parked_domain_is_no_content_filter(void **state) {
    (void)state;
    attempt("localhost", 9, MAIL_UNREACHABLE, NULL);
    assert_int_equal(alarms(), 0);
}

static void a_route_that_works_hides_no_other(void **state) {
    (void)state;
    attempt("large", 5, MAIL_UNREACHABLE, NULL);
    attempt("internal", 9, MAIL_ACCEPTED, NULL);
    assert_int_equal(alarms(), 1);
    assert_true(report.failing[0].is_unreachable);
}

static void replies_about_a_mailbox_never_count(void **state) {
    (void)state;
    attempt("large", 9, MAIL_REJECTED, "550-5.1.1 gone");
    attempt("large", 9, MAIL_REJECTED, "550 User unknown");
    attempt("large", 9, MAIL_REJECTED, "550 Unknown user");
    attempt("large", 9, MAIL_REJECTED, "550 5.4.1 Recipient address rejected: Access denied.");
    attempt("large", 9, MAIL_REJECTED, "552 5.3.4 Message too big");
    attempt("large", 9, MAIL_REJECTED, "552 Message size exceeds maximum permitted");
    attempt("large", 9, MAIL_DEFERRED, "452 4.2.2 full");
    now_s += 900;
    assert_int_equal(alarms(), 0);
}

static void refused_notices_never_count(void **state) {
    (void)state;
    const uid_t own = getuid() != 0 ? getuid() : 4242;
    char sender[32];
    (void)snprintf(sender, sizeof sender, "uid:%u/slotshare", own);
    usual.sender = sender;

    assert_int_equal(seteuid(own), 0);
    attempt("large", 9, MAIL_REJECTED, "554 5.7.1 no");
    const size_t after_notices = alarms();
    usual.sender = "uid:4243";
    attempt("large", 9, MAIL_REJECTED, "554 5.7.1 no");
    assert_int_equal(seteuid(getuid()), 0);

    assert_int_equal(after_notices, 0);
    assert_int_equal(alarms(), 1);
}

static void refused_bounces_never_count(void **state) {
    (void)state;
    usual.is_bounce = true;
    attempt("large", 9, MAIL_REJECTED, "554 5.7.1 no");
    assert_int_equal(alarms(), 0);
}

static void a_domain_without_a_limit_needs_a_hundred_messages(void **state) {
    (void)state;
    attempt("closed", 99, MAIL_REJECTED, "554 5.7.1 no");
    now_s += 900;
    assert_int_equal(alarms(), 0);
    attempt("closed", 100, MAIL_REJECTED, "554 5.7.1 no");
    assert_int_equal(alarms(), 1);
}

static void accepted_bounces_do_not_hide_a_blocklist(void **state) {
    (void)state;
    now_s += 120;
    for (char domain[] = "a"; domain[0] < 'a' + 4; domain[0]++) {
        assert_int_equal(alarms(), 0);
        usual.is_bounce = false;
        attempt(domain, 1, MAIL_REJECTED, "554 5.7.1 blocked");
        usual.is_bounce = true;
        attempt("ours", 1, MAIL_ACCEPTED, NULL);
    }
    assert_int_equal(alarms(), 1);
}

static void a_pause_ends_the_alarm(void **state) {
    (void)state;
    attempt("large", 5, MAIL_REJECTED, "554 5.7.1 no");
    assert_int_equal(alarms(), 1);
    for (int limit = 0; limit <= 5; limit += 5) {
        write_limits(limit);
        assert_int_equal(slotshare_reload(handle, "limits.ini", NULL, 0), SLOTSHARE_OK);
        assert_int_equal(alarms(), 0);
    }
}

static void a_worker_can_fail_at_this_host(void **state) {
    (void)state;
    usual.is_of_worker = true;
    attempt("localhost", 100, MAIL_REJECTED, "535 5.7.8 no");
    assert_int_equal(alarms(), 1);
}

static void many_failing_receivers_are_all_listed(void **state) {
    (void)state;
    for (char domain[] = "m"; domain[0] < 'm' + 8; domain[0]++) {
        attempt(domain, 100, MAIL_DEFERRED, "451 4.7.1 later");
    }
    now_s += 900;
    assert_int_equal(alarms(), 8);
}

static void an_unqualified_name_counts_unless_it_is_the_recipient(void **state) {
    (void)state;
    attempt("large", 5, MAIL_REJECTED,
            "504 5.5.2 <x@web1>: Recipient address rejected: need fully-qualified address");
    assert_int_equal(alarms(), 0);
    attempt("large", 5, MAIL_REJECTED,
            "504 5.5.2 <web1>: Helo command rejected: need fully-qualified hostname");
    assert_int_equal(alarms(), 1);
}

static void removing_the_filter_ends_its_alarm(void **state) {
    (void)state;
    usual.is_filter = true;
    attempt("filter", 5, MAIL_DEFERRED, NULL);
    receiver_health_forget_relay();
    assert_int_equal(alarms(), 1);
    receiver_health_forget_filter();
    assert_int_equal(alarms(), 0);
}

static void a_relay_whose_probe_bounces_is_failing_and_not_stuck(void **state) {
    (void)state;
    const char *reply = "550 5.4.5 Daily user sending limit exceeded.";
    struct slotshare_connection to = {NULL, "quota", "quota"};
    usual.is_relay = true;
    for (int bounced = 1, pause_s = 15; bounced <= 4; bounced++, pause_s *= 4) {
        slotshare_slot slot;
        now_s += pause_s + 1;
        assert_int_equal(alarms(), 0);
        assert_int_equal(slotshare_acquire_for(handle, &to, 1, &slot, 0, -1), SLOTSHARE_OK);
        assert_true(slotshare_report(handle, slot, reply) >= 0);
        assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
        attempt("quota", bounced, MAIL_REJECTED, reply);
    }
    assert_int_equal(alarms(), 1);

    struct slotshare_explanation why;
    struct limits_view limits;
    assert_int_equal(limits_read(handle, &to, 1, &why, &limits), SLOTSHARE_OK);
    assert_true(limits_would_hold_mail(&limits));
}

static void block(const char *binding, const char *host) {
    const struct slotshare_connection to = {binding, "far", host};
    assert_true(slotshare_report_closed(handle, &to, "554 5.7.1 Your IP is on our block list") >=
                0);
}

static int count_block(const struct slotshare_blocked_stat *blocked, void *count) {
    (void)blocked;
    ++*(int *)count;
    return 0;
}

static int blocks_after_acceptance(const char *binding, const char *host) {
    const struct delivery_result result = {.outcome = MAIL_ACCEPTED, .to = {binding, "far", host}};
    receiver_health_note(handle, &result, now_s);

    int count = 0;
    assert_int_equal(slotshare_stat_blocked(handle, count_block, &count), SLOTSHARE_OK);
    return count;
}

static void accepted_mail_ends_the_block_of_all_mx_hosts_of_its_receiver(void **state) {
    (void)state;
    block(NULL, "in.l.far.example");
    block(NULL, "alt1.in.l.far.example");
    assert_int_equal(blocks_after_acceptance(NULL, "near.example"), 2);
    assert_int_equal(blocks_after_acceptance(NULL, "in.hosted.far.example"), 2);
    assert_int_equal(blocks_after_acceptance(NULL, "in.l.far.example"), 0);
}

static void only_mail_of_the_blocked_binding_ends_a_block(void **state) {
    (void)state;
    char of_anna[SLOTSHARE_BINDING_MAX + 1];
    assert_int_equal(slotshare_with_sender(of_anna, "listed", "anna"), SLOTSHARE_OK);
    block("listed", "far.example");
    assert_int_equal(blocks_after_acceptance("clean", "far.example"), 1);
    assert_int_equal(blocks_after_acceptance(of_anna, "far.example"), 0);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(accepted_mail_ends_the_block_of_all_mx_hosts_of_its_receiver,
                               next_day),
        cmocka_unit_test_setup(only_mail_of_the_blocked_binding_ends_a_block, next_day),
        cmocka_unit_test_setup(dead_domains_are_no_outage, next_day),
        cmocka_unit_test_setup(an_outage_ends_with_a_reply_from_outside, next_day),
        cmocka_unit_test_setup(four_different_messages_must_fail_under_a_limit, next_day),
        cmocka_unit_test_setup(an_accepted_message_ends_the_alarm, next_day),
        cmocka_unit_test_setup(nothing_must_be_accepted_for_two_minutes, next_day),
        cmocka_unit_test_setup(deferrals_must_last_fifteen_minutes, next_day),
        cmocka_unit_test_setup(a_session_without_a_reply_is_a_failure, next_day),
        cmocka_unit_test_setup(ten_messages_an_hour_show_a_wrong_password, next_day),
        cmocka_unit_test_setup(three_attempts_show_that_the_relay_is_down, next_day),
        cmocka_unit_test_setup(an_unknown_sender_is_no_reply_about_a_mailbox, next_day),
        cmocka_unit_test_setup(a_parked_domain_is_no_content_filter, next_day),
        cmocka_unit_test_setup(a_route_that_works_hides_no_other, next_day),
        cmocka_unit_test_setup(replies_about_a_mailbox_never_count, next_day),
        cmocka_unit_test_setup(refused_bounces_never_count, next_day),
        cmocka_unit_test_setup(refused_notices_never_count, next_day),
        cmocka_unit_test_setup(a_domain_without_a_limit_needs_a_hundred_messages, next_day),
        cmocka_unit_test_setup(accepted_bounces_do_not_hide_a_blocklist, next_day),
        cmocka_unit_test_setup(a_pause_ends_the_alarm, next_day),
        cmocka_unit_test_setup(a_worker_can_fail_at_this_host, next_day),
        cmocka_unit_test_setup(many_failing_receivers_are_all_listed, next_day),
        cmocka_unit_test_setup(an_unqualified_name_counts_unless_it_is_the_recipient, next_day),
        cmocka_unit_test_setup(removing_the_filter_ends_its_alarm, next_day),
        cmocka_unit_test_setup(a_relay_whose_probe_bounces_is_failing_and_not_stuck, next_day),
    };
    return cmocka_run_group_tests(tests, open_segment, remove_segment);
}
