/* SPDX-License-Identifier: MIT */
/*
 * slotshare explain: choose one of the connections that mail to a domain or host can take.
 *
 * Each binding is tried with each MX host. The *urgency* of a connection (target_counter.h) is that
 * of its limit that is closest to refusing mail. For one binding, the host is the one to which mail
 * would flow. Of all bindings, the one whose connection is the most urgent is chosen.
 *
 * A snapshot of NULL means that the limits are from a file, and have no usage.
 */
#include "tools/slotshare/explain/target_connection.h"

#include <stdio.h>
#include <string.h>
#include <sysexits.h>

#include "base/macros.h"
#include "conf/base/name.h"
#include "conf/base/parser.h"
#include "conf/base/sender.h"
#include "conf/overrides/pause_name.h"
#include "shm/monitor/health/list.h"
#include "shm/monitor/mail/limits.h"
#include "shm/util/json_fields.h"
#include "tools/slotshare/adapters/adapters.h"
#include "tools/slotshare/explain/target_counter.h"
#include "tools/slotshare/explain/waiting.h"

enum { BINDINGS_TRIED_MAX = 64 };

bool target_is_known_host(const struct limits *limits, const struct snapshot *snapshot,
                          const char *text, bool by_pause) {
    enum { ASKED, UNLISTED, HOSTS };
    const struct slotshare_connection connection[HOSTS] = {
        [ASKED] = {.host = text}, [UNLISTED] = {.host = ANY_RECEIVER}};
    struct slotshare_explanation why[HOSTS];
    struct name_parts name;
    bool is_known = false;

    if (limits_explain(limits, &connection[ASKED], "", &why[ASKED]) != SLOTSHARE_OK ||
        limits_explain(limits, &connection[UNLISTED], "", &why[UNLISTED]) != SLOTSHARE_OK) {
        return false;
    }

    /* A listed host is under other sections than an unlisted one. */
    for (uint32_t i = 0; i < why[ASKED].count; i++) {
        const struct slotshare_limit *limit = &why[ASKED].counter[i];
        if (by_pause || !counter_is_of_pause(limit->counter)) {
            is_known |= !limits_have_section(&why[UNLISTED], limit->section);
        }
    }
    if (snapshot == NULL) {
        return is_known;
    }

    for (size_t i = 0; i < snapshot->counters; i++) {
        const char *counter = snapshot->counter[i].stat.name;
        if (!is_known && (by_pause || !counter_is_of_pause(counter)) &&
            name_split_counter(counter, &name)) {
            is_known = name.connection.host != NULL && strcmp(name.connection.host, text) == 0;
        }
    }
    return is_known;
}

/* Return whether this node has used a counter. The segment also has the counters of other
 * nodes. */
static bool was_used_here(const struct slotshare_counter_stat *stat) {
    if (stat->in_use > 0 || stat->waiting > 0) {
        return true;
    }
    return stat->peak > 0 || stat->takes > 0 || stat->refusals > 0;
}

/* List the bindings to try, as keys: the given one, or else "" and all that this node has used. */
static json_t *list_bindings_to_try(const struct snapshot *snapshot, const char *given) {
    json_t *bindings = json_object();
    const bool is_given = given[0] != '\0';
    (void)json_object_set_new_nocheck(bindings, given, json_true());
    if (is_given || snapshot == NULL) {
        return bindings;
    }

    struct name_parts name;
    for (size_t i = 0; i < snapshot->counters && json_object_size(bindings) < BINDINGS_TRIED_MAX;
         i++) {
        const struct slotshare_counter_stat *stat = &snapshot->counter[i].stat;
        const bool has_binding =
            name_split_counter(stat->name, &name) && name.connection.binding != NULL;
        if (has_binding && !counter_is_of_sender(stat->name) && was_used_here(stat)) {
            (void)json_object_set_new_nocheck(bindings, name.connection.binding, json_true());
        }
    }
    return bindings;
}

/* Return the urgency of one limit of a connection. A file has no usage, so its lowest limit is
 * the most urgent. */
static int64_t limit_urgency(const struct limits *limits, const struct slotshare_limit *limit) {
    if (limits->source.handle == NULL) {
        return limit->limit < 0 ? URGENCY_UNLIMITED : INT32_MAX - limit->limit;
    }
    if (!limit->would_admit) {
        return URGENCY_REFUSED + limit->waiting;
    }
    if (limit->share < 0) {
        return URGENCY_UNLIMITED;
    }
    return URGENCY_IDLE + (int64_t)limit->in_use * PER_MILLE / (limit->share + 1);
}

static int64_t connection_urgency(const struct limits *limits,
                                  const struct slotshare_explanation *why) {
    int64_t highest = URGENCY_UNLIMITED;
    for (uint32_t i = 0; i < why->count; i++) {
        const int64_t urgency = limit_urgency(limits, &why->counter[i]);
        highest = MAX(urgency, highest);
    }
    return highest;
}

static bool is_candidate(int64_t urgency) {
    return urgency >= URGENCY_UNLIMITED; /* only URGENCY_NO_CANDIDATE is lower */
}

/* Return whether a host is a better choice than the one chosen so far. Mail flows to a host
 * that is not full, so prefer such a host, and among those the busiest.
 * @param chosen_urgency  URGENCY_NO_CANDIDATE: no host is chosen yet */
static bool is_better_host(int64_t urgency, int64_t chosen_urgency) {
    if (!is_candidate(chosen_urgency)) {
        return true;
    }
    return urgency < URGENCY_REFUSED &&
           (chosen_urgency >= URGENCY_REFUSED || urgency > chosen_urgency);
}

static bool is_closed(const struct slotshare_explanation *why) {
    for (uint32_t i = 0; i < why->count; i++) {
        if (why->counter[i].limit == 0 && !why->counter[i].would_admit) {
            return true;
        }
    }
    return false;
}

/* Return whether the one mail server of this host counts a connection for all MX hosts of a domain
 * that are not closed. Then any that is full holds the mail. */
static bool server_counts_all_hosts(const struct snapshot *snapshot) {
    return snapshot != NULL && snapshot->reports.count == 1 &&
           field_is_true(adapter_named(snapshot->reports.report[0]->server), "counts_all_hosts");
}

/* Choose the MX host for one binding. If that connection is more urgent than *highest, make it
 * the target, and update *highest. Only hosts of the best preference are chosen, because the
 * adapters do not use a backup host merely because those are full.
 * @return a result of the library */
static int try_mx_hosts_of_binding(const struct search *search, const char *binding,
                                   struct target *out, int64_t *highest) {
    const struct limits *limits = search->limits;
    const size_t mx_hosts = out->mx.count;
    const size_t tries = mx_hosts > 0 ? mx_hosts : 1; /* without a list, try out->host */
    size_t full_hosts = 0;
    size_t chosen_host = 0;
    bool holds_all_mail = false; /* the chosen host does */
    int64_t chosen_urgency = URGENCY_NO_CANDIDATE;

    for (size_t i = 0; i < tries; i++) {
        const char *host = mx_hosts > 0 ? out->mx.host[i].name : out->host;
        const struct slotshare_connection connection = {binding, out->domain, host};
        struct slotshare_explanation why;
        const int result = limits_explain(limits, &connection, /* counter = */ "", &why);
        if (result != SLOTSHARE_OK) {
            return result;
        }

        const int64_t urgency = connection_urgency(limits, &why);
        if (urgency >= URGENCY_REFUSED) {
            full_hosts++;
        }
        const bool is_backup = i > 0 && out->mx.host[i].preference != out->mx.host[0].preference;
        const bool is_obstacle = urgency >= URGENCY_REFUSED && !is_closed(&why) &&
                                 server_counts_all_hosts(search->snapshot);
        if (!holds_all_mail &&
            (is_obstacle || (!is_backup && is_better_host(urgency, chosen_urgency)))) {
            holds_all_mail = is_obstacle;
            chosen_urgency = urgency;
            chosen_host = i;
        }
    }

    if (chosen_urgency > *highest) {
        *highest = chosen_urgency;
        out->full = full_hosts;
        (void)snprintf(out->binding, sizeof out->binding, "%s", binding);
        if (mx_hosts > 0) {
            memcpy(out->host, out->mx.host[chosen_host].name, sizeof out->host);
        }
    }
    return SLOTSHARE_OK;
}

int target_choose_connection(const struct search *search, struct target *out) {
    const char *program = search->program;
    const struct limits *limits = search->limits;
    const struct snapshot *snapshot = search->snapshot;
    const struct conf *conf = search->conf;

    const struct identity from = identity_split(search->binding);
    char without_sender[SLOTSHARE_BINDING_MAX + 1];
    identity_join_binding_address(without_sender, from.binding, from.address);

    json_t *bindings = list_bindings_to_try(snapshot, without_sender);
    if (snapshot != NULL && *without_sender == '\0') {
        waiting_choose_bindings(limits, snapshot->mail, conf, bindings, out);
    }

    int64_t highest = URGENCY_NO_CANDIDATE;
    int result = SLOTSHARE_OK;
    const char *binding;
    json_t *unused;
    json_object_foreach(bindings, binding, unused) {
        char identity[SLOTSHARE_BINDING_MAX + 1];
        if (result == SLOTSHARE_OK &&
            slotshare_with_sender(identity, binding, from.sender) == SLOTSHARE_OK) {
            result = try_mx_hosts_of_binding(search, identity, out, &highest);
        }
    }
    json_decref(bindings);

    if (result != SLOTSHARE_OK) {
        return command_print_library_error(program, result, "");
    }
    return EX_OK;
}
