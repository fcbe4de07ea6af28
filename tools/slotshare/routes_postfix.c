/* SPDX-License-Identifier: MIT */
/*
 * Find Postfix's routes. It has no command that routes an address, so this reads its settings with
 * one run of postconf, and searches each table with one run of postmap. Of these settings, the
 * first with a next hop counts:
 *
 *   transport_maps                           by the recipient: "transport:nexthop"
 *   sender_dependent_default_transport_maps  by the sender: "transport:nexthop"
 *   default_transport                        "transport:nexthop"
 *   sender_dependent_relayhost_maps          by the sender: "nexthop"
 *   relayhost                                "nexthop"
 *
 * A next hop is "name" or "name:port". In brackets, as "[name]", it is used without an MX look-up.
 *
 * A route is *certain* if transport_maps names it. The relayhost is certain, too, if those tables
 * were read and lack the domain, and no table depends on the sender.
 */
#include <fnmatch.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include <jansson.h>

#include "tools/slotshare/routes_servers.h"
#include "tools/slotshare/server_query.h"

#define LOCAL_PART "any@"
#define NO_ENTRY "-"

enum { KEY_BYTES = sizeof LOCAL_PART + SLOTSHARE_DOMAIN_MAX };

static bool matches(const char *pattern, const char *text) {
    return fnmatch(pattern, text, FNM_EXTMATCH) == 0;
}

/* ---- settings ---- */

enum setting {
    RELAYHOST,
    TRANSPORT_MAPS,
    RELAYS_OF_SENDERS,
    TRANSPORTS_OF_SENDERS,
    DEFAULT_TRANSPORT,
    MATCHES_SUBDOMAINS,
    OTHER_INSTANCES,
    /* These name further next hops, such as the mail store. */
    FALLBACK_RELAY,
    RELAY_TRANSPORT,
    VIRTUAL_TRANSPORT,
    CONTENT_FILTER,
    SETTINGS
};

struct settings {
    const char *value[SETTINGS]; /* they point into `text`; "" without a Postfix */
    char *text;
};

/* The caller frees `text`. */
static struct settings read_settings(void) {
    static const char *const command[] = {"postconf",
                                          "-xh",
                                          "relayhost",
                                          "transport_maps",
                                          "sender_dependent_relayhost_maps",
                                          "sender_dependent_default_transport_maps",
                                          "default_transport",
                                          "parent_domain_matches_subdomains",
                                          "multi_instance_directories",
                                          "smtp_fallback_relay",
                                          "relay_transport",
                                          "virtual_transport",
                                          "content_filter",
                                          NULL};
    struct settings settings = {
        .text = server_query(command, /* input = */ "", /* has_succeeded = */ NULL)};

    char *rest = settings.text;
    for (size_t i = 0; i < SETTINGS; i++) {
        settings.value[i] = rest != NULL ? strsep(&rest, "\n") : "";
    }
    return settings;
}

static bool is_set(const struct settings *settings, enum setting setting) {
    return *settings->value[setting] != '\0';
}

/* Cut the first table off a list, in which braces can enclose separators.
 * @return a new string; NULL: the list is at its end */
static char *take_table(const char **list) {
    const char *table = *list + strspn(*list, ", ");
    const char *end = table;
    int depth = 0;
    while (*end != '\0' && (depth > 0 || strchr(", ", *end) == NULL)) {
        depth += (*end == '{') - (*end == '}'); /* one more for "{", one less for "}" */
        end++;
    }

    *list = end;
    return end > table ? strndup(table, (size_t)(end - table)) : NULL;
}

/* Cut the next line "KEY\tVALUE" off the output of postmap. @return the key; NULL: no more */
static char *take_entry(char **output, char **value) {
    while (*output != NULL) {
        *value = strsep(output, "\n");
        char *key = strsep(value, "\t");
        if (*value != NULL) {
            return key;
        }
    }
    return NULL;
}

/* ---- look-ups ----
 *
 * A *batch* is a JSON object with the keys to look up. The value of each is null until a table has
 * an entry for it. */

static void add_key(json_t *batch, const char *key) {
    (void)json_object_set_new_nocheck(batch, key, json_null());
}

static const char *entry_of_key(const json_t *batch, const char *key) {
    return json_string_value(json_object_get(batch, key));
}

/* Postfix gives a table of patterns the whole address, and none of its parts. */
static bool table_takes_key(const char *table, const char *key) {
    return !matches("@(regexp|pcre|tcp|socketmap):*", table) || matches("@(?*@*|\\*)", key);
}

/* postmap has the same exit status for a table that it cannot read, and for one without any of the
 * keys. So a second table answers for each key that the first one lacks.
 * @return false: it cannot be read */
static bool search_table(const char *table, json_t *batch) {
    char *keys = NULL;
    size_t size;
    FILE *input = open_memstream(&keys, &size);
    if (input == NULL) {
        return false;
    }

    const char *key;
    json_t *found;
    json_object_foreach(batch, key, found) {
        if (json_is_null(found) && table_takes_key(table, key)) {
            fprintf(input, "%s\n", key);
        }
    }

    bool is_read = fclose(input) == 0;
    char *output = NULL;
    if (is_read && size > 0) {
        static const char fallback[] = "static:" NO_ENTRY;
        output = server_query((const char *const[]){"postmap", "-q", "-", table, fallback, NULL},
                              keys, &is_read);
    }

    char *rest = output;
    char *entry;
    while ((key = take_entry(&rest, &entry)) != NULL) {
        if (strcmp(entry, NO_ENTRY) != 0) {
            (void)json_object_set_new_nocheck(batch, key, json_string_nocheck(entry));
        }
    }

    free(output);
    free(keys);
    return is_read;
}

/* @return false: some table cannot be read */
static bool search_tables(const char *list, json_t *batch) {
    bool are_read = true;
    char *table;

    while ((table = take_table(&list)) != NULL) {
        are_read &= search_table(table, batch);
        free(table);
    }
    return are_read;
}

/* Return the keys of transport(5) in their order, as a new array: an address, the domain, each
 * parent domain, and "*". */
static json_t *keys_of_domain(const struct settings *settings, const char *domain) {
    const bool has_dots = strstr(settings->value[MATCHES_SUBDOMAINS], "transport_maps") == NULL;
    json_t *keys = json_array();
    char address[KEY_BYTES];

    (void)snprintf(address, sizeof address, LOCAL_PART "%s", domain);
    (void)json_array_append_new(keys, json_string_nocheck(address));
    (void)json_array_append_new(keys, json_string_nocheck(domain));
    for (const char *dot = strchr(domain, '.'); dot != NULL; dot = strchr(dot + 1, '.')) {
        (void)json_array_append_new(keys, json_string_nocheck(has_dots ? dot : dot + 1));
    }
    (void)json_array_append_new(keys, json_string("*"));
    return keys;
}

/* Return the entry of the first key that has one; NULL: none has. */
static const char *first_entry(const json_t *batch, const json_t *keys) {
    const char *entry = NULL;
    for (size_t i = 0; entry == NULL && i < json_array_size(keys); i++) {
        entry = entry_of_key(batch, json_string_value(json_array_get(keys, i)));
    }
    return entry;
}

/* Look a sender up with the keys of postconf(5) in their order. The entry DUNNO ends the search.
 * @return a new string; NULL: there is no entry */
static char *find_entry_of_sender(const char *tables, const char *address) {
    const char *domain = strrchr(address, '@');
    if (domain == NULL) {
        return NULL;
    }

    json_t *batch = json_object();
    add_key(batch, address);
    add_key(batch, domain);
    (void)search_tables(tables, batch);

    const char *entry = entry_of_key(batch, address);
    if (entry == NULL) {
        entry = entry_of_key(batch, domain);
    }
    char *copy = entry != NULL && strcasecmp(entry, "DUNNO") != 0 ? strdup(entry) : NULL;
    json_decref(batch);
    return copy;
}

/* ---- routes ---- */

/* Return whether a next hop is in brackets, or has a dot before any port. */
static bool looks_like_host(const char *next_hop) {
    return next_hop[0] == '[' || next_hop[strcspn(next_hop, ".: ")] == '.';
}

/* Parse "transport:nexthop". The name of the result is "" if there is no next hop. */
static struct relay parse_transport(const char *entry) {
    struct relay hop = {.name = ""};
    const size_t length = strcspn(entry, ":");
    (void)snprintf(hop.transport, sizeof hop.transport, "%.*s", (int)length, entry);

    /* Other agents than smtp(8) take a text or a path in place of a next hop. */
    const bool has_next_hop =
        entry[length] == ':' && !matches("@(error|retry|discard|lmtp|local)", hop.transport);
    if (has_next_hop && looks_like_host(entry + length + 1)) {
        relay_parse_next_hop(entry + length + 1, &hop);
    }
    return hop;
}

/* Return the route of the domains that transport_maps does not list. */
static struct relay find_usual_route(const struct settings *settings, const char *sender) {
    char *transport = find_entry_of_sender(settings->value[TRANSPORTS_OF_SENDERS], sender);
    struct relay route =
        parse_transport(transport != NULL ? transport : settings->value[DEFAULT_TRANSPORT]);

    if (transport == NULL && is_set(settings, TRANSPORTS_OF_SENDERS)) {
        route.transport[0] = '\0'; /* the table can replace it for another spelling or sender */
    }
    free(transport);
    if (route.name[0] != '\0') {
        return route;
    }

    char *relay = find_entry_of_sender(settings->value[RELAYS_OF_SENDERS], sender);
    relay_parse_next_hop(relay != NULL ? relay : settings->value[RELAYHOST], &route);
    free(relay);

    route.is_certain = route.name[0] != '\0' && !is_set(settings, RELAYS_OF_SENDERS) &&
                       !is_set(settings, TRANSPORTS_OF_SENDERS);
    return route;
}

/* Another instance on this host obeys the same limits, and its routes are not known here. */
static bool is_other_instance(const struct settings *settings, const struct relay *relay) {
    return is_set(settings, OTHER_INSTANCES) && matches("@(127.*|localhost|*::1)", relay->name);
}

void postfix_find_routes(const struct route_question *question, struct relay *out) {
    const struct settings settings = read_settings();
    json_t *keys = json_array(); /* those of each domain */
    json_t *batch = json_object();

    for (size_t i = 0; i < question->count; i++) {
        json_t *of_domain = keys_of_domain(&settings, question->domains[i]);
        for (size_t k = 0; k < json_array_size(of_domain); k++) {
            add_key(batch, json_string_value(json_array_get(of_domain, k)));
        }
        (void)json_array_append_new(keys, of_domain);
    }

    struct relay usual = find_usual_route(&settings, question->sender);
    usual.is_certain &= search_tables(settings.value[TRANSPORT_MAPS], batch);

    for (size_t i = 0; i < question->count; i++) {
        const char *entry = first_entry(batch, json_array_get(keys, i));
        if (entry == NULL || strcmp(entry, ":") == 0) { /* that entry changes nothing */
            out[i] = usual;
        } else {
            out[i] = parse_transport(entry);
            out[i].is_certain = out[i].name[0] != '\0';
        }

        /* That name stands for many domains, of which the tables can list some. */
        if (strcmp(question->domains[i], UNLISTED_DOMAIN) == 0) {
            out[i].is_certain &= !is_set(&settings, TRANSPORT_MAPS);
        }
        if (is_other_instance(&settings, &out[i])) {
            out[i] = (struct relay){.name = ""};
        }
    }

    json_decref(batch);
    json_decref(keys);
    free(settings.text);
}

/* ---- all next hops ---- */

/* Parse an entry of a table, whose format depends on the setting that lists the table. In
 * transport_maps, a transport without a next hop sends straight to the domain of its key. */
static struct next_hop parse_entry(enum setting setting, const char *key, const char *entry) {
    struct next_hop hop = {.is_direct = setting == TRANSPORT_MAPS && matches("+([!:])?(:)", entry)};

    if (hop.is_direct) {
        const char *at = strrchr(key, '@');
        relay_parse_next_hop(at != NULL ? at + 1 : key, &hop.relay);
    } else if (setting != RELAYS_OF_SENDERS) {
        hop.relay = parse_transport(entry);
    } else if (strcasecmp(entry, "DUNNO") != 0) {
        relay_parse_next_hop(entry, &hop.relay);
    }
    return hop;
}

/* @return false: it cannot be listed, or it sends directly to domains that it does not name */
static bool visit_table(enum setting setting, const char *table, next_hop_visitor *visit,
                        void *data) {
    /* postmap sleeps for a second before it fails, so do not try other types. */
    if (!matches("@(hash|btree|lmdb|cdb|dbm|sdbm|texthash|inline):*", table)) {
        return false;
    }

    bool is_complete;
    char *output = server_query((const char *const[]){"postmap", "-s", table, NULL},
                                /* input = */ "", &is_complete);

    char *rest = output;
    char *entry;
    const char *key;
    while ((key = take_entry(&rest, &entry)) != NULL) {
        const struct next_hop hop = parse_entry(setting, key, entry);
        if (hop.is_direct && (*key == '.' || *key == '*')) {
            is_complete = false;
        } else if (hop.relay.name[0] != '\0') {
            visit(&hop, data);
        }
    }

    free(output);
    return is_complete;
}

static bool visit_tables(const struct settings *settings, enum setting setting,
                         next_hop_visitor *visit, void *data) {
    const char *list = settings->value[setting];
    bool is_complete = true;
    char *table;

    while ((table = take_table(&list)) != NULL) {
        is_complete &= visit_table(setting, table, visit, data);
        free(table);
    }
    return is_complete;
}

/* Visit each host in a list of next hops, which can follow a transport. Neither the name of a
 * transport nor a port looks like a host. */
static void visit_hosts_of_setting(const char *value, next_hop_visitor *visit, void *data) {
    for (const char *word = value; *word != '\0'; word += strspn(word, ":, ")) {
        struct next_hop hop = {.is_direct = false};
        if (looks_like_host(word)) {
            relay_parse_next_hop(word, &hop.relay);
        }
        if (hop.relay.name[0] != '\0') {
            visit(&hop, data);
        }
        word += strcspn(word, *word == '[' ? ", " : ":, ");
    }
}

bool postfix_visit_next_hops(next_hop_visitor *visit, void *data) {
    const struct settings settings = read_settings();
    struct next_hop relayhost = {.is_direct = false};

    /* The name of a relayhost needs no dot. */
    relay_parse_next_hop(settings.value[RELAYHOST], &relayhost.relay);
    if (relayhost.relay.name[0] != '\0') {
        visit(&relayhost, data);
    }
    visit_hosts_of_setting(settings.value[RELAYHOST], visit, data);
    visit_hosts_of_setting(settings.value[DEFAULT_TRANSPORT], visit, data);
    for (enum setting setting = FALLBACK_RELAY; setting < SETTINGS; setting++) {
        visit_hosts_of_setting(settings.value[setting], visit, data);
    }

    /* Without a relayhost, mail for relay_domains goes straight to them. */
    bool is_complete = is_set(&settings, RELAYHOST) && !is_set(&settings, OTHER_INSTANCES);
    is_complete &= visit_tables(&settings, TRANSPORT_MAPS, visit, data);
    is_complete &= visit_tables(&settings, RELAYS_OF_SENDERS, visit, data);
    is_complete &= visit_tables(&settings, TRANSPORTS_OF_SENDERS, visit, data);

    free(settings.text);
    return is_complete;
}
