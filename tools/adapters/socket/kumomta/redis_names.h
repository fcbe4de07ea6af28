/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A hash table of the lease and throttle names that KumoMTA has asked about, with the state of
 * each. It also logs, at a limited rate, why mail under a name has to wait.
 */
#include "tools/adapters/socket/kumomta/kumomta.h"
#include "tools/adapters/socket/kumomta/lease_name.h"

enum { NAMES_MAX = 100000 };

/** Something that KumoMTA limits by this name: leases, or a rate limit. Or a site, or a queue. */
struct limited {
    struct limited *next; /* the next entry with the same hash */
    struct lease *leases;
    double refilled_at;     /* when the rate limit's whole burst is available again, in ms */
    int64_t quiet_until;    /* earliest time to log about it again, in ms */
    int64_t refused_at;     /* since when its messages are refused, in ms; 0: they are not */
    int64_t shared_until;   /* its slots move between nodes, until then, in ms */
    unsigned refusing_slot; /* index of the slot that has refused its last message */
    struct site *site;      /* the state of its ready queue: see redis_ready_queue.c */
    int64_t slow_until;     /* a queue gets connections slowly until then, in ms */
    double max_connections; /* connections that the queue may have just after its last refusal */
    bool was_refused; /* the queue was refused since `max_connections` was last compared with its
                         leases */
    char name[];
};

/** Return the link to this name; it leads to NULL if there is none. A refresh of a ready queue
 * renames its lease under open connections, with any domain of its site. So skip= is ignored, and
 * a name with idle= is identified by its binding and site alone. */
struct limited **find_lease_name_entry(struct service *service, const char *name);

/** @return NULL: out of memory, too many names, or the name is too long. */
struct limited *find_or_add_lease_name_entry(struct service *service, const char *name);

/** Find the service's own note of this kind about a queue. @return NULL: none, or no room */
struct limited *find_entry_of_queue(struct service *service, const char *kind, const char *binding,
                                    const char *site, bool add);

/** Log a text, once a minute at most for each name. */
void log_rate_limited_per_name(struct service *service, const char *name, const char *text);

/** Log why mail waits, because KumoMTA does not. Each name is logged once a minute at most. */
void log_why_mail_waits(struct service *service, const char *name, const char *reason);

/** Describe why there is no slot, or no capacity for a message. The text can be in *why. */
const char *explain_refusal(struct service *service, int result, struct slotshare_explanation *why);
