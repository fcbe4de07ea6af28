/* SPDX-License-Identifier: MIT */
/*
 * Tell whether a changed configuration needs a restart of the bridge, because it changes a setting
 * that is read only at the start.
 */
#include <stdio.h>
#include <string.h>

#include "conf/conf.h"

bool conf_list_changes_needing_restart(const struct conf *running, const struct conf *next,
                                       char *out, size_t size) {
    const char *listen = conf_own_url(next); /* "": only the cluster lists this node */
    const struct {
        const char *name, *was, *is;
    } settings[] = {
        {"segment", running->segment, next->segment},
        {"directory", running->directory, next->directory},
        {"state", running->state, next->state},
        {"listen", conf_own_url(running), *listen != '\0' ? listen : conf_own_url(running)},
        {"http", running->http, next->http},
        {"record_senders", running->record_senders ? "yes" : "no",
         next->record_senders ? "yes" : "no"}};
    out[0] = '\0';
    for (size_t i = 0; i < sizeof settings / sizeof *settings; i++) {
        const size_t used = strlen(out);
        if (strcmp(settings[i].was, settings[i].is) != 0) {
            (void)snprintf(out + used, size - used, "%s%s", used > 0 ? ", " : "", settings[i].name);
        }
    }
    return out[0] != '\0';
}
