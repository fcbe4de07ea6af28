/* SPDX-License-Identifier: MIT */
/*
 * Resolve the NAME of `slotshare override` to a section of the limits in force, and print what the
 * operator should know about that section.
 *
 * NAME is looked for in this order, and the first step that finds something decides:
 *   1. the header of a [limit], [binding] or [domain]
 *   2. the sections that limit the mail to NAME as a domain, through its best MX hosts
 *   3. if NAME looks like a domain, a [domain] section of that name, which the file need not have
 * The operator must choose if a step finds several sections. With --connections, step 3 follows
 * instead. A name without MX records may then be a relay, which is a domain for Postfix, but a host
 * for other mail servers, so it stands for both.
 *
 * A section has one struct conf_limit for each of its options. A [limit] has its name in the
 * field `binding`. To section_matches_name(), a name of NULL is one that no section lists.
 */
#include "tools/slotshare/override/override_target.h"

#include <stdlib.h>
#include <strings.h>
#include <sysexits.h>

#include <slotshare/stat.h>

#include "conf/base/name.h"
#include "conf/base/parser.h"
#include "conf/base/sender.h"
#include "conf/check/name_fit.h"
#include "shm/monitor/suggested_command.h"
#include "tools/slotshare/changes/stops.h"
#include "tools/slotshare/host/bridge_client.h"
#include "tools/slotshare/host/config_file.h"
#include "tools/slotshare/names/mx_lookup.h"

enum { CANDIDATES_MAX = 10 };

/* ---- the section of a name ---- */

/* The different sections that a name can mean. */
struct candidates {
    const struct conf_limit *limit[CANDIDATES_MAX];
    size_t count;
};

/* Add the section of a limit, unless the list has it or is full. */
static void add_candidate(struct candidates *found, const struct conf_limit *limit) {
    for (size_t i = 0; i < found->count; i++) {
        if (section_is_same(found->limit[i], limit)) {
            return;
        }
    }

    if (found->count < CANDIDATES_MAX) {
        found->limit[found->count++] = limit;
    }
}

static void print_candidates(const struct candidates *found) {
    char header[CONF_SECTION_TEXT];
    for (size_t i = 0; i < found->count; i++) {
        fprintf(stderr, "%s %s", i > 0 ? "," : "",
                text_make_printable((char *)section_format_header(found->limit[i], header)));
    }
    fputs(found->count == CANDIDATES_MAX ? ", ...\n" : "\n", stderr);
}

/* Add the sections whose header has just this name. A host is left to
 * add_sections_matching_receiver(), because a domain that was mistaken for one would match here. */
static void add_sections_of_name(const struct typed_name *typed, struct candidates *found) {
    for (size_t i = 0; i < typed->conf->limits; i++) {
        const struct conf_limit *limit = &typed->conf->limit[i];
        const bool is_binding_or_limit =
            limit->scope == SLOTSHARE_SCOPE_LIMIT || limit->scope == SLOTSHARE_SCOPE_BINDING;
        if ((is_binding_or_limit && typed_name_means_section(typed, limit->binding)) ||
            (limit->scope == SLOTSHARE_SCOPE_DOMAIN && strcmp(limit->name, typed->receiver) == 0 &&
             *typed->whole != '@')) {
            add_candidate(found, limit);
        }
    }
}

/* Return whether an override with this option could be meant for the limit. Limits for senders and
 * unlimited sections are left out, and an override of a rate needs that rate. */
static bool is_overridable_limit_of_receiver(const struct conf *conf,
                                             const struct conf_limit *limit,
                                             enum conf_option option) {
    const bool names_receiver = limit->name[0] != '\0' || (limit->listed & CONF_PART_RECEIVER) != 0;
    if (!names_receiver || conf_is_by_sender(limit)) {
        return false;
    }
    if (conf_limit_during_open_hours(conf, limit) < 0) {
        return false;
    }
    return option == CONF_OPEN || limit->option == option;
}

static bool matches_receiver_for_any_binding(const struct conf *conf,
                                             const struct conf_limit *limit, const char *domain,
                                             const char *host) {
    return section_matches_name(conf, limit, PART_BINDING, NULL) &&
           section_matches_receiver(conf, limit, domain, host);
}

/* Return whether `limit` takes precedence over `other`. Within a scope, a pattern gives way to a
 * name or pattern that is at least as long. */
static bool is_more_specific(const struct conf_limit *limit, const struct conf_limit *other) {
    return other->scope == limit->scope && name_is_pattern(other->name) &&
           strlen(limit->name) >= strlen(other->name);
}

/* Add the sections that name this receiver: each [limit], and of the scopes only the one that
 * applies. */
static void add_sections_matching_receiver(const struct conf *conf, const char *domain,
                                           const char *host, enum conf_option option,
                                           struct candidates *found) {
    const struct conf_limit *winning_scope = NULL;

    for (size_t i = 0; i < conf->limits; i++) {
        const struct conf_limit *limit = &conf->limit[i];
        if (!is_overridable_limit_of_receiver(conf, limit, option) ||
            !matches_receiver_for_any_binding(conf, limit, domain, host)) {
            continue;
        }

        if (limit->scope == SLOTSHARE_SCOPE_LIMIT) {
            add_candidate(found, limit);
        } else if (winning_scope == NULL || is_more_specific(limit, winning_scope)) {
            winning_scope = limit;
        }
    }

    if (winning_scope != NULL) {
        add_candidate(found, winning_scope);
    }
}

/* Add the sections of a domain's best MX hosts. A name without any can be a host itself.
 * @return whether the name is known to have MX records */
static bool add_sections_of_best_mx_hosts(const char *program, const struct conf *conf,
                                          const char *name, const struct name_query *query,
                                          struct candidates *found) {
    struct mx_list mx = {.count = 0};
    if (query->must_slow || config_has_limits_by_host(conf)) {
        (void)mx_look_up(program, name, query->server, &mx);
    }

    for (size_t i = 0; i < mx.count && mx.host[i].preference == mx.host[0].preference; i++) {
        add_sections_matching_receiver(conf, name, mx.host[i].name, query->option, found);
    }
    if (mx.count == 0) {
        add_sections_matching_receiver(conf, name, name, query->option, found);
    }

    if (found->count == 0) {
        fputs(mx.error, stderr);
    }
    free(mx.host);
    return mx.count > 0 && !mx.implicit;
}

/* Add the [host] of a name without a dot, which is not looked up as a receiver. */
static void add_host_of_short_name(const struct conf *conf, const char *name,
                                   struct candidates *found) {
    for (size_t i = 0; i < conf->limits; i++) {
        const struct conf_limit *limit = &conf->limit[i];
        if (limit->scope == SLOTSHARE_SCOPE_HOST && strcmp(limit->name, name) == 0) {
            add_candidate(found, limit);
        }
    }
}

static bool has_override_of_connections(const struct conf *conf, enum slotshare_scope scope,
                                        const char *name) {
    struct conf_override like = {.scope = scope, .option = CONF_OPEN};
    (void)stpcpy(like.name, name);
    return conf_override_find(&conf->changes, &like) != NULL;
}

/* Print that the file has no [limit] of this name, and list those that it has. */
static void print_no_such_limit(const char *program, const struct conf *conf, const char *name) {
    struct candidates all = {.count = 0};
    for (size_t i = 0; i < conf->limits; i++) {
        if (conf->limit[i].scope == SLOTSHARE_SCOPE_LIMIT) {
            add_candidate(&all, &conf->limit[i]);
        }
    }

    fprintf(stderr, "%s: there is no limit \"%s\"%s", program, name,
            all.count > 0 ? ". The file has" : ": name a domain, or a section by its options");
    print_candidates(&all);
}

/* The domain of an address would be taken for a receiver, and stop the mail to it. */
static void refuse_address(const struct bridge_client *client, const char *address) {
    print_line(stderr,
               "%s: %s is an address, so nothing has changed. To change the limit of that sender, "
               "write --sender before it. To stop its mail:",
               client->program, address);
    stops_print_pause_command(stderr, client, PAUSE_FROM, address);
}

int override_find_section(const struct bridge_client *client, const struct name_query *query,
                          struct conf_limit *out, bool *is_also_host) {
    const char *name = query->name;
    struct candidates found = {.count = 0};
    struct conf *conf = config_read_in_force(client);
    if (conf == NULL) {
        fprintf(stderr,
                "%s: no valid file is in force to look the name up in: use --limit, --domain or "
                "--host\n",
                client->program);
        return EX_UNAVAILABLE;
    }

    struct typed_name typed;
    typed_name_read(name, conf, /* providers = */ NULL, &typed);
    *out = (struct conf_limit){.scope = SLOTSHARE_SCOPE_DOMAIN};
    memcpy(out->name, typed.receiver, sizeof out->name);

    const bool is_receiver =
        (typed.is_host || strchr(name, '.') != NULL) && *typed.receiver != '\0';
    add_sections_of_name(&typed, &found);
    if (found.count == 0 && strchr(name, '@') != NULL) {
        refuse_address(client, name);
        conf_free(conf);
        return strchr(name, '.') != NULL ? EX_USAGE : EX_CONFIG;
    }

    bool has_mx_records = false;
    if (found.count == 0 && typed.is_host) {
        add_sections_matching_receiver(conf, out->name, out->name, query->option, &found);
    } else if (found.count == 0 && is_receiver) {
        has_mx_records =
            add_sections_of_best_mx_hosts(client->program, conf, out->name, query, &found);
    } else if (found.count == 0) {
        add_host_of_short_name(conf, typed.receiver, &found);
    }

    int status = EX_OK;
    if (found.count == 1) {
        *out = *found.limit[0];
    } else if (is_receiver && query->must_slow) {
        *is_also_host = !has_mx_records;
    } else if (is_receiver && query->clears && query->option == CONF_OPEN &&
               has_override_of_connections(conf, SLOTSHARE_SCOPE_DOMAIN, out->name)) {
        *is_also_host =
            !has_mx_records && has_override_of_connections(conf, SLOTSHARE_SCOPE_HOST, out->name);
    } else if (found.count > 1) {
        fprintf(stderr, "%s: choose by --limit, --domain, --host or --binding. %s can mean",
                client->program, name);
        print_candidates(&found);
        status = EX_CONFIG;
    } else if (!is_receiver) {
        print_no_such_limit(client->program, conf, name);
        status = EX_CONFIG;
    }

    conf_free(conf);
    return status;
}

const char *override_spell_limit(const struct bridge_client *client, const char *name,
                                 char buffer[SLOTSHARE_BINDING_MAX + 1]) {
    struct conf *conf = config_read_in_force(client);
    struct typed_name typed;

    typed_name_read(name, conf, /* providers = */ NULL, &typed);
    const bool is_found = typed.limit != NULL && !typed.is_counter;
    if (is_found) {
        (void)stpcpy(buffer, typed.section);
    }
    conf_free(conf);
    return is_found ? buffer : name;
}

/* ---- messages for the operator ---- */

void override_print_change(const struct bridge_client *client,
                           const struct conf_override *override) {
    char header[CONF_SECTION_TEXT];
    const struct conf_limit section = conf_override_to_limit(override);

    struct conf *conf = config_read_in_force(client);
    const struct conf_limit *old = NULL;
    if (conf != NULL) {
        old = section_find(conf, conf->limits, &section);
    }

    const char *arrow = old != NULL ? " -> " : "";
    print_line(stdout, "%s: %s%s%s until %s", conf_format_section_and_option(&section, header),
               old != NULL ? text_format_limit(old->limit).text : "", arrow,
               text_format_limit(override->limit).text,
               text_day_and_time((int64_t) override->until).text);
    conf_free(conf);
}

void override_suggest_limits(const struct bridge_client *client, const char *name) {
    struct conf *conf = config_read_in_force(client);
    struct candidates found = {.count = 0};
    if (conf == NULL) {
        return;
    }

    struct typed_name typed;
    typed_name_read(name, conf, /* providers = */ NULL, &typed);
    add_sections_of_name(&typed, &found);
    if (found.count == 0) {
        print_no_such_limit(client->program, conf, name);
    }
    conf_free(conf);
}

struct binding_search {
    const char *wanted;
    bool has_any_binding; /* some counter has a binding in its name */
    bool found;           /* a counter has the wanted one */
};

/* A callback of slotshare_stat_counters(), for a struct binding_search. It ends the walk at the
 * wanted binding. */
static int note_binding(const struct slotshare_counter_stat *counter, void *arg) {
    struct binding_search *search = arg;
    struct name_parts parts;
    if (name_split_counter(counter->name, &parts) && parts.connection.binding != NULL) {
        search->has_any_binding |= *identity_split(parts.connection.binding).binding != '\0';
        search->found = strcasecmp(parts.connection.binding, search->wanted) == 0;
    }
    return search->found;
}

/* Return whether a section covers this binding, other than by covering all bindings. */
static bool file_names_binding(const struct conf *conf, const char *binding) {
    for (size_t i = 0; i < conf->limits; i++) {
        if (!section_matches_name(conf, &conf->limit[i], PART_BINDING, NULL) &&
            section_matches_name(conf, &conf->limit[i], PART_BINDING, binding)) {
            return true;
        }
    }
    return false;
}

void override_warn_of_unknown_binding(const struct bridge_client *client, const char *binding) {
    struct binding_search search = {.wanted = binding};

    struct segment_reader source = {.name = client->name, .directory = client->directory};
    struct slotshare_segment_stat stat;
    if (segment_reader_stat(&source, &stat) == SLOTSHARE_OK) {
        (void)slotshare_stat_counters(source.handle, note_binding, &search);
    }
    segment_reader_close(&source);
    if (search.found || !search.has_any_binding) {
        return;
    }

    struct conf *conf = config_read_in_force(client);
    if (conf != NULL && !file_names_binding(conf, binding)) {
        print_line(stderr,
                   "warning: no mail has been counted here for a binding \"%s\". 'shmstat --idle' "
                   "lists those that have",
                   binding);
    }
    conf_free(conf);
}
