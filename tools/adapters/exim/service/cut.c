/* SPDX-License-Identifier: MIT */
/* Choose the window of addresses that a delivery routes: see cut.h. */
#include "tools/adapters/exim/service/cut.h"

#include <limits.h>
#include <stdio.h>

#include "tools/adapters/socket/base/backlog.h"

bool cut_note_oversized(struct part *part, const char *host) {
    struct cut *cut = &part->cut;
    const bool is_news = !cut->is_needed;

    cut->is_needed = true;
    (void)snprintf(part->host, HOST_BYTES, "%s", empty_if_null(host));
    return is_news;
}

void cut_begin_delivery(struct part *part) {
    struct cut *cut = &part->cut;
    const bool has_delivered = part->account.parent == part->parent && part->account.delivered > 0;
    const bool was_stopped = part->is_held || part->is_postponed;

    if (!has_delivered && !was_stopped) {
        cut->first += cut->size;
    }

    const bool has_passed_all = cut->addresses > 0 && cut->first >= cut->addresses;
    if (has_passed_all) {
        *cut = (struct cut){.is_needed = false};
    }
    cut->addresses = 0;
    cut->size = 0;
}

/* @return the most recipients that the limits of the request admit at once; 0: any */
static unsigned read_size(struct service *service, struct request request) {
    struct slotshare_explanation why;
    struct limits_view limits;

    if (read_limits_of_request(service, &request, &why, &limits) != SLOTSHARE_OK) {
        return 0;
    }

    const struct bound *smallest = limits_find_too_small(&limits, INT_MAX);
    return smallest != NULL ? (unsigned)smallest->limit : 0;
}

bool cut_holds_address(struct service *service, const struct request *request, struct part *part) {
    struct cut *cut = &part->cut;
    if (!cut->is_needed) {
        return false;
    }

    const unsigned index = cut->addresses++;
    if (index == 0) {
        cut->size = read_size(service, *request);
        backlog_end_oversized(request);
    }
    return cut->size != 0 && (index < cut->first || index >= cut->first + cut->size);
}
