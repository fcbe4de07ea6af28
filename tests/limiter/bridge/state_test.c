/* SPDX-License-Identifier: MIT */
/* The state of the bridge on the disk: complete or missing, and refused if it belongs to another
 * node. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

#include "bridge/daemon/base/config_version.h"

struct segment_location {
    char directory[128], error[1000], path[200];
};

static int setup(void **state) {
    struct segment_location *place = calloc(1, sizeof *place);
    (void)snprintf(place->directory, sizeof place->directory, "/tmp/slotshare-state-XXXXXX");
    *state = place;
    return place == NULL || mkdtemp(place->directory) == NULL;
}

static int teardown(void **state) {
    static const char *const names[] = {"seg.committed", "seg.promised", "seg.committed.new",
                                        "other", "real"};
    struct segment_location *place = *state;
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        (void)snprintf(place->path, sizeof place->path, "%s/%s", place->directory, names[i]);
        if (unlink(place->path) != 0) {
            (void)rmdir(place->path);
        }
    }
    int result = rmdir(place->directory);
    free(place);
    return result;
}

static struct state *open_as(struct segment_location *place, const char *node,
                             const char *cluster) {
    struct state *state = NULL;
    int result = state_open(&state, place->directory, "seg", node, cluster, place->error,
                            sizeof place->error);
    assert_int_equal(result, state != NULL ? 0 : -1);
    return state;
}

static void refused(struct segment_location *place, const char *why) {
    assert_null(open_as(place, "mta1", "east"));
    if (strstr(place->error, why) == NULL) {
        fail_msg("'%s' does not say '%s'", place->error, why);
    }
}

static int load(struct segment_location *place, const struct state *state, enum state_file file,
                struct state_saved *out) {
    return state_load(state, file, out, place->error, sizeof place->error);
}

static void store(struct segment_location *place, const struct state *state, enum state_file file,
                  uint64_t epoch, const char *text) {
    assert_int_equal(state_store(state, file, epoch, 77 + epoch, text, strlen(text), place->error,
                                 sizeof place->error),
                     0);
}

static void stored_and_loaded(void **arg) {
    struct segment_location *place = *arg;
    struct state *state = open_as(place, "mta1", "east");
    struct state_saved saved;
    assert_int_equal(load(place, state, STATE_COMMITTED, &saved), 0);
    store(place, state, STATE_COMMITTED, 1, "[node]\n");
    store(place, state, STATE_COMMITTED, 3, "[cluster]\nno newline at the end");
    store(place, state, STATE_PROMISED, 4, "");
    state_close(state);
    state = open_as(place, "mta1", "east");
    assert_int_equal(load(place, state, STATE_COMMITTED, &saved), 1);
    assert_true(saved.epoch == 3 && saved.digest == 80);
    assert_string_equal(saved.text, "[cluster]\nno newline at the end");
    assert_int_equal(saved.size, strlen(saved.text));
    assert_ptr_equal(strchr(saved.whole, '\n') + 1, saved.text);
    assert_string_equal(saved.version, SLOTSHARE_VERSION);
    free(saved.whole);
    assert_int_equal(load(place, state, STATE_PROMISED, &saved), 1);
    assert_true(saved.epoch == 4 && saved.size == 0);
    free(saved.whole);
    assert_int_equal(state_remove_file(state, STATE_PROMISED, place->error, sizeof place->error),
                     0);
    assert_int_equal(state_remove_file(state, STATE_PROMISED, place->error, sizeof place->error),
                     0);
    assert_int_equal(load(place, state, STATE_PROMISED, &saved), 0);
    state_close(state);
}

/* An incomplete file of a bridge that died while writing is ignored. */
static void half_written(void **arg) {
    struct segment_location *place = *arg;
    struct state_saved saved;
    struct state *state = open_as(place, "mta1", "east");
    (void)snprintf(place->path, sizeof place->path, "%s/seg.committed.new", place->directory);
    FILE *half = fopen(place->path, "w");
    assert_non_null(half);
    assert_true(fputs("; slotshare state 1: ep", half) >= 0);
    assert_int_equal(fclose(half), 0);
    assert_int_equal(load(place, state, STATE_COMMITTED, &saved), 0);
    store(place, state, STATE_COMMITTED, 2, "text");
    assert_int_equal(load(place, state, STATE_COMMITTED, &saved), 1);
    free(saved.whole);
    assert_int_equal(access(place->path, F_OK), -1);
    state_close(state);
}

/* Change every byte of a file, and shorten it to every length. It must never be read as another
 * state. */
static void damaged(void **arg) {
    struct segment_location *place = *arg;
    struct state *state = open_as(place, "mta1", "east");
    struct state_saved saved;
    char bytes[400];
    store(place, state, STATE_COMMITTED, 12, "[cluster]\nreserve = 5\n");
    FILE *file = fopen(state_path(state, STATE_COMMITTED), "r");
    assert_non_null(file);
    size_t size = fread(bytes, 1, sizeof bytes, file);
    assert_int_equal(fclose(file), 0);
    assert_true(size > 60 && size < sizeof bytes);
    for (size_t i = 0; size > 0 && i < 2 * size; i++) {
        file = fopen(state_path(state, STATE_COMMITTED), "w");
        assert_non_null(file);
        bytes[i % size] ^= i < size ? 1 : 0;
        size_t length = i < size ? size : i - size;
        assert_int_equal(fwrite(bytes, 1, length, file), length);
        assert_int_equal(fclose(file), 0);
        bytes[i % size] ^= i < size ? 1 : 0;
        assert_int_equal(load(place, state, STATE_COMMITTED, &saved), -1);
        assert_non_null(strstr(place->error, "seg.committed"));
    }
    state_close(state);
}

/* A later format is no damage. It names the version that reads it. */
static void of_a_later_version(void **arg) {
    struct segment_location *place = *arg;
    struct state_saved saved;
    struct state *state = open_as(place, "mta1", "east");
    FILE *file = fopen(state_path(state, STATE_COMMITTED), "w");
    assert_non_null(file);
    assert_true(fputs("; slotshare state 2: anything\n[cluster]\n; written by slotshare 0.9.1\n",
                      file) >= 0);
    assert_int_equal(fclose(file), 0);
    assert_int_equal(load(place, state, STATE_COMMITTED, &saved), -1);
    assert_non_null(strstr(place->error, "seg.committed: was written by slotshare 0.9.1, and"));
    assert_non_null(strstr(place->error, "Install that version again"));
    state_close(state);
}

/* Store a text, and restore the configuration. @return 0; -1: place->error has the reason */
static int restore(struct segment_location *place, const char *text, uint64_t digest,
                   struct config_version *out) {
    static const char file[] = "[node]\nname = mta1\n[cluster]\ntls = off\nmember mta1 = "
                               "tcp://127.0.0.1:1\n";
    struct conf_errors errors = {0};
    struct conf *conf = NULL;
    struct state_saved saved;
    char whole[400];
    (void)snprintf(whole, sizeof whole, "%s%s", file, text);
    assert_int_equal(conf_load_text("f", file, strlen(file), NULL, &conf, &errors), 0);
    struct state *state = open_as(place, "mta1", "east");
    assert_int_equal(state_store(state, STATE_COMMITTED, 1,
                                 digest != 0 ? digest : conf_digest(conf), whole, strlen(whole),
                                 place->error, sizeof place->error),
                     0);
    assert_int_equal(load(place, state, STATE_COMMITTED, &saved), 1);
    const int result = config_version_restore(out, &saved, "seg.committed", conf, place->error,
                                              sizeof place->error);
    conf_free(conf);
    state_close(state);
    return result;
}

/* Options of a later version do not matter if the digest is the same. If they do, the error names
 * that version. */
static void options_of_a_later_version(void **arg) {
    struct segment_location *place = *arg;
    struct config_version config_version;
    assert_int_equal(
        restore(place, "later = 1\n[changes]\nversion = 3\nlater = 1\n", 0, &config_version), 0);
    assert_int_equal(config_version.conf->changes.version, 3);
    config_version_free(&config_version);
    assert_int_equal(restore(place, "[changes]\nversion = 3\n!later = 1\n", 0, &config_version),
                     -1);
    assert_non_null(strstr(place->error, "written by slotshare " SLOTSHARE_VERSION));
    assert_non_null(strstr(place->error, "seg.committed:9: later needs a later version"));
    assert_int_equal(restore(place, "later = 1\n", 7, &config_version), -1);
    assert_non_null(strstr(place->error, "written by slotshare " SLOTSHARE_VERSION));
    assert_non_null(strstr(place->error, "Install that version again"));
}

static void of_another_node(void **arg) {
    struct segment_location *place = *arg;
    struct state *state = open_as(place, "mta1", "east");
    struct state_saved saved;
    store(place, state, STATE_COMMITTED, 12, "text");
    state_close(state);
    state = open_as(place, "mta2", "east");
    assert_int_equal(load(place, state, STATE_COMMITTED, &saved), -1);
    assert_non_null(strstr(place->error, "is the state of host mta1 in cluster east"));
    state_close(state);
    state = open_as(place, "mta1", "west");
    assert_int_equal(load(place, state, STATE_COMMITTED, &saved), -1);
    state_close(state);
}

static void bad_directories(void **arg) {
    struct segment_location *place = *arg;
    char real[64];
    memcpy(real, place->directory, sizeof real);
    assert_int_equal(chmod(real, 0770), 0);
    refused(place, "others may write to it");
    assert_int_equal(chmod(real, 0700), 0);
    struct state *state = open_as(place, "mta1", "east");
    struct state_saved saved;
    /* A symbolic link in the place of a file is not followed. */
    (void)snprintf(place->path, sizeof place->path, "%s/seg.committed", real);
    assert_int_equal(symlink("/etc/passwd", place->path), 0);
    assert_int_equal(load(place, state, STATE_COMMITTED, &saved), -1);
    store(place, state, STATE_COMMITTED, 2, "text"); /* replaces the link */
    assert_int_equal(load(place, state, STATE_COMMITTED, &saved), 1);
    free(saved.whole);
    assert_int_equal(unlink(place->path), 0);
    assert_int_equal(mkdir(place->path, 0700), 0);
    assert_int_equal(
        state_store(state, STATE_COMMITTED, 1, 1, "", 0, place->error, sizeof place->error), -1);
    state_close(state);
    (void)snprintf(place->directory, sizeof place->directory, "%s/other", real);
    state_close(open_as(place, "mta1", "east")); /* creates it */
    assert_int_equal(rmdir(place->directory), 0);
    (void)snprintf(place->directory, sizeof place->directory, "%s/other/inner", real);
    refused(place, "install -d -m 0700");
    (void)snprintf(place->directory, sizeof place->directory, "%s/other", real);
    assert_int_equal(symlink(real, place->directory), 0);
    refused(place, "a symbolic link");
    (void)snprintf(place->directory, sizeof place->directory, "%s/real", real);
    FILE *file = fopen(place->directory, "w");
    assert_non_null(file);
    assert_int_equal(fclose(file), 0);
    refused(place, "not a directory");
    memcpy(place->directory, real, sizeof real); /* short enough: setup() made it */
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(stored_and_loaded, setup, teardown),
        cmocka_unit_test_setup_teardown(half_written, setup, teardown),
        cmocka_unit_test_setup_teardown(damaged, setup, teardown),
        cmocka_unit_test_setup_teardown(of_a_later_version, setup, teardown),
        cmocka_unit_test_setup_teardown(options_of_a_later_version, setup, teardown),
        cmocka_unit_test_setup_teardown(of_another_node, setup, teardown),
        cmocka_unit_test_setup_teardown(bad_directories, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
