/* SPDX-License-Identifier: MIT */
/*
 * Answer questions about the limits of a site, which is a set of MX hosts, without acquiring a
 * slot. KumoMTA does not say which host a connection will use. So the functions expand the site's
 * pattern (site_pattern.c), ask the library about each host, and combine the answers. site.h has
 * their contracts.
 */
#include "tools/adapters/socket/kumomta/site_limits.h"

#include <stdio.h>
#include <string.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

#include "base/macros.h"
#include "tools/adapters/socket/kumomta/site_pattern.h"
#include "tools/lib/safe_call.h"

bool site_waiting_is_futile(slotshare *handle, const struct slotshare_connection *to,
                            const struct slotshare_explanation *why, int64_t wait_ms) {
    struct limits_view limits;

    if (why->would_admit) {
        return false;
    }

    limits_from_explanation(handle, to, why, &limits);
    return limits_find_futile(&limits, wait_ms) != NULL;
}

bool site_is_configured_limit(slotshare *handle, const struct slotshare_limit *limit) {
    return limit->limit != SLOTSHARE_UNLIMITED &&
           (limits_read_details(handle, limit, NULL).flags & SLOTSHARE_DETAIL_PACE) == 0;
}

void site_choose_host(slotshare *handle, const struct slotshare_connection *to,
                      char out[HOST_BYTES]) {
    struct host_iterator hosts = host_iterator_begin(to->host);
    struct slotshare_explanation why;
    char host[HOST_BYTES];
    const struct slotshare_connection without_domain = {.binding = to->binding, .host = host};

    out[0] = '\0';
    while (host_iterator_next(&hosts, host) == SLOTSHARE_OK) {
        if (slotshare_explain(handle, &without_domain, &why) == SLOTSHARE_OK &&
            limits_any_applies(&why)) {
            memcpy(out, host, strlen(host) + 1);
            return;
        }
        if (out[0] == '\0') {
            memcpy(out, host, strlen(host) + 1);
        }
    }
}

/* Explain a connection to each host of its site in turn, or to no host if there is none. Hosts
 * beyond the bound of host_iterator_next() are left out, so the callers then answer from a part of
 * the site. site_acquire() gives such a site no slot at all.
 * @param to  its host is set to `host`, or NULL. @return false: there are no more */
static bool explain_next_host_of_site(slotshare *handle, struct host_iterator *hosts,
                                      struct slotshare_connection *to, char host[HOST_BYTES],
                                      struct slotshare_explanation *why) {
    const bool is_first_call = !host_iterator_is_used(hosts);

    to->host = host;
    while (host_iterator_next(hosts, host) == SLOTSHARE_OK) {
        if (slotshare_explain(handle, to, why) == SLOTSHARE_OK) {
            return true;
        }
    }

    to->host = NULL;
    host_iterator_finish(hosts);
    return is_first_call && slotshare_explain(handle, to, why) == SLOTSHARE_OK;
}

static bool explanation_has_counter(const struct slotshare_explanation *why, const char *counter) {
    for (uint32_t i = 0; i < why->count; i++) {
        if (strcmp(counter, why->counter[i].counter) == 0) {
            return true;
        }
    }
    return false;
}

/* The limits of the domain are those that the same connection would not have without it. */
int site_lowest_domain_limit(slotshare *handle, const struct slotshare_connection *to,
                             bool *has_rate) {
    struct slotshare_explanation with, without;
    struct slotshare_connection to_host = *to;
    struct host_iterator hosts = host_iterator_begin(to->host);
    char host[HOST_BYTES];
    int lowest = SLOTSHARE_UNLIMITED;

    while (explain_next_host_of_site(handle, &hosts, &to_host, host, &with)) {
        const struct slotshare_connection without_domain = {.binding = to_host.binding,
                                                            .host = to_host.host};
        if (!limits_any_applies(&with) ||
            slotshare_explain(handle, &without_domain, &without) != SLOTSHARE_OK) {
            continue;
        }

        for (const struct slotshare_limit *limit = with.counter; limit < with.counter + with.count;
             limit++) {
            if (!site_is_configured_limit(handle, limit) ||
                explanation_has_counter(&without, limit->counter)) {
                continue;
            }
            if (lowest < 0 || limit->limit < lowest) {
                lowest = limit->limit;
            }
            if (limit->seconds != 0) {
                *has_rate = true;
            }
        }
    }
    return lowest;
}

bool site_all_hosts_are_closed(slotshare *handle, const struct slotshare_connection *to,
                               int64_t within_ms) {
    struct slotshare_explanation why;
    struct slotshare_connection to_host = *to;
    struct host_iterator hosts = host_iterator_begin(to->host);
    char host[HOST_BYTES];
    bool has_closed_host = false;

    while (explain_next_host_of_site(handle, &hosts, &to_host, host, &why)) {
        if (!site_waiting_is_futile(handle, &to_host, &why, within_ms)) {
            return false;
        }
        has_closed_host = true;
    }
    return has_closed_host;
}

int site_count_message_for_sender(slotshare *handle, const struct slotshare_connection *to,
                                  enum counted_before before, int64_t *window_ms) {
    struct slotshare_explanation why;
    struct slotshare_connection to_host = {.binding = to->binding, .domain = to->domain};
    struct host_iterator hosts = host_iterator_begin(to->host);
    char host[HOST_BYTES];
    char chosen[HOST_BYTES] = "";
    unsigned limits_of_chosen = 0;
    bool is_closed = false;

    *window_ms = 0;
    (void)limits_omit_invalid_name(handle, &to_host);
    while (explain_next_host_of_site(handle, &hosts, &to_host, host, &why)) {
        struct limits_view limits;
        unsigned sender_limits = 0;

        limits_from_explanation(handle, &to_host, &why, &limits);
        for (const struct bound *bound = limits.bound; bound < limits.bound + limits.count;
             bound++) {
            if (!bound_is_by_sender(bound)) {
                continue;
            }
            sender_limits++;
            if (bound->is_closed) {
                is_closed = true;
            }
            *window_ms = MAX(bound->window_ms, *window_ms);
        }

        if (to_host.host != NULL && (sender_limits > limits_of_chosen || chosen[0] == '\0')) {
            limits_of_chosen = sender_limits;
            memcpy(chosen, host, strlen(host) + 1);
        }
    }
    to_host.host = chosen;

    if (before == COUNTED_NEVER || is_closed) {
        return slotshare_count(handle, &to_host, 1, SLOTSHARE_COUNT_FOR_SENDER, NULL);
    }
    if (before == COUNTED_FOR_EARLIER_ATTEMPT) {
        return slotshare_count(handle, &to_host, 1,
                               SLOTSHARE_COUNT_FOR_SENDER | SLOTSHARE_COUNT_ATTEMPT, NULL);
    }
    return SLOTSHARE_OK;
}

void site_list_closed_hosts(slotshare *handle, const struct slotshare_connection *to,
                            const char *skip, char *out, size_t size) {
    struct slotshare_explanation why;
    struct slotshare_connection to_host = *to;
    struct host_iterator hosts = host_iterator_begin(to->host);
    char host[HOST_BYTES];
    size_t length = 0;

    out[0] = '\0';
    while (explain_next_host_of_site(handle, &hosts, &to_host, host, &why)) {
        if (to_host.host == NULL ||
            !site_waiting_is_futile(handle, &to_host, &why, SITE_ONLY_IF_CLOSED)) {
            continue;
        }
        if (!host_is_in_list(skip, host) && length + 1 + strlen(host) < size) {
            const char *separator = length > 0 ? "," : "";
            length += (size_t)snprintf(out + length, size - length, "%s%s", separator, host);
        }
    }
}

uint64_t site_hash_limits_of_hosts(slotshare *handle, const struct slotshare_connection *to) {
    struct slotshare_explanation why;
    struct slotshare_connection to_host = {.binding = to->binding};
    struct host_iterator hosts = host_iterator_begin(to->host);
    char host[HOST_BYTES];
    unsigned host_count = 0;
    uint64_t hash = 0;

    while (explain_next_host_of_site(handle, &hosts, &to_host, host, &why)) {
        host_count++;
        for (const struct slotshare_limit *limit = why.counter; limit < why.counter + why.count;
             limit++) {
            if (site_is_configured_limit(handle, limit)) {
                const uint64_t seed = hash + 2 * (uint64_t)host_count + (limit->limit == 0);
                hash = XXH3_64bits_withSeed(limit->counter, strlen(limit->counter), seed);
            }
        }
    }
    return host_count > 1 ? hash : 0;
}

uint64_t site_limits_generation(slotshare *handle, const struct slotshare_connection *to) {
    struct host_iterator hosts = host_iterator_begin(to->host);
    char host[HOST_BYTES];
    struct slotshare_connection to_first_host = {
        .binding = to->binding,
        .domain = to->domain,
        .host = host_iterator_next(&hosts, host) == SLOTSHARE_OK ? host : NULL,
    };
    slotshare_counters counters;
    int result;

    do {
        result = slotshare_counters_find(handle, &to_first_host, &counters);
    } while (result == SLOTSHARE_ENAME && limits_omit_invalid_name(handle, &to_first_host));
    return result == SLOTSHARE_OK ? counters.rules : 0;
}
