/* SPDX-License-Identifier: MIT */
/*
 * Choose the options of `slotshare override` that name a limit. It takes the names of a section, or
 * those of one counter, and the narrowest choice that it accepts is the best:
 *
 *     the counter is of                          raise         lower
 *     a section that has no other counter        the counter   the counter
 *     a [limit], and of one sender               the counter   the counter
 *     the same, but that [limit] is closed       the section   the counter
 *     a [limit], and of other names              the section   the counter
 *     a scope's connections, such as [global]    a new section with the counter's names, if that
 *                                                takes precedence; or else the section
 *     a scope's rate, whose period it needs      the section   the section
 *
 * Two cases have no command. A limit of each host has no override but the lowering of one of a
 * [limit]'s several counters. And a counter with its own override would keep that number in a
 * raised section.
 */
#include "shm/monitor/limit_command.h"

#include <string.h>

#include "conf/base/name.h"
#include "conf/base/parser.h"
#include "conf/base/sender.h"
#include "shm/monitor/pauses.h"
#include "shm/monitor/sentence.h"
#include "shm/monitor/suggested_command.h"

static struct slotshare_section names_of_counter(const struct name_parts *counter) {
    return (struct slotshare_section){.limit = counter->limit,
                                      .binding = counter->connection.binding,
                                      .domain = counter->connection.domain,
                                      .host = counter->connection.host};
}

static struct slotshare_section names_of_section(const struct slotshare_detail *detail) {
    return (struct slotshare_section){.limit = detail->section.limit,
                                      .binding = detail->section.binding,
                                      .domain = detail->section.domain,
                                      .host = detail->section.host};
}

static bool is_same_name(const char *one, const char *other) {
    return strcmp(one != NULL ? one : "", other != NULL ? other : "") == 0;
}

static bool are_same_names(const struct slotshare_section *a, const struct slotshare_section *b) {
    return is_same_name(a->limit, b->limit) && is_same_name(a->binding, b->binding) &&
           is_same_name(a->domain, b->domain) && is_same_name(a->host, b->host);
}

/* Return whether an override with these names makes a section that replaces the present one. */
static bool takes_precedence(const struct slotshare_section *names,
                             const struct slotshare_detail *detail) {
    const struct slotshare_section present_names = names_of_section(detail);
    struct conf_override wanted = {.option = CONF_OPEN};
    struct conf_override present = {.option = CONF_OPEN};
    const char *problem;

    if (conf_override_set_section(&wanted, names, &problem) != SLOTSHARE_OK ||
        conf_override_set_section(&present, &present_names, &problem) != SLOTSHARE_OK) {
        return false;
    }

    const struct conf_limit new = conf_override_to_limit(&wanted);
    const struct conf_limit old = conf_override_to_limit(&present);
    return new.scope != SLOTSHARE_SCOPE_GLOBAL && !name_is_pattern(new.name) &&
           !section_takes_precedence(&old, &new);
}

static bool is_of_one_sender(const struct name_parts *counter) {
    return *identity_split(counter->connection.binding).sender != '\0';
}

static bool is_section_closed(const struct slotshare_detail *detail) {
    return detail->limit == 0 && (detail->flags & SLOTSHARE_DETAIL_OF_COUNTER) == 0;
}

/* The table above, from its second row on. @param names  the counter's, which this can widen */
static bool can_change_alone(const struct name_parts *counter,
                             const struct slotshare_detail *detail, enum limit_direction direction,
                             struct slotshare_section *names) {
    if (counter->limit != NULL) {
        return direction == LIMIT_LOWER ||
               (is_of_one_sender(counter) && !is_section_closed(detail));
    }

    /* No section has a source address. One without it counts all addresses together, so it can
     * lower their limit, but a higher number need not raise it. */
    if (direction == LIMIT_LOWER && *identity_split(names->binding).address != '\0') {
        names->binding = NULL;
    }
    return counter->option == CONF_OPEN && takes_precedence(names, detail);
}

/* Choose the names of an override. They point into `counter` or `detail`. */
static enum limit_reach choose_names(const struct name_parts *counter,
                                     const struct slotshare_detail *detail,
                                     enum limit_direction direction,
                                     struct slotshare_section *out) {
    const struct slotshare_section section = names_of_section(detail);
    *out = names_of_counter(counter);
    const bool is_only_counter = are_same_names(out, &section);
    const bool lowers_one_of_limit =
        direction == LIMIT_LOWER && counter->limit != NULL && !is_only_counter;
    const bool has_own_override = (detail->flags & SLOTSHARE_DETAIL_OF_COUNTER) != 0;

    if (conf_is_per_node(counter->option) && !lowers_one_of_limit) {
        return LIMIT_REACH_NONE;
    }
    if (direction == LIMIT_RAISE && has_own_override && !is_of_one_sender(counter)) {
        return LIMIT_REACH_NONE;
    }

    if (is_only_counter || can_change_alone(counter, detail, direction, out)) {
        return LIMIT_REACH_COUNTER;
    }
    *out = section;
    return LIMIT_REACH_SECTION;
}

static const char *rate_of(enum conf_option option) {
    return conf_is_rate_limit(option) ? name_option[option].unit : NULL;
}

void limit_command_write(FILE *out, const struct override_command *command, const char *name,
                         const char *directory) {
    fputs(command->number != NULL ? "slotshare override set" : "slotshare override clear", out);
    if (are_same_names(&command->names, &(struct slotshare_section){0})) {
        suggested_command_write_option(out, "scope", "global");
    }
    suggested_command_write_section(out, &command->names);

    if (command->number != NULL) {
        fprintf(out, " %s", command->number);
    }
    suggested_command_write_option(out, "for", command->duration);
    fputs(command->says_connections ? " --connections" : "", out);
    suggested_command_write_option(out, "reason", command->reason);
    suggested_command_write_segment(out, name, directory);
}

void limit_command_write_pause(FILE *out, enum pause_kind kind, const char *value, const char *name,
                               const char *directory) {
    char host[SLOTSHARE_DOMAIN_MAX + sizeof "."];

    /* `pause` takes a name without a dot for a provider. */
    if (kind == PAUSE_TO && strpbrk(value, ".:") == NULL) {
        (void)snprintf(host, sizeof host, "%s.", value);
        value = host;
    }

    fputs(kind == PAUSE_ALL ? "slotshare pause --all-mail" : "slotshare pause", out);
    suggested_command_write_option(out, kind == PAUSE_FROM ? "from" : "to", value);
    suggested_command_write_segment(out, name, directory);
}

/* A number alone is refused for a section that has only a rate. The file can have such a section
 * for any names but those of the limit itself. */
static bool needs_unit(const struct name_parts *counter, const struct slotshare_section *names,
                       const struct slotshare_detail *detail) {
    const struct slotshare_section section = names_of_section(detail);
    return counter->option == CONF_OPEN && counter->limit == NULL &&
           !are_same_names(names, &section);
}

/* @return false: it is the counter of a pause or a pace, which no override changes */
static bool split_counter(const char *counter, struct name_parts *out) {
    return !counter_is_of_pause(counter) && name_split_counter(counter, out);
}

enum limit_reach limit_command_reach(const struct limit_subject *subject,
                                     enum limit_direction direction) {
    struct name_parts counter;
    struct slotshare_section names;

    if (!split_counter(subject->counter, &counter)) {
        return LIMIT_REACH_NONE;
    }
    return choose_names(&counter, subject->detail, direction, &names);
}

enum limit_reach limit_command_write_set(FILE *out, const struct limit_subject *subject,
                                         enum limit_direction direction, const char *number,
                                         const char *duration) {
    struct name_parts counter;
    struct slotshare_section names;

    if (!split_counter(subject->counter, &counter)) {
        return LIMIT_REACH_NONE;
    }

    const enum limit_reach reach = choose_names(&counter, subject->detail, direction, &names);
    if (reach != LIMIT_REACH_NONE) {
        names.rate = rate_of(counter.option);
        const struct override_command command = {.names = names,
                                                 .number = number,
                                                 .duration = duration,
                                                 .says_connections =
                                                     needs_unit(&counter, &names, subject->detail)};
        limit_command_write(out, &command, subject->name, subject->directory);
    }
    return reach;
}

static bool write_clear(FILE *out, const struct limit_subject *subject) {
    const struct slotshare_detail *detail = subject->detail;
    const bool is_pace = (detail->flags & SLOTSHARE_DETAIL_PACE) != 0;
    const bool is_of_counter = is_pace || (detail->flags & SLOTSHARE_DETAIL_OF_COUNTER) != 0;
    struct name_parts counter;

    if (detail->cause != SLOTSHARE_CAUSE_OVERRIDE && detail->cause != SLOTSHARE_CAUSE_REPLY) {
        return false;
    }
    if (!split_counter(subject->counter, &counter)) {
        return false;
    }

    struct override_command command = {.names = is_of_counter ? names_of_counter(&counter)
                                                              : names_of_section(detail)};
    command.names.rate = rate_of(counter.option);
    limit_command_write(out, &command, subject->name, subject->directory);
    return true;
}

bool limit_command_write_end(FILE *out, const struct limit_subject *subject,
                             enum slotshare_refusal refusal) {
    const struct pause_name pause = pause_name_of_counter(subject->counter);

    if (pause.kind != PAUSE_NONE) {
        pause_write_command(out, "resume", &pause);
    } else if (refusal == SLOTSHARE_REFUSAL_DRAINED) {
        fputs("slotshare resume", out);
    } else {
        return write_clear(out, subject);
    }

    suggested_command_write_segment(out, subject->name, subject->directory);
    return true;
}

/* ---- JSON ---- */

static json_t *set_command_json(const struct limit_subject *subject, enum limit_direction direction,
                                const char *number, const char *duration) {
    const enum limit_reach reach = limit_command_reach(subject, direction);
    struct sentence command;

    if (reach == LIMIT_REACH_NONE || !sentence_begin(&command)) {
        return NULL;
    }
    (void)limit_command_write_set(command.out, subject, direction, number, duration);
    return json_pack("{s:o, s:b}", "command", sentence_end(&command), "wide",
                     reach == LIMIT_REACH_SECTION);
}

static json_t *end_command_json(const struct limit_subject *subject,
                                enum slotshare_refusal refusal) {
    struct sentence command;

    if (sentence_begin(&command)) {
        (void)limit_command_write_end(command.out, subject, refusal);
    }
    json_t *text = sentence_end(&command);
    return json_is_null(text) ? NULL : text;
}

json_t *limit_commands_json(const struct limit_subject *subject, enum slotshare_refusal refusal,
                            const char *number, const char *duration) {
    /* clang-format off */
    return json_pack("{s:o*, s:o*, s:o*}",
                     "raise", set_command_json(subject, LIMIT_RAISE, number, duration),
                     "lower", set_command_json(subject, LIMIT_LOWER, number, duration),
                     "end", end_command_json(subject, refusal));
    /* clang-format on */
}
