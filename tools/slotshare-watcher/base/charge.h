/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Keep the credit (tools/lib/service/credit.h) of mail that a receiver has deferred after its
 * content, for the next MX host and for Postfix's retries.
 *
 * A *charge* is what the quotas have counted for content that awaits its reply. Only a 4xx reply
 * turns it into credit: without any reply, the receiver may have kept the message. A charge that
 * uses credit takes it out of the table, so that it never pays for two sessions at once.
 */
#include "tools/lib/service/credit.h"

/** All 0: no content awaits its reply. */
struct charge {
    uint64_t key;              /**< identifies its account and its quotas */
    struct limits_view quotas; /**< those that credit can pay for */
    unsigned recipients;
    int64_t paid_at;
    bool is_on_credit;
};

/** Identify a message's recipients for one next hop; 0: its queue ID is unknown. */
uint64_t charge_account(const char *queue_id, const char *domain);

/** If the account's credit pays for so many recipients, remove its quotas from the snapshot.
 * @return false: the snapshot is unchanged */
bool charge_drop_paid_quotas(uint64_t account, struct limits_view *limits, unsigned recipients);

/** Return what the account's credit lacks for so many recipients. limits: with all quotas
 * @return all 0: it lacks nothing, there is none, or it cannot pay for all of these quotas */
struct volume charge_find_shortfall(uint64_t account, const struct limits_view *limits,
                                    unsigned recipients);

/** The quotas have just counted that shortfall. */
void charge_add_shortfall(uint64_t account, const struct limits_view *limits,
                          struct volume shortfall);

/** The content leaves. limits: with all quotas */
struct charge charge_begin(uint64_t account, const struct limits_view *limits, unsigned recipients,
                           bool is_on_credit);

/** End the charge, if there is one. reply: that to the content; "": none has come */
void charge_end(struct charge *charge, const char *reply);
