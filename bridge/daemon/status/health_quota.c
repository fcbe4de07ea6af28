/* SPDX-License-Identifier: MIT */
/* Say what of a quota cannot be used although it was not sent, why, and until when: parts that are
 * set aside, and usage that is only assumed. */
#include <linux/magic.h>
#include <sys/vfs.h>
#include <time.h>

#include "bridge/daemon/internal.h"
#include "conf/cluster/windows.h"

enum { SETTLE_MS = 60000 /* a part that is set aside for less is not worth a warning */ };

static struct short_text time_in(uint64_t ms) {
    return text_utc((int64_t)time(NULL) + (int64_t)(ms / 1000));
}

/* All members know these parts, so the entries are of the cluster. */
static void add_quarantined(const struct daemon *daemon, struct problem_list *out) {
    const struct conf *committed = daemon->configs.committed.conf;
    const uint64_t window = conf_rate_ms(conf_windows(committed).longest);
    struct core_notes notes;
    char cost[PROBLEM_PART_MAX];
    core_notes(daemon->core, daemon->now, &notes);
    for (uint32_t i = 0; i < notes.quarantined && i < committed->quarantined_count; i++) {
        const struct core_quarantine_age *ages = &notes.quarantine_age[i];
        const struct problem_facts facts = {.kind = "quota-set-aside",
                                            .level = PROBLEM_WARNING,
                                            .node = "",
                                            .about = committed->quarantined[i],
                                            .cost = cost};
        if (ages->changed < 2 * (uint64_t)daemon->timers.session ||
            ages->changed + SETTLE_MS >= window) {
            continue;
        }
        if (ages->uncounted < window) {
            (void)snprintf(cost, sizeof cost,
                           "it has not handed over what it had sent, so that is unknown until %s; "
                           "a limit with a shorter window is free earlier",
                           time_in(window - ages->uncounted).text);
        } else if (ages->changed > SETTLE_MS + conf_rate_ms(CONF_SECONDS_STORED) &&
                   daemon->hand_over.incomplete) {
            (void)snprintf(cost, sizeof cost,
                           "%s cannot report all that it has sent, so that lasts until %s at most",
                           daemon->conf->node, time_in(window - ages->changed).text);
        } else {
            continue;
        }
        problem_add(out, &facts, "the part of %s in each quota is set aside",
                    committed->quarantined[i]);
    }
}

static void add_assumed_usage(const struct daemon *daemon, uint64_t window,
                              struct problem_list *out) {
    const struct control_assumed *assumed = &daemon->checkpoint.assumed;
    const int64_t ended = (int64_t)daemon->now - (int64_t)window;
    char cost[PROBLEM_PART_MAX];
    struct problem_facts facts = {
        .kind = "quota-assumed",
        .about = "state",
        .level = PROBLEM_WARNING,
        .cost = cost,
        .advice = "keep the directory `state` on a disk that outlives the host"};
    if (checkpoint_assumes_base_shares(daemon)) {
        (void)snprintf(
            cost, sizeof cost,
            "all that it could have sent under each quota counts as sent, until %s at most",
            time_in((uint64_t)(assumed->base_shares_since - ended)).text);
        problem_add(out, &facts, "its state was lost");
    }
    if (assumed->unlisted && assumed->unlisted_since > ended) {
        facts = (struct problem_facts){.kind = "quota-assumed", .about = "crash", .cost = cost};
        (void)snprintf(cost, sizeof cost,
                       "what it had stored in advance, about 2%% of each quota, counts as sent "
                       "until %s at most",
                       time_in((uint64_t)(assumed->unlisted_since - ended)).text);
        problem_add(out, &facts, "its bridge did not stop in order before the last boot");
    }
}

static void add_volatile_state(struct daemon *daemon, struct problem_list *out) {
    const struct problem_facts facts = {
        .kind = "state-in-memory",
        .cost = "after a boot, this host does not know what it has sent under its quotas",
        .advice = "set state in [node] to a directory on a disk"};
    struct statfs system;
    if (statfs(daemon->conf->state, &system) != 0 ||
        (system.f_type != TMPFS_MAGIC && (uint32_t)system.f_type != RAMFS_MAGIC)) {
        return;
    }
    problem_add(out, &facts, "its state is on a file system that a boot empties");
    if (!daemon->checkpoint.warned) {
        daemon->checkpoint.warned = true;
        log_event(daemon->log, LOG_LEVEL_WARNING, "state_in_memory", "state", daemon->conf->state,
                  "reason", facts.cost, "note", facts.advice, NULL);
    }
}

void daemon_health_add_quotas(struct daemon *daemon, struct problem_list *out) {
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
    add_volatile_state(daemon, out);
    add_assumed_usage(daemon, conf_rate_ms(ruleset_longest_window(&rules)), out);
    if (daemon->conf->clustered) {
        add_quarantined(daemon, out);
    }
}
