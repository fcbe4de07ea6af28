/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Refund what quotas have counted for mail that a receiver then defers.
 *
 * A sender's quota gets its refund only when that mail is tried again. Otherwise, a hacked sender
 * could show any amount of spam to a receiver that defers it. That holds only for one window after
 * the first deferral, or retries would keep the sender's other mail waiting for days.
 *
 * A refund renumbers the older events (rate_window.h), so it updates the other receipts of
 * this process, which must use them from one thread. Those of other processes keep a number that is
 * too low. That, or a lost receipt, only leaves events counted.
 */
#include <stdbool.h>

#include "include/private/counted.h"

/** All 0: there is none. Close it before freeing or moving it. */
struct receipt {
    struct receipt *prev, *next;
    struct counted counted;
};

/** Get the receipt for the message that was just counted. If the receipt was open, its earlier
 * message stays counted. */
void receipt_open(struct receipt *receipt, slotshare *handle);

/** Close the receipt, and leave everything counted. */
void receipt_close(struct receipt *receipt);

/** In place of a hash that identifies mail: refund its sender at once, or not at all. */
enum { REFUND_SENDER_NOW, REFUND_SENDER_NEVER };

/** Close the receipt, and refund all but `kept` recipients, and the message if none is kept.
 * @param mail_hash  identifies the mail for receipts_note_retry(); or a REFUND_SENDER_* constant */
void receipt_refund(struct receipt *receipt, slotshare *handle, unsigned kept, uint64_t mail_hash);

/** Would receipts_note_retry() refund something? */
bool receipts_await_retry(uint64_t mail_hash);

/** This mail is about to be counted again, so refund its sender. */
void receipts_note_retry(slotshare *handle, uint64_t mail_hash);

/** Refund all senders now, because this process is about to end. */
void receipts_refund_postponed(slotshare *handle);

/** Call this at least once a second. It refunds all senders of a drained host, before the bridge
 * hands their usage over to another member. */
void receipts_tick(slotshare *handle, int64_t now_ms);
