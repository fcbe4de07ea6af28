/* SPDX-License-Identifier: MIT */
/*
 * Make the entries of the audit log. An entry looks like this:
 *
 *     {"id": "...", "kind": "drain", "of": "mta2", "node": "mta1", "at_ms": ..., "user": "ann"}
 *
 * "of" is its subject, a limit or a node, and "node" is where the change was made. The id is a hash
 * of these, the kind and the change's stamp, so recording a change twice adds only one entry.
 */
#include <inttypes.h>
#include <string.h>

#include "bridge/daemon/audit/write_internal.h"
#include "conf/base/name.h"
#include "conf/base/parser.h"
#include "conf/overrides/pause.h"
#include "shm/monitor/bridge_reply.h"
#include "shm/monitor/format/override_json.h"

void daemon_audit_set_author(json_t *entry, const struct conf_note *note) {
    if (note != NULL) {
        (void)json_object_update_new(entry, override_user_and_reason_json(note));
    }
}

json_t *daemon_audit_make_entry(const char *kind, const char *of, const char *node,
                                uint64_t unique) {
    char text[CONF_SECTION_TEXT + SLOTSHARE_BINDING_MAX + 64];

    (void)snprintf(text, sizeof text, "%s %s %s %" PRIu64, kind, of, node, unique);
    return json_pack("{s:s, s:s, s:o, s:o}", "id", text_hex(name_hash_text(text)).text, "kind",
                     kind, "of", text_to_json_string(of), "node", text_to_json_string(node));
}

/* Where a struct conf_override comes from decides the node and the id of its entry:
 *
 *     origin           node            unique number in the id
 *     unstamped        this one        its end and its limit
 *     of a section     last.author     last.version
 *     throttle         lowered.node    last.version
 *     ended throttle   this one        last.version
 *
 * Whatever the origin, the kind of the entry is "clear" if the override has ended, "reply" if it is
 * a back-off, and otherwise "override".
 */
enum override_origin {
    ORIGIN_UNSTAMPED, /* as the overrides of a single host are */
    ORIGIN_SECTION,
    ORIGIN_THROTTLE,
    ORIGIN_ENDED_THROTTLE,
};

static bool has_stamp(const struct conf_override *override) {
    return override->last.version != 0;
}

static bool is_throttle(const struct conf_override *override) {
    return override->counter[0] != '\0' && !conf_override_is_pause(override) && !override->is_raise;
}

static enum override_origin origin_of_override(const struct conf_override *override) {
    if (!has_stamp(override)) {
        return ORIGIN_UNSTAMPED;
    }
    if (!is_throttle(override)) {
        return ORIGIN_SECTION;
    }
    return override->over ? ORIGIN_ENDED_THROTTLE : ORIGIN_THROTTLE;
}

void daemon_audit_format_counter_name(const struct conf_override *override, char *out) {
    name_of_section_counter(override->scope, override->binding, override->name, override->option,
                            out);
    if (override->counter[0] != '\0') {
        memcpy(out, override->counter, sizeof override->counter);
    }
}

/* Return the node on which an override or a throttle was made, or was ended. */
static const char *author_of_override(const struct daemon *daemon,
                                      const struct conf_override *override) {
    const enum override_origin origin = origin_of_override(override);

    if (origin == ORIGIN_SECTION) {
        return override->last.author;
    }
    if (origin == ORIGIN_THROTTLE) {
        return override->lowered.node;
    }
    return daemon->conf->node;
}

/* Return the number that makes the id of an entry unique. */
static uint64_t unique_number_of_override(const struct conf_override *override) {
    enum { LIMIT_BITS = 21 }; /* more than CONF_LIMIT_MAX has */
    if (has_stamp(override)) {
        return override->last.version;
    }
    return (override->until << LIMIT_BITS) ^ (uint32_t) override->limit;
}

/* The version of a change is its time in seconds since 1970. The remainder leaves any real time
 * as it is, and keeps the product within a json_int_t. */
static json_int_t stamp_time_ms(uint64_t version) {
    return (json_int_t)(version % UINT32_MAX * 1000);
}

json_t *daemon_audit_override_entry(const struct daemon *daemon,
                                    const struct conf_override *override) {
    const bool is_back_off = conf_override_is_back_off(override);
    const uint64_t version = override->last.version;
    const char *kind = is_back_off ? "reply" : "override";
    char of[CONF_SECTION_TEXT];
    char counter[SLOTSHARE_COUNTER_MAX + 1];
    json_t *entry = daemon_audit_make_entry(
        override->over ? "clear" : kind, conf_override_format_target(override, of),
        author_of_override(daemon, override), unique_number_of_override(override));

    daemon_audit_format_counter_name(override, counter);
    set_field(entry, "counter", text_json_if_nonempty(counter));
    set_field(entry, "at_ms", json_integer(stamp_time_ms(version)));
    daemon_audit_set_author(entry, &override->note);
    if (!override->over) {
        set_field(entry, "to", json_integer(override->limit));
        set_field(entry, "until", json_integer((json_int_t) override->until));
        set_field(entry, "reply",
                  is_back_off ? text_to_json_string(override->lowered.reply) : NULL);
    }
    return entry;
}

json_t *daemon_audit_node_entry(const struct daemon *daemon, const struct conf_node *node,
                                const char *kind) {
    const uint64_t version = node->last.version;
    const char *author = version != 0 ? node->last.author : daemon->conf->node;
    json_t *entry = daemon_audit_make_entry(kind, node->name, author, version);

    set_field(entry, "at_ms", json_integer(stamp_time_ms(version)));
    daemon_audit_set_author(entry, &node->note);
    return entry;
}

const struct conf_note *daemon_audit_note_for_change(const struct attribution *attribution,
                                                     const char *kind, const char *of) {
    if (attribution == NULL || strcmp(attribution->kind, kind) != 0) {
        return NULL;
    }
    if (*attribution->of != '\0' && strcmp(attribution->of, of) != 0) {
        return NULL;
    }
    return &attribution->note;
}
