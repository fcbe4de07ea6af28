/* SPDX-License-Identifier: MIT */
/* A connection of <slotshare/smtp.h> whose slot moves to another host before its first message. */
#include <slotshare/smtp.h>

#include "tests/kit/c/shm_support.h"

#define LIMIT(connections) "[host \"mx\"]\nconnections = " #connections "\n"
#define MEMBER NODE_SMALL CLUSTER_OF_TWO "drain = 600\n" LIMIT(1)

enum { DRAIN_MS = 600000 };

static const struct slotshare_mail mail = {.size = sizeof mail, .host = "mx", .recipients = 1};
static slotshare_smtp *smtp;
static _Atomic uint64_t skipped_ms;

/* NOLINTBEGIN(bugprone-reserved-identifier): names of the linker's --wrap */
uint64_t __real_clock_boot(void), __wrap_clock_boot(void);
uint64_t __wrap_clock_boot(void) {
    return __real_clock_boot() + skipped_ms;
}
/* NOLINTEND(bugprone-reserved-identifier) */

static int teardown(void **state) {
    slotshare_smtp_free(smtp);
    return place_teardown(state);
}

#define CLIENT_TEST(name, config)                                                                  \
    TEST_WITH(name, struct place *place, *state, place_setup, teardown, config)

static void hear(const char *replies) {
    slotshare_smtp_reply(smtp, replies, strlen(replies));
}

static void dial(const struct place *place) {
    assert_int_equal(setenv("SLOTSHARE_DIR", place->directory, 1), 0);
    smtp = slotshare_smtp_new(place->config);
    assert_int_equal(slotshare_smtp_connect(smtp, &mail, 0), SLOTSHARE_OK);
    hear("220 hello\r\n250 mx\r\n");
}

static void dial_and_lose_the_share(struct place *place) {
    struct control *control = bridge_open(place);
    const uint32_t counter = find_counter(control, "host:mx");
    session_until(control, control_now() + UINT64_C(10) * DRAIN_MS);

    assert_int_equal(control_share_set(control, counter, 1, 1), 0);
    dial(place);
    assert_int_equal(control_share_set(control, counter, 0, 2), 1);
}

CLIENT_TEST(it_carries_one_message, MEMBER) {
    dial_and_lose_the_share(place);
    skipped_ms += DRAIN_MS / 2;
    assert_int_equal(slotshare_smtp_mail(smtp, &mail), SLOTSHARE_OK);
    hear("250 sender\r\n250 recipient\r\n");
    assert_int_equal(slotshare_smtp_data(smtp, 1), SLOTSHARE_OK);
    hear("354 go on\r\n250 queued\r\n");

    assert_int_equal(slotshare_smtp_mail(smtp, &mail), SLOTSHARE_EXCESS);
}

CLIENT_TEST(it_ends_if_it_has_no_message, MEMBER) {
    dial_and_lose_the_share(place);
    assert_int_equal(slotshare_smtp_idle(smtp), SLOTSHARE_EXCESS);
}

CLIENT_TEST(it_begins_none_just_before_the_deadline, MEMBER) {
    dial_and_lose_the_share(place);
    skipped_ms += DRAIN_MS * 3 / 4;
    assert_int_equal(slotshare_smtp_mail(smtp, &mail), SLOTSHARE_EXCESS);
}

CLIENT_TEST(it_begins_none_in_a_pause, NODE_SMALL LIMIT(1)) {
    dial(place);
    assert_int_equal(place_reload(place, place_open(place), NODE_SMALL LIMIT(0)), SLOTSHARE_OK);
    assert_int_equal(slotshare_smtp_mail(smtp, &mail), SLOTSHARE_EXCESS);
}

CLIENT_TEST(it_begins_none_on_a_drained_host, NODE_SMALL LIMIT(1)) {
    dial(place);
    assert_int_equal(slotshare_drain(place_open(place), 1, NULL, 0), SLOTSHARE_OK);
    assert_int_equal(slotshare_smtp_mail(smtp, &mail), SLOTSHARE_EXCESS);
}
