/* SPDX-License-Identifier: MIT */
#include "tools/lib/smarthost.h"

#include "shm/monitor/mail/limits.h"

/* The limits of a connection, apart from the default, which is the number of connections in
 * [global], or a throttle in its place. */
struct own_limits {
    bool is_known;
    bool default_is_closed;
    uint64_t key;         /* identifies all of them, also observed ones */
    uint64_t connections; /* identifies the enforced ones for open connections */
};

static struct own_limits read_own_limits(slotshare *handle, struct slotshare_connection to) {
    struct slotshare_explanation why;
    struct limits_view limits;
    if (limits_read(handle, &to, 1, &why, &limits) != SLOTSHARE_OK) {
        return (struct own_limits){.is_known = false};
    }

    /* limits_read() has dropped an invalid name. */
    struct own_limits own = {.is_known = to.domain != NULL, .key = limits.key + limits.message_key};
    for (const struct bound *at = limits.bound; at < limits.bound + limits.count; at++) {
        if (at->unit != SLOTSHARE_UNIT_OPEN_CONNECTIONS || at->limit == SLOTSHARE_UNLIMITED ||
            bound_is_pace(at)) {
            continue;
        }
        const enum slotshare_scope scope = why.counter[at->index].scope;
        if (scope == SLOTSHARE_SCOPE_GLOBAL || scope == SLOTSHARE_SCOPE_NONE) {
            own.key -= at->id;
            own.default_is_closed |= at->is_closed;
        } else {
            own.connections += at->id;
        }
    }
    return own;
}

bool smarthost_counts_as_domain(slotshare *handle, struct slotshare_connection to,
                                const char *smarthost) {
    const struct own_limits of_recipients = read_own_limits(handle, to);
    to.domain = smarthost;
    const struct own_limits of_smarthost = read_own_limits(handle, to);
    if (!of_smarthost.is_known || of_recipients.default_is_closed ||
        of_smarthost.key != of_recipients.key) {
        return false;
    }
    if (of_smarthost.connections == 0) {
        return true;
    }

    to.host = "slotshare.invalid";
    return read_own_limits(handle, to).connections == of_smarthost.connections;
}
