/* SPDX-License-Identifier: MIT */
/*
 * Describe a pace for explanations and their details. A *pace* spaces out this host's mail to a
 * receiver that has replied "too fast" (pacing.h). It divides that mail into *streams*, such as
 * those of different senders, and each stream can have a pause of its own.
 *
 * An explanation consists of limits, so a pace appears in it as a rate limit on the connections
 * of this node in a minute.
 */
#include "shm/api/views/explain_pace.h"

#include <stdio.h>
#include <string.h>

#include "base/macros.h"
#include "conf/backoff/domain_rate.h"
#include "conf/ruleset/describe.h"

/* A copy of a pace, with all that is needed to describe it. */
struct found_pace {
    struct pace_entry entry;
    struct ruleset_match match; /* the limit that it belongs to */
    struct slotshare_pace_stat stat;
    bool is_paused;
};

/* Copy a pace, as it applies to the stream of `hold`, if that has one.
 * @return false: the pace, or the limit that it belongs to, no longer exists */
static bool read_pace(const struct segment *segment, struct pace_hold hold,
                      struct found_pace *out) {
    struct pace_entry *entry = &out->entry;
    if (hold.row == NULL) {
        return false;
    }

    const uint32_t index = (uint32_t)(hold.row - segment->paces);
    if (!paces_read(segment, index, entry) || !pacing_find_limit(segment, entry, &out->match)) {
        return false;
    }

    /* A stream has a pause of its own. Without a stream, use the longest pause of all. */
    if (hold.stream != NULL) {
        const struct stream_state stream = stream_read(hold.stream);
        out->is_paused = stream.policy.is_paused;
        entry->pause_ms = stream.pause_ms;
        entry->wait_ms = paces_wait_ms(&hold, PACE_CONNECTION);
        entry->delays_mail = pace_has_gap(&entry->pace) || out->is_paused;
    } else {
        out->is_paused = entry->pause_ms > 0;
        entry->wait_ms = MAX(entry->wait_ms, entry->pause_ms);
    }

    pacing_get_stat(entry, &out->stat);
    return true;
}

bool explain_add_pace(const struct segment *segment, struct pace_hold hold,
                      struct slotshare_explanation *out) {
    struct found_pace found;
    if (out->count == SLOTSHARE_LIMITS_MAX) {
        return false;
    }
    if (!read_pace(segment, hold, &found) || !found.entry.delays_mail) {
        return false;
    }

    /* The pace appears as a limit for each minute, which is either unused or used up. */
    const struct ruleset rules = segment_rules(segment, NULL);
    const int rate = (int)found.stat.per_minute;
    const bool admits = found.entry.wait_ms == 0;
    struct slotshare_limit *limit = &out->counter[out->count];
    *limit = (struct slotshare_limit){.option = conf_option_name(CONF_NODE_CONNECTIONS),
                                      .scope = found.match.scope,
                                      .limit = rate,
                                      .share = rate,
                                      .reserve = found.is_paused ? 0 : rate,
                                      .in_use = admits ? 0 : rate,
                                      .cluster_in_use = admits ? 0 : rate,
                                      .would_admit = admits,
                                      .seconds = 60,
                                      .retry_ms = found.entry.wait_ms};
    memcpy(limit->counter, found.stat.name, sizeof limit->counter);
    ruleset_format_section_header(&rules, &found.match, limit->section);
    describe_pace(found.stat.per_minute, found.stat.paused_until, NULL, found.stat.reply,
                  limit->source);

    /* The pace is the reason if nothing else refuses. A pause also goes before a limit that
     * refuses, unless that limit is closed. */
    const bool pause_decides =
        found.stat.paused_until != 0 && out->counter[out->decisive].limit != 0;
    if (out->count == 0 || (!admits && (out->would_admit || pause_decides))) {
        out->decisive = out->count;
        memcpy(out->reason, limit->source, sizeof out->reason);
    }

    out->would_admit = out->would_admit && admits;
    out->another_host = out->another_host && admits;
    out->count++;
    return true;
}

int explain_get_pace_details(const struct segment *segment, struct pace_row *row,
                             struct slotshare_detail *out) {
    const struct ruleset rules = segment_rules(segment, NULL);
    struct found_pace found;
    if (!read_pace(segment, (struct pace_hold){.row = row}, &found)) {
        return SLOTSHARE_ENAME;
    }

    ruleset_get_limit_details(&rules, &found.match, out);
    out->cause = SLOTSHARE_CAUSE_REPLY;
    out->unit = SLOTSHARE_UNIT_CONNECTIONS;
    out->flags = SLOTSHARE_DETAIL_PACE | SLOTSHARE_DETAIL_PER_NODE;
    if (pace_name_find_domain(found.stat.name) != NULL) {
        out->flags |= SLOTSHARE_DETAIL_BY_SENDER;
    }
    out->limit = (int)found.stat.per_minute;
    out->base_limit = SLOTSHARE_UNLIMITED;
    out->until = found.stat.paused_until;
    memcpy(out->reply, found.stat.reply, sizeof out->reply);
    return SLOTSHARE_OK;
}
