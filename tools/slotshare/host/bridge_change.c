/* SPDX-License-Identifier: MIT */
/*
 * Send a change to the bridge, poll its status until the cluster has committed the change, and
 * print how far it has got.
 *
 * A change is either a reloaded file, which the bridge identifies by its digest, or a runtime
 * change (an override, a drain or a change of the members), which has a version number. Both go
 * through a two-phase commit:
 *   proposed   not all members have agreed yet
 *   promised   they have agreed, but some still hold more than the new limits allow
 *   committed  it is in force on all members
 * Until the commit, the bridge describes the change in the field "pending" of its status.
 */
#include "tools/slotshare/host/bridge_change.h"

#include <inttypes.h>
#include <limits.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>

#include "conf/base/limit_title.h"
#include "shm/system/clock.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/config_file.h"
#include "tools/slotshare/host/differences_layout.h"

enum { POLL_MS = 100 };

/* Return how long to wait for an answer if the command has left_ms to run. That can be longer than
 * usual, because a change makes the bridge write to its disk, which can stall it. */
static int bridge_answer_timeout_ms(int64_t left_ms) {
    if (left_ms < BRIDGE_ANSWER_MS) {
        return BRIDGE_ANSWER_MS;
    }
    return left_ms < INT_MAX ? (int)left_ms : INT_MAX;
}

/* Print that all members have this configuration. `file` is "" if the line is not about a file. */
static void print_config_is_committed(const char *file, const char *state) {
    print_line(stdout, "%s%s%s on all hosts", file, *file != '\0' ? ": " : "", state);
}

enum { UNDECIDED = -1 }; /* in place of an exit status: the change is not committed yet */

static bool is_decided(int outcome) {
    return outcome >= EX_OK; /* only UNDECIDED is negative */
}

enum { VERSION_OF_FILE = 0 }; /* in place of a version: the change is a reloaded file */

/* A change that the bridge has accepted, and that is still to be committed. */
struct accepted_change {
    const char *digest;
    int64_t version; /* the version of the runtime changes, or VERSION_OF_FILE */
    bool pushed;     /* the file was sent to all members */
};

static bool change_is_file(const struct accepted_change *accepted) {
    return accepted->version == VERSION_OF_FILE;
}

/* Return whether the bridge will load the file only later, because another change is promised. */
static bool reload_is_postponed(const json_t *status, const struct accepted_change *accepted) {
    const json_t *pending = json_object_get(status, "pending");
    return change_is_file(accepted) && field_is_true(status, "file_later") &&
           !field_equals(pending, "digest", accepted->digest);
}

void print_what_change_waits_for(const json_t *pending) {
    const char *waits_for = field_text(pending, "waits_for");
    print_wrapped(LABEL_WIDTH, "  waits for  %s",
                  *waits_for != '\0' ? waits_for : "the coordinator");

    if (field_is_true(pending, "raised")) {
        puts("  raised     the other members use the higher limits already,\n"
             "             except what is set aside of a quota");
    }

    size_t i;
    json_t *drain;
    json_array_foreach(json_object_get(pending, "drains"), i, drain) {
        print_line(stdout, "  drains     %s, %" PRId64 " in use here",
                   limit_title(field_text(drain, "counter")).text, field_number(drain, "in_use"));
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

static void print_stage_of_change(const json_t *pending) {
    const bool is_promised = field_number(pending, "promised") != 0;

    if (text_terminal_width(stdout) <= 0) {
        puts(is_promised ? "promised" : "proposed");
    } else if (is_promised) {
        puts("promised: the hosts agree, and some are not ready yet");
    } else {
        puts("proposed: not all hosts have agreed yet");
    }
}

/* Print that a reload waits for the change `pending`, and the stage of that change. */
static void print_postponed_reload(const json_t *pending) {
    puts("later: another change is promised already, and comes first; the file is read again "
         "after it. That one is");
    print_stage_of_change(pending);
}

/* Print why a change is still pending when the time to wait is over. Return the exit status. */
static int print_uncommitted_change(const json_t *status, const struct accepted_change *accepted) {
    const json_t *pending = json_object_get(status, "pending");
    if (reload_is_postponed(status, accepted)) {
        print_postponed_reload(pending);
    } else {
        print_stage_of_change(pending);
    }
    print_what_change_waits_for(pending);

    const bool is_local_file = change_is_file(accepted) && !accepted->pushed;
    if (is_local_file && text_terminal_width(stdout) > 0) {
        const bool is_only_proposed = field_number(pending, "promised") == 0;
        if (is_only_proposed && some_member_lacks_config(status, accepted->digest)) {
            puts("Load the same limits on the other members, or add --all to send them this file.");
        }
    }
    return EX_TEMPFAIL;
}

/* If a change of another operator has replaced the one with this version before its commit,
 * print that, and return true. */
static bool print_if_superseded(const json_t *changes, int64_t version) {
    size_t i;
    json_t *lost;
    json_array_foreach(json_object_get(changes, "lost"), i, lost) {
        if (field_number(lost, "version") == version) {
            print_line(stdout,
                       "lost: another operator changed the same at the same time, on %s, and that "
                       "counts; 'slotshare override list' and 'slotshare status' show it",
                       field_text(lost, "by"));
            return true;
        }
    }
    return false;
}

static bool file_is_committed(const json_t *status, const struct accepted_change *accepted) {
    return field_equals(status, "digest", accepted->digest);
}

/* A commit may also contain later changes of other operators. */
static bool version_is_committed(const json_t *changes, const struct accepted_change *accepted) {
    return field_number(changes, "committed") >= accepted->version;
}

/* Print the state of a change if it is decided.
 * @return the exit status, or UNDECIDED */
static int print_outcome_of_change(const json_t *status, const struct accepted_change *accepted) {
    const json_t *changes = json_object_get(status, "changes");
    const char *pending_digest = field_text(json_object_get(status, "pending"), "digest");
    const bool is_file = change_is_file(accepted);

    if (!is_file && print_if_superseded(changes, accepted->version)) {
        return EXIT_LOST;
    }
    if (reload_is_postponed(status, accepted)) {
        return UNDECIDED;
    }

    bool is_committed;
    if (is_file) {
        is_committed = file_is_committed(status, accepted);
    } else {
        is_committed = version_is_committed(changes, accepted);
    }
    if (is_committed) {
        print_config_is_committed("", "committed");
        return EX_OK;
    }

    if (is_file && strcmp(pending_digest, accepted->digest) != 0) {
        puts("another file has replaced it");
        return EX_TEMPFAIL;
    }
    return UNDECIDED;
}

/* Wait until the change is committed, and print the result.
 * @return EX_OK; EX_TEMPFAIL: not committed yet, or a file that was replaced; EXIT_LOST;
 * EX_UNAVAILABLE */
static int wait_until_committed(const struct bridge_client *client,
                                const struct accepted_change *accepted) {
    const int64_t deadline = clock_ms() + client->wait_ms;

    for (;;) {
        json_t *status = NULL;
        const int timeout_ms = bridge_answer_timeout_ms(deadline - clock_ms());
        const int exit_status = ask_bridge_with_timeout(
            client, timeout_ms, json_pack("{s:s}", "command", "status"), &status);
        if (exit_status != EX_OK) {
            return exit_status;
        }

        int outcome = print_outcome_of_change(status, accepted);
        if (!is_decided(outcome) && clock_ms() >= deadline) {
            outcome = print_uncommitted_change(status, accepted);
        }
        json_decref(status);
        if (is_decided(outcome)) {
            return outcome;
        }

        (void)poll(NULL, 0, POLL_MS);
    }
}

/* Return the words for what an override does at once. `from` is the limit before the override,
 * or NULL if that is unknown. */
static const char *effect_of_lower_limit(const struct conf_override *override, const json_t *from) {
    if (override->limit == 0) {
        return "mail is stopped";
    }
    return from != NULL ? "the new limit applies" : "if the limit is lower, it applies";
}

/* Print which limit applies until an override is committed. `from` is the limit before the
 * override, or NULL if that is unknown. A negative limit means unlimited. */
static void print_limit_until_commit(const struct bridge_client *client,
                                     const struct conf_override *override, const json_t *from) {
    const int64_t old_limit = from != NULL ? json_integer_value(from) : SLOTSHARE_UNLIMITED;
    const bool rises = old_limit >= 0 && (override->limit < 0 || override->limit > old_limit);

    json_t *status = NULL;
    if (rises) {
        status = ask_bridge_status_quietly(client);
    }
    const bool has_risen = field_is_true(json_object_get(status, "pending"), "raised");
    json_decref(status);

    if (has_risen) {
        print_line(stdout,
                   "the limit is %s already on the hosts that run; the commit waits for the others",
                   text_format_limit(override->limit).text);
    } else if (rises) {
        print_line(stdout, "the limit rises from %s to %s when the members have agreed",
                   text_format_limit(old_limit).text, text_format_limit(override->limit).text);
    } else if (override->limit >= 0) {
        print_line(stdout, "%s until %s on each host that is in contact with this one",
                   effect_of_lower_limit(override, from),
                   text_day_and_time((int64_t) override->until).text);
    }
}

static bool is_shared_rate_limit(const struct conf_limit *limit) {
    return limit->seconds > 0 && !conf_is_per_node(limit->option);
}

static bool has_shared_rate_limit(const struct conf *conf) {
    bool found = false;
    for (size_t i = 0; i < conf->limits; i++) {
        if (!found && is_shared_rate_limit(&conf->limit[i])) {
            found = true;
        }
    }
    return found;
}

/* Return whether the file has a quota, and the node has or gets a part of a shared rate limit. A
 * witness has none. */
static bool node_has_part_of_quota(const struct conf *conf, const char *node) {
    const bool shares_rate = has_shared_rate_limit(conf);
    const struct conf_member *member = conf_member_find(conf, node);
    if (!shares_rate || conf_longest_window(conf) <= CONF_SECONDS_STORED) {
        return false;
    }
    return member == NULL || !member->witness;
}

/* Say what a change of the members costs. What a node has sent still counts against rate limits. */
static void warn_of_member_change_cost(const struct bridge_client *client, const char *node) {
    struct conf *conf = config_file_load_active(client);
    if (conf != NULL && node_has_part_of_quota(conf, node)) {
        print_line(stdout,
                   "if a member is down or has lately lost its state, the cluster cannot use %s's "
                   "part of each rate limit for up to %s",
                   node, text_duration_seconds(conf_longest_window(conf)).text);
    }
    conf_free(conf);
}

/* ---- runtime changes and reloads ---- */

/* Return whether the result of a change means that there is nothing to commit. */
static bool needs_no_commit(const char *result) {
    return strcmp(result, CHANGE_IN_FORCE) == 0 || strcmp(result, CHANGE_WITHDRAWN) == 0;
}

int ask_bridge_to_apply_change(const struct bridge_client *client, struct conf_changes *change,
                               bool all) {
    const bool is_of_node = change->nodes > 0;
    json_t *answer = NULL;

    /* These are placeholders: the bridge sets the version and the author. */
    change->version = 1;
    struct conf_stamp *stamp = is_of_node ? &change->node->last : &change->override->last;
    *stamp = (struct conf_stamp){1, "slotshare"};
    struct conf_note *note = is_of_node ? &change->node->note : &change->override->note;
    conf_set_user_and_reason(note, user_name(), client->reason);

    char *text = conf_changes_serialize(change, /* all = */ true);
    json_t *request =
        json_pack("{s:s, s:s, s:b}", "command", "change", "changes", text, "all", all);
    free(text);
    if (request == NULL) {
        fprintf(stderr, "%s: a name or the reason is not plain text (UTF-8)\n", client->program);
        return EX_USAGE;
    }

    int exit_status = ask_bridge_with_timeout(client, bridge_answer_timeout_ms(client->wait_ms),
                                              request, &answer);
    if (exit_status != EX_OK) {
        return exit_status;
    }

    if (needs_no_commit(field_text(answer, "result"))) {
        print_config_is_committed("", "in force");
    } else {
        print_differences(field_text(answer, "changes"));
        const struct accepted_change accepted = {.digest = field_text(answer, "digest"),
                                                 .version = field_number(answer, "version")};
        if (is_of_node && change->node->listed != CONF_LISTED_WITNESS) {
            warn_of_member_change_cost(client, change->node->name);
        }
        exit_status = wait_until_committed(client, &accepted);
    }

    /* An override that is `over` is one that the operator clears. */
    if (exit_status == EX_TEMPFAIL && !is_of_node && !change->override->over) {
        print_limit_until_commit(client, change->override, json_object_get(answer, "from"));
    }
    json_decref(answer);
    return exit_status;
}

void print_config_differences(const char *file, const char *changes, bool differs) {
    if (differs && text_terminal_width(stdout) > 0) {
        print_line(stdout, "%s:", file);
        print_differences(changes);
    } else {
        print_line(stdout, "%s: %s", file, differs ? changes : "no limit changes");
    }
}

static void print_warnings_of_proposal(const json_t *answer) {
    const json_t *warnings = json_object_get(answer, "warnings");

    for (size_t i = 0; i < json_array_size(warnings); i++) {
        const char *line = json_string_value(json_array_get(warnings, i));
        print_line(stderr, "warning: %s", line != NULL ? line : "?");
    }
}

/* Print what a file changes in a cluster, and its warnings. */
static void print_proposed_config(const json_t *answer) {
    print_warnings_of_proposal(answer);

    const char *changes = field_text(answer, "changes");
    const bool differs = field_number(answer, "differences") > 0 || *changes == '\0';
    const char *file = field_text(answer, "file");
    if (*changes == '\0') {
        const bool is_first = field_number(answer, "epoch") == 0;
        changes = is_first ? "the cluster's first configuration" : "as it is in force now";
    }
    print_config_differences(file, changes, differs);
}

/* The options of a reload, as described at ask_bridge_to_reload(). */
struct reload_options {
    bool dry_run, no_limits, all, force;
};

static json_t *make_reload_request(const struct bridge_client *client,
                                   const struct reload_options *options) {
    const char *command = options->dry_run ? "reload-dry-run" : "reload";
    json_t *user = text_to_json_string(user_name());
    json_t *reason = text_to_json_string(client->reason != NULL ? client->reason : "");

    /* clang-format off */
    return json_pack("{s:s,s:b,s:b,s:b,s:o,s:o}",
                     "command", command,
                     "no_limits", options->no_limits,
                     "all", options->all,
                     "force", options->force,
                     "user", user,
                     "reason", reason);
    /* clang-format on */
}

int ask_bridge_to_reload(const struct bridge_client *client, bool dry_run, bool no_limits, bool all,
                         bool force) {
    json_t *answer = NULL;
    const int timeout_ms = bridge_answer_timeout_ms(client->wait_ms);
    const struct reload_options options = {
        .dry_run = dry_run, .no_limits = no_limits, .all = all, .force = force};
    json_t *request = make_reload_request(client, &options);
    int exit_status = ask_bridge_with_timeout(client, timeout_ms, request, &answer);
    if (exit_status != EX_OK) {
        return exit_status;
    }
    const char *result = field_text(answer, "result");

    /* Another member may have replaced this host's file by 'reload --all'. */
    if (json_object_get(answer, "reverts") != NULL && !all) {
        print_line(stderr,
                   "warning: %s: is outdated, and undoes what another member has sent: %s. "
                   "Hours and limits of each host can change at once. The limits of the cluster do "
                   "not rise until all members have the same file",
                   field_text(answer, "file"), field_text(answer, "reverts"));
    }

    if (dry_run) {
        print_proposed_config(answer);
        print_line(stdout, "%s: " NOT_LOADED, field_text(answer, "file"));
    } else if (needs_no_commit(result)) {
        const char *file = field_text(answer, "file");
        const bool is_in_force = strcmp(result, CHANGE_IN_FORCE) == 0;
        const char *state = is_in_force ? "in force already" : "what was proposed is withdrawn";
        print_config_is_committed(file, state);
    } else {
        print_proposed_config(answer);
        exit_status = wait_until_committed(
            client, &(struct accepted_change){.digest = field_text(answer, "digest"),
                                              .version = VERSION_OF_FILE,
                                              .pushed = all});
    }

    /* A reload also reads the TLS certificates again. */
    if (field_equals(answer, "certificates", "new")) {
        puts("certificates: new ones, for new connections");
    } else if (field_equals(answer, "certificates", "refused")) {
        fprintf(stderr, "%s: certificates: the previous ones stay in use: %s\n", client->program,
                field_text(answer, "certificates_error"));
        exit_status = EX_CONFIG;
    }

    json_decref(answer);
    return exit_status;
}
