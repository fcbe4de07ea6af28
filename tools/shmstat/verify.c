/* SPDX-License-Identifier: MIT */
/*
 * shmstat verify: check a segment for damage. The segment has a record for each slot that is
 * held, and both counters and owners also keep a count of their slots. This command compares
 * the counts with the records.
 *
 * It reads without a lock while workers run, so a single reading can show differences that are
 * no damage. A *suspect* is a difference that every reading so far has shown. Only those that
 * remain after the last reading are reported.
 */
#include <inttypes.h>
#include <poll.h>
#include <stddef.h>
#include <sysexits.h>

#include "shm/util/text.h"
#include "tools/shmstat/shmstat.h"

static const char program[] = "shmstat verify";

/* Acquiring or releasing a slot changes two places, one after the other, and may be interrupted in
 * between. So only a difference that is the same in all of these readings is an error. */
enum { READINGS = 8, PAUSE_MS = 150 };

enum { EXIT_DIFFERENT = 1, LINE_SIZE = SLOTSHARE_COUNTER_MAX + 100 };

static const struct option_row option_rows[] = {
    OPTION_ROW_NAME(offsetof(struct segment_reader, name)),
    OPTION_ROW_DIRECTORY(offsetof(struct segment_reader, directory)),
    OPTION_ROW_HELP,
};

/* Add a difference to the set `differences`, as find_differences() describes it. */
static void add_difference(json_t *differences, const char *name, int64_t count, uint32_t records,
                           uint64_t takes) {
    char line[LINE_SIZE];
    snprintf(line, sizeof line, "%s: count %" PRId64 ", records of slots %" PRIu32, name, count,
             records);
    text_make_utf8(line);
    (void)json_object_set_new(differences, line, json_integer((json_int_t)takes));
}

/* Return a new object with a key for each difference, which is the line to print. The value is
 * the number of slots that the counter has given out so far, or 0 for an owner. If that number
 * has changed by the next reading, an equal line can be about other slots, and is not the same
 * difference. */
static json_t *find_differences(const struct snapshot *snapshot) {
    json_t *differences = json_object();

    for (size_t i = 0; i < snapshot->counters; i++) {
        const struct counter_row *row = &snapshot->counter[i];
        /* Connections from before this limit existed have their records under other counters. */
        const int64_t count = row->stat.in_use - row->stat.earlier;
        const bool has_slots = row->stat.seconds == 0; /* a rate limit counts past events */
        if (has_slots && row->records != count) {
            add_difference(differences, row->stat.name, count, row->records, row->stat.takes);
        }
    }

    for (size_t i = 0; i < snapshot->owners; i++) {
        const struct owner_row *row = &snapshot->owner[i];
        const uint64_t count = row->stat.held;
        char name[64];

        /* A connection has a record for each counter that counts it. */
        if (row->records < count || row->records > count * SLOTSHARE_COUNTERS_MAX) {
            snprintf(name, sizeof name, "process %d (%s)", row->stat.pid, row->stat.command);
            add_difference(differences, name, (int64_t)count, row->records, /* takes = */ 0);
        }
    }
    return differences;
}

/* Remove the suspects that the latest reading does not have with the same value. */
static void keep_persistent_differences(json_t *suspects, const json_t *latest) {
    const char *line;
    void *next;
    json_t *takes;

    json_object_foreach_safe(suspects, next, line, takes) {
        if (!json_equal(takes, json_object_get(latest, line))) {
            (void)json_object_del(suspects, line);
        }
    }
}

static bool is_consistent(const struct snapshot *snapshot, const json_t *suspects) {
    return json_object_size(suspects) == 0 && !snapshot->damaged;
}

/* Print the result. @return the exit status */
static int report_differences(const struct snapshot *snapshot, json_t *suspects) {
    if (is_consistent(snapshot, suspects)) {
        printf("good: %zu counters, %zu slots held\n", snapshot->counters, snapshot->slots);
        return EX_OK;
    }

    const char *line;
    json_t *unused;
    json_object_foreach(suspects, line, unused) {
        char text[LINE_SIZE];
        (void)text_truncate_to_width(text, sizeof text, line, (int)sizeof text, NULL);
        puts(text);
    }
    puts(snapshot->damaged ? "damaged: invalid entries were left out"
                           : "different: counts and records do not agree");
    return EXIT_DIFFERENT;
}

static int run_verify(struct segment_reader *source) {
    static const struct snapshot_choice all_counters = {.idle = true};
    struct snapshot snapshot = {0};
    json_t *suspects = NULL;
    int result = SLOTSHARE_OK;

    for (int i = 0; i < READINGS; i++) {
        result = snapshot_read(source, &all_counters, &snapshot);

        /* The suspects are those differences of the first reading that all later ones have, too. */
        json_t *latest = find_differences(&snapshot);
        if (i == 0) {
            suspects = json_incref(latest);
        }
        keep_persistent_differences(suspects, latest);
        json_decref(latest);

        if (is_consistent(&snapshot, suspects)) {
            break;
        }
        (void)poll(NULL, 0, PAUSE_MS);
        if (result != SLOTSHARE_OK) {
            break;
        }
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
        return status; /* after --help or an error */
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
