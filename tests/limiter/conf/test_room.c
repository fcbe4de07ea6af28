/* SPDX-License-Identifier: MIT */
/* Raises never take the room of pauses and other overrides. */
#include <stdio.h>

#include "conf/overrides/pause.h"
#include "conf/overrides/room.h"
#include "tests/limiter/conf/support.h"

static struct conf_override entry_of(const char *limit, unsigned number) {
    struct conf_override entry = {.until = 1000 + number, .last.version = 1};
    char counter[SLOTSHARE_COUNTER_MAX + 1];

    (void)snprintf(counter, sizeof counter, "limit:%s,sender:s%05u", limit, number);
    assert_true(conf_override_set_counter(&entry, counter));
    entry.is_raise = !conf_override_is_pause(&entry);
    return entry;
}

static void add(struct conf_changes *changes, const char *limit, unsigned from, unsigned count) {
    for (unsigned i = from; i < from + count; i++) {
        const struct conf_override entry = entry_of(limit, i);
        assert_true(conf_overrides_have_room(changes, &entry, 1));
        assert_non_null(conf_override_put(changes, &entry));
    }
}

static bool has(const struct conf_changes *changes, const char *limit, unsigned number) {
    const struct conf_override entry = entry_of(limit, number);
    return conf_override_find(changes, &entry) != NULL;
}

TEST(pauses_have_all_their_room_beside_a_full_table_of_raises) {
    enum { SPARE = CONF_OVERRIDES_CAPACITY - CONF_OVERRIDES_MAX };
    struct conf_changes changes = {0};
    const struct conf_override raise = entry_of("each", CONF_OVERRIDES_MAX);
    const struct conf_override renewed = entry_of("each", 7);
    const struct conf_override pause = entry_of("pause:from:x", CONF_OVERRIDES_MAX);

    add(&changes, "each", 0, CONF_OVERRIDES_MAX);
    assert_false(conf_overrides_have_room(&changes, &raise, 1));
    assert_true(conf_overrides_have_room(&changes, &renewed, 1));

    add(&changes, "pause:from:x", 0, SPARE);
    assert_true(has(&changes, "each", 0));
    add(&changes, "pause:from:x", SPARE, 1);
    assert_false(has(&changes, "each", 0));
    assert_true(has(&changes, "each", 1));

    add(&changes, "pause:from:x", SPARE + 1, CONF_OVERRIDES_MAX - SPARE - 1);
    assert_false(conf_overrides_have_room(&changes, &pause, 1));
    conf_changes_free(&changes);
}

TEST(members_that_have_both_filled_their_tables_agree_and_keep_the_pauses) {
    struct conf_changes one = {0};
    struct conf_changes other = {0};
    struct conf_changes first;

    add(&one, "each", 0, CONF_OVERRIDES_MAX);
    add(&one, "pause:from:x", 0, 3);
    add(&other, "each", CONF_OVERRIDES_MAX, 1000);
    add(&other, "pause:from:y", 0, 3);
    assert_int_equal(conf_changes_copy(&first, &one), 0);

    assert_int_equal(conf_changes_merge(&one, &other), 1);
    assert_int_equal(conf_changes_merge(&other, &first), 1);
    assert_int_equal(conf_pauses_count(&one), 6);
    assert_true(conf_changes_checksum(&one) == conf_changes_checksum(&other));
    for (uint32_t i = 0; i < one.overrides; i++) {
        assert_string_equal(one.override[i].counter, other.override[i].counter);
    }
    add(&one, "pause:from:z", 0, 1);

    conf_changes_free(&one);
    conf_changes_free(&other);
    conf_changes_free(&first);
}
