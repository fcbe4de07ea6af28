/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A hash table of the lease and throttle names that KumoMTA has asked about, with the state of
 * each. It also logs, at a limited rate, why mail under a name has to wait.
 */
#include "tools/adapters/socket/kumomta/kumomta.h"
#include "tools/adapters/socket/kumomta/lease_name.h"

enum { NAMES_MAX = 100000 };

/** The state that is kept under one name. Each kind of name uses only its own group of fields.
 * Times are in ms of service_clock(). */
struct name_entry {
    struct name_entry *next; /**< the next entry with the same hash */

    /* The name of a lease */
    struct lease *leases;

    /* The name of a throttle of KumoMTA's own */
    double refilled_at; /**< when its whole burst is available again */

    /* Any name */
    int64_t quiet_until; /**< earliest time to log about it again; some notes expire then */

    /* The name of a lease with slots */
    int64_t refused_at;     /**< since when its messages are refused; 0: they are not */
    int64_t shared_until;   /**< until then, its slots count as moving between nodes */
    unsigned refusing_slot; /**< index of the slot that has refused its last message */

    /* The internal name of a site */
    struct site *site; /**< its domains and ready queues (redis_ready_queue.h) */

    /* The internal name of a ready queue in slow start (redis_slow_start.h) */
    int64_t slow_until;     /**< when the slow start ends */
    double max_connections; /**< connections that the queue may have just after its last refusal */
    bool was_refused;       /**< `max_connections` is yet to be compared with the open leases */

    char name[]; /**< the key in the table */
};

/** Begins the names that the service makes up for its own notes, to set them apart from KumoMTA's.
 */
#define INTERNAL_NAME_PREFIX "\n"

/** Return the link in the hash chain that points to the entry of a name. If there is no such entry,
 * that is the NULL link at the end of the chain. Several lease names can have the same entry. */
struct name_entry **names_find_link(struct service *service, const char *name);

/** Return the entry of a name. A new one is zeroed, and lasts until a sweep finds it unused.
 * @return NULL: out of memory, too many names, or the name is too long */
struct name_entry *names_find_or_add(struct service *service, const char *name);

/** Return the entry for a note of the service about the ready queue of a binding and site.
 * @param kind  a word that sets different notes about one queue apart
 * @param add   add the entry if it is missing
 * @return NULL: there is none, or no room for it */
struct name_entry *names_find_queue_note(struct service *service, const char *kind,
                                         const char *binding, const char *site, bool add);

/** Log a text, once a minute at most for each name. */
void names_log_once_a_minute(struct service *service, const char *name, const char *text);

/** Log why mail waits, because KumoMTA does not. Each name is logged once a minute at most. */
void names_log_why_mail_waits(struct service *service, const char *name, const char *reason);

/** Describe why there is no slot, or no capacity for a message. The text can be in *why. */
const char *names_explain_refusal(struct service *service, int result,
                                  struct slotshare_explanation *why);
