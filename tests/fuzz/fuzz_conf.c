/* SPDX-License-Identifier: MIT */
/* A configuration file. Either it is refused, with errors that have a line, or it is accepted. Then
 * it must compile into valid rules, with every limit under its names, and the same text must have
 * the same digest. */
#include <stdio.h>
#include <string.h>

#include "conf/conf.h"
#include "conf/parse/deleted_users.h"
#include "conf/quota/edit.h"
#include "conf/ruleset/ruleset.h"
#include "tests/fuzz/input.h"

/* Does it begin with FILE: or FILE:LINE:? The text can name further files. */
static bool says_where(const char *line) {
    const char *at = strstr(line, ": ");
    while (at != NULL && (at == line || at[-1] < '0' || at[-1] > '9')) {
        at = strstr(at + 1, ": ");
    }
    return at != NULL || strncmp(line, "fuzz.ini: ", 10) == 0;
}

static void refused(const struct conf *conf, const struct conf_errors *errors) {
    must(conf == NULL && errors->count > 0, "refused without an error");
    for (size_t i = 0; i < errors->count; i++) {
        must(says_where(errors->line[i]), "an error without its place");
        must(strchr(errors->line[i], '\n') == NULL, "an error of two lines");
    }
}

/* Find a [limit] by its counter, and others by a connection with their names. */
static bool find(const struct ruleset *rules, const struct conf_limit *limit,
                 struct ruleset_match *out) {
    const struct slotshare_connection to = conf_limit_names(limit);
    struct ruleset_step steps[6];
    struct ruleset_matches all;
    must(ruleset_trace_scope_lookup(rules, &to, steps) == SLOTSHARE_OK, "a limit cannot be traced");
    if (limit->scope == SLOTSHARE_SCOPE_LIMIT) {
        char name[SLOTSHARE_COUNTER_MAX + 1];
        (void)snprintf(name, sizeof name, "limit:%s%s", limit->binding,
                       limit->option == CONF_NODE_OPEN ? ",node" : "");
        return ruleset_resolve_counter(rules, name, out) == SLOTSHARE_OK;
    }
    must(ruleset_resolve(rules, &to, false, &all) == SLOTSHARE_OK, "a limit cannot be resolved");
    for (uint32_t i = 0; i < all.count; i++) {
        *out = all.match[i];
        if (out->scope != SLOTSHARE_SCOPE_LIMIT && out->option == limit->option) {
            return true;
        }
    }
    return false;
}

static void resolve(const struct ruleset *rules, const struct conf_limit *limit) {
    struct ruleset_match match;
    struct ruleset_match again;
    must(find(rules, limit, &match) && match.scope == limit->scope && match.limit == limit->limit &&
             match.line == limit->line,
         "a limit is not found under its names");
    must(ruleset_resolve_counter(rules, match.counter, &again) == SLOTSHARE_OK &&
             again.line == match.line,
         "a counter is not found by its name");
}

static void taken(struct conf *conf, const uint8_t *data, size_t size) {
    void *base = NULL;
    struct ruleset rules = {NULL, 0};
    struct conf *second = NULL;
    struct conf_errors errors = {0};
    char text[300];

    must(ruleset_compile(conf, &base, &rules.size) == 0, "it does not compile");
    rules.base = base;
    must(ruleset_check(&rules), "what was compiled is not whole");
    must(ruleset_summary(&rules).digest == conf_digest(conf), "two digests of one file");
    for (size_t i = 0; i < conf->limits && i < 50; i++) {
        if (!conf_is_rate_limit(conf->limit[i].option)) { /* one of -1 counts nothing */
            resolve(&rules, &conf->limit[i]);
        }
    }
    must(conf_load_text("fuzz.ini", (const char *)data, size, "mta1", &second, &errors) == 0 &&
             conf_digest(second) == conf_digest(conf),
         "the same text has another digest the second time");
    conf_describe_differences(conf, second, text, sizeof text);
    must(strcmp(text, "nothing") == 0, "the same text differs from itself");
    conf_errors_free(&errors);
    conf_free(second);
    free(base);
}

/* The input is also the stored numbers of users. Those that a limit keeps must compile. */
static void keep_user_numbers(const uint8_t *data, size_t size) {
    static const char file[] = "[limit \"a\"]\nsenders = uid:no-such-user\nmessage_rate = 1/s\n";
    struct conf *conf = NULL;
    struct conf_errors errors = {0};
    struct ruleset rules = {NULL, 0};
    void *base = NULL;
    char *numbers = strndup(size > 0 ? (const char *)data : "", size);

    must(conf_load_text("fuzz.ini", file, strlen(file), "mta1", &conf, &errors) == 0 &&
             numbers != NULL && conf_keep_deleted_users(conf, numbers) &&
             ruleset_compile(conf, &base, &rules.size) == 0,
         "the numbers of users do not compile");
    rules.base = base;
    must(ruleset_check(&rules), "the numbers of users have damaged the rules");

    free(base);
    free(numbers);
    conf_errors_free(&errors);
    conf_free(conf);
}

/* The input is also a stored text, with runtime changes. It must compile, and be comparable. */
static void load_as_stored(const uint8_t *data, size_t size) {
    struct conf *conf = NULL;
    struct ruleset rules = {NULL, 0};
    struct quota_edit edit;
    void *base = NULL;

    if (conf_load_stored("fuzz.ini", (const char *)data, size, "mta1",
                         conf_latest_defaults_version(), &conf, NULL) != 0) {
        return;
    }
    must(ruleset_compile(conf, &base, &rules.size) == 0, "a stored text does not compile");
    rules.base = base;
    must(ruleset_check(&rules), "the renamed quotas have damaged the rules");
    must(quota_edit_plan(conf, conf->changes.renamed, conf, &edit), "it cannot be edited");

    quota_edit_free(&edit);
    free(base);
    conf_free(conf);
}

static void check_statement(const struct conf_statement *statement, void *data) {
    uint32_t *last_line = data;
    must(statement->line > *last_line, "a line is visited twice");
    *last_line = statement->line;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct conf *conf = NULL;
    struct conf_errors errors = {0};
    uint32_t last_line = 0;

    keep_user_numbers(data, size);
    load_as_stored(data, size);
    (void)conf_visit_statements((const char *)data, size, check_statement, &last_line);
    if (conf_load_text("fuzz.ini", (const char *)data, size, "mta1", &conf, &errors) != 0) {
        refused(conf, &errors);
    } else {
        taken(conf, data, size);
    }
    conf_errors_free(&errors);
    conf_free(conf);
    return 0;
}
