/* SPDX-License-Identifier: MIT */
/*
 * slotshare explain: choose what helps against the decisive limit. limit_command.h makes the
 * commands. The first case that applies is chosen:
 *
 *   - this host is drained: `slotshare resume`
 *   - the cause lies in the bridge or the cluster: `slotshare status`
 *   - an override keeps the limit low: `slotshare override clear`
 *   - a quota is only assumed to be used up: the command that enters its real usage
 *   - otherwise: `slotshare override set`, if a higher limit can help
 *
 * In the text, "\n" begins a clause and "\t" precedes a command (explain.h).
 */
#include "tools/slotshare/explain/advice.h"

#include "conf/base/sender.h"
#include "shm/monitor/mail/table.h"
#include "shm/monitor/suggested_command.h"
#include "tools/slotshare/explain/overrides.h"
#include "tools/slotshare/explain/refusals.h"
#include "tools/slotshare/status/quota_breakdown.h"

struct limit_subject explain_subject_of(const struct findings *facts,
                                        const struct slotshare_limit *limit) {
    return (struct limit_subject){.counter = limit->counter,
                                  .detail = explain_details_of_limit(facts, limit),
                                  .name = facts->client->name,
                                  .directory = facts->client->directory};
}

void explain_write_segment_options(FILE *line, const struct findings *facts) {
    suggested_command_write_segment(line, facts->client->name, facts->client->directory);
}

/* Return whether a member that is down or has left may have used the rest of a quota. It may then
 * have used the rest of a higher one, too. */
static bool rest_of_quota_is_set_aside(const json_t *quota) {
    size_t i;
    const json_t *reason;
    json_array_foreach(json_object_get(quota, "reasons"), i, reason) {
        if (field_equals(reason, "cause", "down") ||
            field_equals(reason, "cause", "left-unbounded")) {
            return field_is_true(quota, "stored");
        }
    }
    return false;
}

/* Return whether mail has waited for a while, and the open connections deliver none. More
 * connections to a receiver that hangs would hang, too. */
static bool connections_deliver_nothing(const struct findings *facts,
                                        const struct slotshare_limit *limit) {
    enum { LONG_WAIT_MS = 20000 };
    const json_t *row = mail_table_find_row(facts->snapshot.mail, limit->counter);

    const bool has_connections = !explain_is_rate_limit(limit) && limit->in_use > 0;
    return has_connections && field_number(row, "oldest_ms") >= LONG_WAIT_MS &&
           field_number(row, "sent_per_minute") == 0;
}

static void write_command_to_see_status(FILE *line, const struct findings *facts) {
    fputs("\nwhy:\tslotshare status", line);
    explain_write_segment_options(line, facts);
}

static void write_command_to_raise(FILE *line, const struct findings *facts,
                                   const struct slotshare_limit *limit) {
    const struct limit_subject subject = explain_subject_of(facts, limit);
    const enum limit_reach reach = limit_command_reach(&subject, LIMIT_RAISE);
    const bool is_of_sender = counter_is_of_sender(limit->counter);
    struct name_parts name;

    if (reach == LIMIT_REACH_NONE) {
        fprintf(line, "\nset at %s", limit->source);
        return;
    }
    if (rest_of_quota_is_set_aside(explain_quota_breakdown_of(facts, limit))) {
        write_command_to_see_status(line, facts);
        return;
    }

    fputs("\nallow more:\t", line);
    (void)limit_command_write_set(line, &subject, LIMIT_RAISE, LIMIT_COMMAND_NUMBER,
                                  EXPLAIN_OVERRIDE_TIME);
    if ((subject.detail->flags & SLOTSHARE_DETAIL_BY_SENDER) != 0 &&
        (reach == LIMIT_REACH_SECTION || !is_of_sender)) {
        fputs("\nthat applies to all senders under this limit", line);
    } else if (reach == LIMIT_REACH_SECTION) {
        fprintf(line, "\nthat applies to all mail under %s", limit->section);
    }

    if (is_of_sender && name_split_counter(limit->counter, &name)) {
        fputs("\nto stop this sender:\t", line);
        const struct identity from = identity_split(name.connection.binding);
        limit_command_write_pause(line, PAUSE_FROM, suggested_command_name_sender(from.sender).text,
                                  subject.name, subject.directory);
    }
}

static void write_command_to_end(FILE *line, const struct findings *facts,
                                 const struct slotshare_limit *limit, const json_t *override) {
    struct limit_subject subject = explain_subject_of(facts, limit);
    struct slotshare_detail detail = *subject.detail;

    /* The segment does not show an override that changes nothing, nor the section that one will
     * create when the cluster has committed it. */
    if (override != NULL) {
        const bool is_of_counter = json_object_get(override, "counter") != NULL ||
                                   override_creates_new_section(override, limit);
        detail.cause = SLOTSHARE_CAUSE_OVERRIDE;
        detail.flags = is_of_counter ? SLOTSHARE_DETAIL_OF_COUNTER : 0;
        subject.detail = &detail;
    }
    fputs("\nend that:\t", line);
    (void)limit_command_write_end(line, &subject, explain_refusal_of(facts, limit));
}

void explain_write_remedy(FILE *line, const struct findings *facts) {
    const struct slotshare_limit *limit = explain_decisive_limit(facts);
    const enum slotshare_refusal refusal = explain_refusal_of(facts, limit);
    const json_t *quota = explain_quota_breakdown_of(facts, limit);
    const json_t *override = explain_find_override_of_limit(facts, limit);

    if (refusal == SLOTSHARE_REFUSAL_DRAINED) {
        write_command_to_end(line, facts, limit, /* override = */ NULL);
        return;
    }
    if (refusal == SLOTSHARE_REFUSAL_HOURS || refusal == SLOTSHARE_REFUSAL_TABLE_FULL) {
        return;
    }
    quota_write_command_suggestion(line, quota, '\t');

    /* The override of one counter, and a limit of one host, need no agreement of all members. */
    const bool needs_commit =
        json_object_get(override, "counter") == NULL && !limit_is_per_node(limit);
    const struct problem *files_differ =
        problem_list_find(&facts->problems, "files-differ", NULL, NULL);
    const bool is_cut_off = facts->why.clustered && !facts->why.session;
    const bool lacks_bridge =
        refusal == SLOTSHARE_REFUSAL_NOT_STORED ||
        (refusal == SLOTSHARE_REFUSAL_SHARE && !explain_knows_usage(facts, limit));

    if (is_cut_off || lacks_bridge || !override_is_in_force(override, limit)) {
        write_command_to_see_status(line, facts);
    } else if (files_differ != NULL && needs_commit) {
        fprintf(line, "\nno limit can rise while %s:\tslotshare status", files_differ->what);
        explain_write_segment_options(line, facts);
    } else if (override != NULL &&
               !limit_is_lower(limit_without_override(facts, limit, override), limit->limit)) {
        write_command_to_end(line, facts, limit, override);
    } else if (refusal == SLOTSHARE_REFUSAL_AFTER_START) {
        if (!facts->why.clustered && limit->seconds > CONF_SECONDS_STORED) {
            fputs("\nif you know how much is used:\t", line);
            quota_write_set_used_command(line, facts->client, limit->counter);
        }
    } else if (connections_deliver_nothing(facts, limit)) {
        fputs("\nthese connections deliver no mail: check the receiver in the mail log", line);
    } else {
        write_command_to_raise(line, facts, limit);
    }
}
