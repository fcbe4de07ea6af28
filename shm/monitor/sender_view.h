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

/** Where the segment is; NULL: the default. */
struct sender_source {
    const char *name, *directory;
};

/** Describe the senders that a typed name can mean (conf/check/typed_name.h).
 * @return a new object; NULL: `error` says why */
json_t *sender_view_json(const struct sender_source *source, const char *typed_name, char *error,
                         size_t size);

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
