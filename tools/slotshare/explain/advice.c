/* SPDX-License-Identifier: MIT */
/*
 * slotshare explain: choose the command that helps against a full limit, and write it with its
 * options. The first case that applies is chosen:
 *
 *   - this host is drained: `slotshare resume`
 *   - the cause lies in the bridge or the cluster: `slotshare status`
 *   - an override keeps the limit low: `slotshare override clear`
 *   - the limit is in use: `slotshare override set`, if a higher limit can help
 *   - a quota is only assumed to be used up: the command that enters its real usage
 *
 * A quota is a rate limit whose window is longer than CONF_SECONDS_STORED. In the text, "\n"
 * begins a clause and "\t" precedes a command (explain.h).
 */
#include "tools/slotshare/explain/advice.h"

#include "conf/base/sender.h"
#include "shm/monitor/mail/table.h"
#include "shm/monitor/suggested_command.h"
#include "tools/slotshare/explain/overrides.h"
#include "tools/slotshare/quota_breakdown.h"

void explain_write_segment_options(FILE *line, const struct findings *facts) {
    suggested_command_write_segment(line, facts->client->name, facts->client->directory);
}

/* Write the options of slotshare override that name a limit.
 * @param names_counter  name only the limit's counter, and not its whole section */
static void write_override_options(FILE *line, const struct findings *facts,
                                   const struct slotshare_limit *limit, bool names_counter) {
    struct name_parts name;
    const struct slotshare_detail *detail = explain_details_of_limit(facts, limit);
    struct slotshare_section section = {.binding = detail->section.binding,
                                        .domain = detail->section.domain,
                                        .host = detail->section.host,
                                        .limit = detail->section.limit};

    if (names_counter && name_split_counter(limit->counter, &name)) {
        section = (struct slotshare_section){.binding = name.connection.binding,
                                             .domain = name.connection.domain,
                                             .host = name.connection.host,
                                             .limit = name.limit};
    } else if (limit->scope == SLOTSHARE_SCOPE_GLOBAL) {
        suggested_command_write_option(line, "scope", "global");
    }

    if (explain_is_rate_limit(limit)) {
        section.rate = name_option[name_find_limit_option(limit->option)].unit;
    }
    suggested_command_write_section(line, &section);
}

/* Return whether an override with the names of the counter raises it, and leaves the other counters
 * of its section alone. Such an override creates a section, which must take precedence over the
 * present one. */
static bool counter_can_be_raised_alone(const struct slotshare_limit *limit) {
    struct conf_override override = {.scope = SLOTSHARE_SCOPE_NONE};
    if (explain_is_rate_limit(limit) || limit->scope == SLOTSHARE_SCOPE_LIMIT) {
        return false;
    }
    if (!conf_override_set_counter(&override, limit->counter)) {
        return false;
    }
    if (override.scope == SLOTSHARE_SCOPE_NONE || override.scope == SLOTSHARE_SCOPE_GLOBAL) {
        return false;
    }

    /* The scopes are numbered in their order of precedence. */
    return override.scope <= limit->scope && !name_is_pattern(override.name);
}

/* Return whether a member that is down or has left may have used the rest of a quota. It may then
 * have used the rest of a higher one, too. */
static bool rest_of_quota_is_set_aside(const struct findings *facts,
                                       const struct slotshare_limit *limit) {
    size_t i;
    const json_t *reason;
    json_array_foreach(json_object_get(explain_quota_breakdown_of(facts, limit), "reasons"), i,
                       reason) {
        if (field_equals(reason, "cause", "down") ||
            field_equals(reason, "cause", "left-unbounded")) {
            return true;
        }
    }
    return false;
}

static void write_command_to_stop_sender(FILE *line, const struct findings *facts,
                                         const struct slotshare_limit *limit) {
    struct name_parts name;
    if (!counter_is_of_sender(limit->counter) || !name_split_counter(limit->counter, &name)) {
        return;
    }

    fputs("\nto stop this sender:\tslotshare pause", line);
    suggested_command_write_option(line, "from", identity_split(name.connection.binding).sender);
    explain_write_segment_options(line, facts);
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

/* Write the command that raises a limit. If an override cannot help, write where to look
 * instead. */
static void write_command_to_raise_limit(FILE *line, const struct findings *facts,
                                         const struct slotshare_limit *limit) {
    if (connections_deliver_nothing(facts, limit)) {
        fputs("\nthese connections deliver no mail: check the receiver in the mail log", line);
    } else if (limit->section[0] == '\0' || limit_is_per_node(limit)) {
        fprintf(line, "\nset at %s", limit->source);
    } else if (limit->seconds > CONF_SECONDS_STORED && rest_of_quota_is_set_aside(facts, limit)) {
        fprintf(line, "\nwhy:\tslotshare status");
        explain_write_segment_options(line, facts);
    } else {
        fprintf(line, "\nallow more:\tslotshare override set");
        write_override_options(line, facts, limit, counter_can_be_raised_alone(limit));
        fprintf(line, " NUMBER --for 1h");
        explain_write_segment_options(line, facts);
        if ((explain_details_of_limit(facts, limit)->flags & SLOTSHARE_DETAIL_BY_SENDER) != 0) {
            fputs("\nthat applies to all senders under this limit", line);
            write_command_to_stop_sender(line, facts, limit);
        }
    }
}

static bool limit_refuses_nothing(const struct slotshare_limit *limit) {
    return limit->limit < 0 || (!explain_is_rate_limit(limit) && limit->in_use < limit->share);
}

/* Return whether the cause is a state of the bridge or the cluster, which `status` explains. */
static bool cause_is_in_status(const struct findings *facts, const struct slotshare_limit *limit,
                               const json_t *override) {
    if (facts->why.clustered && !facts->why.session) {
        return true;
    }
    if ((explain_details_of_limit(facts, limit)->flags & SLOTSHARE_DETAIL_NOT_STORED) != 0) {
        return true;
    }
    return !override_is_in_force(override, limit);
}

/* Return whether all members must agree on a new configuration to raise this limit. That is not
 * needed for the override of one counter, nor for a limit of one node. */
static bool raise_needs_commit(const struct slotshare_limit *limit, const json_t *override) {
    return json_object_get(override, "counter") == NULL && !limit_is_per_node(limit);
}

/* Return whether there is an override, and the limit would be at least as high without it. */
static bool override_does_not_raise(const struct findings *facts,
                                    const struct slotshare_limit *limit, const json_t *override) {
    return override != NULL &&
           !limit_is_lower(limit_without_override(facts, limit, override), limit->limit);
}

static void write_command_to_clear_override(FILE *line, const struct findings *facts,
                                            const struct slotshare_limit *limit,
                                            const json_t *override) {
    fprintf(line, "\nend that:\tslotshare override clear");
    const bool names_counter = json_object_get(override, "counter") != NULL ||
                               override_creates_new_section(override, limit);
    write_override_options(line, facts, limit, names_counter);
    explain_write_segment_options(line, facts);
}

/* A higher limit does not help a rate limit that refuses although nothing of it is used. */
static bool higher_limit_can_help(const struct slotshare_limit *limit) {
    return !explain_is_rate_limit(limit) || limit->in_use > 0;
}

/* Return whether this is a quota of a single host that stays closed for a known time. Call this
 * only if nothing of it is in use: the cause is then earlier usage that the host does not know. */
static bool quota_is_assumed_used(const struct findings *facts,
                                  const struct slotshare_limit *limit) {
    enum { NOTICEABLE_WAIT_MS = 1000 };
    if (facts->why.clustered || limit->seconds <= CONF_SECONDS_STORED || limit->limit <= 0) {
        return false;
    }
    return limit->retry_ms > NOTICEABLE_WAIT_MS && limit->retry_ms < RETRY_MS_UNKNOWN;
}

void explain_write_suggested_command(FILE *line, const struct findings *facts,
                                     const struct slotshare_limit *limit, const json_t *override) {
    const struct problem *files_differ =
        problem_list_find(&facts->problems, "files-differ", NULL, NULL);
    if (facts->snapshot.segment.stat.drained) {
        fprintf(line, "\nend that:\tslotshare resume");
        explain_write_segment_options(line, facts);
        return;
    }
    if (limit_refuses_nothing(limit)) {
        return;
    }

    if (cause_is_in_status(facts, limit, override)) {
        fprintf(line, "\nwhy:\tslotshare status");
        explain_write_segment_options(line, facts);
    } else if (files_differ != NULL && raise_needs_commit(limit, override)) {
        fprintf(line, "\nno limit can rise while %s:\tslotshare status", files_differ->what);
        explain_write_segment_options(line, facts);
    } else if (override_does_not_raise(facts, limit, override)) {
        write_command_to_clear_override(line, facts, limit, override);
    } else if (higher_limit_can_help(limit)) {
        write_command_to_raise_limit(line, facts, limit);
    } else if (quota_is_assumed_used(facts, limit)) {
        fputs("\nif you know how much is used:\t", line);
        quota_write_set_used_command(line, facts->client, limit->counter);
    }
}
