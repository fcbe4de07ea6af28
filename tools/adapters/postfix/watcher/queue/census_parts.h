/* SPDX-License-Identifier: MIT */
#pragma once
/** What the files of the census (census.h) share. */
#include "tools/adapters/postfix/watcher/queue/census.h"

enum {
    CLASSES_MAX = 20000,
    NAMES_MAX = 50000, /* entries in each of `learned`, `listed_routes` and `retries` */
};

/* ---- census_classes.c ---- */

/** The key of the limits omits those for senders, but these decide whether mail waits, too. */
uint64_t census_class_key(const struct route *route);

/** @return NULL: there is no such class */
struct mail_class *census_find_class(uint64_t key);

/* ---- census_guess.c ---- */

#define ANY "*" /* stands for all domains */

/** The class that mail with certain names was last seen in. */
struct known_class {
    struct keyed keyed;
    uint64_t class_key; /**< 0: no limits */
};

/** Store the class of a route under a key, in `learned` or `listed_routes`. A full table is
 * emptied. */
void census_remember_class(struct table *table, uint64_t key, const struct route *route);

/** Remember that mail between these domains takes this route, and make sure that its class
 * exists. */
void census_learn_class_of_domains(const char *sender_domain, const char *recipient_domain,
                                   const struct route *route);

/** Look for the most specific pair of domains whose class is known. The arguments come from
 * limits_hash_name().
 * @return NULL: none */
const struct known_class *census_guess_class(uint64_t sender, uint64_t domain);

/* ---- census_retries.c ---- */

/** Call this for each message of a listing. */
void census_note_listed_retry(const struct listed_message *message);

/** Call this for a message that slotshare has deferred since, and that is counted as such. */
void census_forget_retry(const char *queue_id);

/** Add the retries to their classes, and forget those that the listing has not shown. */
void census_count_retries(int64_t listed_at);
