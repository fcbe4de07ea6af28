/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Remember which hosts a message was refused a slot for. Such mail must wait for that host, and not
 * go to a backup MX or a fallback host instead. The table can be in memory that processes share.
 */
#include <slotshare/slotshare.h>
#include <stdatomic.h>
#include <stdint.h>

enum { REFUSALS_MAX = 4096 };

struct refusal {
    _Atomic uint64_t message; /**< the hash of the message; written last */
    uint64_t recipient;       /**< hash of a recipient whose mail waits for the host; 0: none */
    int64_t until;            /**< when the entry expires, in ms of clock_ms() */
    char host[SLOTSHARE_DOMAIN_MAX + 1];
};

/** Initially zero. The newest refusals replace the oldest ones. */
struct refusals {
    _Atomic uint32_t count; /**< the number of refusals that were ever added */
    struct refusal row[REFUSALS_MAX];
};

/** Return the next unexpired refusal of a message, or NULL if there are no more.
 * @param last  the previous result; NULL: find the first */
struct refusal *refused_hosts_next(struct refusals *table, const char *message,
                                   const struct refusal *last);

/** Return the refusal by the host for which this recipient's mail waits. NULL: there is none, or
 * `recipient` is NULL. */
struct refusal *refused_hosts_find_awaited(struct refusals *table, const char *message,
                                           const char *recipient);

/** Add a refusal. If the recipient's mail waits for no host yet, it waits for this one.
 * @param message, recipient, host  can be NULL; without a message, the refusal takes a row, but
 *                                  is never found
 * @param seconds  until the refusal expires */
void refused_hosts_record(struct refusals *table, const char *message, const char *recipient,
                          const char *host, int seconds);
