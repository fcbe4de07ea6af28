/* SPDX-License-Identifier: MIT */
/* Exim's lists and retries under a quota of an hour, on a clock of the test. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "base/macros.h"
#include "tools/lib/service/late_mail.h"
#include "tools/slotshare-socket/exim/account.h"

enum { BATCH = 100, HOUR = 60, DAY = 24 * HOUR, MINUTE_MS = 60000 };

static struct bound quota;
static int minute, counted[DAY], accepted[DAY];

int64_t service_clock(void) {
    return ((int64_t)quota.id * DAY + minute) * MINUTE_MS;
}

void service_log(const char *format, ...) {
    fail_msg("%s", format);
}

static int in_last_hour(const int events[DAY]) {
    int sum = 0;
    for (int at = MAX(0, minute - HOUR + 1); at <= minute; at++) {
        sum += events[at];
    }
    return sum;
}

int read_limits_of_request(struct service *service, const struct request *request,
                           struct slotshare_explanation *why, struct limits_view *limits) {
    (void)service, (void)request, (void)why;
    quota.in_use = in_last_hour(counted);
    *limits = (struct limits_view){.message_key = 1, .count = 1, .bound = {quota}};
    return SLOTSHARE_OK;
}

static void begin_day(enum slotshare_unit unit, int limit) {
    quota = (struct bound){.id = quota.id + 2,
                           .unit = unit,
                           .flags = SLOTSHARE_DETAIL_BY_SENDER,
                           .limit = limit,
                           .share = limit,
                           .window_ms = (int64_t)HOUR * MINUTE_MS};
    minute = 0;
    memset(counted, 0, sizeof counted);
    memset(accepted, 0, sizeof accepted);
}

struct message {
    unsigned left;
    struct account account;
};

static bool count_batch(struct account *account) {
    struct limits_view limits;
    (void)read_limits_of_request(NULL, NULL, NULL, &limits);
    const struct cost cost =
        account_price(account, &limits, MIN(BATCH, account->recipients), (struct volume){0});
    if (cost.quotas != QUOTAS_PAID) {
        if (booking_find_exhausted_limit(NULL, &limits, cost.recipients) != NULL ||
            late_mail_leaves_no_room(&limits, cost.recipients, service_clock(), 0)) {
            return false;
        }
        counted[minute] += bound_cost_of_message(&quota, cost.recipients);
    }
    account_note_counted(account, &limits, cost);
    return true;
}

/* The receiver takes at most so many recipients of each batch, and defers the others. */
static void deliver(struct message *message, unsigned takes, bool is_forced) {
    struct account *account = &message->account;
    account_begin_delivery(account, account->parent + 1, is_forced ? 0 : message->left, true);
    for (unsigned rest = message->left; rest > 0 && count_batch(account);
         rest -= MIN(rest, BATCH)) {
        for (unsigned i = 0; i < MIN(MIN(rest, BATCH), takes); i++) {
            account_note_delivered(account, NULL, NULL, i == 0);
            accepted[minute] += i == 0 || quota.unit == SLOTSHARE_UNIT_RECIPIENTS;
            message->left--;
        }
    }
    assert_in_range(in_last_hour(accepted), 0, quota.limit);
}

static void greylisted_mail_counts_once_until_an_hour_after_it_was_accepted(void **state) {
    struct message list = {.left = 180}, next = {.left = 21};
    (void)state;
    begin_day(SLOTSHARE_UNIT_RECIPIENTS, 200);
    for (; minute < 30; minute += 10) {
        deliver(&list, (unsigned)minute, minute == 20);
    }
    deliver(&list, BATCH, false);
    assert_int_equal(list.left, 0);
    assert_int_equal(in_last_hour(counted), 180);

    while (next.left > 0 && ++minute < 2 * HOUR) {
        deliver(&next, BATCH, false);
    }
    assert_in_range(minute, HOUR + 10, HOUR + 11);
}

static unsigned below(unsigned *seed, unsigned end) {
    return (unsigned)rand_r(seed) % end;
}

static void a_receiver_never_accepts_more_than_the_limit(void **state) {
    (void)state;
    for (unsigned day = 0; day < 100; day++) {
        struct message queue[5] = {0};
        unsigned seed = day, finished = 0;
        begin_day(day % 2 ? SLOTSHARE_UNIT_MESSAGES : SLOTSHARE_UNIT_RECIPIENTS, day % 2 ? 6 : 200);
        for (; minute < DAY; minute += (int)below(&seed, 5)) {
            struct message *message = &queue[below(&seed, ARRAY_SIZE(queue))];
            const bool is_forced = message->left > 0 && below(&seed, 3) == 0;
            if (message->left == 0) {
                *message = (struct message){.left = 1 + below(&seed, 300)};
            }
            deliver(message, below(&seed, 2) ? 0 : below(&seed, 2 * BATCH), is_forced);
            finished += message->left == 0;
        }
        assert_true(finished > 5);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(greylisted_mail_counts_once_until_an_hour_after_it_was_accepted),
        cmocka_unit_test(a_receiver_never_accepts_more_than_the_limit)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
