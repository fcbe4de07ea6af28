/* SPDX-License-Identifier: MIT */
#include "conf/providers/providers.h"

#include <string.h>

#include "conf/base/parser.h"

enum { HOST = 2 }; /* as for section_name() */

/* The text of providers.ini.example. */
static const char providers_list[] = {
#include "providers.inc"
};

/* Does the section name an MX host that the other one covers? */
static bool section_names_covered_mx_host(const struct conf *conf, const struct conf_limit *limit,
                                          const struct conf *other_conf,
                                          const struct conf_limit *other) {
    const char *own = section_name(limit, HOST);
    bool found = *own != '\0' && section_matches_name(other_conf, other, HOST, own);
    for (uint32_t i = limit->selector; i < limit->selector + limit->selectors && !found; i++) {
        found = conf->selector[i].part == CONF_PART_HOST &&
                section_matches_name(other_conf, other, HOST, conf->selector[i].name);
    }
    return found;
}

/* Is this the operator's number for the connections to certain MX hosts? A limit for some bindings
 * or domains, as for a warm-up, is not, and neither are mere hours. */
static bool limits_all_connections_to_hosts(const struct conf *conf,
                                            const struct conf_limit *limit) {
    return !conf_is_rate_limit(limit->option) && (limit->limit >= 0 || limit->hours == 0) &&
           !section_matches_name(conf, limit, HOST, NULL) &&
           section_matches_name(conf, limit, 0, NULL) && section_matches_name(conf, limit, 1, NULL);
}

/* Find the operator's limit that takes the place of an entry. @return NULL: there is none */
static const struct conf_limit *find_overriding_operator_limit(const struct conf *own,
                                                               const struct conf *entry) {
    for (const struct conf_limit *ours = entry->limit; ours < entry->limit + entry->limits;
         ours++) {
        for (size_t i = 0; i < own->limits; i++) {
            const struct conf_limit *theirs = &own->limit[i];
            const bool has_same_header = theirs->scope == ours->scope &&
                                         strcmp(theirs->binding, ours->binding) == 0 &&
                                         strcmp(theirs->name, ours->name) == 0;
            /* An exemption goes with its [global], and the parser lets it yield to its like. */
            if (ours->limit >= 0 &&
                (has_same_header || (ours->scope == SLOTSHARE_SCOPE_LIMIT &&
                                     limits_all_connections_to_hosts(own, theirs) &&
                                     (section_names_covered_mx_host(own, theirs, entry, ours) ||
                                      section_names_covered_mx_host(entry, ours, own, theirs))))) {
                return theirs;
            }
        }
    }
    return NULL;
}

bool providers_write_list(const struct conf *own, FILE *out, FILE *omitted) {
    for (const char *at = providers_list, *next; *at != '\0'; at = next) {
        const char *gap = strstr(at, "\n\n");
        struct conf *entry = NULL;
        next = gap != NULL ? gap + 2 : at + strlen(at);
        if (conf_load_text("", at, (size_t)(next - at), "any", &entry, NULL) != 0) {
            return false;
        }
        const struct conf_limit *theirs = find_overriding_operator_limit(own, entry);
        if (theirs == NULL) {
            (void)fwrite(at, 1, (size_t)(next - at), out);
        } else {
            char ours[CONF_SECTION_TEXT], header[CONF_SECTION_TEXT], position[2 * CONF_PATH_MAX];
            const struct conf_limit *main = &entry->limit[entry->limit->limit < 0 ? 1 : 0];
            conf_format_position(own->file, own->files, theirs->line, position, sizeof position);
            fprintf(omitted, "left out: %s, because you have %s (%s)\n",
                    section_format_header(main, ours), section_format_header(theirs, header),
                    position);
        }
        conf_free(entry);
    }
    return true;
}
