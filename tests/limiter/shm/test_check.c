/* SPDX-License-Identifier: MIT */
/* Asking a limit (check.h) takes and counts nothing, but its refusal is one like any other. */
#include "include/private/check.h"
#include "tests/kit/c/shm_support.h"

/* Under an enforced rate, a new segment admits nothing for one window. */
static const char limits[] =
    NODE_SMALL "[limit \"open\"]\ndomains = open\nenforce = no\nconnections = 5\n"
               "connection_rate = 20/60\nmessage_rate = 20/60\nrecipient_rate = 20/h\n"
               "[limit \"new\"]\ndomains = new\nmessage_rate = 20/h\n"
               "[domain \"one\"]\nconnections = 1\n";

PLACE_TEST(a_limit_with_room_counts_nothing, limits) {
    slotshare *handle = place_open(place);
    const struct slotshare_connection names = to_domain("open");
    assert_int_equal(slotshare_private_check_connection(handle, &names, 3), SLOTSHARE_OK);
    assert_int_equal(slotshare_private_check_message(handle, &names, 3, SLOTSHARE_COUNT_ATTEMPT),
                     SLOTSHARE_OK);
    assert_int_equal(slotshare_private_check_message(handle, &names, 3, SLOTSHARE_COUNT_ACCEPTED),
                     SLOTSHARE_OK);

    assert_int_equal(stat_of(handle, "limit:open").in_use, 0);
    assert_int_equal(stat_of(handle, "limit:open,starts").in_use, 0);
    assert_int_equal(stat_of(handle, "limit:open,messages").in_use, 0);
    assert_int_equal(stat_of(handle, "limit:open,recipients").in_use, 0);
}

PLACE_TEST(a_full_limit_of_connections_notes_the_refusal, limits) {
    slotshare *handle = place_open(place);
    const struct slotshare_connection names = to_domain("one");
    slotshare_slot slot;
    assert_int_equal(slotshare_private_check_connection(handle, &names, 1), SLOTSHARE_OK);
    assert_int_equal(take_domain(handle, "one", &slot), SLOTSHARE_OK);

    assert_int_equal(slotshare_private_check_connection(handle, &names, 1), SLOTSHARE_FULL);
    assert_int_equal(stat_of(handle, "domain:one").refusals, 1);
}

PLACE_TEST(a_full_quota_refuses_only_in_its_stage, limits) {
    slotshare *handle = place_open(place);
    const struct slotshare_connection names = to_domain("new");
    assert_int_equal(slotshare_private_check_message(handle, &names, 1, SLOTSHARE_COUNT_ATTEMPT),
                     SLOTSHARE_OK);
    assert_int_equal(slotshare_private_check_message(handle, &names, 1, SLOTSHARE_COUNT_ACCEPTED),
                     SLOTSHARE_FULL);
    assert_int_equal(stat_of(handle, "limit:new,messages").refusals, 1);
}
