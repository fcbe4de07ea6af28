/* SPDX-License-Identifier: MIT */
#pragma once
/** KumoMTA sends mail for all domains of a site through the same connections, and names only one of
 * them in its leases. So each connection counts for the domains that have recently had mail. */
#include "tools/slotshare-socket/kumomta/names.h"

/** @return NULL: it is not known, or cannot be added */
struct limited *find_site(struct service *service, const char *site, bool add);

void forget_domain(struct site_domain **link);

/** Note that a domain has mail for a site, if the domain has a limit. Of too many, keep those with
 * the lowest limits. */
void note_domain(struct service *service, const char *site_name, const char *name);

/** Warn if the limit of one domain holds back the mail of another one. */
void warn_of_domains(struct limited *site, const struct lease_name *name);

/** Has the site of these slots got another domain, for which they do not count? */
bool lacks_domain(struct service *service, const char *text, const struct site_slots *slots);
