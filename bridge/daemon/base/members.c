/* SPDX-License-Identifier: MIT */
/*
 * The daemon's table of members. It keeps a connection to each member of the committed and of the
 * pending configuration, and broadcasts messages to them.
 *
 * A member has three numbers. Its *hash* is that of its name, and identifies it in messages and in
 * the core. Its *place* is its index in daemon->member, and stays the same while it has an entry.
 * Its *position* is its index in the committed configuration and in the segment, and can change
 * with each commit.
 */
#include <string.h>

#include "bridge/daemon/base/members.h"

struct member *daemon_member(const struct daemon *daemon, uint64_t hash) {
    daemon_each_member(daemon, member) {
        if (member->hash == hash) {
            return member;
        }
    }
    return NULL;
}

const char *daemon_member_name(const struct daemon *daemon, uint64_t hash) {
    const struct member *member = daemon_member(daemon, hash);
    return member != NULL ? member->name : "?";
}

uint64_t daemon_coordinator(const struct daemon *daemon) {
    if (core_is_coordinator(daemon->core, daemon->now)) {
        return daemon->self;
    }
    return core_coordinator_name_hash(daemon->core, daemon->now);
}

bool daemon_member_state(const struct daemon *daemon, const char *name,
                         struct core_member_state *out) {
    return core_member_state(daemon->core, name_hash_text(name), out);
}

bool daemon_declare_dead(struct daemon *daemon, uint64_t hash) {
    struct member *member = daemon_member(daemon, hash);

    if (member == NULL || !core_declare_dead(daemon->core, daemon->now, hash)) {
        return false;
    }

    member->declared_dead = daemon->now;
    return true;
}

static bool was_recently_declared_dead(const struct daemon *daemon, const struct member *member) {
    enum { REPEAT_DECLARATION_MS = 60000 };

    return member->declared_dead != 0 &&
           daemon->now <= member->declared_dead + REPEAT_DECLARATION_MS;
}

/* Rule 27: every commit ends the declarations that a member is dead. So if another change
 * commits first, the node on which the operator made the declaration repeats it when the
 * member's removal is proposed, within a minute. */
void daemon_repeat_dead_declarations(struct daemon *daemon) {
    daemon_each_member(daemon, member) {
        struct core_member_state state;
        const bool may_repeat = was_recently_declared_dead(daemon, member) &&
                                core_config_state(daemon->core).pending_digest != 0;
        if (!may_repeat || !core_member_state(daemon->core, member->hash, &state)) {
            continue;
        }

        /* The proposal removes the member, which has sent nothing since it was declared dead. */
        if (!state.pending && !state.vouched_dead && state.received < member->declared_dead) {
            (void)core_declare_dead(daemon->core, daemon->now, member->hash);
        }
    }
}

bool daemon_member_config_digest(const struct daemon *daemon, const struct member *member,
                                 uint64_t *out) {
    struct core_member_state state = {0};

    if (member == NULL) {
        return false;
    }

    (void)core_member_state(daemon->core, member->hash, &state);
    if (member->self) {
        *out = daemon_latest_config(daemon)->digest;
    } else if (state.proposed != 0) {
        *out = state.proposed;
    } else {
        *out = state.epoch_digest;
    }
    return member->self || daemon_has_recent_contact(daemon, &state);
}

/* @return the member's current entry, from the pending configuration if it is there, because that
 * may have a newer address. NULL: no member. */
static const struct conf_member *find_member_config(const struct daemon *daemon, const char *name) {
    const struct conf_member *pending = conf_member_find(daemon->configs.pending.conf, name);
    return pending != NULL ? pending : conf_member_find(daemon->configs.committed.conf, name);
}

static void remove_member(struct daemon *daemon, struct member *member) {
    if (!member->self) {
        net_remove_member(daemon->net, member->net);
    }

    wire_decoder_destroy(member->decoder);
    json_decref(member->report);
    mail_reports_clear(&member->mail);
    usage_forget_member(daemon->totals, member->place);
    *member = (struct member){0};
}

/* Give a member the first free entry, and connect to it, unless it has an entry already. */
static int add_member(struct daemon *daemon, const struct conf_member *entry, char *error,
                      size_t error_size) {
    uint64_t hash = name_hash_text(entry->name);
    uint32_t place = 0;

    if (daemon_member(daemon, hash) != NULL) {
        return 0;
    }

    while (place < CORE_MEMBERS_MAX && daemon->member[place].hash != 0) {
        place++;
    }
    if (place == CORE_MEMBERS_MAX) {
        return text_format_error(error, error_size, "member %s: more than %d members at once",
                                 entry->name, CORE_MEMBERS_MAX);
    }

    struct member member = {
        .hash = hash, .self = hash == daemon->self, .place = place, .added = daemon->now};
    if (!member.self) {
        member.decoder = wire_decoder_create(daemon->conf->cluster, entry->name, daemon->self);
        if (member.decoder == NULL) {
            return text_format_error(error, error_size, "out of memory");
        }
        if (net_add_member(daemon->net, entry, &member.net, error, error_size) != 0) {
            wire_decoder_destroy(member.decoder);
            return -1;
        }
    }

    (void)snprintf(member.name, sizeof member.name, "%s", entry->name);
    (void)snprintf(member.url, sizeof member.url, "%s", entry->url);
    daemon->member[place] = member;
    return 0;
}

/* Add all members that can be added. @return 0; -1: error is about the last one that failed */
static int add_members(struct daemon *daemon, const struct conf *conf, char *error,
                       size_t error_size) {
    int result = 0;

    if (conf == NULL) {
        return 0;
    }

    for (uint32_t i = 0; i < conf->members; i++) {
        if (add_member(daemon, &conf->member[i], error, error_size) != 0) {
            result = -1;
        }
    }
    return result;
}

int daemon_sync_member_connections(struct daemon *daemon, char *error, size_t error_size) {
    const struct conf *committed = daemon->configs.committed.conf;

    /* A member with a new address is removed here, and added again below. */
    daemon_each_member(daemon, member) {
        const struct conf_member *entry = find_member_config(daemon, member->name);
        if (entry == NULL || strcmp(entry->url, member->url) != 0) {
            remove_member(daemon, member);
        }
    }

    /* Begin with the pending configuration, because it may have newer addresses. */
    const int pending_result = add_members(daemon, daemon->configs.pending.conf, error, error_size);
    const int committed_result = add_members(daemon, committed, error, error_size);
    daemon_each_member(daemon, member) {
        const struct conf_member *entry = conf_member_find(committed, member->name);
        member->position = entry != NULL ? (int32_t)(entry - committed->member) : -1;
    }
    return committed_result != 0 ? committed_result : pending_result;
}

static int publish_encoded_message(void *context, const uint8_t *bytes, size_t size) {
    return net_publish(context, bytes, size);
}

void daemon_broadcast_to_members(struct daemon *daemon, const struct wire_message *message) {
    const int result = wire_encode(&daemon->encoder, message, &daemon->names,
                                   publish_encoded_message, daemon->net);

    if (result != 0 && log_rate_try_take_line(&daemon->send_rate, daemon->now, COMPLAIN_MS)) {
        log_event(daemon->log, LOG_LEVEL_ERROR, "message_not_sent", "kind",
                  log_format_int(message->kind).text, "reason",
                  "too large for one message, or out of memory", "suppressed",
                  log_format_uint(daemon->send_rate.omitted_before).text, NULL);
    }
}
