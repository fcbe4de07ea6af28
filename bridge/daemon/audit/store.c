/* SPDX-License-Identifier: MIT */
/*
 * Add entries to this node's audit log, and write the audit's files in the state directory.
 *
 * An entry gets its time when it is added. The log is written later, by tick.c: at the next tick
 * after an operator's change, and otherwise at most once in STORE_MS. A failed write is only
 * logged, because no limit depends on the audit log.
 */
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "bridge/daemon/audit/write_internal.h"
#include "shm/monitor/bridge_reply.h"

enum {
    STORE_MS = 5000, /* between writes. An operator's change is stored and sent at once */
    HEAD_UNUSED = 1, /* for the two numbers in the head of a state file, which must not be 0 */
};

bool daemon_audit_store_file(struct daemon *daemon, enum state_file file, const char *text,
                             size_t size) {
    char error[1024] = "out of memory";
    const bool stored = text != NULL && state_store(daemon->state, file, HEAD_UNUSED, HEAD_UNUSED,
                                                    text, size, error, sizeof error) == 0;

    if (!stored && log_rate_try_take_line(&daemon->auditor->store_rate, daemon->now, COMPLAIN_MS)) {
        log_event(daemon->log, LOG_LEVEL_WARNING, "state_not_written", "reason", error, "note",
                  "'slotshare changes' may lack entries after a restart", NULL);
    }
    return stored;
}

void daemon_audit_store_log(struct daemon *daemon, struct auditor *auditor) {
    char *text = audit_log_serialize(&auditor->audit_log);
    const size_t size = text != NULL ? strlen(text) : 0;
    const bool stored = daemon_audit_store_file(daemon, STATE_AUDIT_LOG, text, size);

    auditor->audit_log.unstored = !stored && daemon->leave_until == 0;
    auditor->store_next = daemon->now + STORE_MS;
    free(text);
}

/* Return the time for a new entry. It is after those of the last seconds, also if the clock of
 * another member is a little ahead. */
static int64_t next_entry_timestamp_ms(const struct audit_log *audit_log) {
    const int64_t now = clock_read_ms(CLOCK_REALTIME);

    for (size_t i = 0; i < audit_log->count; i++) {
        const int64_t at_ms = field_number(audit_log->entry[i], "at_ms");
        if (at_ms < now + INT64_C(1000) * WALL_SAME_S) {
            return at_ms >= now ? at_ms + 1 : now;
        }
    }
    return now;
}

void daemon_audit_append_entry(struct daemon *daemon, json_t *entry) {
    struct auditor *auditor = daemon->auditor;

    if (auditor == NULL) {
        json_decref(entry);
        return;
    }

    set_field(entry, "at_ms", json_integer(next_entry_timestamp_ms(&auditor->audit_log)));
    if (audit_log_add(&auditor->audit_log, entry)) {
        /* No member has this entry, so gossip from the newest one on. */
        auditor->audit_log.differs = true;
        auditor->audit_log.next = 0;

        const bool is_of_operator = json_object_get(entry, "reply") == NULL;
        if (is_of_operator) {
            auditor->store_next = daemon->now;
            auditor->send_next = daemon->now;
        }
    }
    json_decref(entry);
}

void daemon_audit_append_unstamped_entry(struct daemon *daemon, const char *kind, const char *of,
                                         json_t *fields) {
    const uint64_t now = (uint64_t)next_entry_timestamp_ms(&daemon->auditor->audit_log);
    json_t *entry = daemon_audit_make_entry(kind, of, daemon->conf->node, now);

    (void)json_object_update_missing(entry, fields);
    json_decref(fields);
    daemon_audit_append_entry(daemon, entry);
}
