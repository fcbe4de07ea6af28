/* SPDX-License-Identifier: MIT */
/*
 * Warn if nothing retries the mail that a limit has left in Exim's queue.
 *
 * The first deferral sets a deadline, and a queue runner that takes up a message clears it. After
 * the deadline, the report has a warning if that mail still waits, and Exim runs, but without a -q
 * option.
 */
#include "tools/adapters/exim/service/queue_runs.h"

#include "shm/monitor/health/host.h"
#include "tools/adapters/socket/base/backlog.h"

enum { OVERDUE_MS = 90000 }; /* the minute between two queue runs, and some more */

static int64_t overdue_at; /* in ms; 0: no mail was deferred since the last runner */

void queue_runs_note_deferral(void) {
    if (overdue_at == 0) {
        overdue_at = service_clock() + OVERDUE_MS;
    }
}

void queue_runs_note_runner(void) {
    overdue_at = 0;
}

void queue_runs_report(struct mail_report *report) {
    if (overdue_at == 0 || service_clock() < overdue_at) {
        return;
    }

    /* The two patterns are for the name of a process, and for one of its arguments. */
    const bool has_queue_runs = !host_lacks_process("exim*", "-q*");
    if (has_queue_runs || !backlog_has_mail_since(overdue_at - OVERDUE_MS)) {
        overdue_at = 0;
        return;
    }

    const bool is_exim_running = !host_lacks_process("exim*", "*");
    if (is_exim_running) { /* a stopped Exim has an alarm of its own */
        mail_report_add_warning(
            report, "queue-runs",
            "no queue run retries the mail that has had no slot: start Exim's "
            "daemon with -q1m. If you have deleted that mail, restart slotshare-socket");
    }
}
