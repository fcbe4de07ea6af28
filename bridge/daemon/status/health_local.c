/* SPDX-License-Identifier: MIT */
/*
 * The health checks of this node. The sampler thread checks the segment and the host, and this file
 * adds what only the bridge knows: configurations that differ or are not committed, and the state
 * of this node's membership.
 *
 * Each check adds entries to a list of problems (shm/monitor/health/list.h). Besides its
 * description, an entry has a `cost`, which says what it means for mail, an `advice`, and a
 * `command` that continues the advice. Its `node` is "" for the whole cluster, and NULL for this
 * node.
 *
 * The checks run twice a second. Those that report a condition only after a while also keep, in the
 * daemon, the time since which it holds (daemon_condition_has_lasted()).
 */
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>

#include "bridge/daemon/base/config_diff.h"
#include "bridge/daemon/base/members.h"
#include "bridge/daemon/base/push_number.h"
#include "bridge/daemon/status/health_local.h"
#include "bridge/daemon/status/health_quota.h"
#include "bridge/daemon/status/health_tables.h"
#include "bridge/daemon/status/sampler.h"
#include "shm/monitor/bridge_reply.h"
#include "shm/monitor/format/override_json.h"
#include "shm/monitor/health/clock_jump.h"

enum {
    NO_SESSION_MS = 5000,    /* an election takes less */
    PUSH_MS = 6000,          /* a member that pushes its file has sent it three times by then */
    CHANGES_TEXT_SIZE = 200, /* for the description of a pending change */
    STATE_ERROR_SIZE = 1024,
};

/* ---- files ---- */

/* An advice, which the command "slotshare reload" continues. */
static const char keep_their_file[] =
    "to keep that file, run 'slotshare reload --all' there; or correct the file there, then";

/* Return the digest of the configuration of a member; 0: it is not in contact. */
static uint64_t config_digest_of_member(const struct daemon *daemon, const struct member *member) {
    uint64_t digest = 0;
    return daemon_member_config_digest(daemon, member, &digest) ? digest : 0;
}

/* Return whether it is this member that has the wrong file, and not this node. The right file is
 * the one that more members have, or else the committed one, or else that of the member which has
 * pushed last, because the other one may be outdated. The lower digest decides the rest.
 * @param theirs  the digest of the member's configuration */
static bool member_has_the_deviating_config(const struct daemon *daemon,
                                            const struct member *member, uint64_t theirs) {
    const uint64_t ours = daemon_latest_config(daemon)->digest;
    const uint64_t committed = daemon->configs.committed.digest;
    int lead = 0; /* how many more members have this node's file than the member's */

    daemon_each_member(daemon, other) {
        const uint64_t digest = config_digest_of_member(daemon, other);
        const int vote_for_ours = digest == ours ? 1 : 0;
        const int vote_for_theirs = digest == theirs ? 1 : 0;
        lead += vote_for_ours - vote_for_theirs;
    }

    if (member->report == NULL) {
        return true; /* without its report, nothing else would name the difference */
    }
    if (lead > 0) {
        return true;
    }
    if (lead != 0) {
        return false;
    }

    /* Both files have equally many members. */
    if (ours == committed || theirs == committed) {
        return ours == committed;
    }
    if (daemon_last_push_is_from(daemon, member->hash)) {
        return false;
    }
    return daemon_last_push_is_from(daemon, daemon->self) || ours < theirs;
}

static void add_config_mismatch_problem(const struct daemon *daemon, struct member *member,
                                        uint64_t theirs, struct problem_list *out) {
    const char *difference = daemon_request_config_difference(daemon, member, theirs);
    const bool is_difference_known = *difference != '\0';
    char cost[PROBLEM_PART_MAX];
    char advice[PROBLEM_PART_MAX];
    struct problem_facts facts = {.kind = "files-differ",
                                  .level = PROBLEM_WARNING,
                                  .node = member->name,
                                  .since = daemon_wall_time(member->differs_since),
                                  .cost = cost,
                                  .advice = advice,
                                  .command = "slotshare reload"};

    (void)snprintf(
        advice, sizeof advice,
        "to update it, run 'slotshare reload --all' on %.64s; or correct its own file, then",
        daemon->conf->node);
    if (is_difference_known && member->comparison.file == MEMBER_FILE_EDITED) {
        facts.advice = keep_their_file;
    }

    (void)snprintf(
        cost, sizeof cost, "%s%s%sno limit can rise, and no override can end, on any host",
        is_difference_known ? "there: " : "", difference, is_difference_known ? "; " : "");
    problem_add(out, &facts, "%s has a different configuration", member->name);
}

/* Track since when each member has had another configuration, and add a problem for those that
 * have the wrong one. Members differ for a moment in each change, so wait for two sessions. */
static void check_member_configs(struct daemon *daemon, struct problem_list *out) {
    daemon_each_member(daemon, member) {
        const uint64_t theirs = config_digest_of_member(daemon, member);
        const bool differs = theirs != 0 && theirs != daemon_latest_config(daemon)->digest;
        if (!differs) {
            member->comparison = (struct comparison){0};
        } else if (member->differs_since != 0 &&
                   daemon->now >= member->differs_since + daemon->timers.session / 2) {
            /* Request its file now, so that the difference is known when it is reported. */
            (void)daemon_request_config_difference(daemon, member, theirs);
        }

        /* If its file is the same, it differs only in runtime changes. */
        const bool only_lags = member->comparison.file == MEMBER_FILE_SAME;
        const bool has_lasted = daemon_condition_has_lasted(daemon, differs, &member->differs_since,
                                                            2 * daemon->timers.session);
        if (has_lasted && !only_lags && member_has_the_deviating_config(daemon, member, theirs)) {
            add_config_mismatch_problem(daemon, member, theirs, out);
        }
    }
}

/* Return a member whose file keeps this new node from joining; NULL: none. */
static const struct member *find_member_with_other_file(struct daemon *daemon) {
    daemon_each_member(daemon, member) {
        const enum member_file file = member->comparison.file;
        if (file == MEMBER_FILE_UNKNOWN || file == MEMBER_FILE_SAME) {
            continue;
        }

        const bool has_lasted =
            member->differs_since != 0 && daemon->now >= member->differs_since + PUSH_MS;
        if (has_lasted) {
            return member;
        }
    }
    return NULL;
}

/* Add that this new node has no committed configuration yet. `slotshare join` stops waiting when
 * this entry is about a member. */
static void add_no_limits_problem(struct daemon *daemon, struct problem_list *out) {
    const struct member *other = find_member_with_other_file(daemon);
    const char *awaited = daemon->status.waits_for;
    char cost[PROBLEM_PART_MAX];
    struct problem_facts facts = {.kind = "no-limits", .level = PROBLEM_CRITICAL, .cost = cost};

    (void)snprintf(cost, sizeof cost, "it waits for %.200s",
                   *awaited != '\0' ? awaited : "the coordinator");
    if (other != NULL) {
        facts.about = other->name;
        facts.advice = keep_their_file;
        facts.command = "slotshare reload";
    }
    problem_add(out, &facts, "mail waits, because this new host has no limits yet");
}

/* Add a problem if this node has no limits yet, or a change has been pending for two sessions. */
static void check_uncommitted_config(struct daemon *daemon, struct problem_list *out) {
    const struct configs *configs = &daemon->configs;
    const char *awaited = daemon->status.waits_for;
    char changes[CHANGES_TEXT_SIZE];
    char cost[PROBLEM_PART_MAX];
    struct problem_facts facts = {.kind = "pending", .node = "", .cost = cost};
    const bool has_lasted =
        daemon_condition_has_lasted(daemon, configs->pending.conf != NULL,
                                    &daemon->shown.pending_since, 2 * daemon->timers.session);

    if (!daemon->serving) {
        add_no_limits_problem(daemon, out);
    } else if (has_lasted) {
        conf_describe_differences(configs->committed.conf, configs->pending.conf, changes,
                                  sizeof changes);
        const char *effect = daemon->status.raises
                                 ? "the new limits already apply on the hosts that run"
                                 : "a lower limit applies at once, but none can rise yet";
        (void)snprintf(cost, sizeof cost, "%s; %s; it waits for %.200s", changes, effect,
                       *awaited != '\0' ? awaited : "the coordinator");
        facts.since = daemon_wall_time(daemon->shown.pending_since);
        problem_add(out, &facts, "a change is not committed");
    }
}

/* ---- this bridge ---- */

void daemon_describe_state_write_error(const struct daemon *daemon, char *out, size_t size) {
    (void)snprintf(out, size, "%s", daemon->not_stored);
    if (state_is_removed(daemon->state)) {
        (void)snprintf(
            out, size,
            "state = %s: this directory was removed, so nothing can be committed. Restore "
            "it and restart the bridge; or end the workers and the bridge, and remove "
            "the segment: the host then joins as a new one",
            daemon->conf->state);
    }
}

/* Add a problem, and log it now and then, if two machines use the name of the same member. */
static void check_duplicate_member(struct daemon *daemon, struct problem_list *out) {
    struct net_duplicate_member twin;

    if (!net_find_duplicate_member(daemon->net, daemon->now, &twin)) {
        return;
    }

    char description[PROBLEM_PART_MAX];
    const struct problem_facts facts = {
        .kind = "twin",
        .level = PROBLEM_WARNING,
        .node = twin.name,
        .cost = "limits can be exceeded",
        .advice =
            "stop the mail server and the bridge of one, or run 'slotshare join' on the clone"};
    (void)snprintf(description, sizeof description, "two machines are member %s, at %s and %s",
                   twin.name, twin.address[0], twin.address[1]);
    problem_add(out, &facts, "%s", description);
    if (log_rate_try_take_line(&daemon->twin_rate, daemon->now, COMPLAIN_MS)) {
        log_event(daemon->log, LOG_LEVEL_ERROR, "member_twice", "member", twin.name, "reason",
                  description, "note",
                  "limits can be exceeded: stop the mail server and the bridge of one", NULL);
    }
}

/* Call this before problem_add_no_session(). Both problems are of one kind, and the general
 * advice would not help a node that was removed. */
static void add_problem_if_node_was_removed(const struct daemon *daemon, struct problem_list *out) {
    const struct conf *committed = daemon->configs.committed.conf;
    const struct problem_facts facts = {.kind = "no-session",
                                        .level = PROBLEM_WARNING,
                                        .cost = "its mail under the cluster's limits waits",
                                        .advice = "to send that mail, run 'slotshare member add' "
                                                  "for it on a member, or 'slotshare leave' on it"};

    if (committed != NULL && committed->self == CONF_SELF_NONE) {
        problem_add(out, &facts, "it was removed from the cluster");
    }
}

/* slotshare-enroll sets the modification time of the directory `enrollment` whenever the CA host
 * has answered. Add a problem if that was at least a day ago. */
static void add_problem_if_ca_host_is_silent(const struct daemon *daemon,
                                             struct problem_list *out) {
    char path[PATH_MAX];
    struct stat enrollment;
    const char *slash = strrchr(daemon->config_path, '/');
    const int directory_length = slash != NULL ? (int)(slash + 1 - daemon->config_path) : 0;

    (void)snprintf(path, sizeof path, "%.*senrollment", directory_length, daemon->config_path);
    if (stat(path, &enrollment) != 0 || time(NULL) - enrollment.st_mtime < WALL_DAY_S) {
        return;
    }

    const struct problem_facts facts = {
        .kind = "certificate",
        .about = "CA host",
        .level = PROBLEM_WARNING,
        .since = enrollment.st_mtime,
        .cost = "no certificate is renewed or revoked",
        .advice = "if that host is gone, run 'slotshare init --new-ca' on one member; otherwise "
                  "restart slotshare-enroll here and there, and test with",
        .command = "slotshare enroll --renew"};
    problem_add(out, &facts, "no contact with the CA host");
}

/* The limits follow the time that most members have (see usage_gossip.c). Add a problem if
 * this host's clock differs from that. */
static void add_problem_if_clock_differs(const struct daemon *daemon, struct problem_list *out) {
    static const struct problem_facts alone = {.advice = "if the clock is right, this ends with",
                                               .command = "systemctl restart slotshare-bridge"};
    static const struct problem_facts among_others = {
        .advice = "they follow the clock of most members, so set the clocks that are wrong"};
    const struct conf *conf = daemon->configs.committed.conf;
    const int64_t own_offset = wall_clock_offset(daemon->now);
    const int64_t limits_offset = daemon->changes.clock_offset; /* 0: not known yet */

    if (conf == NULL || limits_offset == 0 || wall_clocks_agree(own_offset, limits_offset)) {
        return;
    }

    problem_add_clock_jump(out, conf, own_offset - limits_offset,
                           conf->members == 1 ? &alone : &among_others);
}

static bool node_is_witness(const struct daemon *daemon) {
    const struct conf_member *self =
        conf_member_find(daemon->configs.committed.conf, daemon->conf->node);
    return self != NULL && self->witness;
}

/* A witness and a drained node hold no shares, so they need no session. */
static bool lacks_session(const struct daemon *daemon) {
    if (!daemon->serving || daemon_in_session(daemon)) {
        return false;
    }
    return !node_is_witness(daemon) &&
           !conf_node_is_drained(&daemon->changes.now, daemon->conf->node);
}

static void check_membership(struct daemon *daemon, struct problem_list *out) {
    char error[STATE_ERROR_SIZE];
    const struct problem_facts state_facts = {
        .kind = "state", .level = PROBLEM_CRITICAL, .cost = error};
    const bool no_session = lacks_session(daemon);

    add_problem_if_node_was_removed(daemon, out);
    if (daemon_condition_has_lasted(daemon, no_session, &daemon->shown.no_session_since,
                                    NO_SESSION_MS)) {
        problem_add_no_session(out, daemon_wall_time(daemon->shown.no_session_since),
                               daemon->status.majority);
    }

    daemon_describe_state_write_error(daemon, error, sizeof error);
    if (*error != '\0') {
        problem_add(out, &state_facts, "its state cannot be stored");
    }

    check_member_configs(daemon, out);
    check_uncommitted_config(daemon, out);
    check_duplicate_member(daemon, out);
    add_problem_if_ca_host_is_silent(daemon, out);
    add_problem_if_clock_differs(daemon, out);
    problem_add_if_certificates_expire(out, net_certificates_expiry(daemon->net));
}

/* A reload would end the use of a pushed file, also after an edit of [node] alone. */
static void write_command_that_loads_file(const struct daemon *daemon, char out[PROBLEM_PART_MAX]) {
    if (!daemon->conf->clustered) {
        problem_write_reload_command(daemon->config_path, out);
        return;
    }
    (void)snprintf(out, PROBLEM_PART_MAX, "%s",
                   daemon->push.used ? "systemctl restart slotshare-bridge" : "slotshare reload");
}

void health_check_local(struct daemon *daemon, struct problem_list *out) {
    char load_command[PROBLEM_PART_MAX];
    const struct problem_facts refused_facts = {
        .kind = "file-refused",
        .level = PROBLEM_WARNING,
        .cost = daemon->last_good.refused,
        .advice = daemon->last_good.closes_mail
                      ? "such hours are in force, and hold that mail; after you have corrected them"
                      : "the last good one applies; after you have corrected it",
        .command = load_command};

    write_command_that_loads_file(daemon, load_command);
    problem_list_init(out, daemon->conf->clustered ? daemon->conf->node : "");
    sampler_get_problems(daemon->sampler, out);
    daemon_health_add_quota_problems(daemon, out);

    /* If the bridge has refused the file, report that instead of the sampler's entry for an
     * edited file. */
    if (daemon->last_good.refused[0] != '\0') {
        problem_remove(out, problem_list_find(out, refused_facts.kind, NULL, PROBLEM_EDITED));
        problem_add(out, &refused_facts, "%s",
                    daemon->last_good.closes_mail ? "the file is wrong" : "the file is not loaded");
    }

    if (daemon->conf->clustered) {
        check_membership(daemon, out);
    }
    health_check_table_capacity(daemon, out);
}
