/* SPDX-License-Identifier: MIT */
/* Which calls give receipts (counted.h), and for which limits. refunds/ tests their arithmetic. */
#include <poll.h>

#include "include/private/counted.h"
#include "tests/kit/c/shm_support.h"

/* Under an enforced rate, a new segment admits nothing for one window. */
#define OBSERVED "domains = d\nenforce = no\n"

static const char limits[] =
    NODE_SMALL "[limit \"quota\"]\n" OBSERVED "recipient_rate = 20/61\nconnection_rate = 20/h\n"
               "[limit \"short\"]\n" OBSERVED "recipient_rate = 20/60\n"
               "[limit \"sender\"]\n" OBSERVED "senders = ann\nmessage_rate = 30/h\n"
               "[domain \"closed\"]\nconnections = 0\n";

static const struct slotshare_connection from_ann = {",ann", "d", NULL};

static struct counted take(slotshare *handle) {
    struct counted counted;
    slotshare_private_take_counted(handle, &counted);
    return counted;
}

static void count(slotshare *handle, struct slotshare_connection names, unsigned recipients) {
    assert_int_equal(slotshare_count(handle, &names, recipients, SLOTSHARE_COUNT_MESSAGE, NULL),
                     SLOTSHARE_OK);
}

PLACE_TEST(only_quotas_of_mail_get_a_refund, limits) {
    slotshare *handle = place_open(place);
    slotshare_slot slot;
    assert_int_equal(slotshare_acquire_for(handle, &from_ann, 3, &slot, 0, -1), SLOTSHARE_OK);
    const struct counted counted = take(handle);
    assert_int_equal(counted.quotas, 2);
    assert_int_equal(counted.sender_seconds[0], 0);
    assert_int_equal(counted.sender_seconds[1], 3600);

    slotshare_private_refund(handle, counted.handle, counted.in[1]);
    assert_int_equal(stat_of(handle, "limit:sender,messages").in_use, 0);
    assert_int_equal(stat_of(handle, "limit:quota,recipients").in_use, 3);

    slotshare_private_refund(handle, counted.handle, counted.in[0]);
    assert_int_equal(stat_of(handle, "limit:quota,recipients").in_use, 0);
}

PLACE_TEST(a_receipt_is_given_once_and_never_for_later_mail, limits) {
    slotshare *handle = place_open(place);
    slotshare_slot slot;
    count(handle, from_ann, 1);
    assert_int_equal(take(handle).quotas, 2);
    assert_int_equal(take(handle).quotas, 0);

    count(handle, from_ann, 1);
    count(handle, to_domain("other"), 1);
    assert_int_equal(take(handle).quotas, 0);

    count(handle, from_ann, 1);
    assert_int_equal(take_domain(handle, "other", &slot), SLOTSHARE_OK);
    assert_int_equal(take(handle).quotas, 0);
}

PLACE_TEST(a_receipt_is_void_with_another_handle, limits) {
    slotshare *handle = place_open(place);
    count(handle, from_ann, 3);
    const struct counted counted = take(handle);

    slotshare_private_refund(place_join(place), counted.handle, counted.in[0]);
    assert_int_equal(stat_of(handle, "limit:quota,recipients").in_use, 3);
}

/* Between a request and its result, the thread counts other mail, also with another handle. */
static struct counted take_from_queue(struct place *place, slotshare *handle, const char *domain,
                                      int timeout_ms) {
    const struct slotshare_connection names = to_domain(domain);
    struct slotshare_ready ready;
    slotshare_queue *queue;
    assert_int_equal(slotshare_queue_open(handle, &queue), SLOTSHARE_OK);
    assert_int_equal(slotshare_queue_add_for(queue, &names, 3, NULL, timeout_ms), SLOTSHARE_OK);
    count(handle, from_ann, 1);
    count(place_join(place), from_ann, 1);

    assert_int_equal(poll(&(struct pollfd){slotshare_queue_fd(queue), POLLIN, 0}, 1, -1), 1);
    assert_int_equal(slotshare_queue_next(queue, &ready), SLOTSHARE_OK);
    const struct counted counted = take(handle);
    slotshare_queue_close(queue);
    return counted;
}

PLACE_TEST(a_queue_gives_the_receipt_of_its_request, limits) {
    slotshare *handle = place_open(place);
    const struct counted counted = take_from_queue(place, handle, "d", -1);
    assert_int_equal(counted.quotas, 1);
    assert_int_equal(counted.in[0].count, 3);

    assert_int_equal(take_from_queue(place, handle, "other", -1).quotas, 0);
    assert_int_equal(take_from_queue(place, handle, "closed", 1).quotas, 0);
}
