/* SPDX-License-Identifier: MIT */
#include "tools/slotshare/relay.h"

#include <stdio.h>
#include <string.h>

#include "conf/base/name.h"
#include "tools/slotshare/subprocess.h"

/* line: "name", "name:port", "[name]" or "[name]:port", or a list of these */
static void parse_relayhost(char *line, struct relay *out) {
    out->is_host = line[0] == '[';
    char *name = line + out->is_host;
    name[strcspn(name, out->is_host ? "]" : ":, \n")] = '\0';
    if (name_normalize_domain(name, out->name, SLOTSHARE_DOMAIN_MAX) <= 0) {
        out->name[0] = '\0';
    }
}

bool query_postfix_relayhost(struct relay *out) {
    char line[1024];
    *out = (struct relay){.is_certain = false};

    pid_t child;
    FILE *values =
        subprocess_open((const char *const[]){"postconf", "-xh", "relayhost", "transport_maps",
                                              "sender_dependent_relayhost_maps",
                                              "sender_dependent_default_transport_maps", NULL},
                        &child);
    if (values == NULL) {
        return false;
    }
    if (fgets(line, sizeof line, values) != NULL) {
        parse_relayhost(line, out);
    }
    out->is_certain = out->name[0] != '\0';
    while (fgets(line, sizeof line, values) != NULL) {
        out->is_certain &= line[0] == '\n';
    }
    (void)subprocess_close(values, child);
    return out->name[0] != '\0';
}
