/* SPDX-License-Identifier: MIT */
/*
 * The health checks for quotas, which are rate limits with long windows. They report what of a
 * quota cannot be used although it was not sent, why, and until when. There are two causes:
 *
 * - Usage is assumed. After a crash or a lost state, or when it takes over from another node, this
 *   node does not know exactly what was sent, so it counts an upper bound.
 * - A part is set aside. When the members change, the part of a node is quarantined, because mail
 *   that was sent with it may still count. After a boot, the same goes for this node's reserve.
 *
 * Both end at the latest when that mail has left the window. An operator who knows the real usage
 * can state it with `slotshare quota set-used`. Times are on the clock of daemon->now, in ms.
 */
#include <linux/magic.h>
#include <sys/vfs.h>
#include <time.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "bridge/daemon/base/members.h"
#include "bridge/daemon/status/health_quota.h"
#include "conf/cluster/windows.h"

enum {
    SETTLE_MS = 60000,       /* a part that is set aside for less is not worth a warning */
    EXAMPLE_WORDS_SIZE = 64, /* for the words and numbers around the name of a counter */
};

static const char state_the_usage[] =
    "if you know how much of a quota is used, state it: slotshare quota set-used COUNTER NUMBER";
static const char state_or_drop_the_usage[] =
    "to drop that for all senders of a limit, run 'slotshare quota set-used limit:NAME 0' on that "
    "host; if you know how much of a quota is used, state it: slotshare quota set-used COUNTER "
    "NUMBER";
/* What is set aside can be stated only for one counter at a time. */
static const char state_the_usage_or_suspend[] =
    "to free all senders of a limit, give it 'enforce = no' until then; "
    "if you know how much of a quota is used, state it: slotshare quota set-used COUNTER NUMBER";

/* Without a coordinator that has a majority, `quota set-used` lets no more mail go, so it is not
 * advised. */
static const char *advice_if_coordinated(const struct daemon *daemon, const char *advice) {
    if (!daemon->conf->clustered) {
        return advice;
    }

    const bool lacks_coordinator =
        daemon_coordinator(daemon) == 0 || core_has_minority_leader(daemon->core, daemon->now);
    return lacks_coordinator ? NULL : advice;
}

int64_t daemon_quota_expiry_time(uint64_t left_ms) {
    const int64_t end = (int64_t)time(NULL) + (int64_t)(left_ms / 1000);

    return end / MINUTE_S * MINUTE_S + MINUTE_S;
}

static struct short_text format_time_after_ms(uint64_t ms) {
    return text_utc_time(daemon_quota_expiry_time(ms));
}

/* Return whether a quarantine has outlasted the short windows, and this node's report of its usage
 * can omit any counter. */
static bool own_report_prolongs_quarantine(const struct daemon *daemon,
                                           const struct core_quarantine_age *ages) {
    return ages->changed > SETTLE_MS + conf_padded_window_ms(CONF_SECONDS_STORED) &&
           daemon->quota_report.omits == CORE_OMITS_ANY;
}

/* Add a problem for each quarantined part whose usage will stay unknown for a while. All members
 * know these parts, so the entries are of the cluster, and not of this node. */
static void add_quarantined_quota_problems(const struct daemon *daemon, struct problem_list *out) {
    const struct conf *committed = daemon->configs.committed.conf;
    const uint64_t window_ms = conf_padded_window_ms(conf_longest_rate_windows(committed).longest);
    struct core_notes notes;
    char cost[PROBLEM_PART_MAX];

    core_notes(daemon->core, daemon->now, &notes);
    for (uint32_t i = 0; i < notes.quarantined && i < committed->quarantined_count; i++) {
        /* `changed` is the time since the part changed hands, and `uncounted` the time since its
         * node could send mail that no member counts. `bound` limits that mail; 0: it is unknown.
         */
        const struct core_quarantine_age *ages = &notes.quarantine_age[i];
        const bool is_unbounded = ages->uncounted < window_ms && ages->bound == 0;
        const struct problem_facts facts = {
            .kind = "quota-set-aside",
            .advice = advice_if_coordinated(daemon, state_the_usage_or_suspend),
            .level = PROBLEM_WARNING,
            .node = "",
            .about = committed->quarantined[i],
            .cost = cost};

        const bool has_just_begun = ages->changed < 2 * (uint64_t)daemon->timers.session;
        const bool ends_soon = ages->changed + SETTLE_MS >= window_ms;
        if (has_just_begun || ends_soon) {
            continue;
        }

        if (ages->uncounted < window_ms) {
            (void)snprintf(
                cost, sizeof cost,
                "it has not handed over what it had sent, so that is unknown until %s%s; "
                "a limit with a shorter window is free earlier",
                format_time_after_ms(window_ms - ages->uncounted).text,
                is_unbounded ? ", and can be all of each quota" : "");
        } else if (own_report_prolongs_quarantine(daemon, ages)) {
            (void)snprintf(cost, sizeof cost,
                           "%s cannot report all that it has sent, so that lasts until %s at most",
                           daemon->conf->node,
                           format_time_after_ms(window_ms - ages->changed).text);
        } else {
            continue;
        }
        problem_add(out, &facts, "the part of %s in each quota is set aside",
                    committed->quarantined[i]);
    }
}

/* Add a problem if usage is assumed for this cause, with one counter as an example.
 * @param end  until when counters that are not in use yet will get such usage, too; 0: they will
 * not */
static void add_assumed_usage_problem(struct daemon *daemon, enum control_cause cause, int64_t end,
                                      struct problem_list *out) {
    static const struct {
        const char *about, *description;
        const char *amount; /* NULL: it is so small that a short note without advice will do */
    } texts[] = {
        [CONTROL_CAUSE_BOOT] = {.about = "crash",
                                .description = "quotas are a little lower after a crash"},
        [CONTROL_CAUSE_STATE] = {.about = "state",
                                 .description = "its state was lost",
                                 .amount = "all that it could have sent under each quota"},
        [CONTROL_CAUSE_INHERITED] = {.about = "inherited",
                                     .description = "it has taken over the quotas of another node",
                                     .amount = "what that node may have sent"},
    };
    const bool is_lost_state = cause == CONTROL_CAUSE_STATE;
    const char *advice =
        cause == CONTROL_CAUSE_INHERITED ? state_the_usage : state_or_drop_the_usage;
    struct control_counter longest = {.in_use = 0};
    char example[SLOTSHARE_COUNTER_MAX + EXAMPLE_WORDS_SIZE] = "";
    char cost[PROBLEM_PART_MAX + sizeof example];
    struct problem_facts facts = {.kind = "quota-assumed",
                                  .about = texts[cause].about,
                                  .level = is_lost_state ? PROBLEM_WARNING : PROBLEM_NOTE,
                                  .cost = cost,
                                  .advice = advice_if_coordinated(daemon, advice)};

    uint64_t left_ms = daemon_ms_until(daemon, end > 0 ? (uint64_t)end : 0);
    if (control_find_longest_assumed_usage(daemon->control, cause, &longest)) {
        (void)snprintf(example, sizeof example, ", such as %d of the %d that it counts of %s",
                       longest.assumed.count, longest.in_use,
                       control_as_written(daemon->control, longest.name).text);
        left_ms = MAX(longest.assumed.left_ms, left_ms);
    }
    if (left_ms == 0) {
        return;
    }

    const struct short_text until = format_time_after_ms(left_ms);
    if (texts[cause].amount != NULL) {
        (void)snprintf(cost, sizeof cost, "until %s at most, %s is assumed to be sent%s",
                       until.text, texts[cause].amount, example);
    } else {
        (void)snprintf(cost, sizeof cost, "until %s at most", until.text);
        facts.advice = NULL;
    }
    problem_add(out, &facts, "%s", texts[cause].description);
}

/* Return whether an operator has stated the usage of every quota after this time. */
static bool is_stated_since(const struct daemon *daemon, int64_t since) {
    return stated_usage_covers_all_quotas(daemon, since, /* released = */ false);
}

/* Return until when the base share counts as used, because the state was lost; 0: it does not. */
static int64_t end_of_usage_assumed_for_lost_state(const struct daemon *daemon, int64_t window_ms) {
    const struct control_assumed *assumed = &daemon->checkpoint.assumed;
    const int64_t up_to_ms = conf_padded_window_ms(assumed->base_shares_up_to); /* 0: any window */

    if (!assumed->base_shares || is_stated_since(daemon, assumed->base_shares_since)) {
        return 0;
    }

    const int64_t duration_ms = up_to_ms != 0 ? MIN(up_to_ms, window_ms) : window_ms;
    return assumed->base_shares_since + duration_ms;
}

/* Return until when usage is assumed because of a crash of this host; 0: none is. */
static int64_t end_of_usage_assumed_for_crash(const struct daemon *daemon, int64_t window_ms) {
    const struct control_assumed *assumed = &daemon->checkpoint.assumed;
    int64_t end = 0;

    /* The list has the newest crash first. Go backwards, so that the newest one decides. */
    uint32_t i = assumed->crashes;
    while (i > 0) {
        i--;
        const struct control_crash *crash = &assumed->crash[i];
        if (crash->kind != CONTROL_CRASH_INHERITED && !is_stated_since(daemon, crash->since)) {
            end = crash->since + window_ms;
        }
    }
    return end;
}

/* Add a problem for each cause of assumed usage.
 * @param window_ms  the longest window of all rate limits */
static void add_assumed_usage_problems(struct daemon *daemon, int64_t window_ms,
                                       struct problem_list *out) {
    const int64_t lost_state_end = end_of_usage_assumed_for_lost_state(daemon, window_ms);
    add_assumed_usage_problem(daemon, CONTROL_CAUSE_STATE, lost_state_end, out);

    const int64_t crash_end = end_of_usage_assumed_for_crash(daemon, window_ms);
    add_assumed_usage_problem(daemon, CONTROL_CAUSE_BOOT, crash_end, out);

    add_assumed_usage_problem(daemon, CONTROL_CAUSE_INHERITED, /* end = */ 0, out);
}

static bool holds_shares_of_quotas(const struct conf *conf) {
    if (!conf_has_quota(conf) || conf->self == CONF_SELF_NONE) {
        return false;
    }
    return conf_member_holds_shares(&conf->member[conf->self]);
}

/* Rules 38 and 42: after a boot, only a coordinator knows how much of the reserve was lent, and it
 * can tell only when it knows the usage of all members. Until then, the mail needs its grants. */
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

    const uint64_t session_end = daemon->persistent.session_end; /* 0: it has had none */
    const bool knows_its_loans = session_end != 0 && daemon->persistent.starts_known != 0;
    if (knows_its_loans || !holds_shares_of_quotas(committed)) {
        return;
    }

    const uint64_t alone_since = MAX(created, session_end);
    if (daemon->now < alone_since + 2 * (uint64_t)daemon->timers.session || daemon->now >= end) {
        return;
    }

    (void)snprintf(cost, sizeof cost,
                   "it may have lent them before its boot, and has no session, so mail under "
                   "quotas waits until %s at most",
                   format_time_after_ms(end - daemon->now).text);
    problem_add(out, &facts, "its reserves of quotas are set aside");
}

/* Add a problem, and log it once, if the state directory is on tmpfs or ramfs. */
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
        return; /* there are no limits yet, or none whose usage is stored */
    }

    const struct ruleset rules = control_rules(daemon->control);
    if (checkpoint->failed_since != 0) {
        const struct problem_facts facts = {.kind = "state",
                                            .about = "quotas",
                                            .level = PROBLEM_CRITICAL,
                                            .since = daemon_wall_time(checkpoint->failed_since),
                                            .cost = checkpoint->error};
        problem_add(out, &facts, "mail under quotas waits, because their usage cannot be stored");
    }

    add_volatile_state_problem(daemon, out);
    add_assumed_usage_problems(daemon, conf_padded_window_ms(ruleset_longest_window(&rules)), out);
    if (daemon->conf->clustered) {
        add_quota_unknown_after_boot_problem(daemon, out);
    }
    if (daemon->conf->clustered &&
        !stated_usage_covers_all_quotas(daemon, /* since = */ INT64_MIN, /* released = */ true)) {
        add_quarantined_quota_problems(daemon, out);
    }
}
