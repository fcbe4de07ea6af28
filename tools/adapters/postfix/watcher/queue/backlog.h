/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The mail that slotshare has deferred. Mail that has had all its attempts is not part of it, and
 * keeps Postfix's own back-off.
 *
 * The watcher knows the messages that it has refused. But after a few refusals, Postfix suspends
 * the destination and defers further mail for it without asking. Listings of the queue find those
 * by the route tag in their reason, and also the mail that an earlier watcher has refused.
 *
 * A message is forgotten when it is tried again for its next hop, by whomever, because the reason
 * can be another one afterwards.
 */
#include "tools/adapters/postfix/watcher/queue/causes.h"
#include "tools/adapters/postfix/watcher/queue/lanes.h"

/** The recipients of one message for one next hop. */
struct deferred {
    struct keyed keyed;         /**< by backlog_delivery_key() */
    TAILQ_ENTRY(deferred) link; /**< among the settling messages, or else in causes.c */
    char queue_id[QUEUE_ID_BYTES];
    int64_t noted_at;
    struct logged_cause logged;
    unsigned recipients;
    bool is_settling; /**< Postfix may still have it in the active queue, so it is in no lane */
    bool is_listed;   /**< a listing has shown it */
    bool is_under_address; /**< a pause has held it by its address (causes.h) */
    unsigned place_count;
    struct place place[]; /**< for the host that has refused it, and for each equal one */
};

uint64_t backlog_delivery_key(const char *queue_id, const char *service, const char *domain);

size_t backlog_count(void);

/** Return when backlog_expect_more_deferrals() was last called; 0: never. */
int64_t backlog_expected_more_at(void);

/** Put the messages into their lanes that Postfix has had the time to defer. */
void backlog_settle(void);

/** Visit the messages, which `visit` may remove. */
void backlog_visit(void (*visit)(struct deferred *message));

void backlog_remove(struct deferred *message);

/** Note that Postfix tries a message for a next hop. */
void backlog_note_attempt(const char *queue_id, const char *service, const char *domain);

/** Note a listing: its begin, each message and then its deferrals, and the end. */
void backlog_begin_listing(void);
void backlog_note_message(const struct listed_message *message);
void backlog_note_deferral(const struct deferral *deferral);
void backlog_end_listing(bool succeeded);

/** Fill in the route of a deferral whose reason has no tag. @return false: it is not ours */
bool backlog_complete_deferral(struct deferral *deferral);
