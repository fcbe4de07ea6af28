/* SPDX-License-Identifier: MIT */
/*
 * Warn of limits and overrides that are in force, but do not act as their author expects.
 *
 * - Limits count the next hop. If Postfix or Exim sends all mail through a relay (Exim calls it
 *   a smarthost), limits of the recipients' domains or MX hosts never see that mail.
 * - A tighter setting can hide a limit: the [global] default that comes with the providers'
 *   list, or a _rate_delay of Postfix.
 * - A warm-up with an old date, as in a copied section, gives a cold address the full limit.
 *
 * The providers' list is the drop-in file that `slotshare providers on` writes. A negative limit
 * means unlimited. To section_matches_name(), a name of NULL is one that no section lists, so
 * only a section that covers all names matches it.
 */
#include "tools/slotshare/ineffective.h"

#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sysexits.h>

#include "conf/base/parser.h"
#include "shm/monitor/suggested_command.h"
#include "tools/slotshare/commands.h"
#include "tools/slotshare/routes.h"
#include "tools/slotshare/server_query.h"

/* Return whether this host's mail server uses the segment. One in a private directory is not the
 * mail server's, unless MAIL_CONFIG names a private Postfix, too. */
static bool concerns_mail_server(void) {
    return getenv("SLOTSHARE_DIR") == NULL || getenv("MAIL_CONFIG") != NULL;
}

/* ---- behind a relay ---- */

/* Find the usual relay of Postfix, and return false if it has none. */
static bool find_postfix_relay(struct relay *out) {
    *out = routes_find_one(ROUTES_OF_POSTFIX, UNLISTED_DOMAIN, /* sender = */ "");
    return out->name[0] != '\0';
}

/* Return whether a limit applies to mail that has this name as its domain and as its MX host. With
 * NULL, return whether it applies to any receiver. */
static bool covers_receiver(const struct conf *conf, const struct conf_limit *limit,
                            const char *name) {
    return section_matches_name(conf, limit, PART_DOMAIN, name) &&
           section_matches_name(conf, limit, PART_HOST, name);
}

/* Return whether a limit does not apply to the mail through a relay. A relay without brackets has
 * MX hosts, which any of the operator's own sections may name. */
static bool misses_relay(const struct conf *conf, const struct conf_limit *limit,
                         const struct relay *relay) {
    if (covers_receiver(conf, limit, NULL)) {
        return false;
    }
    if (relay->is_host || conf_line_is_in_provider_list(conf, limit->line)) {
        return !covers_receiver(conf, limit, relay->name);
    }
    return !section_matches_name(conf, limit, PART_DOMAIN, relay->name);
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
    return limit->limit >= 0 && !covers_receiver(conf, limit, NULL) &&
           covers_receiver(conf, limit, relay->name);
}

/* Warn that the limit which `example` names does not apply, and say how to limit the relay. */
static void warn_of_relay(const struct conf *conf, const struct relay *relay, const char *example) {
    char header[CONF_SECTION_TEXT];
    print_line(stderr,
               "warning: Postfix sends %s through %s. Limits of recipients' domains and MX hosts, "
               "such as %s, do not apply to that mail.",
               relay->is_certain ? "all mail" : "mail without another route", relay->name, example);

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

/* The smarthosts of Exim that have no limit of their own, although other hosts have. */
struct unlimited_smarthosts {
    const struct conf *conf;
    char names[1024]; /* separated by commas */
};

static void note_smarthost(const struct next_hop *hop, void *data) {
    struct unlimited_smarthosts *found = data;
    const size_t length = strlen(found->names);

    if (limits_other_hosts(found->conf, hop->relay.name) &&
        !limits_connections_of_host(found->conf, hop->relay.name)) {
        (void)snprintf(found->names + length, sizeof found->names - length, "%s%s",
                       length > 0 ? ", " : "", hop->relay.name);
    }
}

static void warn_of_unlimited_smarthosts(const struct conf *conf) {
    struct unlimited_smarthosts found = {.conf = conf};
    if (!limits_other_hosts(conf, /* host = */ NULL)) {
        return;
    }

    (void)routes_visit_next_hops(ROUTES_OF_EXIM, note_smarthost, &found);
    if (*found.names != '\0') {
        print_line(stderr,
                   "warning: Exim sends mail through %s. Limits of other hosts, such as the "
                   "providers', do not apply to that mail.",
                   found.names);
        suggest_limit_for_relay("hosts", found.names);
    }
}

/* The limits that apply to a next hop in Postfix's tables, and so have an effect despite the relay.
 */
struct other_routes {
    const struct conf *conf;
    bool *reaches;         /* for each limit of `conf`: it applies to some next hop */
    bool direct_has_hosts; /* assume that a domain which bypasses the relay has any MX hosts */
};

static void note_next_hop(const struct next_hop *hop, void *data) {
    const struct other_routes *routes = data;
    struct relay relay = hop->relay;

    /* The transport of such a domain is often a local one. */
    if (hop->is_direct) {
        relay.is_host = !routes->direct_has_hosts;
    }
    for (size_t i = 0; i < routes->conf->limits; i++) {
        routes->reaches[i] |= !misses_relay(routes->conf, &routes->conf->limit[i], &relay);
    }
}

/* Warn if some limit applies neither to the relay nor to any other route. The warning names one
 * example, by preference the operator's own limit that is last in the files. */
static void warn_of_limits_behind_relay(const struct conf *conf, const struct relay *relay) {
    struct other_routes routes = {.conf = conf, .reaches = calloc(conf->limits + 1, sizeof(bool))};
    if (routes.reaches == NULL) {
        return;
    }
    (void)routes_visit_next_hops(ROUTES_OF_POSTFIX, note_next_hop, &routes);

    const struct conf_limit *newest = NULL; /* the last in the files, so probably added last */
    bool misses_provider_limit = false;
    for (const struct conf_limit *limit = conf->limit; limit < conf->limit + conf->limits;
         limit++) {
        if (limit->limit < 0 || routes.reaches[limit - conf->limit]) {
            continue;
        }
        if (!misses_relay(conf, limit, relay)) {
            continue;
        }

        if (conf_line_is_in_provider_list(conf, limit->line)) {
            misses_provider_limit = true;
        } else if (newest == NULL || limit->line > newest->line) {
            newest = limit;
        }
    }
    free(routes.reaches);

    char header[CONF_SECTION_TEXT];
    if (newest != NULL) {
        warn_of_relay(conf, relay, section_format_header(newest, header));
    } else if (misses_provider_limit) {
        warn_of_relay(conf, relay, "those of the providers");
    }
}

/* This fails a check, so it must be certain. Another member of a cluster, a table that cannot be
 * listed, or the program behind a binding can have the mail of such a limit. */
static void print_defeated_limits(const struct conf *conf, const struct relay *relay) {
    struct other_routes routes = {
        .conf = conf, .reaches = calloc(conf->limits + 1, sizeof(bool)), .direct_has_hosts = true};
    char header[CONF_SECTION_TEXT], last[CONF_SECTION_TEXT] = "";

    const bool is_certain = routes.reaches != NULL && !conf->clustered &&
                            routes_visit_next_hops(ROUTES_OF_POSTFIX, note_next_hop, &routes);
    for (size_t i = 0; is_certain && i < conf->limits; i++) {
        const struct conf_limit *limit = &conf->limit[i];
        const bool is_defeated = limit->limit >= 0 && !routes.reaches[i] &&
                                 !conf_line_is_in_provider_list(conf, limit->line) &&
                                 section_matches_name(conf, limit, PART_BINDING, NULL);

        /* A section has an element for each of its limits. */
        if (is_defeated && strcmp(section_format_header(limit, header), last) != 0) {
            print_line(stdout,
                       "Postfix does not obey %s, because it sends that mail through %s. Limit the "
                       "relay instead, or see \"With a relay\" in docs/mta/postfix.md",
                       header, relay->name);
            memcpy(last, header, sizeof last);
        }
    }
    free(routes.reaches);
}

bool relay_defeats_section(const struct conf *conf, const char *section, struct relay *relay) {
    struct other_routes routes = {
        .conf = conf, .reaches = calloc(conf->limits + 1, sizeof(bool)), .direct_has_hosts = true};
    char header[CONF_SECTION_TEXT];
    bool is_defeated = false;

    const bool is_certain = routes.reaches != NULL && find_postfix_relay(relay) &&
                            routes_visit_next_hops(ROUTES_OF_POSTFIX, note_next_hop, &routes);
    for (size_t i = 0; is_certain && i < conf->limits; i++) {
        if (strcmp(section_format_header(&conf->limit[i], header), section) == 0) {
            is_defeated = !routes.reaches[i];
        }
    }
    free(routes.reaches);
    return is_defeated;
}

int list_limits_behind_relay(const char *path) {
    struct conf_errors errors = {0};
    struct conf *conf = NULL;
    struct relay relay;

    (void)conf_load(path, &conf, &errors);
    conf_errors_free(&errors);
    if (conf != NULL && find_postfix_relay(&relay)) {
        print_defeated_limits(conf, &relay);
    }

    conf_free(conf);
    return command_flush_stdout("slotshare", server_query_has_given_up() ? EX_TEMPFAIL : EX_OK);
}

/* Return the file's [limit] that an override names, or else the override's own section. */
static const struct conf_limit *find_overridden_limit(const struct conf *conf,
                                                      const struct conf_limit *section,
                                                      const struct slotshare_section *names) {
    if (names->limit == NULL) {
        return section;
    }

    /* A [limit] has its name in the field `binding`. */
    const struct conf_limit *limit = section;
    for (size_t i = 0; i < conf->limits; i++) {
        if (conf->limit[i].scope == SLOTSHARE_SCOPE_LIMIT &&
            strcmp(conf->limit[i].binding, section->binding) == 0) {
            limit = &conf->limit[i];
        }
    }
    return limit;
}

void warn_of_ineffective_override(const struct conf *conf, const struct conf_override *override,
                                  const struct slotshare_section *names) {
    struct relay relay;
    if (conf == NULL || !concerns_mail_server() || !find_postfix_relay(&relay)) {
        return;
    }

    const struct conf_limit section = conf_override_to_limit(override);
    const struct conf_limit *limit = find_overridden_limit(conf, &section, names);
    /* --limit with --domain selects the counter of one domain, which need not be the relay. */
    const bool is_other_counter =
        names->limit != NULL && names->domain != NULL && strcasecmp(names->domain, relay.name) != 0;
    if (!is_other_counter && !misses_relay(conf, limit, &relay)) {
        return;
    }

    warn_of_relay(conf, &relay, "this override");
    if (override->limit == 0) {
        fputs("  To stop all mail through the relay, type either:\n    slotshare pause", stderr);
        suggested_command_write_option(stderr, "to", relay.name);
        fputs("\n    slotshare override set 0", stderr);
        suggested_command_write_option(stderr, "domain", relay.name);
        fputs(" --for 1h\n", stderr);
    }
}

/* ---- tighter settings ---- */

/* Return whether a [host] or [domain] takes precedence over [global] for a name of a [limit]. */
static bool has_own_scope(const struct conf *conf, const char *name) {
    for (const struct conf_limit *limit = conf->limit; limit < conf->limit + conf->limits;
         limit++) {
        const bool precedes_global =
            limit->scope < SLOTSHARE_SCOPE_GLOBAL && limit->option == CONF_OPEN;
        if (precedes_global && *limit->name != '\0' && covers_receiver(conf, limit, name)) {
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
    if (concerns_mail_server() && find_postfix_relay(&relay)) {
        warn_of_limits_behind_relay(conf, &relay);
    } else if (concerns_mail_server()) {
        warn_of_unlimited_smarthosts(conf);
    }
}

void warn_of_rate_delays(void) {
    static const char suffix[] = "_rate_delay = ";
    if (!concerns_mail_server()) {
        return;
    }

    char *settings = server_query((const char *const[]){"postconf", "-nx", NULL}, /* input = */ "",
                                  /* has_succeeded = */ NULL);
    for (char *rest = settings; rest != NULL;) {
        const char *line = strsep(&rest, "\n");
        const char *match = strstr(line, suffix);
        if (match != NULL && strtol(match + strlen(suffix), NULL, 10) > 0) {
            print_line(stderr,
                       "warning: Postfix has %s. It also waits that long after each message that "
                       "a limit defers, so held mail delays other mail. If that transport sends by "
                       "SMTP, write a message_rate instead, and run:",
                       line);
            print_line(stderr, "    postconf -X %.*s && postfix reload", (int)strcspn(line, " "),
                       line);
        }
    }
    free(settings);
}
