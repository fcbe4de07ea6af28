/* SPDX-License-Identifier: MIT */
/* Decide whether a smarthost may stand in for the recipients' domain, by comparing the limits that
 * a connection would have under either name. */
#include "tools/lib/smarthost.h"

#include "shm/monitor/mail/limits.h"

/* The limits of a connection, apart from the default. The default is the number of connections in
 * [global], or a throttle in its place. A set of limits is identified by the sum of their ids. */
struct specific_limits {
    bool is_known;
    bool default_is_closed;
    uint64_t key;         /* identifies all of them, also observed ones */
    uint64_t connections; /* identifies the enforced ones for open connections */
};

static bool limits_open_connections(const struct bound *bound) {
    return bound->unit == SLOTSHARE_UNIT_OPEN_CONNECTIONS && bound->limit != SLOTSHARE_UNLIMITED &&
           !bound_is_pace(bound);
}

static struct specific_limits read_specific_limits(slotshare *handle,
                                                   struct slotshare_connection to) {
    struct slotshare_explanation why;
    struct limits_view limits;
    if (limits_read(handle, &to, 1, &why, &limits) != SLOTSHARE_OK) {
        return (struct specific_limits){.is_known = false};
    }

    /* If the domain is invalid, limits_read() has set it to NULL. */
    struct specific_limits specific = {.is_known = to.domain != NULL,
                                       .key = limits.key + limits.message_key};

    for (const struct bound *bound = limits.bound; bound < limits.bound + limits.count; bound++) {
        if (!limits_open_connections(bound)) {
            continue;
        }

        const enum slotshare_scope scope = why.counter[bound->index].scope;
        if (scope == SLOTSHARE_SCOPE_GLOBAL || scope == SLOTSHARE_SCOPE_NONE) {
            specific.key -= bound->id;
            specific.default_is_closed |= bound->is_closed;
        } else {
            specific.connections += bound->id;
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
    if (of_smarthost.connections == 0) {
        return true;
    }

    /* The smarthost must have no limit of hosts. It has one if its limits of connections differ for
     * a host that no section names. */
    to.host = "slotshare.invalid";
    return read_specific_limits(handle, to).connections == of_smarthost.connections;
}
