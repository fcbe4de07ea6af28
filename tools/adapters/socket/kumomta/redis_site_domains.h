/* SPDX-License-Identifier: MIT */
#pragma once
/** The domains of a site that have had mail. */
#include "tools/adapters/socket/kumomta/redis_names.h"

enum {
    KEEP_MS = 600000, /* least time for which a domain is remembered after its last mail */
    TICK_MS = 1000    /* least time between two updates of a domain, or reviews of a queue */
};

/* A domain that has had mail. It is kept even without a limit, because it can get one at any time.
 */
struct mail_domain {
    const char *name; /* points to `text`; must be first, for compare_names() */
    struct mail_domain *newer, *older;
    uint64_t serial;    /* grows from the oldest domain to the newest */
    int64_t entered_by; /* all of its announced mail has entered a queue by this time, in ms */
    char text[];
};

struct site {
    const char *name;                    /* points into the site's name_entry */
    void *tree;                          /* its domains by name, for tsearch() */
    struct mail_domain *newest, *oldest; /* the same domains, in the order of their last mail */
    struct ready_queue *queues;
    bool is_announced; /* each message is announced, so mail can be kept out of its queues */
};

/** Return the entry of a site in the table of names, with entry->site set.
 * @return NULL: the name is empty, the table is full, or out of memory */
struct name_entry *site_domains_find_or_add_entry(struct service *service, const char *site_name);

/** Free the oldest domain of a site, which must have one. */
void site_domains_forget_oldest(struct service *service, struct site *site);

/** Note that mail of a domain is about to enter a queue. Unless that was known already,
 * the domain becomes the site's newest, so that each queue examines it again. */
void site_domains_record_mail(struct service *service, struct site *site, const char *name);
