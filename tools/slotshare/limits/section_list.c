/* SPDX-License-Identifier: MIT */
/*
 * slotshare __sections FILE: list as JSON which mail each limit selects, and how it counts that
 * mail. This is private to the scripts that set up mail servers. limit_gaps.py compares the list
 * with the mail that a server can have.
 *
 * The output is one object: "sections" has an entry for each limit (see describe_limit()),
 * "first" has the names that have priority by [defaults], "source_names" has the names that
 * source_address assigns to addresses, "is_cluster" says whether the file has a [cluster], and
 * "drain_s" is that cluster's timer in force.
 *
 * With a further operand "-", the standard input is a survey of the mail server's next hops
 * (routes.h), and "misses_all_mail" says of each limit whether it certainly applies to none.
 */
#include <sysexits.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "conf/base/parser.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/config_file.h"
#include "tools/slotshare/limits/ineffective.h"

/* Return the names and patterns that a limit has for one part, such as PART_DOMAIN, without its
 * exceptions. */
static json_t *list_names(const struct conf *conf, const struct conf_limit *limit, int part) {
    json_t *names = json_array();
    const char *header_name = section_name(limit, part);
    if (*header_name != '\0') {
        (void)json_array_append_new(names, text_to_json_string(header_name));
    }

    for (uint32_t i = 0; i < limit->selectors; i++) {
        const struct conf_selector *selector = &conf->selector[limit->selector + i];
        if ((selector->part & section_listed[part].names) != 0 && !selector->is_alias) {
            (void)json_array_append_new(names, text_to_json_string(selector->name));
        }
    }
    return names;
}

/* Append the words of a line, each of which follows a space. Text before the first is skipped. */
static void append_words(json_t *words, const char *line) {
    char word[SLOTSHARE_DOMAIN_MAX + 1];
    const char *rest = line + strcspn(line, " \n");

    while (*rest == ' ') {
        rest++;
        const size_t length = strcspn(rest, " \n");
        (void)snprintf(word, sizeof word, "%.*s", (int)length, rest);
        (void)json_array_append_new(words, text_to_json_string(word));
        rest += length;
    }
}

/* Return the names that an option `first` gives priority. conf->first has a line of names for
 * each such option. `position` is the offset of that line plus 1, or 0 if the option is not set. */
static json_t *list_priority_names(const struct conf *conf, uint32_t position) {
    json_t *names = json_array();
    if (position != 0) {
        append_words(names, conf->first + position - 1);
    }
    return names;
}

/* Return the names after the "for" of all lines of source_address. */
static json_t *list_source_names(const struct conf *conf) {
    json_t *names = json_array();
    const char *line = conf->source_addresses;

    while ((line = strchr(line, '\n')) != NULL) {
        line++;
        append_words(names, line);
    }
    return names;
}

static json_t *describe_limit(const struct conf *conf, const struct conf_limit *limit,
                              const json_t *survey) {
    char header[CONF_SECTION_TEXT];
    const unsigned count_per = limit->parts & ~section_default_count_per(limit->scope);
    const struct {
        const char *key;
        json_t *value;
    } fields[] = {
        {"header", text_to_json_string(section_format_header(limit, header))},
        {"bindings", list_names(conf, limit, PART_BINDING)},
        {"domains", list_names(conf, limit, PART_DOMAIN)},
        {"hosts", list_names(conf, limit, PART_HOST)},
        {"senders", list_names(conf, limit, PART_SENDER)},
        {"first", list_priority_names(conf, limit->first)},
        {"is_provider", json_boolean(conf_line_is_in_provider_list(conf, limit->line))},
        {"is_unlimited", json_boolean(limit->limit < 0 && limit->hours == 0)},
        {"misses_all_mail",
         json_boolean(limit->limit >= 0 && limit_misses_all_mail(conf, limit, survey))},
        {"per_binding", json_boolean((count_per & CONF_PART_BINDING) != 0)},
        {"per_sender", json_boolean(conf_counts_per_sender(limit))},
        {"per_address", json_boolean(conf_counts_per_address(limit))},
        {"counts_messages", json_boolean(conf_counts_messages(limit->option))},
        {"is_recipient_quota", json_boolean(conf_counts_recipients(limit->option) &&
                                            limit->seconds > CONF_SECONDS_STORED)},
    };

    json_t *object = json_object();
    for (size_t i = 0; i < ARRAY_SIZE(fields); i++) {
        (void)json_object_set_new(object, fields[i].key, fields[i].value);
    }
    return object;
}

/* The file can have another timer, because it is not loaded yet, or a member has pushed its own. */
static uint32_t drain_in_force_ms(const struct conf *file) {
    struct bridge_client client = {.name = file->segment,
                                   .directory = *file->directory != '\0' ? file->directory : NULL};
    bridge_client_init(&client, &command_reload);

    struct conf *in_force = file->clustered ? config_read_in_force(&client) : NULL;
    const uint32_t drain_ms = in_force != NULL ? in_force->drain_ms : 0;
    conf_free(in_force);
    return drain_ms != 0 ? drain_ms : file->drain_ms;
}

int list_sections(const char *path, bool reads_hops) {
    struct conf *conf = load_file(path);
    if (conf == NULL) {
        return EX_CONFIG;
    }

    json_t *survey = reads_hops ? json_loadf(stdin, 0, NULL) : NULL;
    routes_normalize_hops(json_object_get(survey, "next_hops"));

    json_t *sections = json_array();
    json_t *per_sender = json_array(); /* Upgrade from 0.11.0: its script fails without this. */
    for (size_t i = 0; i < conf->limits; i++) {
        (void)json_array_append_new(sections, describe_limit(conf, &conf->limit[i], survey));
        (void)json_array_append_new(per_sender,
                                    json_boolean(conf_counts_per_sender(&conf->limit[i])));
    }
    /* clang-format off */
    json_t *all = json_pack("{s:o, s:o, s:o, s:o, s:b, s:f}",
                            "sections", sections,
                            "per_sender", per_sender,
                            "first", list_priority_names(conf, conf->first_all),
                            "source_names", list_source_names(conf),
                            "is_cluster", conf->clustered,
                            "drain_s", (double)drain_in_force_ms(conf) / MS_PER_S);
    /* clang-format on */

    const int status = json_dumpf(all, stdout, JSON_COMPACT) == 0 ? EX_OK : EX_OSERR;
    json_decref(all);
    json_decref(survey);
    conf_free(conf);
    return command_flush_stdout("slotshare", status);
}
