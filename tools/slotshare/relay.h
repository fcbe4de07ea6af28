/* SPDX-License-Identifier: MIT */
#pragma once
/** Find the relay through which Postfix sends its mail, because limits count the next hop. */
#include <stdbool.h>

#include "shm/monitor/mail/reports.h"

struct relay {
    char name[SLOTSHARE_DOMAIN_MAX + 1]; /**< the name of the relay; "": there is none */
    bool is_host;                        /**< it is in brackets, so it has no MX hosts */
    bool is_certain;                     /**< no table can choose another route */
};

/** Ask Postfix, if it is among the holders that report on this host (shm/monitor/mail/reports.h).
 */
void query_postfix_relayhost(const struct mail_reports *reports, struct relay *out);
