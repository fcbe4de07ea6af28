/* SPDX-License-Identifier: MIT */
/*
 * Log the conditions that no event announces. The main loop calls each function periodically.
 *
 * A change of state is logged once: daemon->shown has what was logged last. A lasting problem is
 * repeated, as often as its own struct log_rate allows.
 */
#include "bridge/daemon/observe.h"

#include <string.h>
#include <time.h>

#include "base/time_units.h"
#include "bridge/daemon/base/members.h"
#include "bridge/daemon/shutdown.h"
#include "shm/monitor/bridge_reply.h"

enum {
    DETECTOR_FAILURES = 10,   /* log when the bypass detector has failed so often in a row */
    WITHOUT_SLOT_MS = 600000, /* interval of log lines about connections without a slot */
};

void observe_coordinator(struct daemon *daemon) {
    const uint64_t coordinator = daemon_coordinator(daemon);
    const bool leading = core_is_coordinator(daemon->core, daemon->now);
    struct shown *shown = &daemon->shown;

    if (coordinator == shown->coordinator && leading == shown->leading) {
        return;
    }

    const struct member *member = daemon_member(daemon, coordinator);
    if (daemon->serving) {
        control_set_coordinator(daemon->control, member != NULL ? member->position : -1);
    }

    const struct log *log = daemon->log;
    enum log_level level = LOG_LEVEL_WARNING;
    const char *event = "no_coordinator";
    const char *name = NULL;
    if (coordinator != 0) {
        level = LOG_LEVEL_INFO;
        event = "coordinator";
        name = daemon_member_name(daemon, coordinator);
    }
    log_event(log, level, event, "member", name, "self", leading ? "yes" : "no", "term",
              log_format_uint(daemon->persistent.term.number).text, NULL);

    shown->coordinator = coordinator;
    shown->leading = leading;
}

void observe_session(struct daemon *daemon) {
    const struct core_persistent *persistent = &daemon->persistent;
    struct shown *shown = &daemon->shown;
    const bool session = daemon_in_session(daemon);

    if (session == shown->session &&
        (!session || persistent->session.number == shown->session_number)) {
        return;
    }

    if (session) {
        log_event(daemon->log, LOG_LEVEL_INFO, "session", "number",
                  log_format_uint(persistent->session.number).text, NULL);
    } else {
        const char *reason = "no coordinator has answered: this host keeps to its reserve";
        if (shutdown_is_returning_shares(daemon)) {
            reason = "leaving";
        }
        log_event(daemon->log, LOG_LEVEL_WARNING, "session_ended", "reason", reason, NULL);
    }

    shown->session = session;
    shown->session_number = persistent->session.number;
}

static bool has_same_accounting_errors(const struct core_stats *a, const struct core_stats *b) {
    return a->unaccounted_negative == b->unaccounted_negative && a->valid_gone == b->valid_gone &&
           a->over_allocated == b->over_allocated && a->ignored == b->ignored;
}

void observe_accounting_errors(struct daemon *daemon) {
    struct core_stats stats = core_stats(daemon->core);
    struct core_stats *logged = &daemon->shown.stats;

    if (has_same_accounting_errors(&stats, logged)) {
        return;
    }
    if (!log_rate_try_take_line(&daemon->problem_rate, daemon->now, COMPLAIN_MS)) {
        return;
    }

    log_event(daemon->log, LOG_LEVEL_WARNING, "protocol_trouble", "mass_negative",
              log_format_uint(stats.unaccounted_negative).text, "valid_gone",
              log_format_uint(stats.valid_gone).text, "over_dealt",
              log_format_uint(stats.over_allocated).text, "absurd_messages",
              log_format_uint(stats.ignored).text, NULL);
    *logged = stats;
}

/* Log connections without a slot, or why they are unknown. They are unknown for a moment in a new
 * segment, so only repeated failures are logged. */
void observe_bypassing_connections(struct daemon *daemon) {
    json_t *findings = bypass_detector_read(daemon->detector);
    const int count = bypass_connection_count(findings);
    char processes[1024];

    if (count < 0 && daemon->serving) {
        daemon->shown.detector_failures++;
    } else {
        daemon->shown.detector_failures = 0;
    }
    if (daemon->shown.detector_failures == DETECTOR_FAILURES) {
        log_event(daemon->log, LOG_LEVEL_NOTICE, "without_slot_unknown", "reason",
                  field_text(findings, "unknown"), "note",
                  "connections that have no slot will not be noticed", NULL);
    }

    bypass_format_processes(findings, processes, sizeof processes);
    json_decref(findings);
    if (count <= 0 ||
        !log_rate_try_take_line(&daemon->without_slot_rate, daemon->now, WITHOUT_SLOT_MS)) {
        return;
    }

    log_event(daemon->log, LOG_LEVEL_WARNING, "without_slot", "connections",
              log_format_int(count).text, "of", processes, "note",
              "a program connects to receivers without slotshare, so limits can be exceeded. As "
              "root, 'slotshare status' shows the programs",
              NULL);
}

/* Log why the tables of the segment cannot grow, because workers then get no slots. */
void observe_table_growth(struct daemon *daemon) {
    struct slotshare_segment_stat stat;
    char reason[512];

    if (segment_reader_stat(&daemon->own, &stat) != SLOTSHARE_OK) {
        return;
    }
    if (slotshare_trouble(daemon->own.handle, reason, sizeof reason) > 0 &&
        log_rate_try_take_line(&daemon->room_rate, daemon->now, COMPLAIN_MS)) {
        log_event(daemon->log, LOG_LEVEL_ERROR, "tables_cannot_grow", "reason", reason, NULL);
    }
}

/* Warn before a certificate expires. In most clusters all were created on the same day. */
void observe_certificate_expiry(struct daemon *daemon) {
    const int64_t expiry = net_certificates_expiry(daemon->net);
    const int64_t left_s = expiry - time(NULL);

    if (expiry == 0 || left_s >= PROBLEM_RENEW_S) {
        return;
    }
    if (!log_rate_try_take_line(&daemon->certificates_rate, daemon->now, DAY_MS)) {
        return;
    }

    struct short_text date = text_utc_time(expiry);
    *strchrnul(date.text, 'T') = '\0'; /* drop the time of day */
    log_event(daemon->log, LOG_LEVEL_WARNING, "certificate_expires", "date", date.text, "days_left",
              log_format_int(left_s / DAY_S).text, "note",
              "of this host, or of the authority in ca. Members cannot connect after this date. "
              "Create new ones in time, and check the other members",
              NULL);
}
