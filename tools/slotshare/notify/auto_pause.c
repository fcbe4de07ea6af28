/* SPDX-License-Identifier: MIT */
/*
 * Pause a sender at an alarm that its limit names in pause_when. Only a login or a local user is
 * paused, and only that: anybody can forge an address, and so get another's mail stopped.
 *
 * After `slotshare resume`, the same evidence must not pause again. For "rejected", the holders see
 * to that (sender_tally.h). A flood is the queue itself, which a pause keeps. So `floods` remembers
 * for each sender when it was last paused, and only a queue that has begun since then counts:
 *
 *     {"uid:web1": {"paused_at": 1800000000, "seen_at": 1800000300}}
 */
#include <inttypes.h>
#include <string.h>

#include "base/time_units.h"
#include "conf/base/name.h"
#include "conf/base/parser.h"
#include "conf/check/typed_name.h"
#include "conf/overrides/pause_name.h"
#include "include/private/pauses.h"
#include "shm/monitor/senders/title.h"
#include "shm/util/json_fields.h"
#include "tools/lib/print.h"
#include "tools/slotshare/notify/round.h"
#include "tools/slotshare/pause/pause.h"

enum {
    AUTO_PAUSES_MAX = PAUSES_MAX / 2, /* of all pauses; the rest is left to the operator */
    REMEMBER_S = 2 * DAY_S,           /* after a flood was last seen, or its sender paused */
};

/* A sender that may be paused. */
struct suspect {
    char name[SLOTSHARE_SENDER_MAX + 1];                    /* as in its alarm */
    char with_uid[SLOTSHARE_SENDER_MAX + 1];                /* as the library names its mail */
    char option[sizeof TYPED_LOGIN + SLOTSHARE_SENDER_MAX]; /* for `pause --from` */
};

/* @return false: it is neither a login nor a local user */
static bool suspect_init(struct suspect *out, const char *name) {
    const enum sender_kind kind = sender_kind_of(name);
    struct typed_name typed;

    (void)snprintf(out->name, sizeof out->name, "%s", name);
    (void)snprintf(out->option, sizeof out->option, "%s%s", kind == SENDER_LOGIN ? TYPED_LOGIN : "",
                   out->name);
    if ((kind != SENDER_LOGIN && kind != SENDER_USER) ||
        !typed_name_read_sender(out->option, &typed)) {
        return false;
    }

    memcpy(out->with_uid, out->name, sizeof out->with_uid);
    if (kind == SENDER_USER) {
        memcpy(out->with_uid, typed.sender[0].here, sizeof out->with_uid);
    }
    return true;
}

static bool is_paused(const struct round *round, const struct suspect *suspect) {
    return slotshare_private_sender_pause_ms(round->snapshot->handle, suspect->with_uid) > 0;
}

bool auto_pause_has_ended_alarm(const struct round *round, const char *kind, const char *about) {
    struct suspect suspect;

    return (strcmp(kind, PROBLEM_REJECTED) == 0 || strcmp(kind, PROBLEM_FLOOD) == 0) &&
           suspect_init(&suspect, sender_of_counter(about).text) && is_paused(round, &suspect);
}

/* Does a limit of this sender name the alarm? One that is only observed refuses no mail, so it
 * pauses none. @param section  the name that the [limit] must have; NULL: any */
static bool limit_pauses_at(const struct conf *conf, const struct suspect *suspect,
                            enum conf_alarm alarm, const char *section) {
    for (const struct conf_limit *limit = conf->limit; limit < conf->limit + conf->limits;
         limit++) {
        if ((limit->pause_when & alarm) != 0 && !limit->observed &&
            (section == NULL || strcmp(limit->binding, section) == 0) &&
            section_matches_name(conf, limit, PART_SENDER, suspect->with_uid)) {
            return true;
        }
    }
    return false;
}

/* ---- floods ---- */

/* Return whether a flood calls for a pause. Without a row, as where no queue is reported, its age
 * is unknown. */
static bool judge_flood(const struct round *round, const struct problem *alarm,
                        const json_t *remembered, char *reason, size_t size) {
    const json_t *row =
        field_find_by_name(json_object_get(round->snapshot->mail, "limits"), alarm->about);
    const int64_t queued = field_number(row, "queued");
    const int64_t began_at = round->now - field_number(row, "oldest_ms") / MS_PER_S;
    const int64_t paused_at = field_number(remembered, "paused_at");

    if (queued > 0) {
        (void)snprintf(reason, size,
                       "a flood: %" PRId64
                       " messages wait, and need more than its limit allows in a period",
                       queued);
    } else {
        (void)snprintf(reason, size, "a flood: far more mail than its limit allows");
    }
    return paused_at == 0 || (queued > 0 && began_at > paused_at);
}

static void set_time(json_t *object, const char *key, int64_t time) {
    (void)json_object_set_new(object, key, json_integer(time));
}

static json_t *remember_flood(const struct round *round, json_t *floods, const char *sender) {
    if (!json_is_object(json_object_get(floods, sender))) {
        (void)json_object_set_new(floods, sender, json_object());
    }

    json_t *remembered = json_object_get(floods, sender);
    set_time(remembered, "seen_at", round->now);
    return remembered;
}

/* A paused sender has no alarm, so look at each one that is remembered. */
static void follow_pauses_of_floods(const struct round *round, json_t *floods) {
    const char *sender;
    json_t *remembered;
    void *next;

    json_object_foreach_safe(floods, next, sender, remembered) {
        struct suspect suspect;
        if (suspect_init(&suspect, sender) && is_paused(round, &suspect)) {
            set_time(remembered, "paused_at", round->now);
            set_time(remembered, "seen_at", round->now);
        } else if (round->now - field_number(remembered, "seen_at") > REMEMBER_S) {
            (void)json_object_del(floods, sender);
        }
    }
}

/* ---- pausing ---- */

static bool calls_for_pause(const struct round *round, const struct problem *alarm,
                            const struct suspect *suspect, json_t *floods, char *reason,
                            size_t size) {
    struct name_parts row;

    if (strcmp(alarm->kind, PROBLEM_REJECTED) == 0) {
        (void)snprintf(reason, size, "%.*s", (int)size - 1, alarm->cost);
        return limit_pauses_at(round->conf, suspect, CONF_ALARM_REJECTED, /* section = */ NULL);
    }
    if (strcmp(alarm->kind, PROBLEM_FLOOD) != 0 || !name_split_counter(alarm->about, &row)) {
        return false;
    }
    return limit_pauses_at(round->conf, suspect, CONF_ALARM_FLOOD, row.limit) &&
           judge_flood(round, alarm, remember_flood(round, floods, suspect->name), reason, size);
}

static bool pause_suspect(const struct round *round, const struct suspect *suspect,
                          const char *reason) {
    struct bridge_client client = *round->client;

    client.user = AUTO_PAUSE_USER;
    client.reason = reason;
    if (!pause_sender_quietly(&client, suspect->option)) {
        return false;
    }

    print_line(stderr, "%s: paused %s: %s", client.program, suspect->option, reason);
    return true;
}

bool auto_pause_run(const struct round *round, json_t *floods) {
    const struct problem_list *problems = round->problems;
    const size_t pauses_before = json_array_size(round->snapshot->pauses);
    size_t added = 0;

    follow_pauses_of_floods(round, floods);
    for (const struct problem *row = problems->row; row < problems->row + problems->count; row++) {
        struct suspect suspect;
        char reason[CONF_REASON_MAX + 1];
        if (!suspect_init(&suspect, sender_of_counter(row->about).text) ||
            !calls_for_pause(round, row, &suspect, floods, reason, sizeof reason)) {
            continue;
        }

        const bool is_due = round->is_speaker && round->sees_all && round_confirms(round, row) &&
                            pauses_before + added < AUTO_PAUSES_MAX;
        if (is_due && !is_paused(round, &suspect) && pause_suspect(round, &suspect, reason)) {
            set_time(json_object_get(floods, suspect.name), "paused_at", round->now);
            added++;
        }
    }
    return added > 0;
}
