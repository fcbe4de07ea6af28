/* SPDX-License-Identifier: MIT */
/* Both halves of part_size.h. */
#include "tools/adapters/postfix/watcher/part_size.h"

#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <syslog.h>

#include <slotshare/stat.h>

#include "shm/monitor/recipient_limits.h"
#include "shm/system/clock.h"
#include "tools/adapters/postfix/watcher/base/child.h"
#include "tools/adapters/postfix/watcher/base/segment.h"
#include "tools/adapters/postfix/watcher/watcher.h"

/* ---- the watcher ---- */

bool part_size_may_be_outdated(void) {
    static uint64_t known_rules, known_hash;
    struct slotshare_segment_stat stat;
    if (segment.handle == NULL || slotshare_stat_segment(segment.handle, &stat) != SLOTSHARE_OK ||
        stat.rules == known_rules) {
        return false;
    }

    uint64_t hash;
    if (!recipient_limits_hash(segment.handle, &hash)) {
        return false;
    }

    const bool has_changed = hash != known_hash;
    known_rules = stat.rules;
    known_hash = hash;
    return has_changed;
}

/* ---- the starter ---- */

enum {
    NOT_DUE = 0,
    NO_COMMAND = -1,
    DELAY_MS = 2000 /* an operator's `slotshare reload` goes first, and says what it has done */
};

static int64_t due_at = NOT_DUE;
static pid_t command = NO_COMMAND;

void part_size_request_update(void) {
    if (due_at == NOT_DUE) {
        due_at = clock_ms() + DELAY_MS;
    }
}

static void log_failed_update(void) {
    char text[1024];
    (void)snprintf(text, sizeof text,
                   "warning: the size of deliveries does not follow the limits for recipients "
                   "(%s): run 'slotshare postfix on', and reload Postfix",
                   child_last_error());
    log_outside_watcher(LOG_WARNING, text);
}

static void start_command(const char *program) {
    char path[PATH_MAX];
    const int directory_length = (int)(basename(program) - program);

    (void)snprintf(path, sizeof path, "%.*s" TO_BINDIR "/slotshare-postfix", directory_length,
                   program);
    command = child_start((const char *const[]){path, "__catch_up", NULL}, /* output = */ NULL);
    if (command == NO_COMMAND) {
        log_failed_update();
    }
}

void part_size_tick(const char *program) {
    bool has_succeeded = true;
    if (command != NO_COMMAND && child_collect_if_ended(command, &has_succeeded)) {
        command = NO_COMMAND;
    }
    if (!has_succeeded) {
        log_failed_update();
    }

    if (command == NO_COMMAND && due_at != NOT_DUE && clock_ms() >= due_at) {
        due_at = NOT_DUE;
        start_command(program);
    }
}
