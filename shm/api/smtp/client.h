/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The state of an SMTP client (<slotshare/smtp.h>). Start reading this directory here.
 *
 *              connect()              a reply         mail()            data()
 *     CLOSED ------------> DIALING -----------> READY ------> ENVELOPE ------> CONTENT
 *                                                 ^                               |
 *                                                 +------- the last reply --------+
 *
 * mail() also abandons an ENVELOPE, and closed() leads from each stage to CLOSED. The stages are
 * what makes a message count once:
 *
 *  1. Short rate limits count it on the way to ENVELOPE. The first message of a connection is
 *     *prepaid* with the slot instead, or all waiting workers would connect for one free place.
 *  2. Quotas are checked at each step, and count it on the way to CONTENT. If the content is
 *     deferred, those of the receiver get a refund. A sender's get none, or a hacked account could
 *     show any amount of spam to a receiver that defers it.
 *  3. Each attempt has one outcome (outcome_ring.h), unless a limit has held it.
 *
 * connection.c and transaction.c have the steps, step.h lets them wait, and reply.h follows the
 * receiver's side.
 */
#include "conf/backoff/classify_reply.h"
#include "include/private/idle.h"
#include "shm/api/smtp/attachment.h"
#include "shm/api/smtp/envelope.h"

enum smtp_stage { SMTP_CLOSED, SMTP_DIALING, SMTP_READY, SMTP_ENVELOPE, SMTP_CONTENT };

/** The reply codes that mean more here than their first digit. */
enum { SMTP_GOODBYE = 221, SMTP_SEND_CONTENT = 354, SMTP_GOING_DOWN = 421 };

/** What lasts for one connection. All 0: there is none. */
struct smtp_session {
    enum smtp_stage stage;
    slotshare *handle;      /**< pinned; NULL: none yet, or this host has no limits */
    slotshare_queue *queue; /**< where its request for a slot waits; NULL: none does */
    slotshare_slot slot;
    uint64_t deadline;  /**< of the step that waits; 0: none does */
    uint64_t turn_ends; /**< from then on it yields its slot to waiters; 0: it had no message yet */
    struct idle_watch idle;

    bool owes_outcome;            /**< an attempt is under way */
    unsigned accepted;            /**< recipients of the present message */
    struct counted counted;       /**< the receipts of the message in CONTENT */
    unsigned replies;             /**< since MAIL FROM */
    int last_code;                /**< of the last whole reply */
    char lines[REPLY_READ + 1];   /**< the lines so far of a refusal that is being read */
    char refusal[REPLY_READ + 1]; /**< the reply that decides the attempt; "": none */
};

/** Times are on clock_coarse(). */
struct slotshare_smtp {
    struct attachment *attachment;
    unsigned fork_count; /**< of the process to which the session and the timer belong */
    int timer;           /**< the timerfd of slotshare_smtp_nonblocking(); -1: steps block */

    struct smtp_session session;
    struct envelope first; /**< for which the last slot was acquired */
    struct envelope mail;  /**< the present message */
    unsigned prepaid; /**< recipients with which `first` was counted; 0: none, or it is spent */
    uint64_t prepaid_at;
    uint64_t yields_until; /**< after its turn, it asks for no slot until then while others wait */

    struct slotshare_hold hold;
    char reason[ATTACHMENT_REASON_BYTES]; /**< room for hold.reason */
};

/** Begin a public call: drop what belongs to the parent of a fork(). @return false: smtp is NULL */
bool smtp_enter(slotshare_smtp *smtp);

/** Give up the handle of the session, if it has one. */
void smtp_unpin(slotshare_smtp *smtp);

/** Count the present message as message_count() does. Without limits, that always succeeds.
 * @param count_flags  enum slotshare_counting, and the further flags of slots/message.h */
int smtp_count(slotshare_smtp *smtp, unsigned recipients, unsigned count_flags, uint64_t *retry_ms);

/** Return how many recipients are prepaid under the limits of the present message. */
unsigned smtp_prepaid_recipients(const slotshare_smtp *smtp);

/** Count the present message by short rate limits and the pace, as far as it is not prepaid. */
int smtp_count_attempt(slotshare_smtp *smtp, uint64_t *retry_ms);
