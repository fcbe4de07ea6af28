/* SPDX-License-Identifier: MIT */
/* Write the gate's status file, NAME.gate, from which `slotshare status` learns whether the gate
 * runs and what it cannot count. shm/monitor/gate_state.h describes the format.
 *
 * `report` is the file's contents, and is written after each change. Besides the mode and the
 * last warning, it has two kinds of notes, which expire unless they are renewed: the limits
 * whose messages the gate cannot count, and that SYNs were dropped because conntrack does not
 * follow them. */
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "shm/system/clock.h"
#include "shm/util/report_file.h"
#include "tools/adapters/gate/gate.h"

static int status_fd = -1; /* open until the process ends, because that holds the lock */
static struct gate_report report;
/* When each row of `report.uncounted` was last noted. */
static int64_t noted_at[GATE_UNCOUNTED_MAX];
static int64_t untracked_at; /* when a SYN was last dropped because conntrack does not follow it */

static bool write_gate_status_file(void) {
    char text[GATE_REPORT_BYTES];
    const size_t size = gate_report_serialize(&report, settings.holds, text);
    return report_write(status_fd, text, size);
}

bool status_publish(enum gate_mode mode, bool saved_rules_load) {
    char path[PATH_MAX];

    report.mode = mode;
    report.saved_rules_load = saved_rules_load;
    gate_file_path("gate", path);
    status_fd = report_open(path, REPORT_LOCK_OF_PROCESS);
    if (status_fd < 0 || !write_gate_status_file()) {
        service_log("%s: %s; the gate needs to write to the directory of the segment", path,
                    strerror(errno));
        return false;
    }
    return true;
}

void status_withdraw(void) {
    (void)close(status_fd);
    status_fd = -1;
}

/* Return the row of a section in `report.uncounted`, or else the row that it should get. */
static size_t find_uncounted_row(const char *section) {
    size_t index = 0;

    while (index < report.uncounted_count &&
           strcmp(report.uncounted[index].section, section) != 0) {
        index++;
    }
    if (index == GATE_UNCOUNTED_MAX) {
        index--; /* the last row shows the further limits in turn */
    }
    return index;
}

void status_note_uncounted_messages(const struct slotshare_limit *limit, bool is_likely_over) {
    char section[sizeof report.uncounted->section];
    (void)snprintf(section, sizeof section, "%.*s", (int)sizeof section - 1, limit->section);

    const size_t index = find_uncounted_row(section);
    struct gate_uncounted *row = &report.uncounted[index];
    const bool is_new = index == report.uncounted_count || strcmp(row->section, section) != 0;
    if (index == report.uncounted_count) {
        report.uncounted_count++;
        service_log("%s: %s counts a connection with TLS or BDAT as one message, because the gate "
                    "cannot see more; for an exact limit, send through a local Postfix",
                    section, limit->option);
    }

    const bool is_worse = is_likely_over && !row->is_likely_over;
    /* Milder evidence does not renew a note that the limit is likely to be exceeded. */
    if (is_new || is_likely_over || !row->is_likely_over) {
        noted_at[index] = clock_ms();
    }
    if (is_new || is_worse) {
        memcpy(row->section, section, sizeof section);
        row->is_likely_over = is_likely_over;
        (void)write_gate_status_file();
    }
}

void status_note_untracked_syn(void) {
    untracked_at = clock_ms();
    if (!report.drops_untracked) {
        report.drops_untracked = true;
        (void)write_gate_status_file();
    }
}

static void update_warning(void) {
    char text[SERVICE_WARNING_BYTES];

    service_recent_warning(text);

    /* `slotshare status` may be able to open the segment, although the gate cannot. */
    if (gate_segment.result == SLOTSHARE_ESYSTEM) {
        (void)snprintf(text, sizeof text, "mail waits: %.380s", gate_segment.reason);
    }

    if (strncmp(text, report.warning, sizeof report.warning - 1) != 0) {
        (void)snprintf(report.warning, sizeof report.warning, "%s", text);
        (void)write_gate_status_file();
    }
}

void status_expire_old_notes(void) {
    enum { UNCOUNTED_NOTE_MS = 3600000, UNTRACKED_NOTE_MS = 600000 };

    update_warning();

    if (report.drops_untracked && clock_ms() - untracked_at >= UNTRACKED_NOTE_MS) {
        report.drops_untracked = false;
        (void)write_gate_status_file();
    }

    size_t index = report.uncounted_count;
    while (index > 0) {
        index--;
        if (clock_ms() - noted_at[index] >= UNCOUNTED_NOTE_MS) {
            /* The last row takes the place of the expired one. */
            report.uncounted_count--;
            report.uncounted[index] = report.uncounted[report.uncounted_count];
            noted_at[index] = noted_at[report.uncounted_count];
            (void)write_gate_status_file();
        }
    }
}
