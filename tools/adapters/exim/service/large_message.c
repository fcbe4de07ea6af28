/* SPDX-License-Identifier: MIT */
/*
 * Keep small messages from starving a large one that waits in Exim's queue for a limit of
 * recipients.
 *
 * Each such limit has at most one *claim*, which belongs to the oldest message with several
 * recipients that the limit has refused. Other mail passes until that message would have fitted
 * without it, and while another limit holds that message for more than a window of this one. From
 * then on, other mail must leave the capacity that the claim needs. A claim ends
 * when its message gets a slot, or is not refused again in time. All times are in ms of
 * service_clock().
 */
#include "tools/adapters/exim/service/large_message.h"

#include "base/macros.h"
#include "tools/adapters/exim/service/delivery.h"

enum {
    CLAIMS = 1024,
    /* Time for a queue run to renew a claim. A claim lapses unless its message is refused again,
     * because that message may have been deleted. */
    QUEUE_RUNS_MS = 2 * 60 * 1000,
    UNROUTED_MS = 15 * 60 * 1000, /* mail for a full limit is not routed for up to so long */
    AGE_ERROR_MS = 2000 /* only a message that is older by more than this takes over a claim */
};

static struct claim {
    struct cached cached; /* by the id of its limit */
    uint64_t part;        /* key of the message and its domain (struct part) */
    int recipients;       /* the capacity that the message needs */
    int64_t arrived_at;   /* when the message entered the queue */
    int64_t fits_at;      /* when it would fit without further mail; other mail passes until then */
    int64_t needed_at;    /* a window before its other limits admit it, as of its last refusal */
    int64_t lapses_at;    /* when the claim ends, unless it is renewed */
} claims[CLAIMS];

static int64_t all_lapse_at; /* from this time on, no claim is valid */

static uint64_t key_of_part(const struct request *request) {
    return part_of(request)->cached.key;
}

/* @return the valid claim on a limit; NULL: it has none */
static struct claim *find_claim(const struct bound *bound) {
    struct claim *claim = CACHE_PLACE(claims, bound->id);
    const bool is_valid = claim->cached.key == bound->id && service_clock() < claim->lapses_at;
    return is_valid ? claim : NULL;
}

/* Claim a limit for this message, unless one that is about as old or older has the claim.
 * @param wait_ms  until all its limits admit the message */
static void make_or_renew_claim(const struct request *request, const struct bound *bound,
                                int64_t wait_ms) {
    const int64_t now_ms = service_clock();
    const struct claim wanted = {
        .cached.key = bound->id,
        .part = key_of_part(request),
        .arrived_at = now_ms - request->queued_ms,
        .fits_at = now_ms + (bound->retry_ms >= 0 ? bound->retry_ms : bound->window_ms)};

    struct claim *claim = find_claim(bound);
    if (claim == NULL || wanted.arrived_at < claim->arrived_at - AGE_ERROR_MS) {
        claim = CACHE_PLACE(claims, bound->id); /* this can evict the claim on another limit */
        *claim = wanted;
    }

    if (claim->part == wanted.part) {
        claim->cached.used_at = now_ms;
        claim->needed_at = now_ms + wait_ms - bound->window_ms;
        claim->recipients = (int)count_recipients(request);
        claim->lapses_at = now_ms + MIN(bound->window_ms, UNROUTED_MS) + QUEUE_RUNS_MS;
        all_lapse_at = MAX(all_lapse_at, claim->lapses_at);
    }
}

void large_message_note_request(struct service *service, const struct request *request) {
    struct slotshare_explanation why;
    struct limits_view limits;
    if (count_recipients(request) == 1) {
        return;
    }
    if (read_limits_of_request(service, request, &why, &limits) != SLOTSHARE_OK ||
        limits_find_closed(&limits) != NULL) {
        return;
    }

    int64_t wait_ms = 0;
    for (unsigned i = 0; i < limits.count; i++) {
        if (!limits.bound[i].admits) {
            wait_ms = MAX(wait_ms, limits.bound[i].retry_ms);
        }
    }

    for (unsigned i = 0; i < limits.count; i++) {
        const struct bound *bound = &limits.bound[i];
        if (bound->unit == SLOTSHARE_UNIT_RECIPIENTS && !bound->admits &&
            request->recipients <= bound->limit) {
            make_or_renew_claim(request, bound, wait_ms);
        }
    }
}

void large_message_note_slot(const struct request *request, const struct limits_view *limits) {
    for (unsigned i = 0; i < limits->count; i++) {
        struct claim *claim = find_claim(&limits->bound[i]);
        if (claim != NULL && claim->part == key_of_part(request)) {
            *claim = (struct claim){0};
        }
    }
}

/* Would this request take capacity of a limit that another message has claimed? */
static bool must_leave_capacity(const struct request *request, const struct bound *bound) {
    const struct claim *claim = find_claim(bound);
    if (claim == NULL || claim->part == key_of_part(request)) {
        return false;
    }
    if (service_clock() <= MAX(claim->fits_at, claim->needed_at)) {
        return false;
    }
    /* A claim that exceeds this host's share holds nothing back: the share may never grow. */
    if (claim->recipients > bound->share) {
        return false;
    }
    /* The request belongs to mail that goes first in this limit. */
    if ((bound->flags & SLOTSHARE_DETAIL_GOES_FIRST) != 0) {
        return false;
    }

    const int64_t unused = (int64_t)bound->limit - MAX(bound->in_use, bound->cluster_in_use);
    return unused - claim->recipients < count_recipients(request);
}

bool large_message_must_yield(struct service *service, const struct request *request) {
    struct slotshare_explanation why;
    struct limits_view limits;
    if (service_clock() >= all_lapse_at ||
        read_limits_of_request(service, request, &why, &limits) != SLOTSHARE_OK) {
        return false;
    }

    for (unsigned i = 0; i < limits.count; i++) {
        if (must_leave_capacity(request, &limits.bound[i])) {
            return true;
        }
    }
    return false;
}
