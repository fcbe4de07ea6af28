/* SPDX-License-Identifier: MIT */
/*
 * Answer the admin commands "nodes" and "from", and /nodes.json of the status page.
 *
 * "nodes" shows how many slots each node uses, of one counter or of all together. Its list "waits"
 * says in sentences why slots are not moving, such as a node that is silent or still draining.
 * "from" shows all counters of one node.
 *
 * The numbers come from the status model (status/model.h) and from the usage that the members
 * gossip. Nothing here changes the state of the protocol.
 */
#include <stdarg.h>
#include <string.h>

#include "bridge/daemon/admin/quota_view.h"
#include "bridge/daemon/admin/reply.h"
#include "bridge/daemon/base/members.h"

enum {
    COUNTERS_MAX = 5000, /* of one node in one reply */
    NO_SHARE = -1,       /* the share of a node is unlimited, or not known */
    NO_LIMIT = -1,       /* a counter has no limit, or it is not known */
    NOT_HEARD = -1,      /* as "silent_ms": this node itself, or one that has sent nothing yet */
    NO_END = 0,          /* nobody knows when a wait ends */
};

/* ---- what a node has in use ---- */

/* A node and its usage of one counter, or of all together. */
struct node_usage {
    const struct member_status *status;
    struct member_usage usage;
    bool reported; /* the node has reported this usage */
};

/* @param counter  NULL: the sum of all counters, which has no share */
static struct node_usage read_node_usage(const struct daemon *daemon,
                                         const struct member_status *status, const char *counter) {
    struct node_usage node = {
        .status = status, .usage = status->usage, .reported = status->usage_known};

    if (counter != NULL) {
        node.usage = (struct member_usage){.share = NO_SHARE};
        node.reported =
            member_usage(daemon->totals, counter, status->member->place, daemon->now, &node.usage);
    }
    return node;
}

static void add_usage_fields(json_t *out, const struct member_usage *usage) {
    set_field(out, "in_use", json_integer(usage->in_use));
    set_field(out, "share", json_integer(usage->share));
    set_field(out, "wants", json_integer(usage->wants));
    set_field(out, "oldest_ms", json_integer((json_int_t)usage->oldest_ms));
}

static json_t *node_json(const struct daemon *daemon, const struct node_usage *node) {
    static const char *const states[] = {[CONTACT_SELF] = NODE_STATE_SELF,
                                         [CONTACT_CONNECTED] = NODE_STATE_CONNECTED,
                                         [CONTACT_SILENT] = NODE_STATE_SILENT,
                                         [CONTACT_NEVER] = NODE_STATE_NO_CONTACT};
    const struct member_status *status = node->status;
    const bool was_heard =
        status->contact == CONTACT_CONNECTED || status->contact == CONTACT_SILENT;
    json_t *out = json_object();

    set_field(out, "name", text_to_json_string(status->member->name));
    set_field(out, "state", json_string(states[status->contact]));
    set_field(out, "role", json_string(status->role));
    set_field(out, "silent_ms",
              json_integer(was_heard ? (json_int_t)(daemon->now - status->protocol.received)
                                     : NOT_HEARD));
    set_field(out, "session", json_boolean(status->session));
    add_usage_fields(out, &node->usage);
    return out;
}

/* ---- nodes: what the cluster waits for ---- */

/* Append {"what": SENTENCE, "until_ms": TIME} to the list of waits. TIME is on the wall clock, and
 * 0 if the end is unknown or has passed.
 * @param until  when the wait ends, on control_now()'s clock; or NO_END */
__attribute__((format(printf, 4, 5))) static void add_wait_reason(const struct daemon *daemon,
                                                                  json_t *waits, uint64_t until,
                                                                  const char *format, ...) {
    char what[1600];
    va_list args;

    va_start(args, format);
    /* NOLINTNEXTLINE(clang-analyzer-valist.Uninitialized): va_start() is above */
    (void)vsnprintf(what, sizeof what, format, args);
    va_end(args);

    const int64_t left_ms = (int64_t)daemon_ms_until(daemon, until);
    const json_int_t wall_ms = left_ms > 0 ? clock_read_ms(CLOCK_REALTIME) + left_ms : 0;
    (void)json_array_append_new(
        waits, json_pack("{s:o, s:I}", "what", text_to_json_string(what), "until_ms", wall_ms));
}

static void add_draining_member_wait_reason(const struct daemon *daemon,
                                            const struct node_usage *node, json_t *waits) {
    const struct core_timers *timers = &daemon->timers;
    const uint64_t end = node->usage.drain_end;
    const int excess = (int)(node->usage.in_use - node->usage.share);

    if (!node->usage.drains) { /* the member has not said when the drain ends */
        add_wait_reason(
            daemon, waits, NO_END,
            "%s drains: it holds %d above its share, and its workers end these within %u s of "
            "when it became smaller",
            node->status->member->name, excess, (timers->drain + timers->grace) / 1000);
        return;
    }

    const char *expectation = end > daemon->now ? "are to end the first of these by then"
                                                : "should have ended these by now";
    add_wait_reason(daemon, waits, end,
                    "%s drains: it holds %d above its share, and its workers %s",
                    node->status->member->name, excess, expectation);
}

static void add_silent_member_wait_reason(const struct daemon *daemon,
                                          const struct member_status *status, bool is_rate_limit,
                                          json_t *waits) {
    const char *name = status->member->name;
    const uint64_t gone_at = status->protocol.received + daemon_member_expiry_ms(daemon);

    if (status->condition != CONDITION_UNKNOWN && status->condition != CONDITION_DOWN) {
        add_wait_reason(daemon, waits, NO_END,
                        "%s runs, but this host does not hear it: what it holds is not shown here",
                        name);
    } else if (status->contact == CONTACT_NEVER) {
        add_wait_reason(daemon, waits, NO_END,
                        "%s has never been connected: what it may hold is not given to others",
                        name);
    } else if (is_rate_limit) {
        add_wait_reason(daemon, waits, NO_END,
                        "%s is silent: what it may have sent counts for one window, and its "
                        "reserve is kept for it",
                        name);
    } else if (daemon->now < gone_at) {
        add_wait_reason(daemon, waits, gone_at,
                        "%s is silent: what it may hold above its reserve is released then", name);
    } else {
        add_wait_reason(daemon, waits, NO_END,
                        "%s is lost: only its reserve is kept for it, until it is back or removed",
                        name);
    }
}

static void add_wait_reasons_of_node(const struct daemon *daemon, const struct node_usage *node,
                                     bool is_rate_limit, json_t *waits) {
    const struct member_status *status = node->status;

    if (status_is_silent(status) && !status->witness) {
        add_silent_member_wait_reason(daemon, status, is_rate_limit, waits);
        return;
    }

    if (!status->session && !status->witness && (node->reported || status->member->self)) {
        add_wait_reason(daemon, waits, NO_END,
                        "%s has no session: it keeps to its reserve until a coordinator admits it",
                        node->status->member->name);
    }

    /* Mail that a rate limit has counted cannot be drained like a connection. */
    if (!is_rate_limit && node->usage.share >= 0 && node->usage.in_use > node->usage.share) {
        add_draining_member_wait_reason(daemon, node, waits);
    }
}

/* Add the waits that are not about one node.
 * @param limit  the limit on connections, or NO_LIMIT
 * @param nodes_with_demand  how many use or request slots
 * @param nodes_lacking_slots  how many request more than they have */
static void add_wait_reasons_of_cluster(struct daemon *daemon, int32_t limit,
                                        uint32_t nodes_with_demand, uint32_t nodes_lacking_slots,
                                        json_t *waits) {
    const struct configs *configs = &daemon->configs;
    const char *awaited = daemon->status.waits_for;
    char difference[300];

    if (daemon_coordinator(daemon) == 0) {
        add_wait_reason(
            daemon, waits, NO_END,
            "there is no coordinator: shares do not change until a majority of the members is "
            "connected");
    }

    if (configs->pending.conf != NULL) {
        conf_describe_differences(configs->committed.conf, configs->pending.conf, difference,
                                  sizeof difference);
        add_wait_reason(
            daemon, waits, NO_END,
            "a change is not committed yet, so the %s of both limits counts; it waits for %s: "
            "%s",
            daemon->status.raises ? "higher" : "lower",
            awaited[0] != '\0' ? awaited : "the coordinator", difference);
    }
    if (limit > 0 && nodes_lacking_slots > 0 && nodes_with_demand > (uint32_t)limit) {
        add_wait_reason(
            daemon, waits, NO_END,
            "%u hosts want slots and there are %d: they take turns of at most %u s, and a slot "
            "moves when its connection ends",
            nodes_with_demand, (int)limit, daemon->timers.rotation / 1000);
    }
}

/* Add "nodes" and "waits" to a reply, and "quota" if the counter is a rate limit.
 * @param counter  NULL: the sum of all counters */
static void list_usage_by_node(struct daemon *daemon, const char *counter, json_t *reply) {
    struct counter_text stored;
    json_t *nodes = json_array();
    json_t *waits = json_array();
    uint32_t nodes_with_demand = 0;
    uint32_t nodes_lacking_slots = 0;
    struct ruleset_match match = {.limit = NO_LIMIT};

    if (counter != NULL && daemon->serving) {
        stored = control_as_stored(daemon->control, counter);
        counter = stored.text;
        const struct ruleset rules = control_rules(daemon->control);
        const bool known = ruleset_resolve_counter(&rules, counter, &match) == SLOTSHARE_OK;
        match = known ? match : (struct ruleset_match){.limit = NO_LIMIT};
    }

    status_refresh(daemon);
    status_each_member(&daemon->status, each) {
        const struct node_usage node = read_node_usage(daemon, each, counter);
        if (node.usage.wants > 0) {
            nodes_with_demand++;
        }
        if (node.usage.wants > node.usage.in_use) {
            nodes_lacking_slots++;
        }
        (void)json_array_append_new(nodes, node_json(daemon, &node));
        add_wait_reasons_of_node(daemon, &node, /* is_rate_limit = */ match.seconds != 0, waits);
    }

    if (daemon->conf->clustered) {
        const int32_t connection_limit = match.seconds == 0 ? match.limit : NO_LIMIT;
        add_wait_reasons_of_cluster(daemon, connection_limit, nodes_with_demand,
                                    nodes_lacking_slots, waits);
    }

    set_field(reply, "nodes", nodes);
    set_field(reply, "waits", waits);
    if (match.seconds != 0) {
        set_field(reply, "quota", quota_breakdown(daemon, counter));
    }
}

void admin_answer_nodes(struct daemon *daemon, const json_t *request, json_t *reply) {
    list_usage_by_node(daemon, json_string_value(json_object_get(request, "counter")), reply);
}

json_t *daemon_nodes_json(void *daemon, const char *counter) {
    json_t *reply = json_object();
    list_usage_by_node(daemon, *counter != '\0' ? counter : NULL, reply);
    return reply;
}

struct usage_visit {
    const struct daemon *daemon;
    void (*visit)(const char *counter, int in_use, void *arg);
    void *arg;
};

static void pass_usage_on(const char *name, const struct member_usage *usage, void *arg) {
    const struct usage_visit *to = arg;
    to->visit(control_as_written(to->daemon->control, name).text, usage->in_use, to->arg);
}

void daemon_visit_usage(void *daemon, void (*visit)(const char *counter, int in_use, void *arg),
                        void *arg) {
    struct daemon *self = daemon;

    daemon_each_member(self, member) {
        usage_visit_counters_of_member(self->totals, member->place, self->now, pass_usage_on,
                                       &(struct usage_visit){self, visit, arg});
    }
}

/* ---- from: the counters of one node ---- */

struct listing {
    const struct daemon *daemon;
    json_t *list;
    size_t left_out;
};

static void add_counter_to_listing(const char *name, const struct member_usage *usage, void *arg) {
    struct listing *listing = arg;

    if (json_array_size(listing->list) >= COUNTERS_MAX) {
        listing->left_out++;
        return;
    }

    json_t *item =
        json_pack("{s:o}", "name",
                  text_to_json_string(control_as_written(listing->daemon->control, name).text));
    add_usage_fields(item, usage);
    (void)json_array_append_new(listing->list, item);
}

static void refuse_unknown_node(const struct daemon *daemon, const char *name, json_t *reply) {
    char members[1800] = "";
    int length = 0;

    daemon_each_member(daemon, member) {
        if (length < (int)sizeof members) {
            length += snprintf(members + length, sizeof members - (size_t)length, "%s %s",
                               length > 0 ? "," : "", member->name);
        }
    }
    admin_add_error_to_reply(reply, "%.200s: no such member; there are%s", name, members);
}

void admin_answer_node_counters(struct daemon *daemon, const json_t *request, json_t *reply) {
    const char *name = json_string_value(json_object_get(request, "node"));
    const struct member_status *found = NULL;

    status_refresh(daemon);
    status_each_member(&daemon->status, each) {
        if (name != NULL && strcmp(each->member->name, name) == 0) {
            found = each;
        }
    }
    if (found == NULL) {
        refuse_unknown_node(daemon, name != NULL ? name : "(none)", reply);
        return;
    }

    struct listing listing = {.daemon = daemon, .list = json_array()};
    const struct node_usage node = read_node_usage(daemon, found, /* counter = */ NULL);
    usage_visit_counters_of_member(daemon->totals, found->member->place, daemon->now,
                                   add_counter_to_listing, &listing);
    set_field(reply, "node", node_json(daemon, &node));
    set_field(reply, "counters", listing.list);
    set_field(reply, "left_out", json_integer((json_int_t)listing.left_out));
}
