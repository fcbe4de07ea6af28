/* SPDX-License-Identifier: MIT */
/*
 * The periodic work of the audit log. The first tick of a bridge that serves loads the log. After
 * that, a member gossips its log to the others, so that each can show the changes of the whole
 * cluster, and a single host polls its segment. A log that has changed is stored.
 */
#include <stdlib.h>
#include <string.h>

#include "bridge/daemon/audit/write_internal.h"
#include "bridge/daemon/base/members.h"

enum {
    SEND_MS = 1000, /* between gossip messages, or polls of a single host's segment */
};

static void send_audit_log(struct daemon *daemon) {
    char *text = audit_log_next_gossip_message(&daemon->auditor->audit_log);

    if (text != NULL) {
        const struct wire_changes changes = {
            .text = "", .sum = conf_changes_checksum(&daemon->changes.now), .journal = text};
        daemon_broadcast_to_members(
            daemon, &(struct wire_message){.kind = WIRE_CHANGES, .changes = changes});
    }
    free(text);
}

void daemon_audit_receive(struct daemon *daemon, const char *text) {
    if (daemon->auditor != NULL && *text != '\0') {
        audit_log_receive(&daemon->auditor->audit_log, text, strlen(text));
    }
}

/* Begin with the stored audit log. A damaged one is no reason to fail: the members have copies. */
static void load_audit_log(struct daemon *daemon) {
    struct state_saved saved;

    daemon->auditor = calloc(1, sizeof *daemon->auditor);
    if (daemon->auditor == NULL) {
        return;
    }

    const bool is_loaded = state_load(daemon->state, STATE_AUDIT_LOG, &saved, NULL, 0) == 1;
    if (is_loaded) {
        audit_log_receive(&daemon->auditor->audit_log, saved.text, saved.size);
        daemon->auditor->audit_log.unstored = false;
    }
    free(saved.whole);
    if (daemon->push.used) {
        daemon_audit_note_pushed_config(daemon);
    } else if (daemon->conf->clustered) {
        daemon_audit_config_file_changes(daemon, /* note = */ NULL, "start");
    }
}

void daemon_audit_tick(struct daemon *daemon) {
    if (daemon->auditor == NULL && daemon->serving) {
        load_audit_log(daemon);
    }

    struct auditor *auditor = daemon->auditor;
    if (auditor == NULL) {
        return;
    }

    if (daemon->now >= auditor->send_next) {
        auditor->send_next = daemon->now + SEND_MS;
        if (daemon->conf->clustered) {
            send_audit_log(daemon);
        } else {
            daemon_audit_poll_segment(daemon);
        }
    }
    if (auditor->audit_log.unstored &&
        (daemon->now >= auditor->store_next || daemon->leave_until != 0)) {
        daemon_audit_store_log(daemon, auditor);
    }
}
