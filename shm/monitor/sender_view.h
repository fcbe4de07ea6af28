/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * What `slotshare sender` and the status page show of senders. The help of that command describes
 * the JSON. It has the sentences, too, so that a screen decides nothing.
 *
 * Each function scans the segment, and asks the bridge's admin socket what the other members use.
 * So the bridge's main loop must never call one. Thread-safe.
 */
#include <jansson.h>
#include <stdbool.h>
#include <stddef.h>

#include "conf/check/typed_name.h"

/** Where the segment is; NULL: the default. */
struct sender_source {
    const char *name, *directory;
};

/** Describe the senders that a typed name can mean (conf/check/typed_name.h).
 * @return a new object; NULL: `error` says why */
json_t *sender_view_json(const struct sender_source *source, const char *typed_name, char *error,
                         size_t size);

/** How likely it is that a name means a sender. Up to SENDER_LIKELY, only its form tells. Only
 * the senders that sender_view_json() shows get more. */
enum sender_likelihood {
    SENDER_UNLIKELY, /**< a local user of other hosts, and there are none */
    SENDER_POSSIBLE, /**< a rare spelling, a user of other hosts, or the address of a login */
    SENDER_LIKELY,
    SENDER_LISTED, /**< a limit or an override names it */
    SENDER_SEEN,   /**< mail waits under its address, with or without a login */
    SENDER_HAS_MAIL,
};

struct ranked_sender {
    const struct typed_sender *sender;
    enum sender_likelihood likelihood;
    bool exists; /**< it is no typing error: it is shown as known, is a user here, or has a counter
                    here */
};

/** Rank all senders of a name, the likeliest first. Among equals, one whose mail waits comes first,
 * and then a user of this host. If the segment cannot be read, only the form of the name tells.
 * @param out  gets typed->senders elements, which point into `typed` */
void sender_view_rank(const struct sender_source *source, const struct typed_name *typed,
                      struct ranked_sender out[TYPED_SENDERS_MAX]);

/** As sender_view_json(), and add "matches": the senders of a domain, or those whose name contains
 * the typed one.
 * @param wants_all  also if mail of just that name counts */
json_t *sender_search_json(const struct sender_source *source, const char *typed_name,
                           bool wants_all, char *error, size_t size);

/** List the senders that have used the most.
 * @param find  only those whose name contains it, also if they have used nothing; "": all
 * @return as sender_view_json() */
json_t *sender_list_json(const struct sender_source *source, const char *find, char *error,
                         size_t size);
