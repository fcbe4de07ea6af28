/* SPDX-License-Identifier: MIT */
/* Warn if Postfix sends without the shim, or will after its next start. The shim is the library
 * that makes smtp(8) ask for slots, and main.cf loads it. A template or a start script that
 * writes main.cf can remove it, and nothing else would show that.
 *
 * The settings show whether main.cf loads the shim. The running Postfix is known to have it
 * once the shim has sent a request, or has started this watcher through the starter
 * (starter.c). */
#include <stdio.h>
#include <time.h>

#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/problems.h"
#include "tools/adapters/postfix/watcher/base/settings.h"
#include "tools/adapters/postfix/watcher/presence.h"
#include "tools/adapters/postfix/watcher/queue/queue.h"

/* The watcher's first listing of the queue starts a daemon. With the shim, that daemon runs the
 * starter, whose watcher replaces this one long before this time is over. */
enum { PATIENCE_MS = 10000 };

enum { FIXED_TEXT_BYTES = 256 }; /* room for the warning without the settings that it quotes */

static bool has_seen_shim;

void presence_note_shim_is_loaded(void) {
    has_seen_shim = true;
}

const char *presence_missing_shim_warning(void) {
    static char text[sizeof settings->given + FIXED_TEXT_BYTES];
    const char *option = settings->given[0] != '\0' ? " --set " : "";

    (void)snprintf(text, sizeof text,
                   "main.cf no longer loads slotshare, so a restart of Postfix can end the limits: "
                   "run 'slotshare postfix on%s%s', and if a tool writes main.cf, give it the "
                   "lines of 'slotshare postfix on --print main.cf'",
                   option, settings->given);
    return text;
}

/* began_at: when the watcher began to look for the shim */
static bool postfix_runs_without_shim(int64_t began_at) {
    const bool is_overdue = !has_seen_shim && now - began_at >= PATIENCE_MS;
    if (is_overdue && postfix_was_running_at(time(NULL))) {
        return true;
    }
    return !has_seen_shim && !settings->loads_shim;
}

void presence_warn_if_shim_is_missing(void) {
    static int64_t began_at;
    if (began_at == 0) {
        began_at = now;
    }

    if (postfix_runs_without_shim(began_at)) {
        problem_set(PROBLEM_PRESENCE,
                    "Postfix runs without slotshare, so mail leaves without limits: run 'slotshare "
                    "postfix on' before each start of Postfix, and restart it now");
    } else if (!settings->loads_shim) {
        problem_set(PROBLEM_PRESENCE, "%s", presence_missing_shim_warning());
    } else {
        problem_clear(PROBLEM_PRESENCE);
    }
}
