/* SPDX-License-Identifier: MIT */
/*
 * Warn of limits and overrides that are in force, but do not act as their author expects.
 *
 * - Limits count the next hop. If a mail server sends all mail through a relay, or smarthost,
 *   limits of the recipients' domains or MX hosts never see that mail.
 * - A tighter setting can hide a limit: the [global] default that comes with the providers'
 *   list, or a delay in the mail server's own settings.
 * - A warm-up with an old date, as in a copied section, gives a cold address the full limit.
 *
 * The providers' list is the drop-in file that `slotshare providers on` writes. A negative limit
 * means unlimited. To section_matches_name(), a name of NULL is one that no section lists, so
 * only a section that covers all names matches it.
 */
#include "tools/slotshare/limits/ineffective.h"

#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "conf/base/parser.h"
#include "shm/util/json_fields.h"
#include "tools/slotshare/adapters/adapters.h"
#include "tools/slotshare/adapters/routes.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/changes/stops.h"

/* Return whether this host's mail server uses the segment. One in a private directory is not the
 * mail server's, unless MAIL_CONFIG names a private Postfix, too. */
static bool concerns_mail_server(void) {
    return getenv("SLOTSHARE_DIR") == NULL || getenv("MAIL_CONFIG") != NULL;
}

/* ---- behind a relay ---- */

static const char *server_at(size_t index) {
    return field_text(json_array_get(adapters_all(), index), "name");
}

/* Find the usual relay of the first mail server whose relay hides the recipients' domains.
 * @return false: there is none */
static bool find_hiding_relay(struct relay *out) {
    for (size_t i = 0; i < json_array_size(adapters_all()); i++) {
        if (routes_hide_domains(server_at(i))) {
            *out = routes_usual_relay(server_at(i));
            if (out->name[0] != '\0') {
                return true;
            }
        }
    }
    return false;
}

/* Return whether a limit does not apply to the mail through a relay. A relay without brackets has
 * MX hosts, which any of the operator's own sections may name. */
static bool misses_relay(const struct conf *conf, const struct conf_limit *limit, const char *relay,
                         bool is_host) {
    if (section_matches_receiver(conf, limit, NULL, NULL)) {
        return false;
    }
    if (is_host || conf_line_is_in_provider_list(conf, limit->line)) {
        return !section_matches_receiver(conf, limit, relay, relay);
    }
    return !section_matches_name(conf, limit, PART_DOMAIN, relay);
}

static void suggest_limit_for_relay(const char *option, const char *names) {
    fputs("  To limit the relay, add this to slotshare.ini, with the numbers that it allows:\n"
          "    [limit \"relay\"]\n",
          stderr);
    print_line(stderr, "    %s = %s", option, names);
    fputs("    connections = 5\n", stderr);
}

/* Return whether a limit applies to the relay because it names it, and not because it applies to
 * all receivers. */
static bool is_limit_for_relay(const struct conf *conf, const struct conf_limit *limit,
                               const struct relay *relay) {
    return limit->limit >= 0 && !section_matches_receiver(conf, limit, NULL, NULL) &&
           section_matches_receiver(conf, limit, relay->name, relay->name);
}

/* Warn that the limit which `example` names does not apply, and say how to limit the relay. */
static void warn_of_relay(const struct conf *conf, const struct relay *relay, const char *example) {
    char header[CONF_SECTION_TEXT];
    print_line(stderr,
               "warning: %s sends %s through %s. Limits of recipients' domains and MX hosts, "
               "such as %s, do not apply to that mail.",
               relay->server, relay->is_certain ? "all mail" : "mail without another route",
               relay->name, example);

    for (const struct conf_limit *limit = conf->limit; limit < conf->limit + conf->limits;
         limit++) {
        if (is_limit_for_relay(conf, limit, relay)) {
            print_line(stderr, "  The limit for the relay is %s.",
                       section_format_header(limit, header));
            return;
        }
    }

    if (!relay->is_host) {
        fputs("  Limits of the relay's own MX hosts do apply.\n", stderr);
    }
    suggest_limit_for_relay(relay->is_host ? "hosts" : "domains", relay->name);
}

/* Return whether a section that names this host, or a pattern for it, sets its open connections. */
static bool limits_connections_of_host(const struct conf *conf, const char *host) {
    for (const struct conf_limit *limit = conf->limit; limit < conf->limit + conf->limits;
         limit++) {
        if (limit->option == CONF_OPEN && !section_matches_name(conf, limit, PART_HOST, NULL) &&
            section_matches_name(conf, limit, PART_HOST, host)) {
            return true;
        }
    }
    return false;
}

/* Return whether the file has a limit of hosts that does not name this one. */
static bool limits_other_hosts(const struct conf *conf, const char *host) {
    for (const struct conf_limit *limit = conf->limit; limit < conf->limit + conf->limits;
         limit++) {
        if (limit->limit >= 0 && !section_matches_name(conf, limit, PART_HOST, NULL) &&
            !section_matches_name(conf, limit, PART_HOST, host)) {
            return true;
        }
    }
    return false;
}

/* Warn of the usual relays that have no limit of their own, although other hosts have. */
static void warn_of_unlimited_smarthosts(const struct conf *conf, const char *server) {
    char names[1024] = ""; /* separated by commas */
    size_t i;
    const json_t *relay;
    if (!limits_other_hosts(conf, /* host = */ NULL)) {
        return;
    }

    const json_t *route = json_object_get(routes_survey(server), "usual");
    json_array_foreach(json_object_get(route, "relays"), i, relay) {
        const char *name = field_text(relay, "name");
        const size_t length = strlen(names);
        if (limits_other_hosts(conf, name) && !limits_connections_of_host(conf, name)) {
            (void)snprintf(names + length, sizeof names - length, "%s%s", length > 0 ? ", " : "",
                           name);
        }
    }

    if (*names != '\0') {
        print_line(stderr,
                   "warning: %s sends mail through %s. Limits of other hosts, such as the "
                   "providers', do not apply to that mail.",
                   server, names);
        suggest_limit_for_relay("hosts", names);
    }
}

/* Return whether a limit applies to none of the server's next hops.
 * @param direct_has_hosts  assume that a domain which bypasses the relay has any MX hosts. Its
 *                          transport is often a local one instead */
static bool misses_next_hops(const struct conf *conf, const struct conf_limit *limit,
                             const json_t *survey, bool direct_has_hosts) {
    size_t i;
    const json_t *hop;

    json_array_foreach(json_object_get(survey, "next_hops"), i, hop) {
        const bool is_host =
            field_is_true(hop, "is_direct") ? !direct_has_hosts : field_is_true(hop, "is_host");
        if (!misses_relay(conf, limit, field_text(hop, "name"), is_host)) {
            return false;
        }
    }
    return true;
}

bool limit_misses_all_mail(const struct conf *conf, const struct conf_limit *limit,
                           const json_t *survey) {
    return field_is_true(survey, "is_complete") &&
           misses_next_hops(conf, limit, survey, /* direct_has_hosts = */ true);
}

/* Warn if some limit applies neither to the relay nor to any other route. The warning names one
 * example, by preference the operator's own limit that is last in the files. */
static void warn_of_limits_behind_relay(const struct conf *conf, const struct relay *relay) {
    const struct conf_limit *newest = NULL; /* the last in the files, so probably added last */
    bool misses_provider_limit = false;
    for (const struct conf_limit *limit = conf->limit; limit < conf->limit + conf->limits;
         limit++) {
        if (limit->limit < 0 || !misses_relay(conf, limit, relay->name, relay->is_host) ||
            !misses_next_hops(conf, limit, routes_survey(relay->server),
                              /* direct_has_hosts = */ false)) {
            continue;
        }

        if (conf_line_is_in_provider_list(conf, limit->line)) {
            misses_provider_limit = true;
        } else if (newest == NULL || limit->line > newest->line) {
            newest = limit;
        }
    }

    char header[CONF_SECTION_TEXT];
    if (newest != NULL) {
        warn_of_relay(conf, relay, section_format_header(newest, header));
    } else if (misses_provider_limit) {
        warn_of_relay(conf, relay, "those of the providers");
    }
}

bool relay_defeats_section(const char *server, const struct conf *conf, const char *section,
                           struct relay *relay) {
    char header[CONF_SECTION_TEXT];

    *relay = routes_usual_relay(server);
    for (size_t i = 0; relay->name[0] != '\0' && i < conf->limits; i++) {
        if (strcmp(section_format_header(&conf->limit[i], header), section) == 0) {
            return limit_misses_all_mail(conf, &conf->limit[i], routes_survey(server));
        }
    }
    return false;
}

/* Return the file's [limit] that an override names, or else the override's own section. */
static struct conf_limit overridden_limit(const struct conf *conf,
                                          const struct conf_override *override) {
    const struct conf_limit section = conf_override_to_limit(override);
    const struct conf_limit *named = section.scope == SLOTSHARE_SCOPE_LIMIT
                                         ? section_find_named(conf, conf->limits, section.binding)
                                         : NULL;
    return named != NULL ? *named : section;
}

static bool misses_relay_of_this_host(const struct conf *conf, const struct conf_limit *limit) {
    for (size_t i = 0; i < json_array_size(adapters_all()); i++) {
        size_t k;
        const json_t *hop;
        json_array_foreach(json_object_get(routes_survey(server_at(i)), "next_hops"), k, hop) {
            if (!field_is_true(hop, "is_direct") &&
                misses_relay(conf, limit, field_text(hop, "name"), field_is_true(hop, "is_host"))) {
                return true;
            }
        }
    }
    return false;
}

bool override_may_miss_relay(const struct bridge_client *client, const struct conf *conf,
                             const struct conf_override *override) {
    const struct conf_limit limit = overridden_limit(conf, override);
    if (!concerns_mail_server() || section_matches_receiver(conf, &limit, NULL, NULL)) {
        return false;
    }
    return !client->is_single_host || misses_relay_of_this_host(conf, &limit);
}

/* @return whether the override misses the relay of all mail without another route */
static bool warn_of_usual_relay(const struct bridge_client *client, const struct conf *conf,
                                const struct conf_override *override,
                                const struct slotshare_section *names) {
    struct relay relay;
    if (!concerns_mail_server() || !find_hiding_relay(&relay)) {
        return false;
    }

    const struct conf_limit limit = overridden_limit(conf, override);
    /* --limit with --domain selects the counter of one domain, which need not be the relay. */
    const bool is_other_counter =
        names->limit != NULL && names->domain != NULL && strcasecmp(names->domain, relay.name) != 0;
    if (!is_other_counter && !misses_relay(conf, &limit, relay.name, relay.is_host)) {
        return false;
    }

    warn_of_relay(conf, &relay, "this override");
    if (override->limit == 0) {
        const struct override_command stop = {
            .names.domain = relay.name, .number = "0", .duration = "1h"};
        fputs("  To stop all mail through the relay, type either:\n", stderr);
        stops_print_pause_command(stderr, client, PAUSE_TO, relay.name);
        stops_print_override_command(stderr, client, &stop);
    }
    return true;
}

void warn_of_ineffective_override(const struct bridge_client *client, const struct conf *conf,
                                  const struct conf_override *override,
                                  const struct slotshare_section *names) {
    if (conf == NULL || warn_of_usual_relay(client, conf, override, names)) {
        return;
    }
    if (override->limit == 0 && override_may_miss_relay(client, conf, override)) {
        fputs("warning: a relay can take mail past this override. A pause of the receiver checks "
              "its routes: see 'slotshare pause --help'\n",
              stderr);
    }
}

/* ---- tighter settings ---- */

/* Return whether a [host] or [domain] takes precedence over [global] for a name of a [limit]. */
static bool has_own_scope(const struct conf *conf, const char *name) {
    for (const struct conf_limit *limit = conf->limit; limit < conf->limit + conf->limits;
         limit++) {
        const bool precedes_global =
            limit->scope < SLOTSHARE_SCOPE_GLOBAL && limit->option == CONF_OPEN;
        if (precedes_global && *limit->name != '\0' &&
            section_matches_receiver(conf, limit, name, name)) {
            return true;
        }
    }
    return false;
}

static void print_how_to_lift_default(const struct conf_limit *limit,
                                      const struct conf_limit *global, const char *host) {
    print_line(stderr,
               "warning: [limit \"%s\"] allows %d connections, but [global] of the providers "
               "allows only %d to any one domain. To lift that, add for each of its hosts:",
               limit->binding, (int)limit->limit, (int)global->limit);
    print_line(stderr, "    [host \"%s\"]", host);
    fputs("    connections = -1\n", stderr);
}

/* Warn of the first [limit] that allows one of its hosts more connections than [global] does.
 * Both apply, which is a surprise if [global] comes from the providers' list, and the operator
 * has not written it. */
static void warn_of_limit_above_default(const struct conf *conf) {
    const struct conf_limit wanted = {.scope = SLOTSHARE_SCOPE_GLOBAL, .option = CONF_OPEN};
    const struct conf_limit *global = section_find(conf, conf->limits, &wanted);
    if (global == NULL || global->limit < 0 || !conf_line_is_in_provider_list(conf, global->line)) {
        return;
    }

    for (const struct conf_limit *limit = conf->limit; limit < conf->limit + conf->limits;
         limit++) {
        if (limit->option != CONF_OPEN || limit->limit <= global->limit) {
            continue;
        }

        for (uint32_t i = 0; i < limit->selectors; i++) {
            const struct conf_selector *listed = &conf->selector[limit->selector + i];
            if (listed->part == CONF_PART_HOST && !has_own_scope(conf, listed->name)) {
                print_how_to_lift_default(limit, global, listed->name);
                return;
            }
        }
    }
}

/* ---- warm-ups ---- */

static bool warm_up_has_ended(const struct conf *conf, const struct conf_limit *limit) {
    return conf_has_warm_up(&limit->warm_up) &&
           (uint32_t)conf_limit_during_open_hours(conf, limit) == limit->warm_up.last;
}

static void warn_of_ended_warm_ups(const struct conf *conf) {
    for (const struct conf_limit *limit = conf->limit; limit < conf->limit + conf->limits;
         limit++) {
        if (!warm_up_has_ended(conf, limit)) {
            continue;
        }

        char position[PATH_MAX];
        char header[CONF_SECTION_TEXT];
        conf_format_position(conf->file, conf->files, limit->line, position, sizeof position);
        print_line(stderr,
                   "warning: %s: the warm-up of %s has ended, so its full limit of %u applies. If "
                   "the address is new, write today's date. Otherwise, remove this line.",
                   position, section_format_header(limit, header), limit->warm_up.last);
    }
}

void warn_of_ineffective_limits(const struct conf *conf) {
    struct relay relay;
    if (conf == NULL) {
        return;
    }

    (void)fflush(stdout);
    warn_of_ended_warm_ups(conf);
    warn_of_limit_above_default(conf);
    if (concerns_mail_server() && find_hiding_relay(&relay)) {
        warn_of_limits_behind_relay(conf, &relay);
        return;
    }
    for (size_t i = 0; concerns_mail_server() && i < json_array_size(adapters_all()); i++) {
        warn_of_unlimited_smarthosts(conf, server_at(i));
    }
}

void warn_of_delaying_settings(void) {
    for (size_t i = 0; concerns_mail_server() && i < json_array_size(adapters_all()); i++) {
        size_t k;
        const json_t *warning;
        json_array_foreach(json_object_get(routes_survey(server_at(i)), "warnings"), k, warning) {
            print_line(stderr, "warning: %s:", field_text(warning, "text"));
            print_line(stderr, "    %s", field_text(warning, "command"));
        }
    }
}
