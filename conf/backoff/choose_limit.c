/* SPDX-License-Identifier: MIT */
/*
 * Choose the limit that a receiver's complaint is about. A connection counts against several
 * limits, and the reply names none. So each limit gets a score, by the criteria in policy.h, and
 * the caller takes the highest. A score of 0 excludes a limit.
 */
#include "conf/backoff/policy.h"

#include "base/macros.h"
#include "conf/base/name.h"
#include "conf/ruleset/format.h"

/* For how many source addresses or bindings a counter counts. The values are part of a score. */
enum { ALL_ADDRESSES = 0, SOME_ADDRESSES = 1, ONE_ADDRESS = 2 };

/* What the counter of a limit depends on. */
struct reach {
    unsigned receiver; /* the bits CONF_PART_DOMAIN and CONF_PART_HOST; 0: neither */
    unsigned address;  /* ALL_ADDRESSES, SOME_ADDRESSES or ONE_ADDRESS */
};

/* Find out to which receivers and source addresses a counter is specific. A counter of senders,
 * or one with an invalid name, is specific to none. */
static struct reach reach_of(const struct ruleset *rules, const struct ruleset_match *match) {
    struct name_parts name;
    struct compiled compiled;
    struct counter_text written;
    const bool is_found =
        ruleset_has_renamed(rules) && ruleset_find_written_name(rules, match->counter, &written);
    if (match->by_sender || !name_split_counter(is_found ? written.text : match->counter, &name)) {
        return (struct reach){0};
    }

    /* A counter depends on the names that its [limit] lists, and on those in its own name. */
    unsigned parts = 0;
    const bool is_named_limit = name.limit != NULL && compiled_rule_set_open(rules, &compiled);
    if (is_named_limit && match->rule > 0 && match->rule <= compiled.rules) {
        const uint32_t index = match->rule - 1; /* rules are numbered from 1 */
        parts = compiled_listed_name_kinds(&compiled, &compiled.rule[index]);
    }
    if (name.connection.domain != NULL) {
        parts |= CONF_PART_DOMAIN;
    }
    if (name.connection.host != NULL) {
        parts |= CONF_PART_HOST;
    }

    unsigned address = ALL_ADDRESSES;
    if (name.connection.binding != NULL) {
        address = ONE_ADDRESS;
    } else if ((parts & (CONF_PART_BINDING | CONF_PART_PREFIX)) != 0) {
        address = SOME_ADDRESSES;
    }
    return (struct reach){.receiver = parts & CONF_PART_RECEIVER, .address = address};
}

/* The weights of the criteria in policy.h. Each is more than all the later ones together. */
enum {
    SCORE_ENFORCED = 128,
    SCORE_OPEN_CONNECTIONS = 64,
    SCORE_HOST_OF_RELAY = 32,
    SCORE_ADDRESS = 8, /* times reach.address */
    SCORE_RATE = 4,
    SCORE_CLUSTER = 2,
    SCORE_NOT_GLOBAL = 1,
    SCORE_ELIGIBLE = 1, /* every candidate has this, because 0 excludes a limit */
};

unsigned back_off_score_limit_to_throttle(const struct ruleset *rules,
                                          const struct ruleset_match *match, bool fast,
                                          bool is_relay) {
    const struct reach reach = reach_of(rules, match);
    if (match->back_off.seconds == 0 || reach.receiver == 0 ||
        !back_off_applies_to_window(match->seconds, match->back_off)) {
        return 0;
    }

    const bool is_rate = conf_is_rate_limit(match->option);
    unsigned score = SCORE_ELIGIBLE;
    if (!match->observed) {
        score += SCORE_ENFORCED;
    }
    if (!fast && !is_rate) {
        score += SCORE_OPEN_CONNECTIONS;
    }
    if (is_relay && reach.receiver == CONF_PART_HOST) {
        score += SCORE_HOST_OF_RELAY;
    }
    score += SCORE_ADDRESS * reach.address;
    if (fast && is_rate) {
        score += SCORE_RATE;
    }
    if (!conf_is_per_node(match->option)) {
        score += SCORE_CLUSTER;
    }

    /* Last, a limit for this receiver comes before [global], which counts each of its domains. */
    if (is_rate || match->scope != SLOTSHARE_SCOPE_GLOBAL) {
        score += SCORE_NOT_GLOBAL;
    }
    return score;
}

unsigned back_off_score_limit_to_pace(const struct ruleset *rules,
                                      const struct ruleset_match *match) {
    const struct reach reach = reach_of(rules, match);
    const bool by_host = reach.receiver == CONF_PART_HOST;
    const bool is_quota = match->seconds > BACK_OFF_WINDOW_MAX_S;
    const bool has_penalty = match->back_off.seconds != 0 && !back_off_is_adaptive(match->back_off);
    if (reach.receiver == 0 || has_penalty || (is_quota && !by_host)) {
        return 0;
    }

    /* Each merit becomes one bit of the score, the first one the highest. */
    const bool merits[] = {
        match->limit >= 0,
        !match->observed,
        by_host,
        !is_quota,
        reach.address == ONE_ADDRESS,
        reach.address == SOME_ADDRESSES,
        !conf_is_per_node(match->option),
        match->scope != SLOTSHARE_SCOPE_GLOBAL,
    };
    unsigned score = SCORE_ELIGIBLE;
    for (size_t i = 0; i < ARRAY_SIZE(merits); i++) {
        score = 2 * score + merits[i];
    }
    return score;
}
