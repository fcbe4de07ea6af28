/* SPDX-License-Identifier: MIT */
/*
 * shmstat verify: check a segment for damage, by comparing each counter's count with the number of
 * slots that are recorded for it.
 */
#include <inttypes.h>
#include <poll.h>
#include <stddef.h>
#include <sysexits.h>

#include "shm/util/text.h"
#include "tools/shmstat/shmstat.h"

static const char program[] = "shmstat verify";

/* Acquiring or releasing a slot changes two places, one after the other, and may be interrupted in
 * between. So only a difference that is the same in so many readings is an error. */
enum { READINGS = 8, PAUSE_MS = 150 };

enum { EXIT_DIFFERENT = 1, LINE_SIZE = SLOTSHARE_COUNTER_MAX + 100 };

static const struct option_row option_rows[] = {
    OPTION_ROW_NAME(offsetof(struct segment_reader, name)),
    OPTION_ROW_DIRECTORY(offsetof(struct segment_reader, directory)),
    OPTION_ROW_HELP,
};

static void add_difference(json_t *out, const char *name, int64_t count, uint32_t records,
                           uint64_t changes) {
    char line[LINE_SIZE];
    snprintf(line, sizeof line, "%s: count %" PRId64 ", records of slots %" PRIu32, name, count,
             records);
    text_make_utf8(line);
    (void)json_object_set_new(out, line, json_integer((json_int_t)changes));
}

/* Return an object with a key for each difference: the line to print. Its value is the number of
 * slots that the counter has given out so far. If that has changed by the next reading, the same
 * line can be about other slots. */
static json_t *find_differences(const struct snapshot *snapshot) {
    json_t *out = json_object();

    for (size_t i = 0; i < snapshot->counters; i++) {
        const struct counter_row *row = &snapshot->counter[i];
        const int64_t count = row->stat.in_use - row->stat.earlier;
        const bool has_slots = row->stat.seconds == 0; /* a rate limit counts past events */
        if (has_slots && row->records != count) {
            add_difference(out, row->stat.name, count, row->records, row->stat.takes);
        }
    }

    for (size_t i = 0; i < snapshot->owners; i++) {
        const struct owner_row *row = &snapshot->owner[i];
        const uint64_t count = row->stat.held;
        char name[64];

        /* A connection has a record for each counter that counts it. */
        if (row->records < count || row->records > count * SLOTSHARE_COUNTERS_MAX) {
            snprintf(name, sizeof name, "process %d (%s)", row->stat.pid, row->stat.command);
            add_difference(out, name, (int64_t)count, row->records, 0);
        }
    }
    return out;
}

/* Remove differences that are not the same now. */
static void keep_persistent_differences(json_t *suspects, const json_t *now) {
    const char *line;
    void *next;
    json_t *changes;

    json_object_foreach_safe(suspects, next, line, changes) {
        if (!json_equal(changes, json_object_get(now, line))) {
            (void)json_object_del(suspects, line);
        }
    }
}

static bool is_consistent(const struct snapshot *snapshot, const json_t *suspects) {
    return json_object_size(suspects) == 0 && !snapshot->damaged;
}

/* @return the exit status */
static int report_differences(const struct snapshot *snapshot, json_t *suspects) {
    if (is_consistent(snapshot, suspects)) {
        printf("good: %zu counters, %zu slots held\n", snapshot->counters, snapshot->slots);
        return EX_OK;
    }

    const char *line;
    json_t *changes;
    json_object_foreach(suspects, line, changes) {
        char text[LINE_SIZE];
        (void)text_truncate_to_width(text, sizeof text, line, (int)sizeof text, NULL);
        puts(text);
    }
    puts(snapshot->damaged ? "damaged: invalid entries were left out"
                           : "different: counts and records do not agree");
    return EXIT_DIFFERENT;
}

static int run_verify(struct segment_reader *source) {
    static const struct snapshot_choice all = {.idle = true};
    struct snapshot snapshot = {0};
    json_t *suspects = NULL;
    int result = SLOTSHARE_OK;

    for (int i = 0; i < READINGS && result == SLOTSHARE_OK; i++) {
        result = snapshot_read(source, &all, &snapshot);

        /* The suspects are those differences of the first reading that all later ones have, too. */
        json_t *now = find_differences(&snapshot);
        if (i == 0) {
            suspects = json_incref(now);
        }
        keep_persistent_differences(suspects, now);
        json_decref(now);

        if (is_consistent(&snapshot, suspects)) {
            break;
        }
        (void)poll(NULL, 0, PAUSE_MS);
    }

    int status;
    if (result == SLOTSHARE_OK) {
        status = report_differences(&snapshot, suspects);
    } else {
        status = command_print_library_error(program, result, source->error);
    }

    json_decref(suspects);
    snapshot_free(&snapshot);
    segment_reader_close(source);
    return status;
}

static int run_command(const struct command *self, int argc, char **argv) {
    struct segment_reader source = {0};
    const int status = command_parse(self, argc, argv, &source, NULL);
    if (status >= 0) {
        return status;
    }
    return command_flush_stdout(program, run_verify(&source));
}

const struct command command_verify = {
    .program = program,
    .synopsis = "[OPTION]...",
    .summary = "compare counts with the records of the slots that are held",
    .details =
        "Counts and records differ for a moment while a slot is acquired or released. So this\n"
        "prints only differences that last for a second. Writes nothing to the segment.",
    .options = option_rows,
    .exits = "  0      all counts agree with the records\n"
             "  1      a difference lasted for a second\n"
             "  64     wrong usage\n"
             "  69     the segment is missing, removed, damaged, or of another version\n"
             "  71     an error of the operating system",
    .run = run_command,
};
