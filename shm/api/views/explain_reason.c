/* SPDX-License-Identifier: MIT */
/*
 * Write the sentence that says why a limit admits or refuses a connection. explain.c has
 * collected the facts and made the decision. Each function here tests the possible causes in
 * order, and describes the first that applies.
 *
 * A host's *share* is the part of a cluster's limit that it may use now. Its *reserve* is the
 * part that it keeps without a session with the cluster. A limit's `retry_ms` has two special
 * values: UINT64_MAX if no time is known, and RATE_STORING_MS if the bridge must first store a
 * checkpoint.
 */
#include "shm/api/views/explain_reason.h"

#include <inttypes.h>
#include <stdio.h>

#include "shm/api/readonly_view.h"
#include "shm/limits/caps.h"
#include "shm/table/rate_window.h"

/* Explain why a host without a session cannot use a reserve that would have room for the mail. */
static void describe_withheld_reserve(const struct slotshare_limit *limit, char *text,
                                      size_t size) {
    (void)snprintf(text, size,
                   "this host has no session with the cluster, and others may have used its "
                   "part of the limit of %d: mail waits until it reaches a coordinator, or "
                   "until that mail no longer counts",
                   limit->limit);
}

/* Explain why a rate limit admits or refuses a connection. */
static void describe_rate_limit(const struct segment *segment, const struct slotshare_limit *limit,
                                const struct decision_facts *facts, bool lacks_session, char *text,
                                size_t size) {
    const int events = (int)facts->events;
    const bool has_room = facts->has_room;
    const bool needs_larger_share = events > limit->share && limit->retry_ms == UINT64_MAX;
    const char *where = segment_is_clustered(segment) ? " in the cluster" : "";
    char subject[48];      /* such as "one more" */
    char outlook[96] = ""; /* such as ": one more can begin in 3 s"; "": no time is known */

    const char *one_event = has_room ? "one more" : "the next";
    (void)snprintf(subject, sizeof subject, events > 1 ? "a message with %d recipients" : one_event,
                   events);
    if (has_room) {
        (void)snprintf(outlook, sizeof outlook, ": %s can begin", subject);
    } else if (limit->retry_ms != UINT64_MAX) {
        (void)snprintf(outlook, sizeof outlook, ": %s can begin in %" PRIu64 " s", subject,
                       (limit->retry_ms + 999) / 1000);
    }

    if (facts->too_small) {
        (void)snprintf(text, size,
                       "the message has %d recipients, but the limit allows only %d within %u s: "
                       "send it to fewer at a time (Postfix: default_destination_recipient_limit = "
                       "%d; Exim: SLOTSHARE_MAX_RCPT = %d; Haraka: always_split)",
                       events, limit->limit, limit->seconds, limit->limit, limit->limit);
    } else if (lacks_session && events > limit->share && events > limit->reserve) {
        (void)snprintf(text, size,
                       "this host has no session with the cluster, and its reserve of %d is too "
                       "small for %s: mail waits until it reaches a coordinator",
                       limit->reserve, events > 1 ? subject : "any mail");
        /* NOLINTNEXTLINE(bugprone-branch-clone): the cases between the two go before the second */
    } else if (needs_larger_share && lacks_session) {
        describe_withheld_reserve(limit, text, size);
    } else if (needs_larger_share && events > 1) {
        (void)snprintf(
            text, size, "%s needs more than this host's share of %d (%d of %d used%s within %u s)",
            subject, limit->share, limit->cluster_in_use, limit->limit, where, limit->seconds);
    } else if (has_room || (limit->in_use > 0 && limit->in_use + events > limit->share)) {
        (void)snprintf(text, size, "%d of %d used on this host within %u s%s", limit->in_use,
                       limit->share, limit->seconds, outlook);
    } else if (limit->retry_ms == RATE_STORING_MS) {
        (void)snprintf(
            text, size,
            "slotshare-bridge must first save the count to disk (%d of %d "
            "used on this host within %u s)%s",
            limit->in_use, limit->share, limit->seconds,
            readonly_bridge_is_running(segment) ? "" : ": start slotshare-bridge if it has ended");
    } else if (*outlook != '\0') {
        (void)snprintf(text, size,
                       "this rate limit holds mail for one period after slotshare's start%s",
                       outlook);
    } else if (lacks_session) {
        describe_withheld_reserve(limit, text, size);
    } else if (limit->in_use < limit->share) {
        (void)snprintf(text, size,
                       "this host does not know yet what others have used of its part: it requests "
                       "a share");
    } else {
        (void)snprintf(text, size,
                       "this host's share of the limit of %d is 0 now (%d used%s "
                       "within %u s); it has requested more",
                       limit->limit, limit->cluster_in_use, where, limit->seconds);
    }
}

/* Explain why a limit on open connections that the cluster shares has no slot for this host. */
static void describe_used_share(const struct slotshare_limit *limit,
                                const struct slotshare_explanation *why, char *text, size_t size) {
    if (!why->session && limit->share < limit->reserve) {
        (void)snprintf(text, size,
                       "this host has no session with the cluster: others may still have %d slots "
                       "of its reserve of %d, and %d are in use",
                       limit->reserve - limit->share, limit->reserve, limit->in_use);
    } else if (!why->session) {
        (void)snprintf(text, size,
                       "this host has no session with the cluster, so only its reserve of %d "
                       "applies, and %d are in use",
                       limit->reserve, limit->in_use);
    } else if (limit->share == 0) {
        (void)snprintf(text, size,
                       "this host's share of the limit of %d is 0 now (%d in use in the cluster); "
                       "it has requested more",
                       limit->limit, limit->cluster_in_use);
    } else {
        (void)snprintf(text, size,
                       "this host's share of %d is in use (%d of %d in use in the cluster)",
                       limit->share, limit->cluster_in_use, limit->limit);
    }
}

void explain_format_reason(const struct segment *segment, const struct slotshare_limit *limit,
                           const struct decision_facts *facts, struct slotshare_explanation *out) {
    const bool is_shared = out->clustered && !facts->of_node;
    const bool has_room = facts->has_room;
    char *text = out->reason;
    size_t size = sizeof out->reason;

    if (limit->observed && !has_room) {
        int used = snprintf(text, size, "only observed (enforce = no), so nothing is refused: ");
        text += used;
        size -= (size_t)used;
    }

    if (!limit->would_admit && caps_node_is_drained(segment)) {
        (void)snprintf(text, size,
                       "this host is drained: it gets no new slots until 'slotshare resume'; %d "
                       "in use here",
                       limit->in_use);
    } else if (limit->limit == SLOTSHARE_UNLIMITED) {
        (void)snprintf(text, size, "%s, so nothing is refused; %d in use on this host",
                       limit->scope == SLOTSHARE_SCOPE_NONE ? "no section sets a limit"
                                                            : "the limit is -1 (unlimited)",
                       limit->in_use);
    } else if (facts->closed[0] != '\0') {
        (void)snprintf(text, size, "outside its hours: %s", facts->closed);
    } else if (limit->limit == 0) {
        (void)snprintf(text, size, "the limit is 0: closed");
    } else if (limit->seconds != 0) {
        describe_rate_limit(segment, limit, facts, is_shared && !out->session, text, size);
    } else if (has_room) {
        (void)snprintf(text, size, "%d of %d in use on this host, so a slot is free%s",
                       limit->in_use, limit->share,
                       limit->observed ? "; the limit is only observed (enforce = no)" : "");
    } else if (!is_shared && limit->limit == 1) {
        (void)snprintf(text, size, "the only slot of the limit is in use on this host");
    } else if (!is_shared) {
        (void)snprintf(text, size, "all %d slots of the limit are in use on this host",
                       limit->limit);
    } else {
        describe_used_share(limit, out, text, size);
    }
}
