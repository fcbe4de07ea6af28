/* SPDX-License-Identifier: MIT */
/*
 * Turn a rule of a compiled rule set into a *match*, which is a limit together with the name of its
 * counter, and keep the matches of a connection in the order in which their slots are acquired.
 *
 * A counter is named by the *parts* of the connection that its rule counts by, such as
 * "binding:bulk,domain:yahoo.com" or "limit:yahoo,sender:alice,messages". name_split_counter() is
 * the reverse. Another process can overwrite the rule meanwhile (ruleset.h), so each value is
 * brought into its valid range, and a name must fit whatever the rule says.
 */
#include "conf/ruleset/match.h"

#include <string.h>

#include "conf/base/name.h"

/* ---- the limit and its counter ---- */

/* If the rule is damaged, return the longest window. */
static uint32_t rule_window_seconds(const struct compiled_rule *rule, enum conf_option option) {
    const uint32_t seconds = load32(&rule->seconds);
    if (!conf_is_rate_limit(option)) {
        return 0;
    }

    const bool is_valid = seconds >= 1 && seconds <= CONF_SECONDS_MAX;
    return is_valid ? seconds : CONF_SECONDS_MAX;
}

/* Append the connection's source address. @return the end */
static char *append_source_address(const struct compiled *compiled,
                                   const struct connection_names *names, char *to) {
    struct default_addresses defaults = {"", ""};
    memcpy(defaults.ipv4, compiled->sources->defaults.ipv4, SOURCE_ADDRESS_SIZE - 1);
    memcpy(defaults.ipv6, compiled->sources->defaults.ipv6, SOURCE_ADDRESS_SIZE - 1);

    uint32_t size = 0;
    const char *lines = compiled_get_string(compiled, &compiled->sources->lines, &size);
    const bool has_lines = lines != NULL;
    source_address_choose(has_lines ? lines : "", has_lines ? size : 0, &defaults,
                          names->part[BINDING].text, names->address, to);
    return to + strlen(to);
}

/* Append the sender, or "*@DOMAIN" if the limit counts by its domain. @return the end */
static char *append_sender(const char *sender, uint8_t parts, char *to) {
    const bool by_domain = (parts & CONF_PART_SENDER_DOMAIN) != 0;
    const char *at_sign = by_domain ? strrchr(sender, '@') : NULL;

    /* The '*' must replace at least one byte, so that the name never grows. */
    const bool as_pattern = at_sign != NULL && at_sign != sender;
    to = stpcpy(to, "," SENDER_PREFIX);
    to = stpcpy(to, as_pattern ? "*" : "");
    return stpcpy(to, as_pattern ? at_sign : sender);
}

/* Write the name of a counter: the name of its [limit], if any, and the parts that it counts by. If
 * a pattern has one counter for all names, the pattern is used in place of the name. */
static void write_counter_name(const struct compiled *compiled,
                               const struct connection_names *names,
                               const struct compiled_rule *rule, struct ruleset_match *out) {
    static const char *const prefix[] = {
        [BINDING] = "binding:", [DOMAIN] = "domain:", [HOST] = "host:"};
    const bool is_named_limit = out->scope == SLOTSHARE_SCOPE_LIMIT;
    const bool uses_name_of_rule = rule != NULL && !is_named_limit && !out->each;
    char *to = out->counter;

    if (is_named_limit) {
        to = stpcpy(to, "limit:");
        to = compiled_copy_string(compiled, &rule->binding, name_option[out->option].longest, to);
    }
    if ((out->parts & names->known & CONF_PART_SENDER) != 0) {
        to = append_sender(names->part[SENDER].text, out->parts, to);
    }
    if ((out->parts & CONF_PART_ADDRESS) != 0) {
        to = stpcpy(to, is_named_limit ? "," : "");
        to = stpcpy(to, ADDRESS_PREFIX);
        to = append_source_address(compiled, names, to);
    }

    for (unsigned i = BINDING; i < SENDER; i++) {
        if ((out->parts & names->known & (1u << i)) == 0) {
            continue;
        }

        to = stpcpy(to, to != out->counter ? "," : "");
        to = stpcpy(to, prefix[i]);
        if (uses_name_of_rule && i != BINDING && scope_names[out->scope].name == i) {
            to = compiled_copy_string(compiled, &rule->name, SLOTSHARE_DOMAIN_MAX, to);
        } else {
            to = stpcpy(to, names->part[i].text);
        }
    }

    to = stpcpy(to, to == out->counter ? "global" : "");
    to = stpcpy(to, name_option[out->option].suffix);
    out->length = (uint16_t)(to - out->counter);
}

/* The longest name has a [limit] and two of the three parts; one of them can be a binding. */
#define LENGTH(literal) ((int)sizeof(literal) - 1)
enum {
    NAMES_MAX = LENGTH("limit:,binding:,domain:") + SLOTSHARE_BINDING_MAX + SLOTSHARE_DOMAIN_MAX
};
#define FITS(limit_name_max, suffix)                                                               \
    ((int)NAMES_MAX + (limit_name_max) + LENGTH(suffix) <= SLOTSHARE_COUNTER_MAX)
static_assert(FITS(LIMIT_NAME_MAX, ",messages"), "every counter's name fits");
static_assert(FITS(LIMIT_NAME_RATE_MAX, ",node-messages"), "every counter's name fits");
static_assert(FITS(LIMIT_NAME_RECIPIENTS_MAX, ",node-recipients"), "every counter's name fits");

/* A counter's name has space for one of sender, address and binding, and one of host and domain.
 * Only a damaged rule counts by more. */
static void drop_excess_parts(struct ruleset_match *match) {
    if ((match->parts & CONF_PART_SENDER) != 0) {
        match->parts &= (uint8_t) ~(CONF_PART_BINDING | CONF_PART_ADDRESS);
    } else if ((match->parts & CONF_PART_ADDRESS) != 0) {
        match->parts &= (uint8_t)~CONF_PART_BINDING;
    }

    if ((match->parts & CONF_PART_HOST) != 0) {
        match->parts &= (uint8_t)~CONF_PART_DOMAIN;
    }
}

/* Copy the facts of a rule into a match. */
static void read_rule(const struct compiled *compiled, const struct compiled_rule *rule,
                      enum conf_option option, struct ruleset_match *out) {
    out->rule = (uint32_t)(rule - compiled->rule) + 1; /* from 1, because 0 is for no rule */
    const uint32_t flags = load32(&rule->flags);
    const uint32_t scope = load32(&rule->scope);

    out->scope =
        scope <= SLOTSHARE_SCOPE_LIMIT ? (enum slotshare_scope)scope : SLOTSHARE_SCOPE_NONE;
    out->limit = rule_limit(rule);
    out->seconds = rule_window_seconds(rule, option);
    out->line = load32(&rule->line);
    out->observed = rule_is_observe_only(flags, out->limit);
    out->has_hours = load32(&rule->hours) != 0;
    out->each = (flags & COMPILED_EACH) != 0;
    out->by_sender = (flags & COMPILED_BY_SENDER) != 0;
    out->parts = load32(&rule->parts) & (HEADER_PARTS | CONF_PART_ADDRESS | CONF_PART_SENDERS);
    drop_excess_parts(out);

    /* `base` and `until` describe either an override, or the next opening of the hours. */
    if ((flags & COMPILED_OVERRIDDEN) != 0) {
        out->overridden = true;
        out->base = __atomic_load_n(&rule->base, __ATOMIC_RELAXED);
        out->until = load64(&rule->until);
    } else if (out->has_hours) {
        out->opens_at = (uint32_t)load64(&rule->until);
        out->utc_offset_min = __atomic_load_n(&rule->base, __ATOMIC_RELAXED);
    }
}

/* Without a rule, the back_off of [defaults] applies. */
static const struct conf_back_off *back_off_of(const struct compiled *compiled,
                                               const struct compiled_rule *rule) {
    return rule != NULL ? &rule->back_off : &compiled->header->back_off;
}

void match_fill(const struct compiled *compiled, const struct connection_names *names,
                const struct compiled_rule *rule, enum conf_option option,
                struct ruleset_match *out) {
    *out = (struct ruleset_match){.option = option,
                                  .seconds = conf_is_rate_limit(option) ? 1 : 0,
                                  .scope = SLOTSHARE_SCOPE_NONE,
                                  .limit = SLOTSHARE_UNLIMITED,
                                  .parts = CONF_PART_DOMAIN,
                                  .back_off = read_compiled_back_off(back_off_of(compiled, rule))};

    if (rule != NULL) {
        read_rule(compiled, rule, option, out);
    }
    write_counter_name(compiled, names, rule, out);
}

/* ---- the order of matches ---- */

/* Return whether slots of `a` are acquired before those of `b`. */
static bool is_acquired_before(const struct ruleset_match *a, const struct ruleset_match *b) {
    if (conf_is_rate_limit(a->option) != conf_is_rate_limit(b->option)) {
        return conf_is_rate_limit(b->option);
    }
    if (conf_is_per_node(a->option) != conf_is_per_node(b->option)) {
        return conf_is_per_node(a->option);
    }

    const bool is_tie = a->limit == b->limit;
    return is_tie ? strcmp(a->counter, b->counter) <= 0 : limit_is_lower(a->limit, b->limit);
}

void match_sort_last_into_place(struct ruleset_matches *matches) {
    for (uint32_t i = matches->count - 1; i > 0; i--) {
        struct ruleset_match *a = &matches->match[i - 1];
        struct ruleset_match *b = &matches->match[i];
        if (is_acquired_before(a, b)) {
            return;
        }

        const struct ruleset_match swap = *a;
        *a = *b;
        *b = swap;
    }
}

void ruleset_add_unique_match(struct ruleset_matches *matches, const struct ruleset_match *match) {
    for (uint32_t i = 0; i < matches->count; i++) {
        if (strcmp(matches->match[i].counter, match->counter) == 0) {
            return;
        }
    }

    if (matches->count < SLOTSHARE_COUNTERS_MAX) {
        matches->match[matches->count++] = *match;
        match_sort_last_into_place(matches);
    }
}
