/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Resolve the operand of `slotshare explain`, which can be a domain, an MX host, a counter, a limit
 * or a binding, to the connection or counter that matters most.
 */
#include "conf/check/typed_name.h"
#include "shm/monitor/snapshot.h"
#include "tools/slotshare/adapters/routes.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/limits/limit_source.h"
#include "tools/slotshare/names/mx_lookup.h"

struct target {
    const char *text; /**< the operand, as it was typed */
    /* The connection to explain. Of all MX hosts and bindings, it is the one whose mail waits, or
     * else the one that is closest to its limit. */
    char binding[SLOTSHARE_BINDING_MAX + 1];
    char domain[SLOTSHARE_DOMAIN_MAX + 1];
    char host[SLOTSHARE_DOMAIN_MAX + 1];
    struct mx_list mx;  /**< the domain's MX hosts; if there are none, see `status` */
    size_t full;        /**< the number of MX hosts to which this binding gets no slot now */
    int status;         /**< EX_TEMPFAIL: no name server answers, so limits by host are left out */
    struct relay relay; /**< the mail server's relay */
    bool is_relayed;    /**< the connection is to the relay, certainly or probably */
    bool is_binding_assumed; /**< it has queued mail, but perhaps for other receivers (waiting.h) */
    /** The counter to explain, if the text does not name a connection. */
    char counter[SLOTSHARE_COUNTER_MAX + 1];
};

struct envelope {
    const char *sender, *recipient;
};

/**
 * Find what the text names.
 *
 * @param snapshot  of all counters, including idle ones; NULL: the limits are from a file
 * @param typed     the operand, with the file, for limits that have counted nothing
 * @param binding   with its sender, if any; "", or only a sender: any binding
 * @param envelope  which can choose the route; NULL: guess its sender from the binding
 * @param server    name server, as for mx_look_up()
 * @param out       free() its mx.host in any case
 * @return the exit status; other than EX_OK: after a message
 */
int target_find(const char *program, const struct limits *limits, const struct snapshot *snapshot,
                const struct typed_name *typed, const char *binding,
                const struct envelope *envelope, const char *server, struct target *out);
