/* SPDX-License-Identifier: MIT */
/* The alarm for mail that slotshare holds although its limits have room (rows.h).
 * Labels: quick */
#include "base/macros.h"
#include "shm/monitor/mail/rows.h"
#include "tests/kit/c/run.h"

static struct mail_class_view view;
static struct bound *const quota = &view.limits.bound[1];
static int64_t now, room_since, tried_at;

/* This host has no share of a quota of which the cluster has used half. */
static void begin(void) {
    now = 1000000;
    room_since = tried_at = 0;
    view.recipients = 1;
    view.limits.count = 2;
    view.limits.bound[0] = (struct bound){.limit = 5, .share = 5, .admits = true};
    *quota = (struct bound){.unit = SLOTSHARE_UNIT_RECIPIENTS, .limit = 200, .cluster_in_use = 100};
}

static int64_t hold_for(int64_t seconds) {
    (void)mail_held_in_vain_s(&view, &room_since, tried_at, now, now);
    now += 1000 * seconds;
    return mail_held_in_vain_s(&view, &room_since, tried_at, now, now);
}

TEST(it_begins_after_five_minutes_and_ends_with_an_attempt) {
    begin();
    assert_int_equal(hold_for(299), 0);
    assert_int_equal(hold_for(1), 300);
    tried_at = now;
    assert_int_equal(hold_for(299), 0);
}

TEST(a_limit_that_is_used_up_explains_the_wait) {
    const struct bound full[] = {
        {.limit = 0, .is_closed = true},
        {.limit = 200, .cluster_in_use = 180},
        {.limit = 200, .cluster_in_use = 151, .unit = SLOTSHARE_UNIT_RECIPIENTS},
        {.limit = 200, .cluster_in_use = 100, .reserved = 100},
        {.limit = 200, .share = 200, .in_use = 100, .flags = DETAIL_CLAIMED}};
    for (size_t i = 0; i < ARRAY_SIZE(full); i++) {
        begin();
        view.recipients = 50;
        assert_int_equal(hold_for(300), 300);
        *quota = full[i];
        assert_int_equal(hold_for(300), 0);
    }
}

TEST(a_drain_does_not_explain_it) {
    begin();
    quota->is_closed = true;
    assert_int_equal(hold_for(300), 300);
}

TEST(the_time_without_a_session_does_not_count) {
    begin();
    view.why.clustered = 1;
    assert_int_equal(hold_for(400), 0);
    view.why.session = 1;
    assert_int_equal(hold_for(299), 0);
    assert_int_equal(hold_for(1), 300);
}

TEST(mail_that_may_be_gone_raises_nothing) {
    begin();
    assert_int_equal(hold_for(200), 0);
    assert_int_equal(mail_held_in_vain_s(&view, &room_since, 0, now, now + 200000), 0);
    assert_int_equal(mail_held_in_vain_s(&view, &room_since, 0, 0, now), 0);
    assert_int_equal(hold_for(200), 0);
}
