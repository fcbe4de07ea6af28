/* SPDX-License-Identifier: MIT */
/* Pass a question about routes to the code for its mail server: see routes.h. */
#include <stdio.h>
#include <string.h>

#include "conf/base/name.h"
#include "tools/slotshare/routes_servers.h"
#include "tools/slotshare/server_query.h"

void relay_parse_next_hop(const char *text, struct relay *out) {
    char name[2 * SLOTSHARE_DOMAIN_MAX];

    out->is_host = text[0] == '[';
    (void)snprintf(name, sizeof name, "%s", out->is_host ? text + 1 : text);
    name[strcspn(name, out->is_host ? "]" : ":, \t")] = '\0';

    if (name_normalize_domain(name, out->name, SLOTSHARE_DOMAIN_MAX) <= 0) {
        out->name[0] = '\0';
    }
}

bool routes_find(enum route_server server, const struct route_question *question,
                 struct relay *out) {
    memset(out, 0, question->count * sizeof *out);
    if (server == ROUTES_OF_POSTFIX) {
        postfix_find_routes(question, out);
    } else {
        exim_find_routes(question, out);
    }

    if (server_query_has_given_up()) {
        memset(out, 0, question->count * sizeof *out);
        return false;
    }
    return true;
}

struct relay routes_find_one(enum route_server server, const char *domain, const char *sender) {
    const struct route_question question = {.domains = &domain, .count = 1, .sender = sender};
    struct relay relay;

    (void)routes_find(server, &question, &relay);
    return relay;
}

bool routes_visit_next_hops(enum route_server server, next_hop_visitor *visit, void *data) {
    if (server == ROUTES_OF_POSTFIX) {
        return postfix_visit_next_hops(visit, data);
    }

    exim_visit_next_hops(visit, data);
    return false;
}
