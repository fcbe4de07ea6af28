/* SPDX-License-Identifier: MIT */
/*
 * Convert overrides and throttles to JSON. An *override* is a temporary limit that an operator has
 * set. A *throttle*, or back-off, is one that slotshare has set because a receiver has replied that
 * it gets too much. Both are a struct conf_override, and only a throttle has the key "lowered".
 */
#include "shm/monitor/format/override_json.h"

#include "conf/base/name.h"
#include "shm/util/text.h"

/* Say why a receiver's reply has set an override. @return NULL: an operator has set it */
static json_t *throttle_cause_json(const struct conf_override *override) {
    const struct conf_back_off_state *lowered = &override->lowered;
    if (!conf_override_is_back_off(override)) {
        return NULL;
    }

    /* With `times` of 0, the limit rises by the clock. */
    /* clang-format off */
    return json_pack("{s:o, s:I, s:o, s:i, s:b}",
                     "node", text_to_json_string(lowered->node),
                     "at", (json_int_t)lowered->at,
                     "reply", text_to_json_string(lowered->reply),
                     "from", (int)lowered->goal,
                     "climbs", lowered->times == 0);
    /* clang-format on */
}

json_t *override_json(const struct conf_override *override) {
    char section[CONF_SECTION_TEXT];
    char counter[SLOTSHARE_COUNTER_MAX + 1];

    /* A throttle always names its counter, even if it is stored for a section. */
    memcpy(counter, override->counter, sizeof counter);
    if (counter[0] == '\0' && conf_override_is_back_off(override)) {
        name_of_section_counter(override->scope, override->binding, override->name,
                                override->option, counter);
    }

    /* clang-format off */
    return json_pack("{s:o, s:s, s:i, s:I, s:o*, s:o*, s:o*, s:o*, s:o*}",
                     "of", text_to_json_string(conf_override_format_target(override, section)),
                     "scope", slotshare_scope_name(override->scope),
                     "limit", (int)override->limit,
                     "until", (json_int_t)override->until,
                     "user", text_json_if_nonempty(override->note.user),
                     "reason", text_json_if_nonempty(override->note.reason),
                     "lowered", throttle_cause_json(override),
                     "raise", override->is_raise ? json_true() : NULL,
                     "counter", text_json_if_nonempty(counter));
    /* clang-format on */
}

json_t *override_user_and_reason_json(const struct conf_note *note) {
    /* clang-format off */
    return json_pack("{s:o*, s:o*}",
                     "user", text_json_if_nonempty(note->user),
                     "reason", text_json_if_nonempty(note->reason));
    /* clang-format on */
}
