/* SPDX-License-Identifier: MIT */
/*
 * Write the built-in list of limits for large receivers, without the entries for which the operator
 * has a limit of their own. The list is in the syntax of slotshare.ini, and an *entry* is one of
 * its paragraphs. Each entry is parsed as a configuration by itself, and compared with the
 * operator's:
 *
 *     own,   written   the operator's configuration, and one of its limits
 *     entry, listed    the entry as a configuration, and one of its limits
 */
#include "conf/providers/providers.h"

#include <string.h>

#include "conf/base/parser.h"

/* The text of providers.ini.example. */
static const char providers_list[] = {
#include "providers.inc"
};

/* Return whether `limit` of `conf` names an MX host that `other` of `other_conf` covers. */
static bool section_names_covered_mx_host(const struct conf *conf, const struct conf_limit *limit,
                                          const struct conf *other_conf,
                                          const struct conf_limit *other) {
    const char *host = section_name(limit, PART_HOST);
    if (*host != '\0' && section_matches_name(other_conf, other, PART_HOST, host)) {
        return true;
    }

    for (uint32_t i = limit->selector; i < limit->selector + limit->selectors; i++) {
        const struct conf_selector *selector = &conf->selector[i];
        if (selector->part == CONF_PART_HOST &&
            section_matches_name(other_conf, other, PART_HOST, selector->name)) {
            return true;
        }
    }
    return false;
}

/* Return whether the section applies without naming this part, such as to any binding. */
static bool covers_all_names(const struct conf *conf, const struct conf_limit *limit, int part) {
    return section_matches_name(conf, limit, part, NULL);
}

/* Return whether this limits all open connections to certain MX hosts. That excludes a limit for
 * only some bindings or domains, as for a warm-up, and a section that only has hours. */
static bool limits_all_connections_to_hosts(const struct conf *conf,
                                            const struct conf_limit *limit) {
    if (conf_is_rate_limit(limit->option) || (limit->limit < 0 && limit->hours != 0)) {
        return false;
    }
    return !covers_all_names(conf, limit, PART_HOST) &&
           covers_all_names(conf, limit, PART_BINDING) &&
           covers_all_names(conf, limit, PART_DOMAIN);
}

static bool have_same_header(const struct conf_limit *a, const struct conf_limit *b) {
    return a->scope == b->scope && strcmp(a->binding, b->binding) == 0 &&
           strcmp(a->name, b->name) == 0;
}

/* Does a limit of the operator take the place of one that an entry of the list has? */
static bool replaces_listed_limit(const struct conf *own, const struct conf_limit *written,
                                  const struct conf *entry, const struct conf_limit *listed) {
    /* An unlimited section is an exemption, which stays or goes with its entry's [global]. If the
     * operator has a section with the same header, the parser drops the exemption. */
    if (listed->limit < 0) {
        return false;
    }
    if (have_same_header(written, listed)) {
        return true;
    }

    if (listed->scope != SLOTSHARE_SCOPE_LIMIT || !limits_all_connections_to_hosts(own, written)) {
        return false;
    }
    return section_names_covered_mx_host(own, written, entry, listed) ||
           section_names_covered_mx_host(entry, listed, own, written);
}

/* Find the operator's limit that takes the place of an entry. @return NULL: there is none */
static const struct conf_limit *find_replacing_limit(const struct conf *own,
                                                     const struct conf *entry) {
    for (const struct conf_limit *listed = entry->limit; listed < entry->limit + entry->limits;
         listed++) {
        for (size_t i = 0; i < own->limits; i++) {
            const struct conf_limit *written = &own->limit[i];
            if (replaces_listed_limit(own, written, entry, listed)) {
                return written;
            }
        }
    }
    return NULL;
}

static void report_omitted_entry(const struct conf *own, const struct conf_limit *written,
                                 const struct conf *entry, FILE *omitted) {
    char listed_header[CONF_SECTION_TEXT];
    char written_header[CONF_SECTION_TEXT];
    char position[2 * CONF_PATH_MAX];

    /* Name the entry by its limit, and not by an exemption, which sorts before that. */
    const bool begins_with_exemption = entry->limit->limit < 0;
    const struct conf_limit *listed = &entry->limit[begins_with_exemption ? 1 : 0];

    conf_format_position(own->file, own->files, written->line, position, sizeof position);
    fprintf(omitted, "left out: %s, because you have %s (%s)\n",
            section_format_header(listed, listed_header),
            section_format_header(written, written_header), position);
}

bool providers_write_list(const struct conf *own, FILE *out, FILE *omitted) {
    const char *paragraph = providers_list;
    while (*paragraph != '\0') {
        const char *gap = strstr(paragraph, "\n\n");
        struct conf *entry = NULL;
        const char *next = gap != NULL ? gap + strlen("\n\n") : paragraph + strlen(paragraph);
        const size_t length = (size_t)(next - paragraph);

        if (conf_load_text("", paragraph, length, /* node = */ "any", &entry,
                           /* errors = */ NULL) != 0) {
            return false;
        }

        const struct conf_limit *written = find_replacing_limit(own, entry);
        if (written == NULL) {
            (void)fwrite(paragraph, 1, length, out);
        } else {
            report_omitted_entry(own, written, entry, omitted);
        }

        conf_free(entry);
        paragraph = next;
    }
    return true;
}

struct conf *providers_load_list(void) {
    struct conf *list = NULL;
    (void)conf_load_text("", providers_list, strlen(providers_list), /* node = */ "any", &list,
                         /* errors = */ NULL);
    return list;
}
