/* SPDX-License-Identifier: MIT */
/*
 * Write the sentence that says why a limit admits or refuses a connection. refusal.c decides the
 * cause, and this file only chooses the figures that show it best.
 *
 * A host's *share* is the part of a cluster's limit that it may use now. Its *reserve* is the
 * part that it keeps without a session with the cluster. A limit's `retry_ms` is UINT64_MAX if no
 * time is known.
 */
#include "shm/api/views/explain_reason.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/macros.h"
#include "base/rate_text.h"
#include "shm/api/readonly_view.h"

/* With parts of 1, Postfix limits its concurrency for each recipient, and not for each domain. */
enum { POSTFIX_LEAST_PART = 2 };

/* The sentence that is being written, and its subject. */
struct sentence {
    const struct segment *segment;
    const struct slotshare_limit *limit;
    const struct decision_facts *facts;
    struct rate_text rate; /* a rate limit as it is written, such as "200/h" */
    char subject[48];      /* of a rate limit, such as "one more" */
    char outlook[96];      /* such as ": one more can begin in 3 s"; "": no time is known */
    char *text;
    size_t size;
};

#define WRITE(sentence, ...) (void)snprintf((sentence)->text, (sentence)->size, __VA_ARGS__)

static void set_subject_and_outlook(struct sentence *out) {
    const struct decision_facts *facts = out->facts;

    if (facts->events > 1) {
        (void)snprintf(out->subject, sizeof out->subject, "a message with %u recipients",
                       facts->events);
    } else {
        (void)snprintf(out->subject, sizeof out->subject, "%s",
                       facts->has_room ? "one more" : "the next");
    }

    if (facts->has_room) {
        (void)snprintf(out->outlook, sizeof out->outlook, ": %s can begin", out->subject);
    } else if (out->limit->retry_ms != UINT64_MAX) {
        (void)snprintf(out->outlook, sizeof out->outlook, ": %s can begin in %" PRIu64 " s",
                       out->subject, (out->limit->retry_ms + 999) / 1000);
    }
}

/* A share means nothing to those who read this in a mail queue, so name the limit as written. */
static void describe_usage_of_rate(struct sentence *out) {
    const struct slotshare_limit *limit = out->limit;
    const int left = limit->limit - MAX(limit->in_use, limit->cluster_in_use);

    if (left <= 0) {
        WRITE(out, "the limit of %s is used up%s", out->rate.text, out->outlook);
    } else if (out->facts->has_room || left < (int)out->facts->events) {
        WRITE(out, "the limit of %s has %d left%s", out->rate.text, left, out->outlook);
    } else {
        WRITE(out, "this host has used its part of the limit of %s%s", out->rate.text,
              out->outlook);
    }
}

static void describe_room(struct sentence *out) {
    const struct slotshare_limit *limit = out->limit;

    if (limit->limit == SLOTSHARE_UNLIMITED) {
        WRITE(out, "%s, so nothing is refused; %d in use on this host",
              limit->scope == SLOTSHARE_SCOPE_NONE ? "no section sets a limit"
                                                   : "the limit is -1 (unlimited)",
              limit->in_use);
    } else if (limit->seconds != 0) {
        describe_usage_of_rate(out);
    } else {
        WRITE(out, "%d of %d in use on this host, so a slot is free%s", limit->in_use, limit->share,
              limit->observed ? "; the limit is only observed (enforce = no)" : "");
    }
}

/* Describe a rate limit of which the whole, or this host's share, is used up. */
static void describe_used_rate(struct sentence *out) {
    const struct slotshare_limit *limit = out->limit;
    const int events = (int)out->facts->events;
    const bool is_used_here = limit->in_use > 0 && limit->in_use + events > limit->share;

    if (events > 1 && events > limit->share && limit->retry_ms == UINT64_MAX) {
        WRITE(out, "%s needs more than this host's part of the limit of %s, which has %d left",
              out->subject, out->rate.text, MAX(limit->limit - limit->cluster_in_use, 0));
    } else if (is_used_here) {
        describe_usage_of_rate(out);
    } else if (limit->cluster_in_use + events > limit->limit) {
        out->outlook[0] = '\0'; /* only the hosts that have sent the mail know a time */
        describe_usage_of_rate(out);
    } else if (limit->in_use < limit->share) {
        WRITE(out, "this host does not know yet what others have used of its part: it requests a "
                   "share");
    } else {
        WRITE(out, "this host has no part of the limit of %s now; it has requested one",
              out->rate.text);
    }
}

/* The same for a limit on open connections. */
static void describe_used_slots(struct sentence *out) {
    const struct slotshare_limit *limit = out->limit;

    if (!out->facts->is_shared && limit->limit == 1) {
        WRITE(out, "the only slot of the limit is in use on this host");
    } else if (!out->facts->is_shared) {
        WRITE(out, "all %d slots of the limit are in use on this host", limit->limit);
    } else if (limit->share == 0) {
        WRITE(out,
              "this host's share of the limit of %d is 0 now (%d in use in the cluster); it has "
              "requested more",
              limit->limit, limit->cluster_in_use);
    } else {
        WRITE(out, "this host's share of %d is in use (%d of %d in use in the cluster)",
              limit->share, limit->cluster_in_use, limit->limit);
    }
}

static void describe_reserve_of_rate(struct sentence *out) {
    const struct slotshare_limit *limit = out->limit;
    const int events = (int)out->facts->events;
    const bool needs_larger_share = events > limit->share && limit->retry_ms == UINT64_MAX;

    if (events > limit->share && events > limit->reserve) {
        WRITE(out,
              "this host has no session with the cluster, and its reserve of %d is too small for "
              "%s: mail waits until it reaches a coordinator",
              limit->reserve, events > 1 ? out->subject : "any mail");
    } else if (!needs_larger_share && limit->in_use > 0 && limit->in_use + events > limit->share) {
        describe_usage_of_rate(out);
    } else {
        WRITE(out,
              "this host has no session with the cluster, and others may have used its part of the "
              "limit of %s: mail waits until it reaches a coordinator, or until that mail no "
              "longer counts",
              out->rate.text);
    }
}

static void describe_reserve_of_slots(struct sentence *out) {
    const struct slotshare_limit *limit = out->limit;

    if (limit->share < limit->reserve) {
        WRITE(out,
              "this host has no session with the cluster: others may still have %d slots of its "
              "reserve of %d, and %d are in use",
              limit->reserve - limit->share, limit->reserve, limit->in_use);
    } else {
        WRITE(out,
              "this host has no session with the cluster, so only its reserve of %d applies, and "
              "%d are in use",
              limit->reserve, limit->in_use);
    }
}

static void describe_full_table(struct sentence *out) {
    if (readonly_table_growth_errno(out->segment) == 0) {
        WRITE(out,
              "the tables of the segment are full: raise %s in [node], which takes effect at the "
              "next boot",
              out->facts->full_table);
    } else {
        WRITE(out, "the tables of the segment are full, and they cannot grow, because its file "
                   "system or the memory is full: free some space there");
    }
}

static void describe_refusal(struct sentence *out, enum slotshare_refusal refusal) {
    const struct slotshare_limit *limit = out->limit;
    const bool is_rate = limit->seconds != 0;

    switch (refusal) {
    case SLOTSHARE_REFUSAL_NONE:
    case SLOTSHARE_REFUSAL_PACE: /* explain_pace.c describes a pace */
        describe_room(out);
        break;
    case SLOTSHARE_REFUSAL_DRAINED:
        WRITE(out,
              "this host is drained: it gets no new slots until 'slotshare resume'; %d in use here",
              limit->in_use);
        break;
    case SLOTSHARE_REFUSAL_HOURS:
        WRITE(out, "outside its hours: %s", out->facts->closed);
        break;
    case SLOTSHARE_REFUSAL_PAUSED:
    case SLOTSHARE_REFUSAL_CLOSED:
        WRITE(out, "the limit is 0: closed");
        break;
    case SLOTSHARE_REFUSAL_RECIPIENTS:
        WRITE(out,
              "the message has %u recipients, but the limit allows only %d within %u s: send it to "
              "fewer at a time (Postfix: default_destination_recipient_limit = %d%s; Exim: "
              "SLOTSHARE_MAX_RCPT = %d; Haraka: always_split)",
              out->facts->events, limit->limit, limit->seconds,
              MAX(limit->limit, POSTFIX_LEAST_PART),
              limit->limit < POSTFIX_LEAST_PART ? ", and a limit of as many" : "", limit->limit);
        break;
    case SLOTSHARE_REFUSAL_FULL:
    case SLOTSHARE_REFUSAL_SHARE:
        if (is_rate) {
            describe_used_rate(out);
        } else {
            describe_used_slots(out);
        }
        break;
    case SLOTSHARE_REFUSAL_NO_SESSION:
        if (is_rate) {
            describe_reserve_of_rate(out);
        } else {
            describe_reserve_of_slots(out);
        }
        break;
    case SLOTSHARE_REFUSAL_NOT_STORED:
        WRITE(out,
              "slotshare-bridge must first save the count to disk, although the limit of %s has "
              "room%s",
              out->rate.text,
              readonly_bridge_is_running(out->segment)
                  ? ""
                  : ": start slotshare-bridge if it has ended");
        break;
    case SLOTSHARE_REFUSAL_AFTER_START:
        WRITE(out, "this rate limit holds mail for one period after slotshare's start%s",
              out->outlook);
        break;
    case SLOTSHARE_REFUSAL_CLAIMED:
        WRITE(out, "a message with more recipients goes first%s", out->outlook);
        break;
    case SLOTSHARE_REFUSAL_TABLE_FULL:
        describe_full_table(out);
        break;
    }
}

void explain_format_reason(const struct segment *segment, const struct slotshare_limit *limit,
                           const struct decision_facts *facts, struct slotshare_explanation *out) {
    struct sentence sentence = {.segment = segment,
                                .limit = limit,
                                .facts = facts,
                                .rate = rate_text(limit->limit, limit->seconds),
                                .text = out->reason,
                                .size = sizeof out->reason};

    if (limit->observed && !facts->has_room) {
        const int used = snprintf(sentence.text, sentence.size,
                                  "only observed (enforce = no), so nothing is refused: ");
        sentence.text += used;
        sentence.size -= (size_t)used;
    }

    set_subject_and_outlook(&sentence);
    describe_refusal(&sentence, refusal_decide(segment, out, limit, facts));
}
