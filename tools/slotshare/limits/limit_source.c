/* SPDX-License-Identifier: MIT */
/*
 * Explain a connection or a counter by the limits of a file, or by those in force in a segment.
 *
 * For a segment, the library does the work, and also reports the usage. A file is compiled into
 * a rule set, the form in which a segment holds its limits, and the matches in that rule set are
 * converted to the library's struct slotshare_explanation.
 */
#include "tools/slotshare/limits/limit_source.h"

#include <stdlib.h>
#include <string.h>
#include <sysexits.h>

#include "conf/ruleset/describe.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/config_file.h"

int limits_load_rules(const char *program, const char *file, struct ruleset *out) {
    struct conf_errors errors = {0};
    struct conf *conf = NULL;
    void *block = NULL;
    int status = EX_OK;

    *out = (struct ruleset){NULL, 0};
    if (conf_load(file, &conf, &errors) != 0) {
        status = EX_CONFIG;
    } else if (ruleset_compile(conf, &block, &out->size) != 0) {
        fprintf(stderr, "%s: out of memory for the rule set\n", program);
        status = EX_OSERR;
    }
    out->base = block;

    print_conf_errors(&errors);
    conf_free(conf);
    return status;
}

void limits_unload_rules(struct ruleset *rules) {
    free((void *)rules->base);
    *rules = (struct ruleset){NULL, 0};
}

/* Append an entry to out->counter for each match. */
static void append_matched_limits(const struct ruleset *rules,
                                  const struct ruleset_matches *matches,
                                  struct slotshare_explanation *out) {
    for (uint32_t i = 0; i < matches->count; i++) {
        const struct ruleset_match *match = &matches->match[i];
        struct slotshare_limit *limit = &out->counter[out->count++];

        limit->option = conf_option_name(match->option);
        limit->scope = match->scope;
        limit->limit = match->limit;
        limit->seconds = match->seconds;
        limit->observed = match->observed;
        memcpy(limit->counter, match->counter, (size_t)match->length + 1);
        ruleset_format_section_header(rules, match, limit->section);

        struct slotshare_detail detail;
        ruleset_get_limit_details(rules, match, &detail);
        describe_limit_source(&detail, limit->source, sizeof limit->source);
    }
}

int limits_open(const struct command *self, const char *config, const struct bridge_client *client,
                struct limits *out) {
    *out = (struct limits){.recipients = 1};
    if (config != NULL && (client->name != NULL || client->directory != NULL)) {
        return command_print_usage_error(
            self, "--config goes with neither --name nor --directory: a file, or "
                  "a segment");
    }
    if (config != NULL) {
        return limits_load_rules(self->program, config, &out->rules);
    }

    struct slotshare_segment_stat stat;
    out->source = (struct segment_reader){.name = client->name, .directory = client->directory};
    const int result = segment_reader_stat(&out->source, &stat);
    if (result != SLOTSHARE_OK) {
        return command_print_library_error(self->program, result, out->source.error);
    }
    return EX_OK;
}

void limits_free(struct limits *limits) {
    limits_unload_rules(&limits->rules);
    segment_reader_close(&limits->source);
}

int limits_explain(const struct limits *limits, const struct slotshare_connection *connection,
                   const char *counter, struct slotshare_explanation *out) {
    const struct ruleset *rules = &limits->rules;
    struct ruleset_matches matches = {.count = 1}; /* a counter has exactly one */

    if (limits->source.handle != NULL) {
        if (*counter != '\0') {
            return slotshare_explain_counter(limits->source.handle, counter, out);
        }
        return slotshare_explain_for(limits->source.handle, connection, limits->recipients, out);
    }

    memset(out, 0, sizeof *out);
    int result;
    if (*counter != '\0') {
        result = ruleset_resolve_counter(rules, counter, &matches.match[0]);
    } else {
        result = ruleset_resolve(rules, connection, /* message = */ false, &matches);
    }
    if (result != SLOTSHARE_OK) {
        return result;
    }
    append_matched_limits(rules, &matches, out);

    /* A connection also has the limits of its messages. */
    if (*counter == '\0') {
        result = ruleset_resolve(rules, connection, /* message = */ true, &matches);
        append_matched_limits(rules, &matches, out);
    }
    return result;
}

void limits_get_details(const struct limits *limits, const char *counter, const char *binding,
                        struct slotshare_detail *out) {
    struct ruleset_match match;
    *out = (struct slotshare_detail){0};

    if (limits->source.handle != NULL) {
        (void)slotshare_explain_detail(limits->source.handle, counter, binding, out, sizeof *out);
    } else if (ruleset_resolve_counter(&limits->rules, counter, &match) == SLOTSHARE_OK) {
        ruleset_get_limit_details(&limits->rules, &match, out);
    }
}
