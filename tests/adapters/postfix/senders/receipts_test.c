/* SPDX-License-Identifier: MIT */
/* When a sender gets its refunds, with a library that only adds them up. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <slotshare/stat.h>

#include "tools/adapters/lib/service/receipt.h"

enum { RECEIVER, SENDER, RECIPIENTS = 5, MAIL = 100, WINDOW_S = 3600 };

static unsigned refunded[2];

void slotshare_private_take_counted(slotshare *handle, struct counted *out) {
    (void)handle;
    *out = (struct counted){.quotas = 2,
                            .sender_seconds[SENDER] = WINDOW_S,
                            .in = {{0, RECEIVER, RECIPIENTS}, {0, SENDER, RECIPIENTS}}};
}

void slotshare_private_refund(slotshare *handle, uint64_t serial, struct counted_events refund) {
    (void)handle, (void)serial;
    refunded[refund.index] += refund.count;
}

int slotshare_stat_segment(slotshare *handle, struct slotshare_segment_stat *out) {
    (void)handle;
    *out = (struct slotshare_segment_stat){0};
    return SLOTSHARE_OK;
}

static void count_and_refund(unsigned kept, uint64_t mail) {
    struct receipt receipt = {0};
    receipt_open(&receipt, NULL);
    receipt_refund(&receipt, NULL, kept, mail);
}

static void a_sender_is_refunded_once_at_the_retry_of_that_mail(void **state) {
    (void)state;
    count_and_refund(2, MAIL);
    receipts_note_retry(NULL, MAIL + 1);
    assert_int_equal(refunded[RECEIVER], RECIPIENTS - 2);
    assert_int_equal(refunded[SENDER], 0);

    for (int retry = 0; retry < 2; retry++) {
        assert_int_equal(receipts_await_retry(MAIL), retry == 0);
        receipts_note_retry(NULL, MAIL);
        assert_int_equal(refunded[SENDER], RECIPIENTS - 2);
    }
}

static void retries_hold_a_senders_room_for_only_one_window(void **state) {
    (void)state;
    for (int64_t quarter = 0; quarter < 8; quarter++) {
        receipts_tick(NULL, quarter * WINDOW_S * 1000 / 4);
        receipts_note_retry(NULL, MAIL - 1);
        refunded[SENDER] = 0;
        count_and_refund(0, MAIL - 1);
        assert_int_equal(refunded[SENDER], quarter < 4 ? 0 : RECIPIENTS);
    }
}

static void a_full_table_refunds_no_sender_early(void **state) {
    enum { FIRST = MAIL + 1, MANY = 9000 };
    (void)state;
    refunded[SENDER] = 0;
    for (unsigned i = 0; i <= MANY; i++) {
        count_and_refund(0, FIRST + i);
    }
    assert_int_equal(refunded[SENDER], 0);
    assert_false(receipts_await_retry(FIRST));
    assert_true(receipts_await_retry(FIRST + MANY));
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_sender_is_refunded_once_at_the_retry_of_that_mail),
        cmocka_unit_test(retries_hold_a_senders_room_for_only_one_window),
        cmocka_unit_test(a_full_table_refunds_no_sender_early)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
