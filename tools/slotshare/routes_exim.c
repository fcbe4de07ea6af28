/* SPDX-License-Identifier: MIT */
/*
 * Find Exim's routes. `exim4 -bt` runs the routers for an address of each domain, and prints:
 *
 *     any@gmail.com
 *       router = send_via_relay, transport = remote_smtp
 *       host relay.isp.example [192.0.2.1]
 *
 * The hosts are relays, unless the router's driver is dnslookup. Limits know the hosts of Debian's
 * router "smarthost" by the names in its route_list, and other hosts by the names that Exim prints.
 * That list also stands in if Exim names no router, as when it cannot resolve the smarthost.
 *
 * No route is certain, because a router can depend on the sender or the local part.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include <jansson.h>

#include "tools/slotshare/routes_servers.h"
#include "tools/slotshare/server_query.h"

#define LOCAL_PART "any@"
#define DEBIAN_ROUTER "smarthost"

enum {
    RELAYS_MAX = 16,
    WORD_BYTES = 256, /* for "%255s" */
};

struct relays {
    struct relay relay[RELAYS_MAX];
    size_t count;
};

/* A host is printed once for each of its addresses. */
static void add_relay(struct relays *list, const char *name) {
    struct relay relay = {.is_of_exim = true};
    relay_parse_next_hop(name, &relay);

    const bool is_repeated =
        list->count > 0 && strcmp(list->relay[list->count - 1].name, relay.name) == 0;
    if (*relay.name != '\0' && !is_repeated && list->count < RELAYS_MAX) {
        list->relay[list->count++] = relay;
    }
}

/* Return the line after this one; NULL: it is the last. */
static const char *next_line(const char *line) {
    const char *end = strchr(line, '\n');
    return end != NULL && end[1] != '\0' ? end + 1 : NULL;
}

/* Return what follows the prefix in the first line that has it; NULL: none has.
 * @param text  can be NULL */
static const char *find_line(const char *text, const char *prefix) {
    for (const char *line = text; line != NULL; line = next_line(line)) {
        if (strncasecmp(line, prefix, strlen(prefix)) == 0) {
            return line + strlen(prefix);
        }
    }
    return NULL;
}

/* ---- the options of routers ---- */

/* Cut the first item off a list of Exim, in which ":" separates the items, and "::" is the colon
 * before a port. After the last item, *list is NULL. */
static char *take_item(char **list) {
    char *item = *list;
    char *colon = strchr(item, ':');
    while (colon != NULL && colon[1] == ':') {
        colon = strchr(colon + 2, ':');
    }

    *list = NULL;
    if (colon != NULL) {
        *colon = '\0';
        *list = colon + 1;
    }
    return item;
}

/* Parse a list such as "name::port:name/MX options". A name with "/MX" is skipped unless it is the
 * only item, because only then do the limits know it. */
static void parse_smarthosts(const char *text, struct relays *out) {
    char *copy = strndup(text, strcspn(text, " \n"));

    for (char *list = copy; list != NULL;) {
        char *item = take_item(&list);
        if (item == copy && list == NULL) {
            item[strcspn(item, "/")] = '\0';
        }
        if (strchr(item, '/') == NULL) {
            add_relay(out, item);
        }
    }
    free(copy);
}

/* Return the listing of a router's options; NULL: there is no such router.
 * @param listings  has those that were read before, by the router's name */
static const char *options_of_router(json_t *listings, const char *router) {
    if (json_object_get(listings, router) == NULL) {
        char *text = server_query((const char *const[]){"exim4", "-bP", "router", router, NULL},
                                  /* input = */ "", /* has_succeeded = */ NULL);
        (void)json_object_set_new_nocheck(listings, router,
                                          text != NULL ? json_string_nocheck(text) : json_null());
        free(text);
    }
    return json_string_value(json_object_get(listings, router));
}

/* ---- the test of addresses ---- */

/* Return the output of `exim4 -bt`, which the caller frees; NULL: there is none. */
static char *test_addresses(const struct route_question *question) {
    enum { OPTIONS = 2, ADDRESS_BYTES = sizeof LOCAL_PART + SLOTSHARE_DOMAIN_MAX };
    const char **arguments = calloc(OPTIONS + question->count + 1, sizeof *arguments);
    char(*address)[ADDRESS_BYTES] = calloc(question->count, sizeof *address);
    char *output = NULL;

    if (arguments != NULL && address != NULL) {
        arguments[0] = "exim4";
        arguments[1] = "-bt";
        for (size_t i = 0; i < question->count; i++) {
            (void)snprintf(address[i], sizeof address[i], LOCAL_PART "%s", question->domains[i]);
            arguments[OPTIONS + i] = address[i];
        }
        output = server_query(arguments, /* input = */ "", /* has_succeeded = */ NULL);
    }

    free(address);
    free((void *)arguments);
    return output;
}

/* @param tested  from test_addresses() @param listings  as for options_of_router() */
static void find_relays(const char *tested, const char *domain, json_t *listings,
                        struct relays *out) {
    char heading[sizeof LOCAL_PART "\n" + SLOTSHARE_DOMAIN_MAX];
    char router[WORD_BYTES] = DEBIAN_ROUTER;
    char host[WORD_BYTES];

    out->count = 0;
    (void)snprintf(heading, sizeof heading, LOCAL_PART "%s\n", domain);
    for (const char *line = find_line(tested, heading); line != NULL && *line == ' ';
         line = next_line(line)) {
        (void)sscanf(line, " router = %255[^,\n]", router);
        if (sscanf(line, " host %255s", host) == 1) {
            add_relay(out, host);
        }
    }

    const char *options = options_of_router(listings, router);
    const char *list = find_line(options, "route_list = * ");
    if (find_line(options, "driver = dnslookup\n") != NULL) {
        out->count = 0;
    } else if (strcmp(router, DEBIAN_ROUTER) == 0 && list != NULL && *list != '$') {
        out->count = 0;
        parse_smarthosts(list, out);
    }
}

void exim_find_routes(const struct route_question *question, struct relay *out) {
    char *tested = test_addresses(question);
    json_t *listings = json_object();
    struct relays relays;

    for (size_t i = 0; i < question->count; i++) {
        find_relays(tested, question->domains[i], listings, &relays);
        if (relays.count > 0) {
            out[i] = relays.relay[0];
        }
    }

    json_decref(listings);
    free(tested);
}

void exim_visit_next_hops(next_hop_visitor *visit, void *data) {
    const char *const domain = UNLISTED_DOMAIN;
    char *tested = test_addresses(&(struct route_question){.domains = &domain, .count = 1});
    json_t *listings = json_object();
    struct relays relays;

    find_relays(tested, domain, listings, &relays);
    for (size_t i = 0; i < relays.count; i++) {
        visit(&(struct next_hop){.relay = relays.relay[i]}, data);
    }

    json_decref(listings);
    free(tested);
}
