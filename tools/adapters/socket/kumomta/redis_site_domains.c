/* SPDX-License-Identifier: MIT */
/*
 * Remember which domains of a site (a set of MX hosts) have had mail, and when. Each domain is in a
 * tree by name, and in a list in the order of its last mail. Its serial rises whenever it moves to
 * the newest end of the list, so a ready queue can find the domains that have changed since it last
 * looked.
 */
#include "tools/adapters/socket/kumomta/redis_site_domains.h"

#include <search.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

enum { DOMAINS_MAX = 200000 }; /* remembered domains of all sites together */

/* Compare two struct mail_domain by their first member. So the address of a name can be a key. */
static int compare_names(const void *a, const void *b) {
    return strcasecmp(*(const char *const *)a, *(const char *const *)b);
}

struct name_entry *site_domains_find_or_add_entry(struct service *service, const char *site_name) {
    static const char prefix[] = INTERNAL_NAME_PREFIX "site ";
    char entry_name[NAME_LENGTH_MAX + 1];
    if (site_name == NULL || site_name[0] == '\0') {
        return NULL;
    }

    (void)snprintf(entry_name, sizeof entry_name, "%s%s", prefix, site_name);
    struct name_entry *entry = names_find_or_add(service, entry_name);
    if (entry == NULL) {
        return NULL;
    }

    if (entry->site == NULL) {
        struct site *added = calloc(1, sizeof *added);
        entry->site = added;
        if (added != NULL) {
            entry->site->name = entry->name + strlen(prefix);
        }
    }
    return entry->site != NULL ? entry : NULL;
}

static void unlink_domain(struct site *site, const struct mail_domain *domain) {
    if (domain->newer != NULL) {
        domain->newer->older = domain->older;
    } else {
        site->newest = domain->older;
    }
    if (domain->older != NULL) {
        domain->older->newer = domain->newer;
    } else {
        site->oldest = domain->newer;
    }
}

static void link_as_newest_domain(struct site *site, struct mail_domain *domain) {
    domain->newer = NULL;
    domain->older = site->newest;
    if (site->newest != NULL) {
        site->newest->newer = domain;
    } else {
        site->oldest = domain;
    }
    site->newest = domain;
}

void site_domains_forget_oldest(struct service *service, struct site *site) {
    struct mail_domain *domain = site->oldest;

    site->oldest = domain->newer;
    if (domain->newer != NULL) {
        domain->newer->older = NULL;
    } else {
        site->newest = NULL;
    }

    (void)tdelete(domain, &site->tree, compare_names);
    service->kumomta->domain_count--;
    free(domain);
}

/* Add a domain to the site's tree. The caller must link it into the list. NULL: out of memory. */
static struct mail_domain *add_domain(struct service *service, struct site *site,
                                      const char *name) {
    if (service->kumomta->domain_count >= DOMAINS_MAX && site->oldest != NULL) {
        names_log_once_a_minute(
            service, INTERNAL_NAME_PREFIX "domains",
            "KumoMTA has mail for more than 200,000 domains, so the oldest are forgotten: a "
            "limit that you add for one of them misses the mail that is in a ready queue");
        site_domains_forget_oldest(service, site);
    }

    struct mail_domain *domain = calloc(1, sizeof *domain + strlen(name) + 1);
    if (domain == NULL) {
        return NULL;
    }
    domain->name = memcpy(domain->text, name, strlen(name) + 1);
    if (tsearch(domain, &site->tree, compare_names) == NULL) {
        free(domain);
        return NULL;
    }

    service->kumomta->domain_count++;
    return domain;
}

void site_domains_record_mail(struct service *service, struct site *site, const char *name) {
    enum {
        ENTER_MS = 2000
    }; /* announced mail is in its queue by then; the module caches for 1 s */
    if (name == NULL || strlen(name) >= HOST_BYTES) {
        return;
    }

    const int64_t entered_by = service_clock() + ENTER_MS;
    struct mail_domain **found = tfind(&name, &site->tree, compare_names);
    struct mail_domain *domain = found != NULL ? *found : add_domain(service, site, name);
    if (domain == NULL) {
        return;
    }
    if (found != NULL) {
        if (domain->entered_by >= entered_by) {
            return;
        }
        unlink_domain(site, domain);
    }

    /* Add a tick, so that further mail within that time needs no update. */
    domain->entered_by = entered_by + TICK_MS;
    domain->serial = ++service->last_id;
    link_as_newest_domain(site, domain);
}
