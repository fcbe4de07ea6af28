/* SPDX-License-Identifier: MIT */
#include "shm/api/pacing.h"

#include <stdio.h>
#include <string.h>
#include <time.h>

#include "base/macros.h"
#include "conf/backoff/policy.h"
#include "conf/base/name.h"
#include "shm/api/handle.h"
#include "shm/limits/caps.h"

#define PACE_SUFFIX ",pace"

/* @return false: the connection can have no pace */
static bool choose_limit(const struct segment *segment,
                         const struct slotshare_connection *connection,
                         struct ruleset_match *best) {
    unsigned most = 0;
    bool observes = false;
    for (int message = 0; message <= 1; message++) {
        struct ruleset_matches matches;
        uint64_t generation;
        if (caps_resolve_connection(segment, connection, message != 0, &matches, &generation) !=
            SLOTSHARE_OK) {
            return false;
        }

        const struct ruleset rules = segment_rules_of_generation(segment, generation);
        for (uint32_t i = 0; i < matches.count; i++) {
            const unsigned score = back_off_score_limit_to_pace(&rules, &matches.match[i]);
            observes = observes || matches.match[i].observed;
            if (score > most) {
                most = score;
                *best = matches.match[i];
            }
        }
    }
    return most > 0 && back_off_is_adaptive(best->back_off) && (best->limit >= 0 || !observes);
}

/* Names that are cut still tell receivers apart. */
static void copy_cut(char *to, size_t size, const char *from) {
    *stpncpy(to, from, size - 1) = '\0';
}

static void name_pace(const struct ruleset_match *match, const char *host, struct pace_names *out) {
    char name[SLOTSHARE_COUNTER_MAX + SLOTSHARE_DOMAIN_MAX + 1];
    char usual[SLOTSHARE_DOMAIN_MAX + 1];
    if (name_normalize_domain(host, usual, SLOTSHARE_DOMAIN_MAX) < 0) {
        usual[0] = '\0';
    }

    memcpy(name, match->counter, match->length);
    name[match->length - strlen(name_option[match->option].suffix)] = '\0';
    char *comma = strrchr(name, ',');
    char *last_part = comma != NULL ? comma + 1 : name;
    if (usual[0] != '\0' && strncmp(last_part, "domain:", strlen("domain:")) == 0) {
        (void)stpcpy(stpcpy(last_part, "host:"), usual);
    }

    copy_cut(out->name, sizeof out->name, name);
    copy_cut(out->counter, sizeof out->counter, match->counter);
    copy_cut(out->host, sizeof out->host, usual);
}

unsigned pacing_note_refusal(const struct segment *segment,
                             const struct slotshare_connection *connection,
                             const struct report *note) {
    struct ruleset_match match;
    struct pace_names names;
    if (!choose_limit(segment, connection, &match)) {
        return 0;
    }

    name_pace(&match, connection->host, &names);
    memcpy(names.reply, note->reply, sizeof names.reply);
    return paces_note_refusal(segment, &names, note->record != 0 ? note->tag : 0);
}

struct pace_row *pacing_find(const struct segment *segment,
                             const struct slotshare_connection *connection,
                             struct ruleset_match *match) {
    struct pace_names names;
    if (!paces_may_exist(segment, clock_boot()) || !choose_limit(segment, connection, match) ||
        match->observed) {
        return NULL;
    }

    name_pace(match, connection->host, &names);
    return paces_find(segment, &names);
}

struct pace_row *pacing_find_by_name(const struct segment *segment, const char *name) {
    const char *suffix = strrchr(name, ',');
    if (suffix == NULL || strcmp(suffix, PACE_SUFFIX) != 0) {
        return NULL;
    }

    struct pace_names names = {0};
    memcpy(names.name, name, MIN((size_t)(suffix - name), sizeof names.name - 1));
    return paces_find(segment, &names);
}

bool pacing_find_limit(const struct segment *segment, const struct pace_entry *entry,
                       struct ruleset_match *match) {
    uint64_t rules;
    return caps_resolve_counter(segment, entry->names.counter, match, &rules) == SLOTSHARE_OK &&
           back_off_is_adaptive(match->back_off);
}

void pacing_get_stat(const struct pace_entry *entry, struct slotshare_pace_stat *out) {
    enum { MINUTE_US = 60000000 };
    const uint32_t gap_us = MAX(entry->pace.gap_us, PACE_LEAST_US);
    *out = (struct slotshare_pace_stat){.per_minute = MAX(MINUTE_US / gap_us, 1)};
    if (entry->pause_ms > PACE_MOST_US / 1000) {
        out->paused_until = (int64_t)time(NULL) + (int64_t)(entry->wait_ms + 999) / 1000;
    }

    (void)stpcpy(stpcpy(out->name, entry->names.name), PACE_SUFFIX);
    copy_cut(out->counter, sizeof out->counter, entry->names.counter);
    copy_cut(out->host, sizeof out->host, entry->names.host);
    copy_cut(out->reply, sizeof out->reply, entry->names.reply);
}

int slotshare_stat_paces(slotshare *handle, slotshare_pace_visitor visit, void *arg) {
    struct pace_entry entry;
    if (handle == NULL || visit == NULL) {
        return SLOTSHARE_EINVAL;
    }

    for (uint32_t next = 0; paces_next(&handle->segment, &next, &entry);) {
        struct ruleset_match match;
        struct slotshare_pace_stat stat;
        if (!pace_delays_mail(&entry.pace) ||
            !pacing_find_limit(&handle->segment, &entry, &match) || match.observed) {
            continue;
        }
        pacing_get_stat(&entry, &stat);
        if (visit(&stat, arg)) {
            break;
        }
    }
    return SLOTSHARE_OK;
}

static bool part_fits(const char *wanted, const char *part) {
    return wanted == NULL || (part != NULL && strcmp(wanted, part) == 0);
}

static bool has_parts_of(const struct pace_names *names, const char *counter) {
    struct name_parts wanted, own;
    const struct slotshare_connection *to = &wanted.connection;
    return name_split_counter(counter, &wanted) && name_split_counter(names->counter, &own) &&
           (wanted.limit != NULL || to->domain != NULL || to->host != NULL) &&
           part_fits(wanted.limit, own.limit) && part_fits(to->binding, own.connection.binding) &&
           (part_fits(to->domain, own.connection.domain) || part_fits(to->domain, names->host)) &&
           (part_fits(to->host, own.connection.host) || part_fits(to->host, names->host));
}

uint32_t pacing_end(const struct segment *segment, const char *counter) {
    struct pace_entry entry;
    uint32_t ended = 0;
    for (uint32_t next = 0; paces_next(segment, &next, &entry);) {
        if (counter == NULL || has_parts_of(&entry.names, counter)) {
            paces_end(segment, entry.index);
            ended += pace_delays_mail(&entry.pace);
        }
    }
    return ended;
}
