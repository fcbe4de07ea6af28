/* SPDX-License-Identifier: MIT */
#include "tools/slotshare-socket/base/request.h"

struct slotshare_connection names_for_limits(struct service *service,
                                             const struct request *request) {
    struct slotshare_connection to = request->to;
    if (request->alias != NULL && service_ensure_segment_open(service) == SLOTSHARE_OK) {
        use_host_alias_if_it_has_limits(service->segment.handle, &to, request->alias);
    }
    return to;
}

int explain_connection(struct service *service, struct slotshare_connection *to,
                       unsigned recipients, struct slotshare_explanation *why,
                       struct limits_view *limits) {
    const int result = service_ensure_segment_open(service);
    return result == SLOTSHARE_OK
               ? limits_read(service->segment.handle, to, recipients, why, limits)
               : result;
}

int read_limits_of_request(struct service *service, const struct request *request,
                           struct slotshare_explanation *why, struct limits_view *limits) {
    struct slotshare_connection to = names_for_limits(service, request);
    return explain_connection(service, &to, clamp_recipient_count(count_recipients(request)), why,
                              limits);
}

bool request_waits_only_for_pace(struct service *service, const struct request *request) {
    struct slotshare_explanation why;
    struct limits_view limits;
    if (read_limits_of_request(service, request, &why, &limits) != SLOTSHARE_OK) {
        return false;
    }

    for (unsigned i = 0; i < limits.count; i++) {
        if (!limits.bound[i].admits) {
            return bound_is_pace(&limits.bound[i]); /* it comes last */
        }
    }
    return false;
}
