/* SPDX-License-Identifier: MIT */
/*
 * Helpers through which the commands get their data: from a configuration file, from the segment,
 * or by a request to the bridge.
 */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <poll.h>
#include <pwd.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>
#include <unistd.h>

#include <slotshare/stat.h>

#include "conf/ruleset/describe.h"
#include "shm/system/clock.h"
#include "tools/lib/safe_call.h"
#include "tools/slotshare/commands.h"
#include "tools/slotshare/live_members.h"

static bool is_nonempty(const char *name) {
    return name != NULL && *name != '\0';
}

bool connection_has_any_name(const struct slotshare_connection *connection) {
    return is_nonempty(connection->binding) || is_nonempty(connection->domain) ||
           is_nonempty(connection->host);
}

const char *user_name(void) {
    static char number[24];
    const char *name = getlogin(); /* whatever su and sudo have changed since */
    if (name == NULL && getuid() == 0) {
        name = getenv("SUDO_USER");
    }
    const struct passwd *entry = is_nonempty(name) ? NULL : getpwuid(getuid());
    (void)snprintf(number, sizeof number, "%u", (unsigned)getuid());
    return is_nonempty(name) ? name : entry != NULL ? entry->pw_name : number;
}

int open_segment(const struct ask *ask, bool read_only, slotshare **out) {
    char error[4096] = "";
    const struct segment_location place = {ask->name, ask->directory, .read_only = read_only};
    const int result = open_segment_at(&place, out, error, sizeof error);
    return result == SLOTSHARE_OK ? EX_OK
                                  : command_print_library_error(ask->program, result, error);
}

/* ---- a configuration file ---- */

/* Set the owner first, because that may clear bits of the mode. */
bool replace_file(const char *path, const char *text, const struct stat *like) {
    char draft[PATH_MAX + sizeof ".XXXXXX"];
    (void)snprintf(draft, sizeof draft, "%s.XXXXXX", path);
    const int fd = mkostemp(draft, O_CLOEXEC);
    if (fd < 0) {
        return false;
    }
    const bool done = (like == NULL || fchown(fd, like->st_uid, like->st_gid) == 0) &&
                      fchmod(fd, like != NULL ? like->st_mode & 07777 : 0644) == 0 &&
                      dprintf(fd, "%s", text) >= 0 && fsync(fd) == 0 && rename(draft, path) == 0;
    const int why = errno;
    close(fd);
    (void)unlink(draft);
    errno = why;
    return done;
}

bool read_segment_stat(const char *name, const char *directory,
                       struct slotshare_segment_stat *out) {
    struct segment_reader source = {.name = name, .directory = directory};
    const int result = segment_reader_stat(&source, out);
    segment_reader_close(&source);
    return result == SLOTSHARE_OK;
}

/* Only a bridge remembers across a boot what the host has sent. Some options of [node] imply that a
 * bridge runs. */
static void warn_if_quota_needs_bridge(const struct conf *conf) {
    const struct conf_limit *longest = NULL;
    struct slotshare_segment_stat stat;
    char where[4096];
    for (size_t i = 0; i < conf->limits; i++) {
        if (conf->limit[i].seconds > (longest != NULL ? longest->seconds : CONF_SECONDS_STORED)) {
            longest = &conf->limit[i];
        }
    }
    if (longest != NULL && !conf->clustered && conf->http[0] == '\0' && !conf->follow &&
        !(read_segment_stat(conf->segment, conf->directory, &stat) && stat.bridge_alive)) {
        conf_format_position(conf->file, conf->files, longest->line, where, sizeof where);
        fprintf(stderr,
                "warning: %s: after each boot, nothing is sent there for %u s, unless "
                "slotshare-bridge runs on this host. 'slotshare postfix on' starts it, and so does "
                "'systemctl start slotshare-bridge'\n",
                where, longest->seconds);
    }
}

void print_conf_warnings(const struct conf *conf) {
    struct conf *live = load_config_with_live_members(conf);
    const struct conf_errors *warnings = live != NULL ? &live->warnings : &conf->warnings;
    for (size_t i = 0; i < warnings->count; i++) {
        fprintf(stderr, "warning: %s\n", warnings->line[i]);
    }
    conf_free(live);
    warn_if_quota_needs_bridge(conf);
}

void print_conf_errors(struct conf_errors *errors) {
    for (size_t i = 0; i < errors->count; i++) {
        fprintf(stderr, "%s\n", errors->line[i]);
    }
    conf_errors_free(errors);
}

int load_rules(const char *program, const char *file, struct ruleset *out) {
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

void unload_rules(struct ruleset *rules) {
    free((void *)rules->base);
    *rules = (struct ruleset){NULL, 0};
}

static void explain_matched_limits(const struct ruleset *rules,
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

int limits_open(const struct command *self, const char *config, const struct ask *ask,
                struct limits *out) {
    *out = (struct limits){.recipients = 1};
    if (config != NULL && (ask->name != NULL || ask->directory != NULL)) {
        return command_print_usage_error(
            self, "--config goes with neither --name nor --directory: a file, or "
                  "a segment");
    }
    if (config != NULL) {
        return load_rules(self->program, config, &out->rules);
    }
    struct slotshare_segment_stat stat;
    out->source = (struct segment_reader){.name = ask->name, .directory = ask->directory};
    const int result = segment_reader_stat(&out->source, &stat);
    return result == SLOTSHARE_OK
               ? EX_OK
               : command_print_library_error(self->program, result, out->source.error);
}

void limits_free(struct limits *limits) {
    unload_rules(&limits->rules);
    segment_reader_close(&limits->source);
}

int limits_explain(const struct limits *limits, const struct slotshare_connection *connection,
                   const char *counter, struct slotshare_explanation *out) {
    const struct ruleset *rules = &limits->rules;
    struct ruleset_matches matches = {.count = 1};
    if (limits->source.handle != NULL) {
        return *counter != '\0' ? slotshare_explain_counter(limits->source.handle, counter, out)
                                : slotshare_explain_for(limits->source.handle, connection,
                                                        limits->recipients, out);
    }
    memset(out, 0, sizeof *out);
    int result = *counter != '\0' ? ruleset_resolve_counter(rules, counter, &matches.match[0])
                                  : ruleset_resolve(rules, connection, false, &matches);
    if (result == SLOTSHARE_OK) {
        explain_matched_limits(rules, &matches, out);
    }
    if (result == SLOTSHARE_OK && *counter == '\0') {
        result = ruleset_resolve(rules, connection, true, &matches);
        explain_matched_limits(rules, &matches, out);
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

void find_active_config_path(const struct ask *ask, char *path, size_t size) {
    struct segment_reader source = {.name = ask->name, .directory = ask->directory};
    struct slotshare_segment_stat stat;
    path[0] = '\0';
    if (segment_reader_stat(&source, &stat) == SLOTSHARE_OK) {
        (void)slotshare_file(source.handle, path, size);
    }
    segment_reader_close(&source);
    if (path[0] != '/') { /* there is no segment yet */
        json_t *status = ask_bridge_status_quietly(ask);
        (void)snprintf(path, size, "%s", field_text(status, "file"));
        json_decref(status);
    }
}

struct conf *load_file(const char *path) {
    struct conf *conf = NULL;
    (void)conf_load(path, &conf, NULL);
    return conf;
}

struct conf *load_active_config_file(const struct ask *ask) {
    char path[PATH_MAX];
    find_active_config_path(ask, path, sizeof path);
    return path[0] != '\0' ? load_file(path) : NULL;
}

/* ---- the bridge ---- */

enum { POLL_MS = 100 };

/* Without --name and the usual segment, mean the one of the usual file, if that exists. */
static void choose_segment_of_usual_file(struct ask *ask) {
    static char name[SLOTSHARE_NAME_MAX + 1];
    struct slotshare_segment_stat stat;
    const char *path = conf_find_usual_file();
    if (ask->name != NULL || path == NULL || read_segment_stat(NULL, ask->directory, &stat)) {
        return;
    }

    struct conf *conf = load_file(path);
    if (conf != NULL && read_segment_stat(conf->segment, ask->directory, &stat)) {
        (void)snprintf(name, sizeof name, "%s", conf->segment);
        ask->name = name;
    }
    conf_free(conf);
}

void init_bridge_client(struct ask *ask, const struct command *command) {
    struct slotshare_segment_stat stat;

    ask->program = command->program;
    choose_segment_of_usual_file(ask);
    bridge_socket_path(ask->path, ask->name, ask->directory);
    ask->single = read_segment_stat(ask->name, ask->directory, &stat) && !stat.clustered;
}

bool cluster_bridge_has_run(const struct ask *ask) {
    return !ask->single && access(ask->path, F_OK) == 0;
}

bool single_host_lacks_bridge(const struct ask *ask) {
    struct slotshare_segment_stat stat;
    if (!read_segment_stat(ask->name, ask->directory, &stat) || stat.clustered ||
        stat.bridge_alive) {
        return false;
    }
    fprintf(stderr,
            "%s: only the bridge records this, and none runs on this host.\n"
            "'slotshare postfix on' starts it, as do 'exim on' and 'haraka on'. Or run:\n"
            "    systemctl start slotshare-bridge\n",
            ask->program);
    return true;
}

static int ask_bridge_with_timeout(const struct ask *ask, int ms, json_t *question,
                                   json_t **answer) {
    char error[1024] = "";
    size_t i;
    json_t *line;
    switch (bridge_ask(ask->path, question, ms, answer, error, sizeof error)) {
    case BRIDGE_ANSWERED:
        return EX_OK;
    case BRIDGE_REFUSED:
        json_array_foreach(json_object_get(*answer, "errors"), i, line) {
            const char *text = json_is_string(line) ? json_string_value(line) : "?";
            const bool old = strcmp(text, "no such command") == 0; /* what 0.1.0 answers */
            print_line(stderr, "%s%s", text,
                       old ? ": slotshare-bridge is of an earlier version; restart it" : "");
        }
        json_decref(*answer);
        *answer = NULL;
        return EX_CONFIG;
    default:
        fprintf(stderr, "%s: %s\n", ask->program, error);
        return EX_UNAVAILABLE;
    }
}

int ask_bridge(const struct ask *ask, json_t *question, json_t **answer) {
    return ask_bridge_with_timeout(ask, BRIDGE_ANSWER_MS, question, answer);
}

/* Return how long to wait for an answer, of a command that has so much time left. A change makes
 * the bridge write to its disk, which can stall it. */
static int bridge_answer_timeout_ms(int64_t left_ms) {
    return left_ms < BRIDGE_ANSWER_MS ? BRIDGE_ANSWER_MS
           : left_ms < INT_MAX        ? (int)left_ms
                                      : INT_MAX;
}

int ask_bridge_status(const struct ask *ask, json_t **answer) {
    return ask_bridge(ask, json_pack("{s:s}", "command", "status"), answer);
}

json_t *ask_bridge_status_quietly(const struct ask *ask) {
    return cluster_bridge_has_run(ask)
               ? bridge_ask_quietly(ask->path, json_pack("{s:s}", "command", "status"))
               : NULL;
}

/* Say that all members have this configuration. Only scripts need its number. */
static void print_config_is_committed(const char *before, const char *state, const json_t *answer) {
    if (terminal_width(stdout) > 0) {
        print_line(stdout, "%s%s%s on all hosts", before, *before != '\0' ? ": " : "", state);
    } else {
        print_line(stdout, "%s%s%s: epoch %" PRId64, before, *before != '\0' ? ": " : "", state,
                   field_number(answer, "epoch"));
    }
}

/* A change that the bridge has accepted, to be committed. */
struct accepted_change {
    const char *digest;
    int64_t version; /* version of the overrides and drains; 0: the change is a file */
    bool pushed;     /* the file was sent to all members */
};

/* @return true: the bridge loads the file later, because another one is promised. */
static bool reload_is_postponed(const json_t *status, const struct accepted_change *accepted) {
    const json_t *pending = json_object_get(status, "pending");
    return accepted->version == 0 && field_is_true(status, "file_later") &&
           !field_equals(pending, "digest", accepted->digest);
}

void print_what_change_waits_for(const json_t *pending) {
    const char *waits = field_text(pending, "waits_for");
    size_t i;
    json_t *item;
    print_wrapped(LABEL_WIDTH, "  waits for  %s", *waits != '\0' ? waits : "the coordinator");
    if (field_is_true(pending, "raised")) {
        puts("  raised     the other members use the higher limits already,\n"
             "             except what is set aside of a quota");
    }
    json_array_foreach(json_object_get(pending, "drains"), i, item) {
        print_line(stdout, "  drains     %s, %" PRId64 " in use here", field_text(item, "counter"),
                   field_number(item, "in_use"));
    }
}

/* Return whether a member that is in contact has not loaded this configuration. */
static bool some_member_lacks_config(const json_t *status, const char *digest) {
    size_t i;
    json_t *member;
    json_array_foreach(json_object_get(status, "members"), i, member) {
        if (field_is_true(member, "connected") && !field_equals(member, "proposed", digest)) {
            return true;
        }
    }
    return false;
}

static int print_uncommitted_change(const json_t *status, const struct accepted_change *accepted) {
    const json_t *pending = json_object_get(status, "pending");
    if (reload_is_postponed(status, accepted)) {
        puts("later: another change is promised already, and comes first; the file is read again "
             "after it. That one is");
    }
    const bool is_promised = field_number(pending, "promised") != 0;
    if (terminal_width(stdout) > 0) {
        puts(is_promised
                 ? "promised: the hosts agree, and some are finishing their open connections"
                 : "proposed: not all hosts have agreed yet");
    } else {
        puts(is_promised ? "promised" : "proposed");
    }
    print_what_change_waits_for(pending);
    if (accepted->version == 0 && !accepted->pushed && terminal_width(stdout) > 0 &&
        field_number(pending, "promised") == 0 &&
        some_member_lacks_config(status, accepted->digest)) {
        puts("Load the same limits on the other members, or add --all to send them this file.");
    }
    return EX_TEMPFAIL;
}

/* If another operator has replaced the change before its commit, print that. @return true: it was
 * replaced. */
static bool print_if_superseded(const json_t *changes, int64_t version) {
    size_t i;
    json_t *item;
    json_array_foreach(json_object_get(changes, "lost"), i, item) {
        if (field_number(item, "version") == version) {
            print_line(stdout,
                       "lost: another operator changed the same at the same time, on %s, and that "
                       "counts; 'slotshare override list' and 'slotshare status' show it",
                       field_text(item, "by"));
            return true;
        }
    }
    return false;
}

/* Print the state of a change if it is decided. A commit may also contain changes of other
 * operators.
 * @return the exit status; -1: not committed yet */
static int print_outcome_of_change(const json_t *status, const struct accepted_change *accepted) {
    const json_t *changes = json_object_get(status, "changes");
    const char *pending = field_text(json_object_get(status, "pending"), "digest");
    const bool is_file = accepted->version == 0;
    if (!is_file && print_if_superseded(changes, accepted->version)) {
        return EXIT_LOST;
    }
    if (reload_is_postponed(status, accepted)) {
        return -1;
    }
    if (is_file ? field_equals(status, "digest", accepted->digest)
                : field_number(changes, "committed") >= accepted->version) {
        print_config_is_committed("", "committed", status);
        return EX_OK;
    }
    if (is_file && strcmp(pending, accepted->digest) != 0) {
        puts("another file has replaced it");
        return EX_TEMPFAIL;
    }
    return -1;
}

/* Wait until the change is committed, and print the result.
 * @return EX_OK; EX_TEMPFAIL: not committed yet, or a file that was replaced; EXIT_LOST;
 * EX_UNAVAILABLE */
static int wait_until_committed(const struct ask *ask, const struct accepted_change *accepted) {
    const int64_t end = clock_ms() + ask->wait_ms;
    for (;;) {
        json_t *status = NULL;
        int result = ask_bridge_with_timeout(ask, bridge_answer_timeout_ms(end - clock_ms()),
                                             json_pack("{s:s}", "command", "status"), &status);
        if (result != EX_OK) {
            return result;
        }
        result = print_outcome_of_change(status, accepted);
        if (result < 0 && clock_ms() >= end) {
            result = print_uncommitted_change(status, accepted);
        }
        json_decref(status);
        if (result >= 0) {
            return result;
        }
        (void)poll(NULL, 0, POLL_MS);
    }
}

/* Say what applies until an override is committed. from: the limit before it; NULL: unknown */
static void print_limit_until_commit(const struct ask *ask, const struct conf_override *override,
                                     const json_t *from) {
    const int64_t before = from != NULL ? json_integer_value(from) : SLOTSHARE_UNLIMITED;
    const bool rises = before >= 0 && (override->limit < 0 || override->limit > before);
    json_t *status = rises ? ask_bridge_status_quietly(ask) : NULL;
    const bool raised = field_is_true(json_object_get(status, "pending"), "raised");
    json_decref(status);
    if (raised) {
        print_line(stdout,
                   "the limit is %s already on the hosts that run; the commit waits for the others",
                   text_format_limit(override->limit).text);
    } else if (rises) {
        print_line(stdout, "the limit rises from %s to %s when the members have agreed",
                   text_format_limit(before).text, text_format_limit(override->limit).text);
    } else if (override->limit >= 0) {
        print_line(stdout, "%s until %s on each host that is in contact with this one",
                   override->limit == 0 ? "mail is stopped"
                   : from != NULL       ? "the new limit applies"
                                        : "if the limit is lower, it applies",
                   text_day_and_time((int64_t) override->until).text);
    }
}

/* Say what a change of the members costs. What a node has sent still counts against rate limits. */
static void warn_of_member_change_cost(const struct ask *ask, const char *node) {
    struct conf *conf = load_active_config_file(ask);
    bool shared = false;
    for (size_t i = 0; conf != NULL && i < conf->limits; i++) {
        shared = shared || (conf->limit[i].seconds > 0 && !conf_is_per_node(conf->limit[i].option));
    }
    const struct conf_member *member = conf != NULL ? conf_member_find(conf, node) : NULL;
    if (shared && conf_longest_window(conf) > CONF_SECONDS_STORED &&
        (member == NULL || !member->witness)) {
        print_line(stdout,
                   "if a member is down or has lately lost its state, the cluster cannot use %s's "
                   "part of each rate limit for up to %s",
                   node, text_duration_seconds(conf_longest_window(conf)).text);
    }
    conf_free(conf);
}

/* Print a list of conf_describe_differences(). A terminal gets a line for each. */
static void print_differences(const char *list) {
    char line[4096];
    if (terminal_width(stdout) == 0) {
        print_line(stdout, "%s", list);
        return;
    }
    for (const char *next; *list != '\0'; list = next) {
        const char *end = strstr(list, ", ");
        while (end != NULL && (strncmp(end, ", or ", 5) == 0 || strncmp(end, ", so ", 5) == 0)) {
            end = strstr(end + 1, ", ");
        }
        next = end != NULL ? end + 2 : strchr(list, '\0');
        (void)snprintf(line, sizeof line, "%.*s ", (int)((end != NULL ? end : next) - list), list);
        char *none = strstr(line, " -1 ");
        line[strlen(line) - 1] = '\0';
        if (none != NULL) {
            *none = '\0';
        }
        print_wrapped(4, "  %s%s%s", line, none != NULL ? " unlimited" : "",
                      none != NULL ? none + strlen(" -1") : "");
    }
}

int ask_bridge_to_apply_change(const struct ask *ask, struct conf_changes *new, bool all) {
    const bool node = new->nodes > 0;
    json_t *answer = NULL;
    new->version = 1;
    *(node ? &new->node->last : &new->override->last) = (struct conf_stamp){1, "slotshare"};
    conf_set_user_and_reason(node ? &new->node->note : &new->override->note, user_name(),
                             ask->reason);
    char *text = conf_changes_serialize(new, true);
    json_t *question =
        json_pack("{s:s, s:s, s:b}", "command", "change", "changes", text, "all", all);
    free(text);
    if (question == NULL) {
        fprintf(stderr, "%s: a name or the reason is not plain text (UTF-8)\n", ask->program);
        return EX_USAGE;
    }
    int status =
        ask_bridge_with_timeout(ask, bridge_answer_timeout_ms(ask->wait_ms), question, &answer);
    if (status != EX_OK) {
        return status;
    }
    const char *result = field_text(answer, "result");
    if (strcmp(result, CHANGE_IN_FORCE) == 0 || strcmp(result, CHANGE_WITHDRAWN) == 0) {
        print_config_is_committed("", "in force", answer);
    } else {
        print_differences(field_text(answer, "changes"));
        const struct accepted_change accepted = {.digest = field_text(answer, "digest"),
                                                 .version = field_number(answer, "version")};
        if (node && new->node->listed != CONF_LISTED_WITNESS) {
            warn_of_member_change_cost(ask, new->node->name);
        }
        status = wait_until_committed(ask, &accepted);
    }
    if (status == EX_TEMPFAIL && !node && !new->override->over) {
        print_limit_until_commit(ask, new->override, json_object_get(answer, "from"));
    }
    json_decref(answer);
    return status;
}

void print_config_differences(const char *file, const char *changes, bool differs) {
    if (differs && terminal_width(stdout) > 0) {
        print_line(stdout, "%s:", file);
        print_differences(changes);
    } else {
        print_line(stdout, "%s: %s", file, differs ? changes : "no limit changes");
    }
}

/* Print what a file changes in a cluster, and its warnings. */
static void print_proposed_config(const json_t *answer) {
    const json_t *warnings = json_object_get(answer, "warnings"); /* since 0.3.0 */
    struct conf *conf = warnings == NULL ? load_file(field_text(answer, "file")) : NULL;
    if (conf != NULL) {
        print_conf_warnings(conf);
    }
    conf_free(conf);
    for (size_t i = 0; i < json_array_size(warnings); i++) {
        const char *line = json_string_value(json_array_get(warnings, i));
        print_line(stderr, "warning: %s", line != NULL ? line : "?");
    }
    const char *changes = field_text(answer, "changes");
    /* A bridge before 0.3.0 has only the text. */
    const bool differs = json_object_get(answer, "differences") != NULL
                             ? field_number(answer, "differences") > 0 || *changes == '\0'
                             : strcmp(changes, "nothing") != 0;
    print_config_differences(field_text(answer, "file"),
                             *changes != '\0' ? changes
                             : field_number(answer, "epoch") != 0
                                 ? "as it is in force now"
                                 : "the cluster's first configuration",
                             differs);
}

int ask_bridge_to_reload(const struct ask *ask, bool dry_run, bool no_limits, bool all,
                         bool force) {
    json_t *answer = NULL;
    /* A command of its own, because an earlier bridge would ignore a new argument, and reload. */
    int status = ask_bridge_with_timeout(
        ask, bridge_answer_timeout_ms(ask->wait_ms),
        json_pack("{s:s,s:b,s:b,s:b,s:o,s:o}", "command", dry_run ? "reload-dry-run" : "reload",
                  "no_limits", no_limits, "all", all, "force", force, "user",
                  text_to_json_string(user_name()), "reason",
                  text_to_json_string(ask->reason != NULL ? ask->reason : "")),
        &answer);
    if (status != EX_OK) {
        return status;
    }
    const char *result = field_text(answer, "result");
    if (json_object_get(answer, "reverts") != NULL && !all) {
        print_line(stderr,
                   "warning: %s: is outdated, and undoes what another member has sent: %s. "
                   "No limit rises until all members have the same file",
                   field_text(answer, "file"), field_text(answer, "reverts"));
    }
    if (json_object_get(answer, "adopted") != NULL) { /* a bridge before 0.3.0 keeps that file */
        print_line(stdout,
                   "%s: was replaced by what another member has sent, and has not changed since. "
                   "To use it, change it, or add --all",
                   field_text(answer, "file"));
    }
    if (dry_run) {
        print_proposed_config(answer);
        print_line(stdout, "%s: " NOT_LOADED, field_text(answer, "file"));
    } else if (strcmp(result, CHANGE_IN_FORCE) == 0 || strcmp(result, CHANGE_WITHDRAWN) == 0) {
        print_config_is_committed(field_text(answer, "file"),
                                  strcmp(result, CHANGE_IN_FORCE) == 0
                                      ? "in force already"
                                      : "what was proposed is withdrawn",
                                  answer);
    } else {
        print_proposed_config(answer);
        status = wait_until_committed(
            ask, &(struct accepted_change){.digest = field_text(answer, "digest"), .pushed = all});
    }
    if (field_equals(answer, "certificates", "new")) {
        puts("certificates: new ones, for new connections");
    } else if (field_equals(answer, "certificates", "refused")) {
        fprintf(stderr, "%s: certificates: the previous ones stay in use: %s\n", ask->program,
                field_text(answer, "certificates_error"));
        status = EX_CONFIG;
    }
    json_decref(answer);
    return status;
}
