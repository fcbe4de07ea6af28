/* SPDX-License-Identifier: MIT */
/*
 * The daemon's table of members. It keeps a connection to each member of the committed and of the
 * pending configuration, and broadcasts messages to them.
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
    return core_is_coordinator(daemon->core, daemon->now)
               ? daemon->self
               : core_coordinator_name_hash(daemon->core, daemon->now);
}

const char *daemon_version_mismatch_hint(const struct daemon *daemon, const struct member *member) {
    if (member->release == 0 || member->release == daemon->release) {
        return "";
    }
    return member->release < daemon->release
               ? "has another file, or runs an earlier version that may not know this change: "
                 "upgrade it"
               : "has another file, or runs a later version whose change this host may not know: "
                 "upgrade this host";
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

/* Rule 27. */
void daemon_repeat_dead_declarations(struct daemon *daemon) {
    enum { RECENT_MS = 60000 };
    daemon_each_member(daemon, member) {
        struct core_member_state state;
        if (member->declared_dead != 0 && daemon->now <= member->declared_dead + RECENT_MS &&
            core_config_state(daemon->core).pending_digest != 0 &&
            core_member_state(daemon->core, member->hash, &state) && !state.pending &&
            !state.vouched_dead && state.received < member->declared_dead) {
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
    *out = member->self          ? daemon_latest_config(daemon)->digest
           : state.proposed != 0 ? state.proposed
                                 : state.epoch_digest;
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

static int add_member(struct daemon *daemon, const struct conf_member *entry, char *error,
                      size_t error_size) {
    uint64_t hash = name_hash_text(entry->name);
    uint32_t i = 0;
    if (daemon_member(daemon, hash) != NULL) {
        return 0;
    }
    while (i < CORE_MEMBERS_MAX && daemon->member[i].hash != 0) {
        i++;
    }
    if (i == CORE_MEMBERS_MAX) {
        return text_format_error(error, error_size, "member %s: more than %d members at once",
                                 entry->name, CORE_MEMBERS_MAX);
    }
    struct member new = {
        .hash = hash, .self = hash == daemon->self, .place = i, .added = daemon->now};
    if (!new.self) {
        new.decoder = wire_decoder_create(daemon->conf->cluster, entry->name, daemon->self);
        if (new.decoder == NULL) {
            return text_format_error(error, error_size, "out of memory");
        }
        if (net_add_member(daemon->net, entry, &new.net, error, error_size) != 0) {
            wire_decoder_destroy(new.decoder);
            return -1;
        }
    }
    (void)snprintf(new.name, sizeof new.name, "%s", entry->name);
    (void)snprintf(new.url, sizeof new.url, "%s", entry->url);
    daemon->member[i] = new;
    return 0;
}

static int add_members(struct daemon *daemon, const struct conf *conf, char *error,
                       size_t error_size) {
    int result = 0;
    for (uint32_t i = 0; conf != NULL && i < conf->members; i++) {
        if (add_member(daemon, &conf->member[i], error, error_size) != 0) {
            result = -1;
        }
    }
    return result;
}

int daemon_sync_member_connections(struct daemon *daemon, char *error, size_t error_size) {
    const struct conf *committed = daemon->configs.committed.conf;
    daemon_each_member(daemon, member) {
        const struct conf_member *entry = find_member_config(daemon, member->name);
        if (entry == NULL || strcmp(entry->url, member->url) != 0) {
            remove_member(daemon, member);
        }
    }
    /* The pending one may have newer addresses. */
    int then = add_members(daemon, daemon->configs.pending.conf, error, error_size);
    int now = add_members(daemon, committed, error, error_size);
    daemon_each_member(daemon, member) {
        const struct conf_member *entry = conf_member_find(committed, member->name);
        member->position = entry != NULL ? (int32_t)(entry - committed->member) : -1;
    }
    return now != 0 ? now : then;
}

static int publish_encoded_message(void *context, const uint8_t *bytes, size_t size) {
    return net_publish(context, bytes, size);
}

void daemon_broadcast_to_members(struct daemon *daemon, const struct wire_message *message) {
    if (wire_encode(&daemon->encoder, message, &daemon->names, publish_encoded_message,
                    daemon->net) != 0 &&
        log_rate_limit_allows_event(&daemon->send_rate, daemon->now, COMPLAIN_MS)) {
        log_event(daemon->log, LOG_LEVEL_ERROR, "message_not_sent", "kind",
                  log_format_int(message->kind).text, "reason",
                  "too large for one message, or out of memory", "suppressed",
                  log_format_uint(daemon->send_rate.before).text, NULL);
    }
}
