/* SPDX-License-Identifier: MIT */
/*
 * Find out whether a changed configuration needs a restart of the bridge, because it changes a
 * setting that is read only at the start. The result names those options, as in "state, http".
 */
#include <stdio.h>
#include <string.h>

#include "base/macros.h"
#include "conf/conf.h"

static const char *yes_or_no(bool value) {
    return value ? "yes" : "no";
}

bool conf_list_changes_needing_restart(const struct conf *running, const struct conf *next,
                                       char *out, size_t size) {
    /* This is "" if only the cluster lists this node, and not the file. That is no change. */
    const char *next_url = conf_own_url(next);
    const struct {
        const char *name, *running, *next;
    } settings[] = {
        {"segment", running->segment, next->segment},
        {"directory", running->directory, next->directory},
        {"state", running->state, next->state},
        {"listen", conf_own_url(running), *next_url != '\0' ? next_url : conf_own_url(running)},
        {"http", running->http, next->http},
        {"record_senders", yes_or_no(running->record_senders), yes_or_no(next->record_senders)},
    };

    out[0] = '\0';
    for (size_t i = 0; i < ARRAY_SIZE(settings); i++) {
        if (strcmp(settings[i].running, settings[i].next) == 0) {
            continue;
        }

        const size_t used = strlen(out);
        const char *separator = used > 0 ? ", " : "";
        (void)snprintf(out + used, size - used, "%s%s", separator, settings[i].name);
    }
    return out[0] != '\0';
}
