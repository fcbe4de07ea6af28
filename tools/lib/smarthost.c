/* SPDX-License-Identifier: MIT */
/* Decide whether mail for a smarthost may count under the smarthost's name, instead of the domain
 * of its recipients. Then a reply "too many connections" throttles all mail for that smarthost
 * together.
 *
 * The change of name must not let mail escape a limit. So this file reads the limits that the
 * connection would have under each name, and compares them. Only the *default* may differ, which is
 * the number of connections in [global], or a throttle in its place. */
#include "tools/lib/smarthost.h"

#include "shm/monitor/mail/limits.h"

/* The limits of a connection, apart from the default. Each limit has a hash as its id, and a set of
 * limits is identified by the sum of their ids, which is its key. */
struct specific_limits {
    bool is_known;            /* the limits could be read, and the domain is valid */
    bool default_is_closed;   /* the default refuses, and no released slot would change that */
    uint64_t key;             /* of all these limits, including those that are only observed */
    uint64_t connections_key; /* of the enforced limits on open connections */
};

static bool is_limit_on_open_connections(const struct bound *bound) {
    return bound->unit == SLOTSHARE_UNIT_OPEN_CONNECTIONS && bound->limit != SLOTSHARE_UNLIMITED &&
           !bound_is_pace(bound);
}

static struct specific_limits read_specific_limits(slotshare *handle,
                                                   struct slotshare_connection to) {
    struct slotshare_explanation why;
    struct limits_view limits;
    if (limits_read(handle, &to, /* recipients = */ 1, &why, &limits) != SLOTSHARE_OK) {
        return (struct specific_limits){.is_known = false};
    }

    /* If the domain is invalid, limits_read() has set it to NULL. */
    struct specific_limits specific = {.is_known = to.domain != NULL,
                                       .key = limits.key + limits.message_key};

    for (const struct bound *bound = limits.bound; bound < limits.bound + limits.count; bound++) {
        if (!is_limit_on_open_connections(bound)) {
            continue;
        }

        const enum slotshare_scope scope = why.counter[bound->index].scope;
        if (scope == SLOTSHARE_SCOPE_GLOBAL || scope == SLOTSHARE_SCOPE_NONE) {
            specific.key -= bound->id; /* this is the default, so take it out of the set */
            specific.default_is_closed |= bound->is_closed;
        } else {
            specific.connections_key += bound->id;
        }
    }
    return specific;
}

bool smarthost_counts_as_domain(slotshare *handle, struct slotshare_connection to,
                                const char *smarthost) {
    const struct specific_limits of_recipients = read_specific_limits(handle, to);
    to.domain = smarthost;
    const struct specific_limits of_smarthost = read_specific_limits(handle, to);

    if (!of_smarthost.is_known || of_recipients.default_is_closed ||
        of_smarthost.key != of_recipients.key) {
        return false;
    }
    if (of_smarthost.connections_key == 0) {
        return true;
    }

    /* No limit on connections may depend on the MX host. To find out, read the limits again for a
     * host that no section names. */
    to.host = "slotshare.invalid";
    return read_specific_limits(handle, to).connections_key == of_smarthost.connections_key;
}
