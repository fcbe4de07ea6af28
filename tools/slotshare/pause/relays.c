/* SPDX-License-Identifier: MIT */
/* Find the pauses whose mail a relay carries off: see relays.h. */
#include "tools/slotshare/pause/relays.h"

#include <stdlib.h>
#include <string.h>
#include <sysexits.h>
#include <unistd.h>

#include "conf/base/name.h"
#include "shm/monitor/health/host.h"
#include "shm/monitor/pauses.h"
#include "tools/slotshare/adapters/routes.h"
#include "tools/slotshare/adapters/server_query.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/names/mx_lookup.h"
#include "tools/slotshare/pause/answer.h"

/* The pauses of receivers that are in force. */
struct receiver_pauses {
    struct receiver_pause {
        struct pause_target target;
        json_t *gaps;  /* where its gaps go; NULL: nobody asks about it */
        json_t *notes; /* can be NULL */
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

static bool way_passes_domain(const json_t *way) {
    return field_is_true(answer_adapter_of_way(way), "passes_domain");
}

/* ---- the DNS ---- */

/* In a child. Print a name's "hosts", and whether it "has_records"; nothing: the DNS is silent. */
static int print_mx_hosts(const void *name) {
    struct mx_list mx = {0};
    json_t *hosts = json_array();
    (void)dprintf(STDOUT_FILENO, "\n");
    const int status = mx_look_up("slotshare", name, /* server = */ NULL, &mx);

    for (size_t i = 0; i < mx.count; i++) {
        (void)json_array_append_new(hosts, json_string(mx.host[i].name));
    }
    json_t *answer =
        json_pack("{s:o, s:b}", "hosts", hosts, "has_records", status == EX_OK && !mx.implicit);
    if (status == EX_OK || status == EX_NOHOST) {
        (void)json_dumpfd(answer, STDOUT_FILENO, 0);
    }

    json_decref(answer);
    free(mx.host);
    return status;
}

/* Return the answer of print_mx_hosts(), which lasts; NULL: there is none. */
static const json_t *ask_dns(const char *name) {
    static json_t *known; /* by name */
    if (known == NULL) {
        known = json_object();
    }
    if (json_object_get(known, name) == NULL) {
        (void)json_object_set_new(known, name, server_query("the DNS", print_mx_hosts, name));
    }
    return json_object_get(known, name);
}

bool relays_name_is_domain(const char *name) {
    return field_is_true(ask_dns(name), "has_records");
}

/* A typed name stands for a domain and for an MX host. Only an MX record shows that the operator
 * means the domain. @return true or false; NULL: the DNS does not tell */
static const json_t *ask_whether_hosts_are_domains(const struct pause_target *target) {
    const json_t *answer = json_true();

    for (uint32_t i = 0; i < target->entries.overrides && json_is_true(answer); i++) {
        const struct pause_subject subject = pause_target_subject(target, i);
        if (subject.kind == SUBJECT_HOST) {
            answer = name_is_pattern(subject.name)
                         ? json_false()
                         : json_object_get(ask_dns(subject.name), "has_records");
        }
    }
    return answer;
}

static bool pause_has_any_host(const struct pause_target *target, const json_t *hosts) {
    for (size_t i = 0; i < json_array_size(hosts); i++) {
        if (pause_target_covers(target, json_string_value(json_array_get(hosts, i)))) {
            return true;
        }
    }
    return false;
}

/* ---- the gaps ---- */

/* Append the gap of a relay that takes a pause's mail, and that no pause holds. */
static void add_gap_of_relay(const struct bridge_client *client, const json_t *way,
                             const struct pause_target *target, const char *relay, json_t *gaps) {
    const char *server = field_text(way, "name");

    if (!way_passes_domain(way) || !pause_target_has_kind(target, SUBJECT_DOMAIN)) {
        answer_add_remark(gaps, GAP_RELAY, answer_pause_command(client, PAUSE_TO, relay),
                          "%s sends this mail through %s. To pause all mail through that relay",
                          server, relay);
        return;
    }

    const json_t *are_domains = ask_whether_hosts_are_domains(target);
    if (!json_is_true(are_domains)) {
        answer_add_remark(
            gaps, are_domains != NULL ? GAP_RELAY : GAP_NO_ANSWER,
            answer_pause_command(client, PAUSE_TO, relay),
            "%s sends through %s, so this holds the mail to a domain of that name, but "
            "none for an MX host%s. To pause all mail through that relay",
            server, relay, are_domains != NULL ? "" : ", and the DNS has not said which it is");
    }
}

/* ---- the question to a mail server ---- */

/* Return a new object whose keys are the domains whose routes stand for a pause's mail. The
 * domains of a paused MX host have the usual route, except for those of judge_routed_domains(). */
static json_t *list_domains(const struct pause_target *target, const json_t *way) {
    json_t *domains = json_object();
    char name[sizeof "any" + SLOTSHARE_DOMAIN_MAX];

    for (uint32_t i = 0; i < target->entries.overrides && !way_passes_domain(way); i++) {
        const struct pause_subject subject = pause_target_subject(target, i);
        const bool is_pattern = name_is_pattern(subject.name);
        if (subject.kind == SUBJECT_DOMAIN) {
            (void)snprintf(name, sizeof name, "%s%s", is_pattern ? "any" : "",
                           subject.name + (is_pattern ? strlen("*") : 0));
            (void)json_object_set_new(domains, name, json_null());
        }
    }

    if (json_object_size(domains) == 0) {
        (void)json_object_set_new(domains, UNLISTED_DOMAIN, json_null());
    }
    return domains;
}

/* A name that is the relay of some other mail is meant as that relay, and not as a domain. */
static bool pause_names_relay(const json_t *way, const struct pause_target *target) {
    size_t i;
    const json_t *hop;
    if (!pause_target_has_kind(target, SUBJECT_DOMAIN)) {
        return false;
    }

    json_array_foreach(json_object_get(routes_survey(field_text(way, "name")), "next_hops"), i,
                       hop) {
        if (!field_is_true(hop, "is_direct") &&
            pause_target_covers(target, field_text(hop, "name"))) {
            return true;
        }
    }
    return false;
}

/* Return the first hop of a route that no pause holds; NULL: there is none. */
static const json_t *find_open_relay(const struct receiver_pauses *pauses, const json_t *route) {
    size_t i;
    const json_t *relay;

    json_array_foreach(json_object_get(route, "relays"), i, relay) {
        if (!any_pause_holds(pauses, field_text(relay, "name"))) {
            return relay;
        }
    }
    return NULL;
}

static void add_gap_of_some_recipients(const struct bridge_client *client, const json_t *way,
                                       const json_t *relay, json_t *gaps) {
    const bool is_uncertain = field_is_true(relay, "is_uncertain");
    const char *name = field_text(relay, "name");

    answer_add_remark(gaps, is_uncertain ? GAP_NO_ANSWER : GAP_RELAY,
                      answer_pause_command(client, PAUSE_TO, name),
                      "%s %s the mail for %s through %s. To pause all mail through that relay",
                      field_text(way, "name"), is_uncertain ? "may send" : "sends",
                      field_text(relay, "only_for"), name);
}

/* Return whether a pause holds its mail also behind a relay that is not known. */
static bool holds_on_any_route(const json_t *way, const struct pause_target *target) {
    return way_passes_domain(way) && pause_target_has_kind(target, SUBJECT_DOMAIN) &&
           (pause_names_relay(way, target) || json_is_true(ask_whether_hosts_are_domains(target)));
}

/* Return the first of these domains that a pause means; NULL: there is none.
 * @param knows_all  becomes false if the MX hosts of one are unknown */
static const char *find_paused_domain(const struct pause_target *target, const json_t *domains,
                                      bool asks_dns, bool *knows_all) {
    for (size_t i = 0; i < json_array_size(domains); i++) {
        const char *domain = json_string_value(json_array_get(domains, i));
        if (pause_target_covers(target, domain)) {
            return domain;
        }

        const json_t *hosts = asks_dns ? json_object_get(ask_dns(domain), "hosts") : NULL;
        if (pause_has_any_host(target, hosts)) {
            return domain;
        }
        *knows_all &= hosts != NULL;
    }
    return NULL;
}

/* A pause of a provider, an MX host or a pattern also means domains that it does not name. Append
 * the gap of the first of those that has a relay of its own. A relay with hundreds of domains is a
 * server for hosted ones, and the DNS would take too long for them. */
static void judge_routed_domains(const struct bridge_client *client, const json_t *way,
                                 const struct receiver_pauses *pauses,
                                 const struct receiver_pause *pause) {
    enum { LOOKUPS_MAX = 25 };
    const json_t *survey = routes_survey(field_text(way, "name"));
    bool knows_all = field_is_true(survey, "lists_all_domains");
    size_t lookups = 0;
    size_t i;
    const json_t *hop;

    json_array_foreach(json_object_get(survey, "next_hops"), i, hop) {
        const json_t *domains = json_object_get(hop, "domains");
        const char *relay = field_text(hop, "name");
        if (any_pause_holds(pauses, relay)) {
            continue;
        }

        lookups += json_array_size(domains);
        const char *domain =
            find_paused_domain(&pause->target, domains, lookups <= LOOKUPS_MAX, &knows_all);
        if (domain != NULL) {
            answer_add_remark(pause->gaps, GAP_RELAY, answer_pause_command(client, PAUSE_TO, relay),
                              "%s sends the mail for %s through %s. To pause all mail through "
                              "that relay",
                              field_text(way, "name"), domain, relay);
            return;
        }
    }

    if (pause->notes != NULL && !knows_all && !pauses->holds_all_mail &&
        !json_is_true(ask_whether_hosts_are_domains(&pause->target))) {
        answer_add_remark(pause->notes, GAP_RELAY, json_string("slotshare explain DOMAIN"),
                          "%s can have routes for single domains, and not all are checked. If "
                          "one sends this receiver's mail through a relay, that leaves. This shows "
                          "a domain's route",
                          field_text(way, "name"));
    }
}

/* @param routes  from routes_find() */
static void judge_pause(const struct bridge_client *client, const json_t *way,
                        const struct receiver_pauses *pauses, const struct receiver_pause *pause,
                        const json_t *routes) {
    json_t *domains = list_domains(&pause->target, way);
    const json_t *relay = NULL;
    const char *doubt = "";
    const char *domain;
    json_t *unused;

    json_object_foreach(domains, domain, unused) {
        const json_t *route = json_object_get(routes, domain);
        if (relay == NULL) {
            relay = find_open_relay(pauses, route);
        }
        if (*doubt == '\0') {
            doubt = field_text(route, "doubt");
        }
    }
    json_decref(domains);

    const bool has_open_relay = relay != NULL && !pause_names_relay(way, &pause->target);
    if (has_open_relay && *field_text(relay, "only_for") != '\0') {
        add_gap_of_some_recipients(client, way, relay, pause->gaps);
    } else if (has_open_relay) {
        add_gap_of_relay(client, way, &pause->target, field_text(relay, "name"), pause->gaps);
    } else if (*doubt != '\0' && !pauses->holds_all_mail &&
               !holds_on_any_route(way, &pause->target)) {
        answer_add_remark(pause->gaps, GAP_NO_ANSWER, /* command = */ NULL,
                          "%s may send this mail through a relay, and then it leaves. That is "
                          "unknown, because %s",
                          field_text(way, "name"), doubt);
    } else if (!way_passes_domain(way) && !pause_names_relay(way, &pause->target)) {
        judge_routed_domains(client, way, pauses, pause);
    }
}

static bool depends_on_route(const struct receiver_pause *pause, const json_t *way) {
    return pause->gaps != NULL &&
           (!way_passes_domain(way) || pause_target_has_kind(&pause->target, SUBJECT_HOST));
}

/* Append the gaps of one way to each pause that is asked about, with one question to its adapter.
 * @return a new object, from routes_find() */
static json_t *add_gaps_of_way(const struct bridge_client *client, const json_t *way,
                               const struct receiver_pauses *pauses) {
    const char *server = field_text(way, "name");
    json_t *routes = json_object();

    for (size_t i = 0; i < pauses->count; i++) {
        if (depends_on_route(&pauses->pause[i], way)) {
            (void)json_object_update_new(routes, list_domains(&pauses->pause[i].target, way));
        }
    }
    if (json_object_size(routes) == 0 || !routes_can_be_asked(server)) {
        return routes;
    }

    routes_find(server, routes);
    for (size_t i = 0; i < pauses->count; i++) {
        if (depends_on_route(&pauses->pause[i], way)) {
            judge_pause(client, way, pauses, &pauses->pause[i], routes);
        }
    }
    return routes;
}

/* ---- the answers ---- */

void relays_add_gaps(const struct bridge_client *client, slotshare *handle, json_t *way,
                     const struct pause_target *target, json_t *gaps, json_t *notes) {
    struct receiver_pauses pauses;
    if (handle == NULL || target->name.kind != PAUSE_TO) {
        return;
    }

    read_pauses(handle, &pauses);
    for (size_t i = 0; i < pauses.count; i++) {
        if (pause_names_equal(&pauses.pause[i].target.name, &target->name)) {
            pauses.pause[i].gaps = gaps;
            pauses.pause[i].notes = notes;
        }
    }

    json_t *routes = add_gaps_of_way(client, way, &pauses);
    const json_t *relays =
        json_object_get(json_object_iter_value(json_object_iter(routes)), "relays");
    if (relays != NULL) {
        (void)json_object_del(way, "relay_is_uncertain");
        (void)json_object_set_new(way, "relay",
                                  json_string(field_text(json_array_get(relays, 0), "name")));
    }

    json_decref(routes);
    free_pauses(&pauses);
}

/* A member names only the relay of all its mail. */
static void judge_way_of_member(const struct bridge_client *client, const json_t *way,
                                const struct receiver_pauses *pauses,
                                const struct pause_target *target, json_t *gaps) {
    const char *relay = field_text(way, "relay");

    if (*relay != '\0' && !pause_target_covers(target, relay) && !any_pause_holds(pauses, relay)) {
        add_gap_of_relay(client, way, target, relay, gaps);
    } else if (field_is_true(way, "relay_is_uncertain") && !pauses->holds_all_mail &&
               !holds_on_any_route(way, target)) {
        answer_add_remark(gaps, GAP_NO_ANSWER, json_string("slotshare status"),
                          "%s may send this mail through a relay that is known only on that host. "
                          "There, this tells",
                          field_text(way, "name"));
    }
}

static void judge_member(const struct bridge_client *client, const json_t *ways,
                         const struct receiver_pauses *pauses, const struct pause_target *target,
                         json_t *gaps) {
    for (size_t i = 0; i < json_array_size(ways); i++) {
        judge_way_of_member(client, json_array_get(ways, i), pauses, target, gaps);
    }
}

void relays_add_gaps_of_member(const struct bridge_client *client, slotshare *handle,
                               const json_t *ways, const struct pause_target *target,
                               json_t *gaps) {
    struct receiver_pauses pauses = {.pause = NULL};
    if (target->name.kind != PAUSE_TO) {
        return;
    }

    if (handle != NULL) {
        read_pauses(handle, &pauses);
    }
    judge_member(client, ways, &pauses, target, gaps);
    free_pauses(&pauses);
}

/* Give each pause the gaps of a member, with that member's name. */
static void name_gaps_of_member(const struct bridge_client *client, const json_t *member,
                                const struct receiver_pauses *pauses) {
    const json_t *ways = json_object_get(json_object_get(member, "pauses"), "ways");

    for (size_t i = 0; i < pauses->count; i++) {
        json_t *gaps = json_array();
        size_t k;
        const json_t *gap;

        judge_member(client, ways, pauses, &pauses->pause[i].target, gaps);
        json_array_foreach(gaps, k, gap) {
            const bool is_certain = field_equals(gap, "cause", GAP_RELAY);
            answer_add_remark(pauses->pause[i].gaps, is_certain ? GAP_MEMBER : GAP_MEMBER_NO_ANSWER,
                              json_incref(json_object_get(gap, "command")), "On %s, %s",
                              field_text(member, "name"), field_text(gap, "text"));
        }
        json_decref(gaps);
    }
}

static void add_gaps_of_members(const struct bridge_client *client,
                                const struct receiver_pauses *pauses) {
    json_t *reply = bridge_ask_quietly(client->path, json_pack("{s:s}", "command", "pauses"));
    size_t i;
    const json_t *member;

    json_array_foreach(json_object_get(reply, "members"), i, member) {
        name_gaps_of_member(client, member, pauses);
    }
    json_decref(reply);
}

static void add_gaps_of_hosts(const struct bridge_client *client, const struct snapshot *snapshot,
                              json_t *listed) {
    struct receiver_pauses pauses;
    read_pauses(snapshot->handle, &pauses);
    for (size_t i = 0; i < pauses.count; i++) {
        const json_t *item = pauses_find(listed, &pauses.pause[i].target.name);
        pauses.pause[i].gaps = json_object_get(item, "gaps");
    }

    json_t *ways = host_list_ways_of_sending(snapshot);
    for (size_t i = 0; i < json_array_size(ways); i++) {
        json_decref(add_gaps_of_way(client, json_array_get(ways, i), &pauses));
    }
    if (snapshot->segment.stat.clustered && snapshot->segment.stat.bridge_alive) {
        add_gaps_of_members(client, &pauses);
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
        add_gaps_of_hosts(client, &snapshot, pauses);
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
