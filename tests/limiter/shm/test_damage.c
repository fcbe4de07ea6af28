/* SPDX-License-Identifier: MIT */
/* Files at the segment's path that are not valid segments. Opening them must fail with a text. It
 * must never crash or overwrite the file. */
#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <stddef.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "shm/api/handle.h"
#include "shm/api/owners/reclaim_dead.h"
#include "tests/kit/c/shm_support.h"

static const char limits[] = NODE_SMALL "[host \"two\"]\ncluster_max_outbound_connections = 2\n";

static void assert_refused(struct place *place, int expected, const char *words) {
    for (int i = 0; i < 4; i++) { /* with and without a configuration, read-only and not */
        slotshare *handle;
        const int result = place_try(place, &handle, i & 1, i & 2);
        if (result != expected || strstr(place->error, words) == NULL ||
            strstr(place->error, place->segment) == NULL) {
            fail_msg("%d, not %d; '%s' should say '%s'", result, expected, place->error, words);
        }
        assert_null(handle);
    }
}

PLACE_TEST(not_a_segment_at_all, limits) {
    static const char text[2 * HEADER_BYTES] = "This is a letter.";
    for (size_t size = 0; size <= sizeof text; size += size < 128 ? 63 : 1021) {
        file_write(place->segment, text, size);
        assert_refused(place, SLOTSHARE_ELAYOUT, "not a slotshare segment");
        struct stat status;
        assert_int_equal(stat(place->segment, &status), 0);
        assert_int_equal(status.st_size, size);
    }
}

PLACE_TEST(not_a_file_at_all, limits) {
    slotshare *handle;
    assert_int_equal(mkfifo(place->segment, 0600), 0);
    assert_refused(place, SLOTSHARE_ELAYOUT,
                   "not a regular file"); /* without waiting for a writer */
    assert_int_equal(unlink(place->segment), 0);
    assert_int_equal(symlink(place->config, place->segment), 0);
    assert_refused(place, SLOTSHARE_ESYSTEM, strerror(ELOOP));
    assert_int_equal(unlink(place->segment), 0);
    assert_int_equal(mkdir(place->segment, 0700), 0);
    assert_int_equal(place_try(place, &handle, true, true), SLOTSHARE_ELAYOUT);
    assert_int_equal(place_try(place, &handle, true, false), SLOTSHARE_ESYSTEM);
    assert_non_null(strstr(place->error, strerror(EISDIR)));
}

/* Use a segment: counters with short and long names, slots in use, and a dead owner. */
static bool use_and_die(struct place *place, int argument) {
    (void)argument;
    slotshare *handle = NULL;
    slotshare_slot slot;
    char name[200];
    CHECK(place_try(place, &handle, true, false) == SLOTSHARE_OK);
    for (int i = 0; i < 12; i++) {
        memset(name, 'a' + i, sizeof name);
        name[i % 3 ? 5 : 180] = '\0';
        CHECK(take_domain(handle, name, &slot) == SLOTSHARE_OK);
    }
    CHECK(take_host(handle, "two", &slot) == SLOTSHARE_OK);
    return true;
}

static void flip(char *byte, int bits) {
    *byte = (char)((unsigned char)*byte ^ (unsigned char)bits);
}

static char *used_segment(struct place *place, size_t *size) {
    assert_int_equal(child_end(place, child_start(place, use_and_die, 0)), 0);
    return file_read(place->segment, size);
}

PLACE_TEST(truncated_and_too_long, limits) {
    size_t size;
    char *bytes = used_segment(place, &size);
    for (size_t length = HEADER_BYTES; length < size; length += HEADER_BYTES) {
        assert_int_equal(truncate(place->segment, (off_t)(size - length)), 0);
        assert_refused(place, size - length < HEADER_BYTES ? SLOTSHARE_ELAYOUT : SLOTSHARE_EDAMAGED,
                       size - length < HEADER_BYTES ? "too short" : "not as long as its header");
    }
    file_write(place->segment, bytes, size);
    assert_int_equal(truncate(place->segment, (off_t)(size + 1)), 0);
    assert_refused(place, SLOTSHARE_EDAMAGED, "not as long as its header");
    free(bytes);
}

/* Of another version: a process that can write replaces it, and keeps its limits. */
PLACE_TEST(another_layout, limits) {
    size_t size;
    slotshare *handle;
    char *bytes = used_segment(place, &size);
    struct header *header = (struct header *)(void *)bytes;
    const uint32_t others[] = {LAYOUT_VERSION + 41, 3}; /* 3: of before the first release */
    char words[80];
    for (int i = 0; i < 2; i++) {
        header->layout = others[i];
        file_write(place->segment, bytes, size);
        assert_int_equal(place_try(place, &handle, i, true), SLOTSHARE_ELAYOUT);
        (void)snprintf(words, sizeof words, "layout is version %u", others[i]);
        assert_non_null(strstr(place->error, words));
        (void)snprintf(words, sizeof words, "this program's is version %d", LAYOUT_VERSION);
        assert_non_null(strstr(place->error, words));
        assert_int_equal(place_try(place, &handle, i, false), SLOTSHARE_OK);
        assert_true(segment_of(handle).incarnation != header->incarnation);
        const struct slotshare_connection two = to_host("two");
        struct slotshare_explanation explanation;
        assert_int_equal(slotshare_explain(handle, &two, &explanation), SLOTSHARE_OK);
        assert_int_equal(explanation.counter[0].limit, 2);
        place_close(handle);
    }
    file_write(place->segment, bytes, size);
    assert_int_equal(place_try(place, &handle, false, false), SLOTSHARE_EGONE);
    assert_non_null(strstr(place->error, "name the config file"));
    header->layout = LAYOUT_VERSION;
    header->shape ^= 1;
    file_write(place->segment, bytes, size);
    assert_refused(place, SLOTSHARE_ELAYOUT, "shape");
    free(bytes);
}

/* While processes of another version need another segment, nobody waits long in this one. */
PLACE_TEST(another_layout_is_needed, limits) {
    enum { LONG_MS = 3600 * 1000 };
    const struct slotshare_connection two = to_host("two");
    slotshare *handle = place_open(place);
    slotshare *other;
    slotshare_slot slot;
    int ends[2];
    struct header *header = handle->segment.header;
    assert_int_equal(pipe(ends), 0);
    for (int i = 0; i < 2; i++) {
        assert_int_equal(slotshare_acquire_until(handle, &two, &slot, 0, ends[0]), SLOTSHARE_OK);
    }
    assert_int_equal(slotshare_trouble(handle, NULL, 0), 0);
    header->layout = LAYOUT_VERSION + 1;
    assert_int_equal(place_try(place, &other, true, false), SLOTSHARE_EBUSY);
    header->layout = LAYOUT_VERSION;
    assert_int_not_equal(atomic_load(&header->unwanted), 0);
    atomic_store(&header->unwanted, UINT64_MAX); /* as if others asked again and again */
    assert_int_equal(slotshare_trouble(handle, NULL, 0), SLOTSHARE_EBUSY);
    assert_int_equal(slotshare_acquire_until(handle, &two, &slot, LONG_MS, ends[0]),
                     SLOTSHARE_FULL);
    (void)close(ends[0]);
    (void)close(ends[1]);
}

/* Whatever another layout has in the place of our fields, nothing outside the file is read. */
PLACE_TEST(another_layout_with_other_contents, limits) {
    size_t size;
    uint32_t dice = 20261222;
    char *bytes = used_segment(place, &size);
    char *damaged = malloc(size);
    assert_non_null(damaged);
    for (int i = 0; i < 200; i++) {
        slotshare *handle;
        memcpy(damaged, bytes, size);
        for (int change = 0; change < 20; change++) {
            damaged[12 + chance(&dice) % (sizeof(struct header) - 12)] = (char)chance(&dice);
        }
        ((struct header *)(void *)damaged)->layout = LAYOUT_VERSION + 1;
        file_write(place->segment, damaged, size);
        const int result = place_try(place, &handle, true, false);
        if (result != SLOTSHARE_OK && result != SLOTSHARE_EBUSY) {
            fail_msg("%d: %s", result, place->error);
        }
        place_close(handle);
    }
    free(damaged);
    free(bytes);
}

#define FIELD(name)                                                                                \
    { offsetof(struct header, name), sizeof((struct header *)0)->name }
static const struct {
    size_t offset, size;
} fixed[] = {FIELD(magic), FIELD(header_bytes), FIELD(shape), FIELD(parts)};

PLACE_TEST(sizes_and_offsets_that_do_not_fit, limits) {
    size_t size;
    char *bytes = used_segment(place, &size);
    for (size_t i = 0; i < sizeof fixed / sizeof fixed[0]; i++) {
        for (size_t bit = 0; bit < 8 * fixed[i].size; bit++) {
            slotshare *handle;
            flip(&bytes[fixed[i].offset + bit / 8], 1 << bit % 8);
            file_write(place->segment, bytes, size);
            const int result = place_try(place, &handle, bit % 2, bit % 3 == 0);
            assert_true(result == SLOTSHARE_ELAYOUT || result == SLOTSHARE_EDAMAGED);
            assert_null(handle);
            assert_non_null(strstr(place->error, "emove")); /* what to do */
            flip(&bytes[fixed[i].offset + bit / 8], 1 << bit % 8);
        }
    }
    free(bytes);
}

PLACE_TEST(under_another_name, limits) {
    slotshare *handle;
    struct slotshare_options options = SLOTSHARE_OPTIONS_INIT;
    char other[160];
    options.directory = place->directory;
    options.error = place->error;
    options.error_size = sizeof place->error;
    place_close(place_open(place));
    (void)snprintf(other, sizeof other, "%s/other.seg", place->directory);
    assert_int_equal(rename(place->segment, other), 0);
    assert_int_equal(slotshare_open(&handle, "other", &options), SLOTSHARE_EDAMAGED);
    assert_non_null(strstr(place->error, "'slotshare' under another name"));
}

/* ---- another boot ---------------------------------------------------------------------------- */

enum { CREATORS = 8 };

static bool open_once(struct place *place, int number) {
    slotshare *handle = NULL;
    struct slotshare_segment_stat stat;
    board_add(place, 0, 1);
    while (board_get(place, 0) < CREATORS) {
    }
    if (place_try(place, &handle, true, false) != SLOTSHARE_OK) {
        (void)fprintf(stderr, "%s\n", place->error);
    }
    CHECK(handle != NULL);
    CHECK(slotshare_stat_segment(handle, &stat) == SLOTSHARE_OK);
    board_set(place, 10 + number, (int64_t)stat.incarnation);
    place_close(handle);
    return true;
}

static bool on_tmpfs(const char *path) {
    struct statfs status;
    return statfs(path, &status) == 0 && status.f_type == TMPFS_MAGIC;
}

/* A tmpfs never survives a reboot. If the boot id differs there, it is that of a container or
 * service. */
PLACE_TEST(of_another_view_of_proc, limits) {
    size_t size;
    slotshare *handle;
    char *bytes = used_segment(place, &size);
    struct header *header = (struct header *)(void *)bytes;
    char directory[] = "/dev/shm/slotshare-damage-XXXXXX";
    char segment[100];
    header->boot_id[3] ^= 0x10;
    if (!on_tmpfs("/dev/shm") || mkdtemp(directory) == NULL) {
        free(bytes);
        skip();
        return; /* for the compiler, because skip() does not return */
    }
    (void)snprintf(segment, sizeof segment, "%s/slotshare.seg", directory);
    file_write(segment, bytes, size);
    struct slotshare_options options = SLOTSHARE_OPTIONS_INIT;
    options.directory = directory;
    options.read_only = true;
    const int result = slotshare_open(&handle, NULL, &options);
    const uint64_t incarnation = result == SLOTSHARE_OK ? segment_of(handle).incarnation : 0;
    place_close(handle);
    assert_int_equal(unlink(segment), 0);
    assert_int_equal(rmdir(directory), 0);
    assert_int_equal(result, SLOTSHARE_OK);
    assert_true(incarnation == header->incarnation);
    free(bytes);
}

PLACE_TEST(of_another_boot, limits) {
    if (on_tmpfs(place->directory)) {
        skip();
    }
    size_t size;
    char *bytes = used_segment(place, &size);
    struct header *header = (struct header *)(void *)bytes;
    header->boot_id[3] ^= 0x10;
    for (int round = 0; round < 20; round++) {
        slotshare *handle;
        file_write(place->segment, bytes, size);
        assert_int_equal(place_try(place, &handle, false, true), SLOTSHARE_EGONE);
        assert_non_null(strstr(place->error, "before the last boot"));
        board_set(place, 0, 0);
        children_run(place, open_once, CREATORS); /* all at once must make one new segment */
        for (int i = 0; i < CREATORS; i++) {
            assert_true(board_get(place, 10 + i) == board_get(place, 10));
        }
        assert_true(board_get(place, 10) != (int64_t)header->incarnation);
        handle = place_open(place);
        assert_int_equal(segment_of(handle).counters_used, 0);
        assert_int_equal(segment_of(handle).slots_used, 0);
        place_close(handle);
        assert_int_equal(unlink(place->segment), 0);
    }
    free(bytes);
}

/* Locks of processes that use the new segment do not make the old one valid for a process that has
 * just mapped it. */
PLACE_TEST(of_another_boot_and_replaced, limits) {
    if (on_tmpfs(place->directory)) {
        skip();
    }
    slotshare *handle = place_open(place);
    struct segment old = {.header = NULL};
    place_close(handle);
    assert_int_equal(segment_paths(&old, NULL, place->directory, NULL), SLOTSHARE_OK);
    assert_int_equal(segment_map(&old, false, NULL), SLOTSHARE_OK);
    old.header->boot_id[3] ^= 0x10;
    assert_true(segment_from_other_boot(&old));
    handle = place_open(place);
    assert_true(segment_of(handle).incarnation != old.header->incarnation);
    assert_true(segment_from_other_boot(&old));
    place_close(handle);
    segment_unmap(&old);
}

/* ---- damage inside --------------------------------------------------------------------------- */

static int look(const struct slotshare_counter_stat *counter, void *arg) {
    (void)arg;
    assert_true(strlen(counter->name) <= SLOTSHARE_COUNTER_MAX);
    return 0;
}

static int look_owner(const struct slotshare_owner_stat *owner, void *arg) {
    (void)arg;
    assert_true(strlen(owner->command) < sizeof owner->command);
    return 0;
}

static int look_slot(const struct slotshare_slot_stat *slot, void *arg) {
    (void)arg;
    assert_true(slot->counter < 64);
    return 0;
}

/* Call every function once, for existing and new names. Any result is valid, if the call
 * returns. */
static void use_everything(slotshare *handle) {
    const char *name[] = {"bbbbb", "new.example", "ccccc", "another.example.org"};
    slotshare_slot slot[8];
    int taken = 0;
    struct slotshare_segment_stat stat;
    struct slotshare_explanation explanation;
    for (int i = 0; i < 4; i++) {
        const struct slotshare_connection connection = {NULL, name[i], i % 2 ? "two" : NULL};
        (void)slotshare_explain(handle, &connection, &explanation);
        struct slotshare_step step[SLOTSHARE_STEPS];
        (void)slotshare_explain_steps(handle, &connection, step);
        taken += slotshare_acquire(handle, &connection, &slot[taken]) == SLOTSHARE_OK;
        taken += slotshare_acquire_wait(handle, &connection, &slot[taken], 1) == SLOTSHARE_OK;
    }
    (void)slotshare_stat_segment(handle, &stat);
    (void)slotshare_stat_counters(handle, look, NULL);
    (void)slotshare_stat_owners(handle, look_owner, NULL);
    (void)slotshare_stat_slots(handle, look_slot, NULL);
    for (int i = 0; i < taken; i++) {
        (void)slotshare_release(handle, slot[i]);
    }
    if (!handle->segment.read_only) {
        (void)reclaim_run_reaping_pass(handle);
    }
}

static void open_and_use(struct place *place) {
    slotshare *handle;
    if (place_try(place, &handle, false, true) == SLOTSHARE_OK) {
        use_everything(handle);
        place_close(handle);
    }
    if (place_try(place, &handle, false, false) == SLOTSHARE_OK) {
        use_everything(handle);
        place_close(handle);
    }
}

PLACE_TEST(any_byte_of_the_header, limits) {
    size_t size;
    char *bytes = used_segment(place, &size);
    for (size_t at = 0; at < sizeof(struct header); at++) {
        flip(&bytes[at], at % 2 ? 0xff : 1 << at % 8);
        file_write(place->segment, bytes, size);
        open_and_use(place);
        flip(&bytes[at], at % 2 ? 0xff : 1 << at % 8);
    }
    free(bytes);
}

PLACE_TEST(any_words_of_the_rest, limits) {
    size_t size;
    uint32_t seed = 20251122;
    char *bytes = used_segment(place, &size);
    char *damaged = malloc(size);
    assert_non_null(damaged);
    const size_t tables = ((struct header *)(void *)bytes)->parts.rules_offset - HEADER_BYTES;
    for (int round = 0; round < 600; round++) {
        memcpy(damaged, bytes, size);
        for (uint32_t i = 0; i < 1 + chance(&seed) % 200; i++) {
            const uint32_t kind = chance(&seed) % 4;
            const size_t at = HEADER_BYTES + chance(&seed) % (tables / 4) * 4;
            const uint32_t word = kind == 0   ? chance(&seed) % 80 /* an index, perhaps */
                                  : kind == 1 ? chance(&seed)
                                  : kind == 2 ? UINT32_MAX
                                              : 1U << chance(&seed) % 32;
            memcpy(damaged + at, &word, sizeof word);
        }
        file_write(place->segment, damaged, size);
        open_and_use(place);
    }
    free(damaged);
    free(bytes);
}
