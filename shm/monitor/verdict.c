/* SPDX-License-Identifier: MIT */
/*
 * Turn the library's refusal into a verdict (verdict.h). Two refusals can pass within a moment:
 * that this host must ask for a share, and that the bridge must store the usage. All others last.
 */
#include "shm/monitor/verdict.h"

#include "base/macros.h"
#include "conf/conf.h"
#include "shm/monitor/bridge_reply.h"
#include "shm/monitor/status_file.h"

/* A limit, and all that is known of it. */
struct limit_case {
    const struct slotshare_limit *limit;
    struct slotshare_detail detail;
    const struct limit_evidence *evidence;
};

static enum usage_coverage coverage_of(const json_t *breakdown) {
    if (field_equals(breakdown, "coverage", usage_coverage_name(USAGE_COMPLETE))) {
        return USAGE_COMPLETE;
    }
    if (field_equals(breakdown, "coverage", usage_coverage_name(USAGE_BOUNDED))) {
        return USAGE_BOUNDED;
    }
    return USAGE_PARTIAL;
}

/* A member that is down reports no usage, so what it holds looks free. */
static bool member_may_hold_rest(const json_t *status) {
    size_t i;
    const json_t *entry;

    json_array_foreach(json_object_get(status, "trouble"), i, entry) {
        if (field_equals(entry, "kind", "down") &&
            !status_file_has_witness(status, field_text(entry, "node"))) {
            return true;
        }
    }
    return false;
}

/* A quota's usage changes slowly, so its breakdown shows what the coordinator can hand out. */
static enum limit_state judge_share_of_quota(const struct limit_case *of) {
    const struct slotshare_limit *limit = of->limit;
    const struct limit_evidence *evidence = of->evidence;
    const json_t *breakdown = evidence->breakdown;
    if (breakdown == NULL) {
        const bool is_withheld =
            evidence->mail_waits || member_may_hold_rest(evidence->status) ||
            status_file_find_problem(evidence->status, "quota-set-aside", NULL) != NULL;
        return is_withheld ? LIMIT_HELD_HERE : LIMIT_UNKNOWN;
    }

    const bool counts_each = of->detail.unit == SLOTSHARE_UNIT_RECIPIENTS;
    const int64_t needed = counts_each ? evidence->recipients : 1;
    const int64_t left =
        limit->limit - limit->cluster_in_use - field_number(breakdown, "set_aside");
    if (left < needed || field_is_true(breakdown, "lacks_coordinator")) {
        return LIMIT_HELD_HERE;
    }
    return coverage_of(breakdown) == USAGE_PARTIAL ? LIMIT_UNKNOWN : LIMIT_HAS_ROOM;
}

/* Only the status file shows a member that is down, or a bridge that cannot store. */
static enum limit_state room_unless_status_is_missing(const struct limit_evidence *evidence) {
    return evidence->status != NULL ? LIMIT_HAS_ROOM : LIMIT_UNKNOWN;
}

/* A slot or a short rate is soon used again, so the cluster's sum can look low although hosts
 * compete for it. Only waiting mail shows that. */
static enum limit_state judge_share(const struct limit_case *of) {
    const struct slotshare_limit *limit = of->limit;
    const struct limit_evidence *evidence = of->evidence;

    if (limit->seconds > CONF_SECONDS_STORED) {
        return judge_share_of_quota(of);
    }
    if (limit->waiting > 0 || evidence->mail_waits || member_may_hold_rest(evidence->status)) {
        return LIMIT_HELD_HERE;
    }
    return room_unless_status_is_missing(evidence);
}

/* The state speaks for the cluster, so a drained host also calls a limit closed or full. */
static enum limit_state state_of(const struct limit_case *of, enum slotshare_refusal refusal) {
    const struct slotshare_limit *limit = of->limit;
    const struct limit_evidence *evidence = of->evidence;

    if (refusal == SLOTSHARE_REFUSAL_NONE) {
        return LIMIT_HAS_ROOM;
    }
    if (refusal == SLOTSHARE_REFUSAL_PACE) {
        return LIMIT_HELD_HERE;
    }
    if (limit->limit == 0) {
        return of->detail.cause == SLOTSHARE_CAUSE_HOURS ? LIMIT_CLOSED : LIMIT_STOPPED;
    }
    if (limit->limit > 0 && limit->cluster_in_use >= limit->limit) {
        return LIMIT_FULL;
    }

    if (refusal == SLOTSHARE_REFUSAL_SHARE && evidence->bridge_answers) {
        return judge_share(of);
    }
    if (refusal == SLOTSHARE_REFUSAL_NOT_STORED && evidence->bridge_answers &&
        status_file_find_problem(evidence->status, "state", "quotas") == NULL) {
        return room_unless_status_is_missing(evidence);
    }
    return LIMIT_HELD_HERE;
}

struct limit_verdict limit_judge(slotshare *handle, struct slotshare_explanation *why,
                                 uint32_t index, const struct limit_evidence *evidence) {
    struct slotshare_limit *limit = &why->counter[index];
    struct limit_verdict verdict = {.coverage = USAGE_COMPLETE};
    struct limit_case of = {.limit = limit, .evidence = evidence};

    (void)slotshare_explain_detail(handle, limit->counter, NULL, &of.detail, sizeof of.detail);
    const bool is_shared = why->clustered && (of.detail.flags & SLOTSHARE_DETAIL_PER_NODE) == 0;

    /* The segment knows nothing of a counter that only other hosts have used. */
    if (is_shared && limit->seconds != 0) {
        verdict.coverage = coverage_of(evidence->breakdown);
        if (evidence->breakdown != NULL) {
            limit->cluster_in_use = (int)MIN(quota_used(evidence->breakdown), INT32_MAX);
        }
    }

    verdict.refusal = slotshare_explain_refusal(handle, why, index, evidence->recipients);
    verdict.state = state_of(&of, verdict.refusal);
    return verdict;
}
