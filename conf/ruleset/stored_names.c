/* SPDX-License-Identifier: MIT */
/* Translate between the written and the stored name of a counter: see stored_names.h. */
#include "conf/ruleset/stored_names.h"

#include "conf/base/name.h"

/* A guess says which parts of a name do not belong to its stem. */
enum { WITHOUT_BINDING = 1, WITHOUT_RECEIVER = 2 };

/* The two stems of a renamed quota. */
struct stems_of_rule {
    char written[SLOTSHARE_COUNTER_MAX + 1];
    char stored[SLOTSHARE_COUNTER_MAX + 1];
    uint64_t rule; /* as in struct ruleset_match */
};

/* Read the next rule that can be a renamed quota with this key.
 * @param probe  as for compiled_probe_next_bucket() */
static bool next_stems(const struct compiled *compiled, uint64_t key, uint32_t *probe,
                       struct stems_of_rule *out) {
    uint32_t index;

    while ((index = compiled_probe_next_bucket(compiled, key, probe)) != COMPILED_NO_INDEX) {
        if (index >= compiled->rules ||
            (load32(&compiled->rule[index].flags) & COMPILED_STEMS) == 0) {
            continue;
        }

        const struct compiled_rule *rule = &compiled->rule[index];
        *compiled_copy_string(compiled, &rule->binding, SLOTSHARE_COUNTER_MAX, out->written) = '\0';
        *compiled_copy_string(compiled, &rule->name, SLOTSHARE_COUNTER_MAX, out->stored) = '\0';
        out->rule = load64(&rule->until);
        return true;
    }
    return false;
}

void stored_names_apply(const struct compiled *compiled, struct ruleset_match *match) {
    const uint64_t key = compiled_renamed_rule_hash_key(match->rule);
    struct stems_of_rule stems;
    char stored[SLOTSHARE_COUNTER_MAX + 1];

    for (uint32_t probe = 0; next_stems(compiled, key, &probe, &stems);) {
        if (stems.rule == match->rule &&
            name_replace_stem(match->counter, stems.written, stems.stored, stored)) {
            match->length = (uint16_t)(stpcpy(match->counter, stored) - match->counter);
            return;
        }
    }
}

/* The stem of a [limit] is always just its name. @return false: the guess cannot be right */
static bool guess_stem(const char *stored, unsigned guess, char out[SLOTSHARE_COUNTER_MAX + 1]) {
    struct name_parts parts;
    if (!name_split_counter(stored, &parts) || !conf_is_rate_limit(parts.option) ||
        (parts.limit != NULL && guess != 0)) {
        return false;
    }

    if (parts.limit != NULL || (guess & WITHOUT_BINDING) != 0) {
        parts.connection.binding = NULL;
    }
    if (parts.limit != NULL || (guess & WITHOUT_RECEIVER) != 0) {
        parts.connection.domain = NULL;
        parts.connection.host = NULL;
    }
    return name_join_counter(&parts, out);
}

bool stored_names_guess_written(const struct compiled *compiled, const char *stored, unsigned guess,
                                char out[SLOTSHARE_COUNTER_MAX + 1]) {
    char stem[SLOTSHARE_COUNTER_MAX + 1];
    struct stems_of_rule stems;
    if (!guess_stem(stored, guess, stem)) {
        return false;
    }

    const uint64_t key = compiled_stored_stem_hash_key(stem);
    for (uint32_t probe = 0; next_stems(compiled, key, &probe, &stems);) {
        if (strcmp(stems.stored, stem) == 0) {
            return name_replace_stem(stored, stems.stored, stems.written, out);
        }
    }
    return false;
}
