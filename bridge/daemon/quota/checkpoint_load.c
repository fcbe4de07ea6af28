/* SPDX-License-Identifier: MIT */
/* Read the checkpoint when the bridge starts, and count its usage in the segment. */
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "bridge/daemon/internal.h"
#include "bridge/daemon/quota/usage_line.h"
#include "conf/cluster/windows.h"

enum {
    CLOCK_S = 3600,  /* a clock can be wrong by less than this */
    SLACK_S = 60,    /* a right clock differs by less from that of the last boot */
    AGREE_MS = 5000, /* after the first session, members have compared their clocks by then */
    AGING = 4096,    /* counters in one turn of checkpoint_age_by_downtime() */
};

/* ---- how old the file of a single host is ---- */

/* Return that age in seconds. 0: a cluster, whose workers always wait for the bridge. UINT64_MAX:
 * the segment knows more, or the clock is wrong. */
static uint64_t checkpoint_age_seconds(const struct daemon *daemon,
                                       const struct state_record *record) {
    const char *boot = daemon->checkpoint.boot;
    int64_t age = (int64_t)time(NULL) - (int64_t)record->epoch - SLACK_S;
    if (daemon->conf->clustered) {
        return 0;
    }
    if (strncmp(record->text, boot, strlen(boot)) == 0) {
        age = (int64_t)(control_now() - strtoull(record->text + strlen(boot), NULL, 10)) / 1000 - 2;
    }
    if (record->digest == checkpoint_segment_id(daemon) || age < -CLOCK_S) {
        return UINT64_MAX;
    }
    return age > 0 ? (uint64_t)age : 1;
}

/* Return whether a bridge has loaded a file with a quota here, and so has written a checkpoint. If
 * none has, this is the host's first quota, which counts from now on. */
static bool had_quota_before(const struct daemon *daemon) {
    struct state_saved saved;
    struct config_version last = {0};
    const int found = state_load(daemon->state, STATE_AUDITED_FILE, &saved, NULL, 0);
    const bool is_read =
        found > 0 && config_version_parse(&last, daemon->config_path, saved.text, saved.size) == 0;
    const bool had_quota = is_read ? conf_has_quota(last.conf) : found != 0;
    config_version_free(&last);
    free(saved.whole);
    return had_quota;
}

/* A quota that is added to a file without any counts from then on, as a renamed one does. Workers
 * need no bridge until it is there. */
static void note_config_has_no_quotas(struct daemon *daemon) {
    const struct ruleset rules = control_rules(daemon->control);
    if (ruleset_shortest_quota_window(&rules) == 0) {
        control_note_checkpoint_written(daemon->control, 0, 1);
    }
}

/* ---- lines ---- */

/* Return whether a line begins with this word, and read the up to two numbers after it. */
static bool match_header_line(const char *line, const char *word, uint64_t number[2]) {
    const size_t length = strlen(word);
    char *rest = NULL;
    if (strncmp(line, word, length) != 0 || (line[length] != ' ' && line[length] != '\0')) {
        return false;
    }
    number[0] = strtoull(line + length, &rest, 10);
    number[1] = strtoull(rest, NULL, 10);
    return true;
}

static int64_t time_ms_ago(uint64_t ms) {
    return (int64_t)control_now() - (int64_t)(ms < UINT32_MAX ? ms : UINT32_MAX);
}

bool checkpoint_parse_crash_record(const char *line, uint64_t ms, struct control_assumed *out) {
    uint64_t number[2];
    if (!match_header_line(line, "assume-unlisted", number)) {
        return false;
    }
    const bool known = number[1] <= CONTROL_CRASH_HANDED_OVER;
    control_record_crash(out, (struct control_crash){time_ms_ago(number[0] + ms),
                                                     known ? (enum control_crash_kind)number[1]
                                                           : CONTROL_CRASH_OWN});
    return true;
}

/* What the records that were read so far say. They are read from the last to the first. */
struct reading {
    bool last;  /* this is the last record */
    bool same;  /* this segment has written the file */
    bool found; /* as in checkpoint_load() */
    bool unlisted;
    size_t dropped; /* lines whose counter has found no room */
    uint64_t clock; /* the clock of the last record */
    uint64_t age;   /* the age of this record, from checkpoint_age_seconds() */
    uint64_t ms;    /* what its ages have grown since it was written */
};

static void read_header_line(struct daemon *daemon, const char *line, struct reading *reading) {
    struct checkpoint *checkpoint = &daemon->checkpoint;
    struct share_holders *holders = &checkpoint->assumed.holders;
    uint64_t number[2];
    if (match_header_line(line, "clock", number)) {
        reading->clock = reading->last ? number[0] : reading->clock;
        reading->same = number[1] == checkpoint_segment_id(daemon);
        if (daemon->conf->clustered || reading->same) {
            const uint64_t now = reading->same ? control_now() : reading->clock;
            reading->ms = now > number[0] ? now - number[0] : 0;
        }
    } else if (!reading->last ||
               checkpoint_parse_crash_record(line, reading->ms, &checkpoint->assumed)) {
        return;
    } else if (match_header_line(line, "time", number)) {
        /* An earlier bridge of this segment may have aged the usage already. */
        checkpoint->loaded_time =
            daemon->persistent.generation == 1 && number[0] < UINT32_MAX ? (int64_t)number[0] : 0;
    } else if (match_header_line(line, "unaged", number) && daemon->conf->clustered) {
        checkpoint->loaded_time = number[0] < UINT32_MAX ? (int64_t)number[0] : 0;
        checkpoint->loaded_at = (uint64_t)time_ms_ago(number[1] + reading->ms);
        checkpoint->loaded_unaged = true;
    } else if (match_header_line(line, "unlisted", number)) {
        reading->unlisted = true;
    } else if (match_header_line(line, "assume-homes", number)) {
        checkpoint->assumed.base_shares = true;
        checkpoint->assumed.base_shares_since = time_ms_ago(number[0] + reading->ms);
        checkpoint->assumed.no_overrides = number[1] == 1;
        checkpoint->assumed.base_shares_up_to = 0;
        holders->count = 0;
    } else if (match_header_line(line, "assume-up-to", number)) {
        checkpoint->assumed.base_shares_up_to = number[0] < UINT32_MAX ? (uint32_t)number[0] : 0;
    } else if (match_header_line(line, "unknown", number) && !reading->same && !reading->found) {
        checkpoint_assume_base_shares(&checkpoint->assumed, time_ms_ago(number[0] + reading->ms),
                                      number[1] < UINT32_MAX ? (uint32_t)number[1] : 0);
    } else if (match_header_line(line, "stated", number)) {
        control_record_stated_usage(&checkpoint->assumed, number[1],
                                    time_ms_ago(number[0] + reading->ms));
    } else if (match_header_line(line, "holder", number) && holders->count < CONF_MEMBERS_MAX) {
        holders->hash[holders->count] = number[0];
        holders->quarantined[holders->count++] = number[1] != 0;
    } else if (match_header_line(line, "unadmitted", number)) {
        checkpoint->unadmitted = daemon->conf->clustered;
    } else if (match_header_line(line, "inherited", number) &&
               checkpoint->inheritances < CONF_MEMBERS_MAX) {
        checkpoint->inherited_in = number[0];
        checkpoint->inherited[checkpoint->inheritances++] = number[1];
    }
}

static void restore_usage_line(struct daemon *daemon, struct usage_line *line,
                               struct reading *reading) {
    struct control_usage *usage = &line->usage;
    if (reading->same) { /* the segment has the usage, but does not know what of it is assumed */
        usage->count = usage->ages = 0;
    }
    if ((reading->same && usage->assumptions == 0) || (line->later && reading->age == UINT64_MAX)) {
        return;
    }
    for (uint32_t i = 0; i < usage->ages; i++) {
        usage->age[i].ms += reading->ms;
    }
    for (uint32_t i = 0; i < usage->assumptions; i++) {
        usage->assumed[i].ms += reading->ms;
    }
    if (!control_rate_restore_usage(daemon->control, usage,
                                    line->later || reading->same ? 0 : reading->age)) {
        reading->dropped++;
    }
}

static void read_record(struct daemon *daemon, char *text, struct reading *reading) {
    struct usage_line usage;
    for (char *line = NULL; (line = strsep(&text, "\n")) != NULL;) {
        if (usage_line_parse(line, &usage)) {
            restore_usage_line(daemon, &usage, reading);
        } else {
            read_header_line(daemon, line, reading);
        }
    }
}

/* Nobody knows the counters that did not fit, so this is like a lost state. */
static void note_dropped_counters(struct daemon *daemon) {
    checkpoint_assume_base_shares(&daemon->checkpoint.assumed, (int64_t)control_now(), 0);
    log_event(daemon->log, LOG_LEVEL_ERROR, "state_lost", "state", daemon->conf->state, "note",
              "the segment has no room for all stored counters. For one window, all that this "
              "host could have sent counts as sent. Raise counters_max in [node], or make room in "
              "the segment's file system",
              NULL);
}

static void read_records(struct daemon *daemon, const struct state_records *file, bool found) {
    struct checkpoint *checkpoint = &daemon->checkpoint;
    struct reading reading = {.last = true, .found = found};
    checkpoint->loaded_at = control_now();
    checkpoint->assumed.crashes = 0; /* a single host that joins a cluster reads the file again */
    for (size_t i = file->count; i-- > 0; reading.last = false) {
        reading.age = checkpoint_age_seconds(daemon, &file->record[i]);
        reading.ms = reading.age > 1 && reading.age != UINT64_MAX ? 1000 * reading.age : 0;
        read_record(daemon, file->whole + (file->record[i].text - file->whole), &reading);
    }
    if (checkpoint->unadmitted && reading.clock == 0) { /* the first commit has written this file */
        checkpoint_note_lost_state(daemon);
    }
    checkpoint->loaded_final = !reading.unlisted;
    if (reading.unlisted && !reading.same) { /* the host has crashed */
        control_record_crash(
            &checkpoint->assumed,
            (struct control_crash){.since = (int64_t)control_creation_time(daemon->control)});
    }
    if (reading.dropped > 0 && !reading.same) {
        note_dropped_counters(daemon);
    }
    control_set_assumed_usage(daemon->control, &checkpoint->assumed);
}

/* Return whether a member must have had a file: a bridge writes one as soon as it has a quota.
 * Versions before 0.3.0 wrote it only for mail, and had no notes. */
static bool checkpoint_file_should_exist(const struct daemon *daemon) {
    return daemon->configs.loaded_committed && conf_has_quota(daemon->configs.committed.conf) &&
           access(state_path(daemon->state, STATE_NOTES), F_OK) == 0;
}

/* Return whether an earlier bridge has loaded the file into this segment. */
static bool checkpoint_is_already_loaded(const struct daemon *daemon) {
    return daemon->conf->clustered ? daemon->persistent.session_end != 0
                                   : control_unknown_usage_window_s(daemon->control) == 0;
}

/* Load the file. One that is damaged, or that a member misses, is a lost state, and no empty one.
 * A single host knows nothing without a file anyway. @return as state_load_records() */
static int load_file(struct daemon *daemon, struct state_records *file, char *error, size_t size) {
    const int result = state_load_records(daemon->state, STATE_CHECKPOINT, file, error, size);
    if (result != STATE_DAMAGED && (result != 0 || !checkpoint_file_should_exist(daemon))) {
        return result;
    }
    if (checkpoint_is_already_loaded(daemon)) {
        return result;
    }
    log_event(daemon->log, LOG_LEVEL_WARNING, "state_lost", "file",
              state_path(daemon->state, STATE_CHECKPOINT), "reason",
              result == 0 ? "it is missing" : "it is damaged", "note",
              "for one window, all that this host could have sent counts as sent, unless you state "
              "the true number with 'slotshare quota set-used'",
              NULL);
    if (!daemon->conf->clustered) {
        return STATE_DAMAGED;
    }
    if (state_store(daemon->state, STATE_CHECKPOINT, 1, 1, CHECKPOINT_OF_LOST_STATE,
                    sizeof CHECKPOINT_OF_LOST_STATE - 1, error, size) != 0) {
        return -1;
    }
    return state_load_records(daemon->state, STATE_CHECKPOINT, file, error, size);
}

int checkpoint_load(struct daemon *daemon, bool found, char *error, size_t size) {
    struct checkpoint *checkpoint = &daemon->checkpoint;
    struct state_records file;
    checkpoint->clock_offset = wall_clock_offset(control_now());
    if (!daemon->conf->clustered) {
        char id[CONTROL_BOOT_ID];
        control_boot_id(id);
        (void)snprintf(checkpoint->boot, sizeof checkpoint->boot, "boot %s ", id);
        note_config_has_no_quotas(daemon);
    }
    const int result = load_file(daemon, &file, error, size);
    const struct state_record *last = result > 0 ? &file.record[file.count - 1] : NULL;
    /* What this segment has sent says nothing about the time before it. */
    const bool nothing = result == 0 || result == STATE_DAMAGED ||
                         (last != NULL && last->digest == checkpoint_segment_id(daemon));
    if (nothing && !daemon->conf->clustered &&
        (found || (result == 0 && !had_quota_before(daemon)))) {
        checkpoint_make_workers_await_bridge(daemon, 1);
    }
    if (last == NULL) {
        return result == STATE_DAMAGED ? 0 : result;
    }
    const uint64_t age = checkpoint_age_seconds(daemon, last);
    const bool alone = !daemon->conf->clustered && age != UINT64_MAX;
    /* Without this line, workers have waited only for a window. */
    const uint64_t waited = strncmp(last->text, "boot ", 5) == 0 ? GONE_S : 0;
    if (alone) {
        checkpoint_make_workers_await_bridge(daemon, 0); /* or none is remembered */
    }
    read_records(daemon, &file, found);
    if (alone) {
        checkpoint_make_workers_await_bridge(daemon,
                                             age + SLACK_S > waited ? age + SLACK_S - waited : 1);
    }
    state_records_free(&file);
    return 0;
}

/* ---- the time for which a member was off ---- */

/* Each of the two times can differ by WALL_SAME_S from that of the majority. */
static int64_t downtime_seconds(const struct daemon *daemon) {
    const struct checkpoint *checkpoint = &daemon->checkpoint;
    const uint64_t now = control_now(); /* loaded_at can be before the boot */
    return wall_time(daemon->changes.clock_offset, now) -
           (int64_t)((now - checkpoint->loaded_at) / 1000) - 1 - checkpoint->loaded_time -
           INT64_C(2) * WALL_SAME_S;
}

static int age_usage_by_downtime(const struct control_rate *rate, void *arg) {
    struct daemon *daemon = arg;
    control_rate_age_usage(daemon->control, rate, daemon->checkpoint.loaded_at,
                           1000 * (uint64_t)downtime_seconds(daemon));
    return 0;
}

/* Earlier crashes and a lost state have aged, too. The time of a crash that has caused this boot is
 * unknown. */
static void age_assumed_usage(struct daemon *daemon) {
    struct control_assumed *assumed = &daemon->checkpoint.assumed;
    const int64_t ms = 1000 * downtime_seconds(daemon);
    const int64_t booted = (int64_t)control_creation_time(daemon->control);
    for (uint32_t i = 0; i < assumed->crashes; i++) {
        assumed->crash[i].since -= assumed->crash[i].since != booted ? ms : 0;
    }
    if (assumed->base_shares_since < (int64_t)daemon->checkpoint.loaded_at) {
        assumed->base_shares_since -= ms;
    }
    control_set_assumed_usage(daemon->control, assumed);
}

/* Rule 58. After a crash, the bridge may have run for long after its last checkpoint. */
static void report_downtime_to_core(struct daemon *daemon) {
    const uint64_t window =
        conf_padded_window_ms(conf_longest_rate_windows(daemon->configs.committed.conf).longest);
    if (daemon->checkpoint.loaded_final &&
        1000 * (uint64_t)downtime_seconds(daemon) > window + daemon_member_expiry_ms(daemon)) {
        core_report_long_downtime(daemon->core);
    }
}

void checkpoint_age_by_downtime(struct daemon *daemon) {
    struct checkpoint *checkpoint = &daemon->checkpoint;
    if (checkpoint->loaded_time != 0 && checkpoint->age_by == 0 && daemon_in_session(daemon)) {
        checkpoint->age_by = daemon->now + AGREE_MS;
    }
    if (checkpoint->loaded_time == 0 || daemon->changes.clock_offset == 0) {
        return;
    }
    if (!checkpoint->has_time) { /* or the next bridge would age the usage again */
        checkpoint->dirty = true;
        return;
    }
    if (downtime_seconds(daemon) > 0) {
        /* After a restart, nobody knows which faults and messages came before the downtime. */
        if (checkpoint->aging == 0 && !checkpoint->loaded_unaged) {
            age_assumed_usage(daemon);
            report_downtime_to_core(daemon);
        }
        checkpoint->aging = control_visit_quota_batch(daemon->control, checkpoint->aging, AGING,
                                                      false, age_usage_by_downtime, daemon);
        if (checkpoint->aging != UINT32_MAX) {
            return;
        }
        checkpoint->stale = true;
    }
    checkpoint->loaded_time = 0;
}
