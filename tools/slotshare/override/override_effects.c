/* SPDX-License-Identifier: MIT */
/*
 * slotshare override: print the effects of a change that has been made or refused.
 *
 * After 'set', say which limit is replaced, and which mail the override misses. After 'clear', name
 * the overrides that the same names still have: there is one for open connections and one for each
 * rate, and a receiver can have more for single source addresses. After a refusal, suggest the
 * [limit] sections of the file.
 */
#include "tools/slotshare/override/override_effects.h"

#include <string.h>
#include <strings.h>
#include <sysexits.h>
#include <unistd.h>

#include "conf/base/limit_title.h"
#include "conf/base/name.h"
#include "conf/base/parser.h"
#include "conf/base/sender.h"
#include "conf/base/value.h"
#include "conf/check/name_fit.h"
#include "conf/check/typed_name.h"
#include "shm/monitor/senders/title.h"
#include "tools/slotshare/changes/override_list.h"
#include "tools/slotshare/changes/stops.h"
#include "tools/slotshare/host/bridge_change.h"
#include "tools/slotshare/host/config_file.h"
#include "tools/slotshare/limits/ineffective.h"
#include "tools/slotshare/override/overridden_sender.h"
#include "tools/slotshare/override/override_names.h"
#include "tools/slotshare/override/override_target.h"
#include "tools/slotshare/pause/relays.h"

/* [global] is only the default, so say which mail an override of it does not reach. */
static void print_unaffected_mail(const struct bridge_client *client, const struct conf *conf,
                                  const struct conf_override *override) {
    if (conf == NULL || override->scope != SLOTSHARE_SCOPE_GLOBAL) {
        return;
    }

    char first_section[CONF_SECTION_TEXT];
    size_t count = 0;
    for (size_t i = 0; i < conf->limits; i++) {
        const struct conf_limit *limit = &conf->limit[i];
        if (limit->scope < SLOTSHARE_SCOPE_GLOBAL && limit->option == override->option) {
            if (count == 0) {
                (void)conf_format_section_and_option(limit, first_section);
            }
            count++;
        }
    }
    if (count == 0) {
        return;
    }

    printf("this does not apply to mail that has a section of its own: %s%s",
           text_make_printable(first_section), count > 1 ? " and others" : "");
    if (override->limit == 0) {
        fputs(". To stop all mail: ", stdout);
        limit_command_write_pause(stdout, PAUSE_ALL, /* value = */ NULL, client->name,
                                  client->directory);
    }
    putchar('\n');
}

/* Find a rate limit that an override can change, in a section without a limit on open connections.
 * @return its option, or CONF_OPTIONS if there is none */
static enum conf_option find_only_rate(const struct conf *conf, struct conf_limit section) {
    for (section.option = CONF_OPEN; section.option < CONF_OPTIONS; section.option++) {
        const struct conf_limit *found = section_find(conf, conf->limits, &section);
        if (found == NULL) {
            continue;
        }

        /* The options for open connections come first. */
        if (!conf_is_rate_limit(section.option)) {
            return CONF_OPTIONS;
        }
        if (!conf_is_per_node(section.option) && found->limit >= 0) {
            return section.option;
        }
    }
    return CONF_OPTIONS;
}

/* Print the operator's command again, for the open connections or with `rate` for that rate. */
static void print_set_command(const struct settings *settings, const char *number,
                              const char *rate) {
    struct override_command command = {.names = settings->section,
                                       .number = number,
                                       .duration = settings->duration,
                                       .reason = settings->client.reason,
                                       .says_connections = rate == NULL};

    command.names.rate = rate;
    stops_print_override_command(stderr, &settings->client, &command);
}

static bool is_section_of_senders(const struct conf *conf, struct conf_limit section) {
    for (section.option = CONF_OPEN; section.option < CONF_OPTIONS; section.option++) {
        const struct conf_limit *found = section_find(conf, conf->limits, &section);
        if (found != NULL) {
            return conf_is_by_sender(found);
        }
    }
    return false;
}

bool override_refuse_if_only_rate(const struct settings *settings,
                                  const struct conf_override *override) {
    if (conf_is_rate_limit(override->option) || override->limit == 0) {
        return false; /* a limit of 0 stops the mail either way */
    }

    struct conf *conf = config_read_in_force(&settings->client);
    if (conf == NULL) {
        return false;
    }
    const struct conf_limit section = conf_override_to_limit(override);
    const enum conf_option rate = find_only_rate(conf, section);
    const bool is_of_senders = is_section_of_senders(conf, section);
    const bool means_connections =
        settings->connections || conf_override_find(&conf->changes, override) != NULL;
    conf_free(conf);

    char header[CONF_SECTION_TEXT];
    (void)section_format_header(&section, header);
    if (settings->connections && is_of_senders) {
        print_line(stderr,
                   "%s: %s is for senders, who share their connections, so nothing has changed. "
                   "Name the relay or the domain instead",
                   settings->client.program, header);
        return true;
    }
    if (rate == CONF_OPTIONS || means_connections) {
        return false;
    }

    print_line(stderr, "%s: %s has only a rate, so nothing has changed.", settings->client.program,
               header);
    if (!is_of_senders && !names_select_one_counter(settings)) {
        fputs("To limit its open connections, type:\n", stderr);
        print_set_command(settings, text_format_limit(override->limit).text, /* rate = */ NULL);
    }
    fprintf(stderr, "To change how many %s its whole period allows, type:\n",
            name_option[rate].unit);
    print_set_command(settings, text_format_limit(override->limit).text, name_option[rate].unit);
    return true;
}

/* Without --rate, an override limits open connections. That surprises an operator who names a
 * domain, if a [limit] has the rate of that domain. */
static void print_rate_of_named_limit(const struct bridge_client *client, const struct conf *conf,
                                      const struct conf_override *override) {
    if (conf == NULL || override->scope != SLOTSHARE_SCOPE_DOMAIN || override->limit == 0 ||
        conf_is_rate_limit(override->option)) {
        return;
    }

    for (const struct conf_limit *limit = conf->limit; limit < conf->limit + conf->limits;
         limit++) {
        const bool is_shared_rate = conf_is_rate_limit(limit->option) &&
                                    !conf_is_per_node(limit->option) && limit->limit >= 0;
        if (is_shared_rate && limit->listed == CONF_PART_DOMAIN &&
            section_matches_name(conf, limit, PART_DOMAIN, override->name)) {
            const struct override_command command = {
                .names = {.limit = limit->binding, .rate = name_option[limit->option].unit},
                .number = LIMIT_COMMAND_NUMBER,
                .duration = "1h"};
            puts("this override limits only the open connections. To change the rate:");
            stops_print_override_command(stdout, client, &command);
        }
    }
}

static bool is_same_name(const char *name, const char *other) {
    return strcasecmp(name != NULL ? name : "", other != NULL ? other : "") == 0;
}

static bool is_of_same_section(const struct conf_override *override,
                               const struct conf_override *other) {
    return override->scope == other->scope && strcmp(override->binding, other->binding) == 0 &&
           strcmp(override->name, other->name) == 0;
}

/* Return whether 'clear' with the same names, and the right --rate, would end the override
 * `other`. */
static bool clear_command_selects_override(const struct settings *settings,
                                           const struct conf_override *cleared,
                                           const struct conf_override *other) {
    const struct slotshare_section *section = &settings->section;
    struct name_parts counter;
    if (!name_split_counter(other->counter, &counter)) {
        return !names_select_one_counter(settings) && is_of_same_section(other, cleared);
    }

    if (!is_same_name(counter.limit, section->limit)) {
        return false;
    }
    if (section->limit != NULL && !names_select_one_counter(settings)) {
        return true; /* the name of a [limit] alone stands for all its counters */
    }
    return is_same_name(counter.connection.binding, section->binding) &&
           is_same_name(counter.connection.domain, section->domain) &&
           is_same_name(counter.connection.host, section->host);
}

/* Print the command that clears the override of this rate, or with NULL, that of open
 * connections. */
static void print_clear_command(FILE *out, const struct settings *settings, const char *rate) {
    struct override_command command = {.names = settings->section};
    command.names.rate = rate;

    fprintf(out, "the %s of %s is still overridden; end that: ", rate != NULL ? "rate" : "number",
            rate != NULL ? rate : "open connections");
    limit_command_write(out, &command, settings->client.name, settings->client.directory);
    fputc('\n', out);
}

/* Return the receiver that the operator has typed; NULL: none. */
static const char *typed_receiver(const struct settings *settings) {
    if (settings->name != NULL) {
        return settings->name;
    }
    return settings->section.domain != NULL ? settings->section.domain : settings->section.host;
}

struct identity_text {
    char text[sizeof "," + SLOTSHARE_SENDER_MAX];
};

/* Return the identity by which a command names a stored sender, in the spelling that was typed. */
static struct identity_text written_identity(const struct typed_name *typed, const char *stored) {
    struct identity_text identity;
    (void)stpcpy(stpcpy(identity.text, ","), typed_name_spell_sender(typed, stored).text);
    return identity;
}

/* @param typed  a sender; NULL: none was typed */
static void print_remaining_override(FILE *out, const struct bridge_client *client,
                                     const struct conf_override *override,
                                     const struct typed_name *typed) {
    char target[CONF_SECTION_TEXT];
    struct name_parts parts;
    struct override_command command = {.names = override_names_to_clear(override, &parts)};
    struct identity_text identity;
    const char *sender = NULL;

    if (typed != NULL && counter_is_of_sender(override->counter)) {
        identity = written_identity(typed, sender_of_counter(override->counter).text);
        command.names.binding = identity.text;
        sender = identity.text + strlen(",");
    }

    print_line(out, "%s is still %s to %s; end that:",
               limit_title_with_sender(conf_override_format_target(override, target), sender).text,
               conf_override_is_back_off(override) ? "lowered" : "set",
               text_format_limit(override->limit).text);
    stops_print_override_command(out, client, &command);
}

/* NAME can stand for a whole [limit], and a reply lowers the counter of one source address. So
 * 'clear' can miss an override of the very receiver that was typed. */
static void print_if_of_typed_name(FILE *out, const struct settings *settings,
                                   const struct conf_override *other) {
    struct name_parts parts;
    const struct slotshare_section names = override_names_to_clear(other, &parts);
    const char *typed = typed_receiver(settings);

    const bool is_of_receiver =
        typed != NULL && (is_same_name(names.domain, typed) || is_same_name(names.host, typed));
    const bool is_cleared_next = settings->is_also_host && other->scope == SLOTSHARE_SCOPE_DOMAIN &&
                                 other->option == CONF_OPEN && other->counter[0] == '\0';
    if (is_of_receiver && !is_cleared_next) {
        print_remaining_override(out, &settings->client, other, /* typed = */ NULL);
    }
}

/* A section has an override for each of its limits, and 'clear' ends one. So name the others. */
static void print_other_overrides(FILE *out, const struct settings *settings,
                                  const struct conf_override *cleared) {
    struct conf_changes changes = {0};
    bool is_printed[CONF_OPTIONS] = {false};
    slotshare *handle = NULL;

    if (open_segment(&settings->client, /* read_only = */ true, &handle) == EX_OK &&
        changes_read(handle, &changes) == SLOTSHARE_OK) {
        for (uint32_t i = 0; i < changes.overrides; i++) {
            const struct conf_override *other = &changes.override[i];
            const char *rate =
                conf_is_rate_limit(other->option) ? name_option[other->option].unit : NULL;

            if (!clear_command_selects_override(settings, cleared, other)) {
                print_if_of_typed_name(out, settings, other);
            } else if (!is_printed[other->option] && !is_same_name(rate, settings->section.rate)) {
                is_printed[other->option] = true;
                print_clear_command(out, settings, rate);
            }
        }
    }

    conf_changes_free(&changes);
    slotshare_close(handle);
}

/* Say which limit a new override replaces. */
static void print_replaced_limit(const struct settings *settings,
                                 const struct conf_override *override, enum target_kind target) {
    if (target == TARGET_SECTION && (settings->name != NULL || isatty(STDOUT_FILENO))) {
        override_print_change(&settings->client, override);
    }
    if (settings->sender != NULL) {
        const bool is_one_of_two = settings->senders.kinds > 1;
        print_line(stdout, "this applies to the %s that [limit \"%s\"] counts%s%s",
                   settings->section.rate, settings->section.limit, is_one_of_two ? " for " : "",
                   is_one_of_two ? settings->sender : "");
    }
}

/* An override of 0 closes one count of one [limit], which need not be all mail of the sender. */
static void print_reach_of_stop(const struct settings *settings,
                                const struct conf_override *override) {
    struct typed_name typed = {.login = ""};
    (void)typed_name_read_sender(settings->sender, &typed);
    const bool is_login = *typed.login != '\0' && *typed.other != '\0';

    print_line(stdout, "%s%s has the limit 0 until %s, unless a reload changes that [limit]",
               is_login ? "the login " : "", is_login ? typed.bare : settings->sender,
               text_day_and_time((int64_t) override->until).text);
    if (is_login && settings->senders.kinds < 2 && settings->senders.other_has_limit) {
        const struct identity_text other = written_identity(&typed, typed.other);
        const struct override_command command = {
            .names.binding = other.text, .number = "0", .duration = settings->duration};

        puts("mail of that name without a login goes on. To stop that, too:");
        stops_print_override_command(stdout, &settings->client, &command);
    }

    puts("to hold its mail whatever the file says, and see whether that works on each host:");
    stops_print_pause_command(stdout, &settings->client, PAUSE_FROM, settings->sender);
}

static void warn_of_servers_that_are_off(const struct bridge_client *client) {
    static const struct snapshot_choice choice = {.problem = true, .max_counters = 1};
    struct segment_reader reader = {.name = client->name, .directory = client->directory};
    struct snapshot snapshot = {0};

    if (snapshot_read(&reader, &choice, &snapshot) == SLOTSHARE_OK) {
        (void)stops_print_servers_that_are_off(stderr, "warning: ", &snapshot);
    }
    snapshot_free(&snapshot);
    segment_reader_close(&reader);
}

/* Say which mail a new override misses. */
static void print_affected_mail(const struct settings *settings,
                                const struct conf_override *override, bool is_closed) {
    if (settings->sender != NULL && is_closed) {
        print_reach_of_stop(settings, override);
    }
    if (is_closed) {
        warn_of_servers_that_are_off(&settings->client);
    }

    struct conf *conf = config_read_in_force(&settings->client);
    print_unaffected_mail(&settings->client, conf, override);
    print_rate_of_named_limit(&settings->client, conf, override);
    warn_of_ineffective_override(&settings->client, conf, override, &settings->section);
    conf_free(conf);
}

/* Return whether a change with this exit status is in force, or will be after its commit. */
static bool is_accepted(int status) {
    return status == EX_OK || status == EX_TEMPFAIL;
}

static void suggest_limits_if_refused(const struct settings *settings, int status) {
    if (status == EX_CONFIG && settings->section.limit != NULL) {
        override_suggest_limits(&settings->client, settings->section.limit);
    }
}

void override_print_effects_of_set(const struct settings *settings,
                                   const struct conf_override *override, enum target_kind target,
                                   const int64_t *limit, int status) {
    if (is_accepted(status) && !settings->is_answered) {
        print_replaced_limit(settings, override, target);
        print_affected_mail(settings, override, /* is_closed = */ *limit == 0);
    }
    suggest_limits_if_refused(settings, status);
}

void override_print_effects_of_clear(const struct settings *settings,
                                     const struct conf_override *override, int status) {
    suggest_limits_if_refused(settings, status);

    if (is_accepted(status)) {
        print_other_overrides(stdout, settings, override);
    } else if (status == EX_CONFIG) {
        print_other_overrides(stderr, settings, override);
    }
    relays_print_pauses(&settings->client, status == EX_CONFIG ? stderr : stdout);
}

void override_print_rest_of_sender(const struct settings *settings, const struct typed_name *typed,
                                   int status) {
    const struct bridge_client *client = &settings->client;
    FILE *out = is_accepted(status) ? stdout : stderr;
    struct sender_overrides left;

    /* Read them anew: a member whose bridge is down can end only what it has set itself. */
    const bool is_read = sender_overrides_read(client, typed, &settings->section, &left) == EX_OK;
    if (status == EX_OK && is_read && left.selected.overrides + left.others.overrides == 0) {
        print_line(out, "%s has the limit of the file again; what it has sent still counts",
                   settings->sender);
    }

    suggest_limits_if_refused(settings, status);
    for (uint32_t i = 0; i < left.others.overrides; i++) {
        print_remaining_override(out, client, &left.others.override[i], typed);
    }

    relays_print_pauses(client, out);
    sender_overrides_free(&left);
}
