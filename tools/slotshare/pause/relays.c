/* SPDX-License-Identifier: MIT */
/* Find the pauses whose mail a relay carries off: see relays.h. */
#include "tools/slotshare/pause/relays.h"

#include <stdlib.h>
#include <string.h>

#include "conf/base/name.h"
#include "shm/monitor/health/host.h"
#include "shm/monitor/pauses.h"
#include "tools/slotshare/commands.h"
#include "tools/slotshare/pause/answer.h"
#include "tools/slotshare/routes.h"
#include "tools/slotshare/server_query.h"

/* The pauses of receivers that are in force. */
struct receiver_pauses {
    struct receiver_pause {
        struct pause_target target;
        json_t *gaps; /* where its gaps go; NULL: nobody asks about it */
    } * pause;
    size_t count;
    bool holds_all_mail;
};

static void read_pauses(slotshare *handle, struct receiver_pauses *out) {
    json_t *in_force = pauses_read(handle);
    size_t i;
    const json_t *item;

    *out = (struct receiver_pauses){.pause =
                                        calloc(json_array_size(in_force) + 1, sizeof *out->pause)};
    json_array_foreach(in_force, i, item) {
        const struct pause_name name = pause_name_of_counter(field_text(item, "counter"));
        out->holds_all_mail |= name.kind == PAUSE_ALL;
        if (name.kind == PAUSE_TO && out->pause != NULL) {
            struct pause_target *target = &out->pause[out->count++].target;
            *target = (struct pause_target){.name = name, .typed = "", .entries.version = 1};
            pause_target_add_present_entries(target, handle);
        }
    }
    json_decref(in_force);
}

static void free_pauses(struct receiver_pauses *pauses) {
    for (size_t i = 0; i < pauses->count; i++) {
        conf_changes_free(&pauses->pause[i].target.entries);
    }
    free(pauses->pause);
}

static bool any_pause_holds(const struct receiver_pauses *pauses, const char *relay) {
    for (size_t i = 0; i < pauses->count; i++) {
        if (pause_target_covers(&pauses->pause[i].target, relay)) {
            return true;
        }
    }
    return pauses->holds_all_mail;
}

static bool way_passes_domain(const json_t *way, const struct pause_target *target) {
    return field_equals(way, "name", WAY_EXIM) && pause_target_has_kind(target, SUBJECT_DOMAIN);
}

static void add_gap_of_relay(const struct bridge_client *client, const json_t *way,
                             const char *relay, json_t *gaps) {
    char name[SLOTSHARE_DOMAIN_MAX + 2];

    (void)snprintf(name, sizeof name, strchr(relay, '.') != NULL ? "%s" : "%s.", relay);
    answer_add_remark(gaps, GAP_RELAY, answer_pause_command(client, "to", name),
                      "%s sends this mail through %s. To pause all mail through that relay",
                      field_text(way, "name"), relay);
}

void relays_add_gap_of_member(const struct bridge_client *client, const json_t *way,
                              const struct pause_target *target, json_t *gaps) {
    const char *relay = field_text(way, "relay");
    if (target->name.kind == PAUSE_TO && *relay != '\0' && !pause_target_covers(target, relay) &&
        !way_passes_domain(way, target)) {
        add_gap_of_relay(client, way, relay, gaps);
    }
}

/* ---- the question to a mail server ---- */

/* Return a new array of the domains whose routes stand for a pause's mail. Nothing shows which
 * domains have a paused MX host, so those are taken to have the usual route. */
static json_t *list_domains(const struct pause_target *target) {
    json_t *domains = json_array();

    for (uint32_t i = 0; i < target->entries.overrides; i++) {
        const struct pause_subject subject = pause_target_subject(target, i);
        if (subject.kind != SUBJECT_DOMAIN) {
            continue;
        }
        (void)json_array_append_new(domains, name_is_pattern(subject.name)
                                                 ? json_sprintf("any%s", subject.name + strlen("*"))
                                                 : json_string(subject.name));
    }

    if (json_array_size(domains) == 0) {
        (void)json_array_append_new(domains, json_string(UNLISTED_DOMAIN));
    }
    return domains;
}

/* Ask for the routes of the domains that are the keys of `relays`, and set each value to the name
 * of its relay, or to "". */
static void ask_for_relays(enum route_server server, json_t *relays) {
    const size_t count = json_object_size(relays);
    const char **domains = calloc(count + 1, sizeof *domains);
    struct relay *route = calloc(count + 1, sizeof *route);

    if (count > 0 && domains != NULL && route != NULL) {
        size_t i = 0;
        const char *domain;
        json_t *unused;
        json_object_foreach(relays, domain, unused) {
            domains[i++] = domain;
        }

        (void)routes_find(server, &(struct route_question){domains, count, .sender = ""}, route);
        for (i = 0; i < count; i++) {
            (void)json_object_set_new(relays, domains[i], text_to_json_string(route[i].name));
        }
    }

    free(route);
    free((void *)domains);
}

static void collect_relay(const struct next_hop *hop, void *names) {
    if (!hop->is_direct) {
        (void)json_object_set_new_nocheck(names, hop->relay.name, json_true());
    }
}

/* What one mail server has answered. */
struct server_routes {
    enum route_server server;
    json_t *relays;    /* as for ask_for_relays() */
    json_t *next_hops; /* its keys are the relays of all routes; NULL: not asked yet */
};

/* A name that is the relay of some other mail is meant as that relay, and not as a domain. */
static bool pause_names_relay(struct server_routes *routes, const struct pause_target *target) {
    if (!pause_target_has_kind(target, SUBJECT_DOMAIN)) {
        return false;
    }
    if (routes->next_hops == NULL) {
        routes->next_hops = json_object();
        (void)routes_visit_next_hops(routes->server, collect_relay, routes->next_hops);
    }

    const char *name;
    json_t *unused;
    json_object_foreach(routes->next_hops, name, unused) {
        if (pause_target_covers(target, name)) {
            return true;
        }
    }
    return false;
}

/* Return the first relay that takes mail of this pause, and that no pause holds; "": none. */
static const char *find_open_relay(const struct receiver_pauses *pauses,
                                   const struct pause_target *target, const json_t *relays) {
    json_t *domains = list_domains(target);
    const char *found = "";

    for (size_t i = 0; *found == '\0' && i < json_array_size(domains); i++) {
        const char *relay = field_text(relays, json_string_value(json_array_get(domains, i)));
        if (*relay != '\0' && !any_pause_holds(pauses, relay)) {
            found = relay;
        }
    }
    json_decref(domains);
    return found;
}

static void judge_pause(const struct bridge_client *client, const json_t *way,
                        const struct receiver_pauses *pauses, const struct receiver_pause *pause,
                        struct server_routes *routes) {
    const char *relay = find_open_relay(pauses, &pause->target, routes->relays);

    if (*relay != '\0' && !pause_names_relay(routes, &pause->target)) {
        add_gap_of_relay(client, way, relay, pause->gaps);
    } else if (server_query_has_given_up()) {
        answer_add_remark(pause->gaps, GAP_NO_ANSWER, /* command = */ NULL,
                          "%s has not said within %d s whether it sends this mail through a "
                          "relay. If it does, the mail leaves",
                          field_text(way, "name"), SERVER_QUERY_PATIENCE_S);
    }
}

/* @return false: this way is no mail server that can be asked, or it ignores pauses anyway */
static bool find_server_of_way(const json_t *way, enum route_server *server) {
    *server = field_equals(way, "name", WAY_EXIM) ? ROUTES_OF_EXIM : ROUTES_OF_POSTFIX;
    return answer_command_of_way(way) != NULL;
}

static bool depends_on_route(const struct receiver_pause *pause, const json_t *way) {
    return pause->gaps != NULL && !way_passes_domain(way, &pause->target);
}

/* Append the gaps of one way to each pause that is asked about.
 * @param relays  as for ask_for_relays(); this adds the keys that it needs */
static void add_gaps_of_way(const struct bridge_client *client, const json_t *way,
                            const struct receiver_pauses *pauses, json_t *relays) {
    struct server_routes routes = {.relays = relays};
    if (!find_server_of_way(way, &routes.server)) {
        return;
    }

    for (size_t i = 0; i < pauses->count; i++) {
        json_t *domains = depends_on_route(&pauses->pause[i], way)
                              ? list_domains(&pauses->pause[i].target)
                              : NULL;
        for (size_t k = 0; k < json_array_size(domains); k++) {
            (void)json_object_set_new(relays, json_string_value(json_array_get(domains, k)),
                                      json_null());
        }
        json_decref(domains);
    }
    ask_for_relays(routes.server, relays);

    for (size_t i = 0; i < pauses->count; i++) {
        if (depends_on_route(&pauses->pause[i], way)) {
            judge_pause(client, way, pauses, &pauses->pause[i], &routes);
        }
    }
    json_decref(routes.next_hops);
}

/* ---- the answers ---- */

void relays_add_gaps(const struct bridge_client *client, slotshare *handle, json_t *way,
                     const struct pause_target *target, json_t *gaps) {
    struct receiver_pauses pauses;
    enum route_server server;
    if (handle == NULL || target->name.kind != PAUSE_TO || !find_server_of_way(way, &server)) {
        return;
    }

    read_pauses(handle, &pauses);
    for (size_t i = 0; i < pauses.count; i++) {
        if (pause_names_equal(&pauses.pause[i].target.name, &target->name)) {
            pauses.pause[i].gaps = gaps;
        }
    }

    json_t *domains = list_domains(target);
    const char *first = json_string_value(json_array_get(domains, 0));
    json_t *relays = json_pack("{s:n}", first);
    add_gaps_of_way(client, way, &pauses, relays);
    (void)json_object_set_new(way, "relay", json_string(field_text(relays, first)));

    json_decref(relays);
    json_decref(domains);
    free_pauses(&pauses);
}

static void add_gaps_of_host(const struct bridge_client *client, const struct snapshot *snapshot,
                             json_t *listed) {
    struct receiver_pauses pauses;
    read_pauses(snapshot->handle, &pauses);
    for (size_t i = 0; i < pauses.count; i++) {
        const json_t *item = pauses_find(listed, &pauses.pause[i].target.name);
        pauses.pause[i].gaps = json_object_get(item, "gaps");
    }

    json_t *ways = host_list_ways_of_sending(snapshot);
    for (size_t i = 0; i < json_array_size(ways); i++) {
        json_t *relays = json_object();
        add_gaps_of_way(client, json_array_get(ways, i), &pauses, relays);
        json_decref(relays);
    }

    json_decref(ways);
    free_pauses(&pauses);
}

void relays_set_gaps_of_pauses(const struct bridge_client *client, json_t *pauses) {
    static const struct snapshot_choice choice = {.problem = true, .max_counters = 1};
    bool has_receivers = false;
    size_t i;
    json_t *pause;

    json_array_foreach(pauses, i, pause) {
        has_receivers |= pause_name_of_counter(field_text(pause, "counter")).kind == PAUSE_TO;
        (void)json_object_set_new(pause, "gaps", json_array());
    }
    if (!has_receivers) {
        return;
    }

    struct segment_reader reader = {.name = client->name, .directory = client->directory};
    struct snapshot snapshot = {0};
    if (snapshot_read(&reader, &choice, &snapshot) == SLOTSHARE_OK) {
        add_gaps_of_host(client, &snapshot, pauses);
    }
    snapshot_free(&snapshot);
    segment_reader_close(&reader);
}

void relays_print_pauses(const struct bridge_client *client, FILE *out) {
    struct stops stops;

    stops_read(client, &stops);
    relays_set_gaps_of_pauses(client, stops.pauses);
    (void)stops_print_pauses(client, out, stops.pauses);
    stops_free(&stops);
}
