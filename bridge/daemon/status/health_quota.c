/* SPDX-License-Identifier: MIT */
/* Say what of a quota cannot be used although it was not sent, why, and until when: parts that are
 * set aside, and usage that is only assumed. */
#include <linux/magic.h>
#include <sys/vfs.h>
#include <time.h>

#include "base/macros.h"
#include "bridge/daemon/status/health_quota.h"
#include "conf/cluster/windows.h"

enum { SETTLE_MS = 60000 }; /* a part that is set aside for less is not worth a warning */

static const char state_the_usage[] =
    "if you know how much of a quota is used, state it: slotshare quota set-used COUNTER NUMBER";
static const char state_or_drop_the_usage[] =
    "to free all senders of a limit, run 'slotshare quota set-used limit:NAME 0' on that host; "
    "if you know how much of a quota is used, state it: slotshare quota set-used COUNTER NUMBER";

int64_t daemon_quota_expiry_time(uint64_t left_ms) {
    const int64_t end = (int64_t)time(NULL) + (int64_t)(left_ms / 1000);

    return end / 60 * 60 + 60;
}

static struct short_text format_time_after_ms(uint64_t ms) {
    return text_utc_time(daemon_quota_expiry_time(ms));
}

/* All members know these parts, so the entries are of the cluster. */
static void add_quarantined_quota_problems(const struct daemon *daemon, struct problem_list *out) {
    const struct conf *committed = daemon->configs.committed.conf;
    const uint64_t window = conf_padded_window_ms(conf_longest_rate_windows(committed).longest);
    struct core_notes notes;
    char cost[PROBLEM_PART_MAX];

    core_notes(daemon->core, daemon->now, &notes);
    for (uint32_t i = 0; i < notes.quarantined && i < committed->quarantined_count; i++) {
        const struct core_quarantine_age *ages = &notes.quarantine_age[i];
        const bool unbounded = ages->uncounted < window && ages->bound == 0;
        const struct problem_facts facts = {.kind = "quota-set-aside",
                                            .advice = state_the_usage,
                                            .level = PROBLEM_WARNING,
                                            .node = "",
                                            .about = committed->quarantined[i],
                                            .cost = cost};

        const bool has_just_begun = ages->changed < 2 * (uint64_t)daemon->timers.session;
        const bool ends_soon = ages->changed + SETTLE_MS >= window;
        if (has_just_begun || ends_soon) {
            continue;
        }
        if (ages->uncounted < window) {
            (void)snprintf(
                cost, sizeof cost,
                "it has not handed over what it had sent, so that is unknown until %s%s; "
                "a limit with a shorter window is free earlier",
                format_time_after_ms(window - ages->uncounted).text,
                unbounded ? ", and can be all of each quota" : "");
        } else if (ages->changed > SETTLE_MS + conf_padded_window_ms(CONF_SECONDS_STORED) &&
                   daemon->quota_report.omits == CORE_OMITS_ANY) {
            (void)snprintf(cost, sizeof cost,
                           "%s cannot report all that it has sent, so that lasts until %s at most",
                           daemon->conf->node, format_time_after_ms(window - ages->changed).text);
        } else {
            continue;
        }
        problem_add(out, &facts, "the part of %s in each quota is set aside",
                    committed->quarantined[i]);
    }
}

/* Add that usage of this cause is only assumed, with one counter as an example.
 * @param end  if counters that are not in use yet will get such usage, too: until when; otherwise 0
 */
static void add_assumed_usage_problem(struct daemon *daemon, enum control_cause cause, int64_t end,
                                      struct problem_list *out) {
    static const struct {
        const char *about, *what, *each;
    } texts[] = {[CONTROL_CAUSE_BOOT] = {"crash", "it has crashed, so quotas are a little lower",
                                         "up to 2% of each quota"},
                 [CONTROL_CAUSE_STATE] = {"state", "its state was lost",
                                          "all that it could have sent under each quota"},
                 [CONTROL_CAUSE_INHERITED] = {"inherited",
                                              "it has taken over the quotas of another node",
                                              "what that node may have sent"}};
    const bool is_lost_state = cause == CONTROL_CAUSE_STATE;
    struct control_counter longest = {.in_use = 0};
    char example[SLOTSHARE_COUNTER_MAX + 64] = "";
    char cost[PROBLEM_PART_MAX + sizeof example];
    const struct problem_facts facts = {
        .kind = "quota-assumed",
        .about = texts[cause].about,
        .level = is_lost_state ? PROBLEM_WARNING : PROBLEM_NOTE,
        .cost = cost,
        .advice = cause == CONTROL_CAUSE_INHERITED ? state_the_usage : state_or_drop_the_usage};

    uint64_t left_ms = daemon_ms_until(daemon, end > 0 ? (uint64_t)end : 0);
    if (control_find_longest_assumed_usage(daemon->control, cause, &longest)) {
        (void)snprintf(example, sizeof example, ", such as %d of the %d that it counts of %s",
                       longest.assumed.count, longest.in_use, longest.name);
        left_ms = MAX(longest.assumed.left_ms, left_ms);
    }
    if (left_ms > 0) {
        (void)snprintf(cost, sizeof cost, "until %s at most, %s is assumed to be sent%s",
                       format_time_after_ms(left_ms).text, texts[cause].each, example);
        problem_add(out, &facts, "%s", texts[cause].what);
    }
}

static void add_assumed_usage_problems(struct daemon *daemon, int64_t window,
                                       struct problem_list *out) {
    const struct control_assumed *assumed = &daemon->checkpoint.assumed;
    const int64_t up_to = conf_padded_window_ms(assumed->base_shares_up_to);
    int64_t lost_end = 0;

    if (assumed->base_shares &&
        !stated_usage_covers_all_quotas(daemon, assumed->base_shares_since, false)) {
        const int64_t duration = up_to != 0 ? MIN(up_to, window) : window;
        lost_end = assumed->base_shares_since + duration;
    }

    add_assumed_usage_problem(daemon, CONTROL_CAUSE_STATE, lost_end, out);

    /* The list has the newest crash first, so that one is seen last, and decides. */
    int64_t crash_end = 0;
    for (uint32_t i = assumed->crashes; i-- > 0;) {
        const struct control_crash *crash = &assumed->crash[i];
        if (crash->kind != CONTROL_CRASH_INHERITED &&
            !stated_usage_covers_all_quotas(daemon, crash->since, false)) {
            crash_end = crash->since + window;
        }
    }

    add_assumed_usage_problem(daemon, CONTROL_CAUSE_BOOT, crash_end, out);

    add_assumed_usage_problem(daemon, CONTROL_CAUSE_INHERITED, 0, out);
}

static bool holds_shares_of_quotas(const struct conf *conf) {
    if (!conf_has_quota(conf) || conf->self == CONF_SELF_NONE) {
        return false;
    }
    return conf_member_holds_shares(&conf->member[conf->self]);
}

/* Rules 38 and 42: after a boot, only a coordinator knows how much of the reserve was lent. */
static void add_quota_unknown_after_boot_problem(const struct daemon *daemon,
                                                 struct problem_list *out) {
    const struct conf *committed = daemon->configs.committed.conf;
    const uint64_t created = control_creation_time(daemon->control);
    const uint64_t end = created + core_reserve_recovery_ms(&daemon->timers) +
                         conf_padded_window_ms(conf_longest_rate_windows(committed).longest);
    char cost[PROBLEM_PART_MAX];
    const struct problem_facts facts = {
        .kind = "quota-set-aside",
        .about = "boot",
        .level = PROBLEM_WARNING,
        .cost = cost,
        .advice = "start the other members; or remove them with --dead, and then state how much is "
                  "used: slotshare quota set-used COUNTER NUMBER"};

    const bool has_had_session = daemon->persistent.session_end != 0;
    if (has_had_session || !holds_shares_of_quotas(committed)) {
        return;
    }
    if (daemon->now < created + 2 * (uint64_t)daemon->timers.session || daemon->now >= end) {
        return;
    }

    (void)snprintf(cost, sizeof cost,
                   "it has had no session since its boot, and may have lent them before, so it "
                   "sends nothing under quotas until %s at most",
                   format_time_after_ms(end - daemon->now).text);
    problem_add(out, &facts, "its reserves of quotas are set aside");
}

static void add_volatile_state_problem(struct daemon *daemon, struct problem_list *out) {
    const struct problem_facts facts = {
        .kind = "state-in-memory",
        .cost = "after a boot, this host does not know what it has sent under its quotas",
        .advice = "stop the bridge, move that directory to a disk, name it in state of [node] and "
                  "in ReadWritePaths of the bridge's unit, and start the bridge"};
    struct statfs file_system;

    if (statfs(daemon->conf->state, &file_system) != 0) {
        return;
    }
    if (file_system.f_type != TMPFS_MAGIC && (uint32_t)file_system.f_type != RAMFS_MAGIC) {
        return;
    }

    problem_add(out, &facts, "its state is on a file system that a boot empties");
    if (!daemon->checkpoint.warned) {
        daemon->checkpoint.warned = true;
        log_event(daemon->log, LOG_LEVEL_WARNING, "state_in_memory", "state", daemon->conf->state,
                  "reason", facts.cost, "note", facts.advice, NULL);
    }
}

void daemon_health_add_quota_problems(struct daemon *daemon, struct problem_list *out) {
    const struct checkpoint *checkpoint = &daemon->checkpoint;

    if (!daemon->serving || checkpoint->window == 0) {
        return;
    }

    const struct ruleset rules = control_rules(daemon->control);
    if (checkpoint->failed_since != 0) {
        const struct problem_facts facts = {.kind = "state",
                                            .about = "quotas",
                                            .level = PROBLEM_CRITICAL,
                                            .since = daemon_wall_time(checkpoint->failed_since),
                                            .cost = checkpoint->error};
        problem_add(out, &facts,
                    "mail under quotas is held back, because their usage cannot be stored");
    }

    add_volatile_state_problem(daemon, out);
    add_assumed_usage_problems(daemon, conf_padded_window_ms(ruleset_longest_window(&rules)), out);
    if (daemon->conf->clustered) {
        add_quota_unknown_after_boot_problem(daemon, out);
    }
    if (daemon->conf->clustered && !stated_usage_covers_all_quotas(daemon, INT64_MIN, true)) {
        add_quarantined_quota_problems(daemon, out);
    }
}
