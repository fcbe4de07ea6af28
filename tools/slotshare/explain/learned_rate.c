/* SPDX-License-Identifier: MIT */
/*
 * slotshare explain: name the rate that a pace has learned, and the lines that make it a limit. A
 * limit needs no refusals to find the rate, and outlasts a boot.
 */
#include <string.h>

#include "conf/base/parser.h"
#include "conf/base/sender.h"
#include "tools/slotshare/explain/explain.h"

/* Write the section for a receiver that has none, with the counts that its pace keeps apart. */
static void write_new_section(FILE *line, const char *host, const struct name_parts *counter) {
    fprintf(line, "add to slotshare.ini:\t[host \"%s\"]", host);
    if (counter->connection.binding != NULL) {
        const struct identity from = identity_split(counter->connection.binding);
        fprintf(line, "\tcount_per = %s", *from.binding != '\0' ? "binding" : "address");
    }
}

/* A second section of the same name would replace that of the providers list, and the next
 * `providers on` would undo a change of that list. */
static void write_existing_section(FILE *line, const struct slotshare_detail *detail) {
    const bool is_limit = detail->section.limit[0] != '\0';
    const char *type = is_limit ? "limit" : "host";
    const char *name = is_limit ? detail->section.limit : detail->section.host;
    if (strstr(detail->file, PROVIDERS_FILE) != NULL) {
        fprintf(line, "copy [%s \"%s\"] from %s to slotshare.ini, and set there:", type, name,
                detail->file);
    } else {
        fprintf(line, "set in [%s \"%s\"]:", type, name);
    }
}

void explain_find_learned_rate(slotshare *handle, struct findings *facts) {
    struct slotshare_learned_rate *rate = &facts->learned;
    if (explain_asks_about_counter(facts) ||
        !slotshare_private_learned_rate(handle, &facts->connection, rate) ||
        slotshare_explain_detail(handle, rate->counter, NULL, &facts->learned_detail,
                                 sizeof facts->learned_detail) != SLOTSHARE_OK) {
        rate->per_minute = 0;
    }
}

void explain_write_learned_rate(FILE *line, const struct findings *facts) {
    const struct slotshare_learned_rate *rate = &facts->learned;
    const struct slotshare_detail *detail = &facts->learned_detail;
    struct name_parts counter;
    if (rate->per_minute == 0 || !name_split_counter(rate->counter, &counter)) {
        return;
    }

    const bool is_per_node = conf_is_per_node(counter.option);
    fprintf(line,
            "\nthe receiver has accepted about %u messages a minute from %s, and refused more",
            rate->per_minute, facts->why.clustered && !is_per_node ? "the cluster" : "this host");

    const bool has_section = detail->section.limit[0] != '\0' || detail->section.host[0] != '\0';
    if (!has_section && rate->host[0] == '\0') {
        return;
    }
    fputs("\nto make that a limit, ", line);
    if (has_section) {
        write_existing_section(line, detail);
    } else {
        write_new_section(line, rate->host, &counter);
    }
    fprintf(line, "\t%s = %u/min",
            is_per_node ? conf_option_name(CONF_NODE_MESSAGES) : "message_rate", rate->per_minute);
}
