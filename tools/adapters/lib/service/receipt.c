/* SPDX-License-Identifier: MIT */
/* Give back to quotas what they have counted for mail that a receiver then defers.
 *
 * A quota numbers the events that it counts. A *receipt* names the events of one message in each of
 * its quotas, and a *refund* takes such events out of one quota again. Most refunds happen at once.
 * The refund to a sender's quota is *postponed* until the mail is retried, or else a hacked sender
 * could show any amount of spam to a receiver that defers it.
 *
 * A refund changes the numbers of older events. So this file knows all open receipts and postponed
 * refunds of the process, and renumbers their events after each refund. */
#include "tools/adapters/lib/service/receipt.h"

#include <utlist.h>

#include <slotshare/stat.h>

#include "shm/util/cache.h"

enum { POSTPONED_MAX = 8192 };

/* Events that are to be taken out of one quota. */
struct refund {
    uint64_t mail_hash; /* the hash that identifies the mail */
    uint64_t serial;    /* the serial number of the handle that has counted the events */
    struct counted_events events;
};

static struct receipt *open_receipts; /* the list of those with at least one quota */
static struct refund postponed[POSTPONED_MAX];
static size_t postponed_count;
static int64_t ticked_at; /* the time of the last receipts_tick() that was due */

void receipt_open(struct receipt *receipt, slotshare *handle) {
    receipt_close(receipt);
    slotshare_private_take_counted(handle, &receipt->counted);
    if (receipt->counted.quotas > 0) {
        DL_APPEND(open_receipts, receipt);
    }
}

void receipt_close(struct receipt *receipt) {
    if (receipt->counted.quotas > 0) {
        DL_DELETE(open_receipts, receipt);
        receipt->counted.quotas = 0;
    }
}

/* Adjust the number of these events, if the refund was in the same quota.
 * @param serial  the serial number of the handle that has counted them */
static void renumber(struct counted_events *events, uint64_t serial, const struct refund *refund) {
    if (events->index == refund->events.index && serial == refund->serial) {
        events->start = number_after_refund(events->start, refund->events);
    }
}

static void refund_now(slotshare *handle, struct refund refund) {
    slotshare_private_refund(handle, refund.serial, refund.events);

    /* The refund has renumbered older events, to which other receipts and refunds refer. */
    for (struct receipt *other = open_receipts; other != NULL; other = other->next) {
        for (uint32_t i = 0; i < other->counted.quotas; i++) {
            renumber(&other->counted.in[i], other->counted.handle, &refund);
        }
    }
    for (size_t i = 0; i < postponed_count; i++) {
        renumber(&postponed[i].events, postponed[i].serial, &refund);
    }
}

/* Deleted mail is never retried, so a full table must drop refunds. Their events stay counted. */
static void postpone(struct refund refund) {
    static size_t next_to_drop;

    if (postponed_count < POSTPONED_MAX) {
        postponed[postponed_count++] = refund;
    } else {
        postponed[next_to_drop++ % POSTPONED_MAX] = refund;
    }
}

/* Return for how many seconds this mail has been deferred. If it is not known yet, record that this
 * is its first deferral, and return 0. */
static int64_t record_deferral_and_get_age_s(uint64_t mail_hash) {
    /* The table is sparse, or retries would evict each other. */
    static struct cached deferrals[8 * POSTPONED_MAX];

    struct cached *first = CACHE_PLACE(deferrals, mail_hash);
    if (first->key != mail_hash) {
        *first = (struct cached){.key = mail_hash, .used_at = ticked_at};
    }
    return (ticked_at - first->used_at) / 1000;
}

void receipt_refund(struct receipt *receipt, slotshare *handle, unsigned kept, uint64_t mail_hash) {
    for (uint32_t i = 0; i < receipt->counted.quotas; i++) {
        struct refund refund = {.mail_hash = mail_hash,
                                .serial = receipt->counted.handle,
                                .events = receipt->counted.in[i]};
        const uint32_t window_s = receipt->counted.sender_seconds[i];
        const bool is_for_sender = window_s != 0;
        if (refund.events.count <= kept || (is_for_sender && mail_hash == REFUND_SENDER_NEVER)) {
            continue;
        }

        /* A sender's refund is postponed only for one window after the first deferral. */
        refund.events.count -= kept;
        if (!is_for_sender || mail_hash == REFUND_SENDER_NOW ||
            record_deferral_and_get_age_s(mail_hash) >= window_s) {
            refund_now(handle, refund);
        } else {
            postpone(refund);
        }
    }
    receipt_close(receipt);
}

bool receipts_await_retry(uint64_t mail_hash) {
    for (size_t i = 0; i < postponed_count; i++) {
        if (postponed[i].mail_hash == mail_hash) {
            return true;
        }
    }
    return false;
}

void receipts_note_retry(slotshare *handle, uint64_t mail_hash) {
    /* Go backwards, because the last refund takes the place of one that is removed. */
    size_t i = postponed_count;
    while (i > 0) {
        i--;
        if (postponed[i].mail_hash == mail_hash) {
            refund_now(handle, postponed[i]);
            postponed_count--;
            postponed[i] = postponed[postponed_count];
        }
    }
}

void receipts_refund_postponed(slotshare *handle) {
    while (postponed_count > 0) {
        postponed_count--;
        refund_now(handle, postponed[postponed_count]);
    }
}

void receipts_tick(slotshare *handle, int64_t now_ms) {
    enum { EVERY_MS = 250 };
    struct slotshare_segment_stat stat;
    if (now_ms - ticked_at < EVERY_MS) {
        return;
    }

    ticked_at = now_ms;
    if (postponed_count > 0 && slotshare_stat_segment(handle, &stat) == SLOTSHARE_OK &&
        stat.drained) {
        receipts_refund_postponed(handle);
    }
}
