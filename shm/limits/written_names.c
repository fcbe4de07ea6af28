/* SPDX-License-Identifier: MIT */
/* Translate the name of a counter by the rule sets of a segment: see written_names.h. */
#include "shm/limits/written_names.h"

#include "shm/limits/caps.h"

typedef bool translation(const struct ruleset *rules, const char *name, struct counter_text *out);

static bool find_stored_name(const struct ruleset *rules, const char *written,
                             struct counter_text *out) {
    struct ruleset_match match;
    if (ruleset_resolve_written(rules, written, &match) != SLOTSHARE_OK) {
        return false;
    }
    memcpy(out->text, match.counter, sizeof out->text);
    return true;
}

static struct counter_text translate(const struct segment *segment, const char *name,
                                     translation *find) {
    struct counter_text out;

    if (segment != NULL) {
        const struct ruleset active = segment_rules(segment, NULL);
        const struct ruleset pending = caps_pending_rules(segment);
        const bool can_differ = ruleset_has_renamed(&active) || ruleset_has_renamed(&pending);
        if (can_differ && (find(&active, name, &out) || find(&pending, name, &out))) {
            return out;
        }
    }

    (void)stpcpy(out.text, strnlen(name, sizeof out.text) < sizeof out.text ? name : "");
    return out;
}

struct counter_text counter_as_written(const struct segment *segment, const char *stored) {
    return translate(segment, stored, ruleset_find_written_name);
}

struct counter_text counter_as_stored(const struct segment *segment, const char *written) {
    return translate(segment, written, find_stored_name);
}

void throttle_as_written(const struct segment *segment, struct conf_override *throttle) {
    (void)conf_override_set_counter(throttle, counter_as_written(segment, throttle->counter).text);
}
