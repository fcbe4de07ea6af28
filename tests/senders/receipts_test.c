/* SPDX-License-Identifier: MIT */
/* When a sender gets its refunds, with a library that only adds them up. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "tools/lib/service/receipt.h"

enum { RECEIVER, SENDER, RECIPIENTS = 5, MAIL = 100 };

static unsigned refunded[2];

void slotshare_private_take_counted(slotshare *handle, struct counted *out) {
    (void)handle;
    *out = (struct counted){.quotas = 2,
                            .by_sender = 1U << SENDER,
                            .in = {{0, RECEIVER, RECIPIENTS}, {0, SENDER, RECIPIENTS}}};
}

void slotshare_private_refund(slotshare *handle, uint64_t serial, struct counted_events refund) {
    (void)handle, (void)serial;
    refunded[refund.index] += refund.count;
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

static void a_full_table_refunds_no_sender_early(void **state) {
    enum { MANY = 9000 };
    (void)state;
    refunded[SENDER] = 0;
    for (unsigned i = 0; i <= MANY; i++) {
        count_and_refund(0, MAIL + i);
    }
    assert_int_equal(refunded[SENDER], 0);
    assert_false(receipts_await_retry(MAIL));
    assert_true(receipts_await_retry(MAIL + MANY));
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_sender_is_refunded_once_at_the_retry_of_that_mail),
        cmocka_unit_test(a_full_table_refunds_no_sender_early)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
