/* SPDX-License-Identifier: MIT */
/* Ask an adapter for routes: see routes.h, and the protocol in tools/adapters/README.md. */
#include "tools/slotshare/adapters/routes.h"

#include <stdio.h>

#include "conf/base/name.h"
#include "shm/util/json_fields.h"
#include "shm/util/text.h"
#include "tools/slotshare/adapters/adapters.h"
#include "tools/slotshare/adapters/server_query.h"

bool routes_can_be_asked(const char *server) {
    const json_t *adapter = adapter_named(server);
    return *field_text(adapter, "routes") != '\0' && adapter_is_present(adapter);
}

bool routes_hide_domains(const char *server) {
    return routes_can_be_asked(server) && !field_is_true(adapter_named(server), "passes_domain");
}

void routes_normalize_hops(json_t *hops) {
    char name[SLOTSHARE_DOMAIN_MAX + 1];

    for (size_t i = json_array_size(hops); i > 0; i--) {
        json_t *hop = json_array_get(hops, i - 1);
        if (name_normalize_domain(field_text(hop, "name"), name, SLOTSHARE_DOMAIN_MAX) > 0) {
            (void)json_object_set_new(hop, "name", text_to_json_string(name));
        } else {
            (void)json_array_remove(hops, i - 1);
        }
    }
}

/* @param domains  an array; this takes it over
 * @param sender   NULL: any
 * @return a new object; NULL: there is no answer */
static json_t *ask(const char *server, json_t *domains, const char *sender, bool wants_survey) {
    json_t *question =
        json_pack("{s:o, s:o?, s:b}", "domains", domains, "sender",
                  sender != NULL ? text_to_json_string(sender) : NULL, "survey", wants_survey);
    json_t *answer = NULL;
    char program[PATH_MAX];

    if (routes_can_be_asked(server)) {
        adapters_find_file(field_text(adapter_named(server), "routes"), program);
        answer = server_query_program(server, (const char *const[]){program, NULL}, question);
    }
    json_decref(question);
    return answer;
}

/* Return a new reference to the route of the domain with this index in the question. */
static json_t *take_route(const json_t *answer, size_t index) {
    json_t *route = json_array_get(json_object_get(answer, "routes"), index);

    routes_normalize_hops(json_object_get(route, "relays"));
    return route != NULL ? json_incref(route) : json_pack("{s:s}", "doubt", "it has not answered");
}

static struct relay first_relay(const char *server, const json_t *route) {
    const json_t *hop = json_array_get(json_object_get(route, "relays"), 0);
    struct relay relay = {.is_host = field_is_true(hop, "is_host"),
                          .is_certain = hop != NULL && field_is_true(route, "is_certain"),
                          .passes_domain = field_is_true(adapter_named(server), "passes_domain"),
                          .server = field_text(adapter_named(server), "name")};

    (void)snprintf(relay.name, sizeof relay.name, "%s", field_text(hop, "name"));
    (void)snprintf(relay.transport, sizeof relay.transport, "%s", field_text(route, "transport"));
    return relay;
}

void routes_find(const char *server, json_t *domains) {
    json_t *names = json_array();
    const char *domain;
    json_t *unused;

    json_object_foreach(domains, domain, unused) {
        (void)json_array_append_new(names, text_to_json_string(domain));
    }

    json_t *answer = ask(server, names, /* sender = */ NULL, /* wants_survey = */ false);
    size_t i = 0;
    json_object_foreach(domains, domain, unused) {
        (void)json_object_set_new(domains, domain, take_route(answer, i++));
    }
    json_decref(answer);
}

struct relay routes_find_one(const char *server, const char *domain, const char *sender) {
    char name[SLOTSHARE_DOMAIN_MAX + 1];
    if (name_normalize_domain(domain, name, SLOTSHARE_DOMAIN_MAX) > 0) {
        domain = name;
    }

    json_t *answer = ask(server, json_pack("[o]", text_to_json_string(domain)), sender,
                         /* wants_survey = */ false);
    json_t *route = take_route(answer, 0);
    const struct relay relay = first_relay(server, route);

    json_decref(route);
    json_decref(answer);
    return relay;
}

const json_t *routes_survey(const char *server) {
    static json_t *surveys; /* by server */
    if (surveys == NULL) {
        surveys = json_object();
    }

    if (json_object_get(surveys, server) == NULL) {
        json_t *answer = ask(server, json_pack("[s]", UNLISTED_DOMAIN), /* sender = */ "",
                             /* wants_survey = */ true);
        routes_normalize_hops(json_object_get(answer, "next_hops"));
        (void)json_object_set_new(answer, "usual", take_route(answer, 0));
        (void)json_object_set_new(surveys, server, answer != NULL ? answer : json_null());
    }
    return json_object_get(surveys, server);
}

struct relay routes_usual_relay(const char *server) {
    return first_relay(server, json_object_get(routes_survey(server), "usual"));
}
