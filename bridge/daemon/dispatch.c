/* SPDX-License-Identifier: MIT */
/*
 * Decode the messages that arrive from other members, and dispatch each by its type: to the
 * protocol core, or to the gossip of overrides, usage and files. An invalid message changes
 * nothing, and the reason is logged at most once a minute.
 */
#include "bridge/daemon/dispatch.h"
#include "bridge/daemon/base/config_diff.h"
#include "bridge/daemon/config/earlier_proposal.h"
#include "bridge/daemon/config/push.h"
#include "bridge/daemon/driver/core_actions.h"
#include "bridge/daemon/overrides/change_gossip.h"
#include "bridge/daemon/overrides/pace_gossip.h"
#include "bridge/daemon/overrides/throttle_gossip.h"
#include "bridge/daemon/status/usage_gossip.h"

enum {
    TURN_MS = 50, /* maximum time for messages of one member before the others are served */
};

static void log_refused_message(struct daemon *daemon, struct member *member,
                                enum wire_result result, size_t size) {
    struct log_rate *rate = &member->refused_rate[result];

    member->refused[result]++;
    if (log_rate_try_take_line(rate, daemon->now, COMPLAIN_MS)) {
        log_event(daemon->log, LOG_LEVEL_WARNING, "message_refused", "member", member->name, "url",
                  member->url, "reason", wire_strerror(result), "size", log_format_uint(size).text,
                  "count", log_format_uint(member->refused[result]).text, "suppressed",
                  log_format_uint(rate->omitted_before).text, NULL);
    }
}

static void dispatch_member_message(struct daemon *daemon, struct member *member,
                                    const struct wire_message *message) {
    switch (message->kind) {
    case WIRE_HEARTBEAT:
        core_on_heartbeat(daemon->core, daemon->now, &message->heartbeat);
        daemon_check_heartbeat_for_promise(daemon, &message->heartbeat);
        break;
    case WIRE_DEAL:
        core_on_allocation(daemon->core, daemon->now, &message->allocation);
        break;
    case WIRE_VOTE_REQUEST:
        core_on_vote_request(daemon->core, daemon->now, &message->vote_request);
        break;
    case WIRE_VOTE:
        core_on_vote(daemon->core, daemon->now, &message->vote);
        break;
    case WIRE_TOTALS:
        daemon_usage_receive(daemon, member, &message->totals);
        break;
    case WIRE_CHANGES:
        daemon_changes_receive(daemon, member, &message->changes);
        daemon_throttles_receive(daemon, message->changes.lowerings);
        daemon_paces_receive(daemon, member, &message->changes.pace);
        break;
    case WIRE_FILE:
        if (message->file.load == 0) { /* not from `reload --all` */
            daemon_receive_config_file(daemon, member, &message->file);
        } else {
            daemon_push_receive(daemon, member, &message->file);
        }
        break;
    case WIRE_HAND_OVER:
        hand_over_receive(daemon, member, &message->hand_over);
        break;
    case WIRE_STATEMENT:
        stated_usage_receive(daemon, member, &message->statement);
        break;
    case WIRE_REPORT:
        daemon_receive_smtp_reply(daemon, member, &message->report);
        break;
    }
    daemon_perform_actions(daemon);
}

void daemon_receive(struct daemon *daemon, struct member *member) {
    struct net_message received;
    struct wire_message message;
    const uint64_t deadline = control_now() + TURN_MS;

    while (daemon->now <= deadline) {
        daemon_read_clock(daemon);
        if (!net_receive(daemon->net, member->net, daemon->now, &received)) {
            return;
        }

        const bool is_coordinator = core_is_coordinator(daemon->core, daemon->now);
        const enum wire_result result = wire_decode(member->decoder, received.bytes, received.size,
                                                    &daemon->names, is_coordinator, &message);
        if (result != WIRE_OK && result != WIRE_MORE) {
            log_refused_message(daemon, member, result, received.size);
            continue;
        }

        /* WIRE_MORE is a valid piece of a longer message, so it counts as contact, too. */
        if (daemon->serving && member->position >= 0) {
            control_set_member_contact(daemon->control, (uint32_t)member->position, daemon->now);
        }
        if (result == WIRE_OK && !daemon->broken) {
            dispatch_member_message(daemon, member, &message);
        }
    }
}
