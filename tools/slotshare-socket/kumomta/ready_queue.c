/* SPDX-License-Identifier: MIT */
#include "tools/slotshare-socket/kumomta/ready_queue.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

enum { DOMAINS_MAX = 32, DOMAIN_MS = 600000 };

struct limited *find_site(struct service *service, const char *site, bool add) {
    char name[NAME_LENGTH_MAX + 1];
    (void)snprintf(name, sizeof name, "\nsite %s", site != NULL ? site : "");
    return site == NULL || site[0] == '\0' ? NULL
           : add                           ? find_or_add_name(service, name)
                                           : *find_name(service, name);
}

void forget_domain(struct site_domain **link) {
    struct site_domain *domain = *link;
    *link = domain->next;
    free(domain);
}

void note_domain(struct service *service, const char *site_name, const char *name) {
    const int limit = service->segment.handle != NULL && name != NULL
                          ? site_domain_limit(service->segment.handle, name)
                          : SLOTSHARE_UNLIMITED;
    struct limited *site = limit >= 0 ? find_site(service, site_name, true) : NULL;
    if (site == NULL) {
        return;
    }
    struct site_domain **link = &site->domains, **highest = link;
    unsigned count = 0;
    for (; *link != NULL && strcasecmp((*link)->name, name) != 0; link = &(*link)->next, count++) {
        highest = (*link)->limit > (*highest)->limit ? link : highest;
    }
    struct site_domain *domain = *link;
    if (domain == NULL && (count < DOMAINS_MAX || limit < (*highest)->limit) &&
        (domain = calloc(1, sizeof *domain + strlen(name) + 1)) != NULL) {
        memcpy(domain->name, name, strlen(name));
        *link = domain;
        site->added = ++service->last_id;
        if (count == DOMAINS_MAX) {
            forget_domain(highest);
        }
    }
    if (domain != NULL) {
        domain->limit = limit;
        domain->until = service_clock() + DOMAIN_MS;
    }
}

void warn_of_domains(struct limited *site, const struct lease_name *name) {
    const struct site_domain *other = site->domains;
    while (other != NULL && name->to.domain != NULL &&
           strcasecmp(other->name, name->to.domain) == 0) {
        other = other->next;
    }
    if (other != NULL && name->to.domain != NULL && service_clock() >= site->quiet_until) {
        site->quiet_until = service_clock() + DOMAIN_MS;
        service_log(
            "%s and %s have the same MX hosts, and KumoMTA sends their mail through the same "
            "connections. So all connections to %.300s count for the limit of %s; limit "
            "the hosts instead",
            name->to.domain, other->name, name->site, other->name);
    }
}

bool lacks_domain(struct service *service, const char *text, const struct site_slots *slots) {
    char line[NAME_LENGTH_MAX + 1];
    struct lease_name name;
    (void)read_name(&name, line, text);
    const struct limited *site = find_site(service, name.site, false);
    return site != NULL && site->added != slots->domains;
}
