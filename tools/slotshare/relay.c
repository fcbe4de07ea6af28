/* SPDX-License-Identifier: MIT */
/*
 * Find the relays of Postfix and Exim by running postconf, postmap and exim4, and parsing their
 * output.
 *
 * Postfix chooses the route of a message from these settings, of which the first with a result
 * counts:
 *   transport_maps                           by the recipient: "transport:nexthop"
 *   sender_dependent_default_transport_maps  by the sender: "transport:nexthop"
 *   default_transport                        "transport:nexthop"
 *   sender_dependent_relayhost_maps          by the sender: "nexthop"
 *   relayhost                                "nexthop"
 * A next hop is "name" or "name:port". In brackets, as "[name]", it is used without an MX
 * look-up.
 *
 * A route is *certain* if it is a next hop from transport_maps, or if it is the relayhost and
 * Postfix has none of the three tables.
 *
 * For Exim, only the router "smarthost" of Debian's configuration is known.
 */
#include "tools/slotshare/relay.h"

#include <fnmatch.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "base/macros.h"
#include "conf/base/name.h"
#include "tools/slotshare/subprocess.h"

enum { LINE_BYTES = 1024, MAP_BYTES = 2 * LINE_BYTES };

/* Set out->name and out->is_host from a next hop, or from the first of a list of them. The name
 * is "" if it is invalid. This modifies `text`. */
static void parse_next_hop(char *text, struct relay *out) {
    out->is_host = text[0] == '[';
    char *name = out->is_host ? text + 1 : text;
    const char *terminators = out->is_host ? "]" : ":, \n";
    name[strcspn(name, terminators)] = '\0';

    if (name_normalize_domain(name, out->name, SLOTSHARE_DOMAIN_MAX) <= 0) {
        out->name[0] = '\0';
    }
}

bool query_postfix_relayhost(struct relay *out) {
    char line[LINE_BYTES];
    *out = (struct relay){.is_certain = false};

    pid_t child;
    FILE *values =
        subprocess_open((const char *const[]){"postconf", "-xh", "relayhost", "transport_maps",
                                              "sender_dependent_relayhost_maps",
                                              "sender_dependent_default_transport_maps", NULL},
                        &child);
    if (values == NULL) {
        return false;
    }

    if (fgets(line, sizeof line, values) != NULL) {
        parse_next_hop(line, out);
    }

    /* The other lines name the tables that can choose another route. */
    out->is_certain = out->name[0] != '\0';
    while (fgets(line, sizeof line, values) != NULL) {
        out->is_certain &= line[0] == '\n';
    }

    (void)subprocess_close(values, child);
    return out->name[0] != '\0';
}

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

/* Parse a list of Exim, such as "name::port:name/MX options", and return the number of relays. A
 * name with "/MX" is skipped unless it is the only item, because only then do the limits know
 * it. */
static size_t parse_smarthosts(char *list, struct relay *out, size_t capacity) {
    size_t count = 0;
    list[strcspn(list, " \n")] = '\0';

    bool is_first = true;
    while (list != NULL && count < capacity) {
        char *item = take_item(&list);
        const bool is_only_item = is_first && list == NULL;
        is_first = false;

        if (is_only_item) {
            item[strcspn(item, "/")] = '\0';
        }
        if (strchr(item, '/') == NULL) {
            out[count] = (struct relay){.is_of_exim = true};
            parse_next_hop(item, &out[count]);
            if (out[count].name[0] != '\0') {
                count++;
            }
        }
    }
    return count;
}

size_t query_exim_smarthosts(struct relay *out, size_t capacity) {
    static const char route[] = "route_list = * ";
    char line[LINE_BYTES];
    size_t count = 0;

    pid_t child;
    FILE *options =
        subprocess_open((const char *const[]){"exim4", "-bP", "router", "smarthost", NULL}, &child);
    if (options == NULL) {
        return 0;
    }

    while (fgets(line, sizeof line, options) != NULL) {
        if (strncmp(line, route, strlen(route)) == 0) {
            count = parse_smarthosts(line + strlen(route), out, capacity);
        }
    }
    (void)subprocess_close(options, child);
    return count;
}

bool query_exim_smarthost(struct relay *out) {
    *out = (struct relay){.is_of_exim = true};
    return query_exim_smarthosts(out, /* capacity = */ 1) > 0;
}

/* Run a program, and read the first line of its output. @return false: it has failed, or printed
 * nothing */
static bool read_first_line(const char *const *arguments, char line[LINE_BYTES]) {
    pid_t child;
    FILE *output = subprocess_open(arguments, &child);
    if (output == NULL) {
        return false;
    }

    if (fgets(line, LINE_BYTES, output) == NULL) {
        line[0] = '\0';
    }
    line[strcspn(line, "\n")] = '\0';
    return subprocess_close(output, child) && line[0] != '\0';
}

/* Read a setting of Postfix. Return false if it is empty or cannot be read. */
static bool read_setting(const char *name, char value[LINE_BYTES]) {
    return read_first_line((const char *const[]){"postconf", "-xh", name, NULL}, value);
}

/* Write the tables of a setting as one unionmap, so that one query searches all of them. Return
 * false if it has none. */
static bool read_union_of_tables(const char *setting, char scratch[LINE_BYTES],
                                 char map[MAP_BYTES]) {
    if (!read_setting(setting, scratch)) {
        return false;
    }
    (void)snprintf(map, MAP_BYTES, "unionmap:{%s}", scratch);
    return true;
}

static bool look_up(const char *map, const char *key, char value[LINE_BYTES]) {
    return read_first_line((const char *const[]){"postmap", "-q", key, map, NULL}, value);
}

/* Look a domain up in transport_maps, with the keys of transport(5) in their order: an address,
 * the domain, each ".parent" domain, and "*". Return false if there is no entry. */
static bool find_transport(const char *domain, char value[LINE_BYTES]) {
    char map[MAP_BYTES], address[LINE_BYTES];
    if (!read_union_of_tables("transport_maps", value, map)) {
        return false;
    }
    (void)snprintf(address, sizeof address, "any@%s", domain);

    if (look_up(map, address, value)) {
        return true;
    }
    for (const char *key = domain; key != NULL && *key != '\0'; key = strchr(key + 1, '.')) {
        if (look_up(map, key, value)) {
            return true;
        }
    }
    return look_up(map, "*", value);
}

/* Return whether a next hop is in brackets, or has a dot before any port. */
static bool looks_like_host(const char *next_hop) {
    return next_hop[0] == '[' || next_hop[strcspn(next_hop, ".: ")] == '.';
}

/* Parse "transport:nexthop". The name of the result is "" if there is no next hop. This modifies
 * `entry`. */
static struct relay parse_transport(char *entry) {
    struct relay hop = {.name = ""};
    (void)snprintf(hop.transport, sizeof hop.transport, "%s", strsep(&entry, ":,"));

    /* Other agents than smtp(8) take a text or a path in place of a next hop. */
    const bool has_next_hop =
        entry != NULL && fnmatch("@(error|retry|discard|lmtp)", hop.transport, FNM_EXTMATCH) != 0;
    if (has_next_hop && looks_like_host(entry)) {
        parse_next_hop(entry, &hop);
    }
    return hop;
}

/* Look a sender up in the tables of a setting, with the keys of postconf(5) in their order. The
 * entry DUNNO ends the search without a result. */
static bool find_entry_of_sender(const char *setting, const char *address, char value[LINE_BYTES]) {
    const char *domain = strrchr(address, '@');
    char map[MAP_BYTES];
    if (domain == NULL || !read_union_of_tables(setting, value, map)) {
        return false;
    }

    const bool is_found = look_up(map, address, value) || look_up(map, domain, value);
    return is_found && strncasecmp(value, "DUNNO", strlen("DUNNO")) != 0;
}

/* Change `route` as the sender-dependent tables demand for this envelope sender. */
static void follow_route_of_sender(const char *address, struct relay *route) {
    char entry[LINE_BYTES];

    /* A transport without a next hop leaves that to the relayhost. */
    if (find_entry_of_sender("sender_dependent_default_transport_maps", address, entry)) {
        const struct relay of_sender = parse_transport(entry);
        if (of_sender.name[0] != '\0') {
            *route = of_sender;
            return;
        }
        memcpy(route->transport, of_sender.transport, sizeof route->transport);
    }
    if (find_entry_of_sender("sender_dependent_relayhost_maps", address, entry)) {
        parse_next_hop(entry, route);
    }
}

/* Read default_transport. Return false if it is empty, or a table can replace it for a sender. */
static bool read_default_transport(char entry[LINE_BYTES]) {
    return !read_setting("sender_dependent_default_transport_maps", entry) &&
           read_setting("default_transport", entry);
}

/* A next hop of default_transport replaces the whole route, and is not marked as certain. */
static void follow_default_transport(const struct relay *by_default, struct relay *route) {
    if (by_default->name[0] != '\0') {
        *route = *by_default;
    } else {
        memcpy(route->transport, by_default->transport, sizeof route->transport);
    }
}

void query_postfix_route(const char *domain, const char *sender, struct relay *out) {
    char entry[LINE_BYTES];

    /* The entry ":" means that the table changes nothing. */
    if (find_transport(domain, entry) && strcmp(entry, ":") != 0) {
        *out = parse_transport(entry);
        out->is_certain = out->name[0] != '\0';
        return;
    }

    /* Of the other settings, each step can replace the route of the step before. */
    (void)query_postfix_relayhost(out);
    follow_route_of_sender(sender, out);

    if (read_default_transport(entry)) {
        const struct relay by_default = parse_transport(entry);
        follow_default_transport(&by_default, out);
    }
}

/* ---- all routes ---- */

/* Cut the first table off a list, in which braces can enclose separators. */
static char *take_table(char **list) {
    char *table = *list + strspn(*list, ", ");
    char *end = table;
    int depth = 0;
    while (*end != '\0' && (depth > 0 || strchr(", ", *end) == NULL)) {
        depth += (*end == '{') - (*end == '}'); /* one more for "{", one less for "}" */
        end++;
    }

    *list = *end != '\0' ? end + 1 : NULL;
    *end = '\0';
    return table;
}

/* Parse an entry of transport_maps. A transport without a next hop sends straight to the domain
 * of its key. */
static struct relay parse_route_of_domain(char *key, char *entry) {
    const char *colon = strchr(entry, ':');
    const bool is_direct = colon != NULL && colon != entry && colon[1] == '\0';

    struct relay hop = parse_transport(entry);
    if (is_direct) {
        parse_next_hop(key, &hop);
        hop.is_host = true; /* it may be a local transport, so assume no MX hosts */
    }
    return hop;
}

/* Parse an entry of a table, whose format depends on the setting that lists the table. */
static struct relay parse_route(const char *setting, char *key, char *entry) {
    if (strcmp(setting, "transport_maps") == 0) {
        return parse_route_of_domain(key, entry);
    }
    if (strcmp(setting, "sender_dependent_default_transport_maps") == 0) {
        return parse_transport(entry);
    }

    struct relay hop = {.name = ""};
    if (strcasecmp(entry, "DUNNO") != 0) {
        parse_next_hop(entry, &hop);
    }
    return hop;
}

static void visit_table(const char *setting, const char *table,
                        void (*visit)(const struct relay *hop, void *data), void *data) {
    pid_t child;
    FILE *entries = subprocess_open((const char *const[]){"postmap", "-s", table, NULL}, &child);
    if (entries == NULL) {
        return;
    }

    char line[LINE_BYTES];
    while (fgets(line, sizeof line, entries) != NULL) {
        char *entry = line;
        char *key = strsep(&entry, "\t");
        if (entry == NULL) {
            continue;
        }

        entry[strcspn(entry, "\n")] = '\0';
        const struct relay hop = parse_route(setting, key, entry);
        if (hop.name[0] != '\0') {
            visit(&hop, data);
        }
    }
    (void)subprocess_close(entries, child);
}

void visit_postfix_next_hops(void (*visit)(const struct relay *hop, void *data), void *data) {
    static const char *const settings[] = {"transport_maps", "sender_dependent_relayhost_maps",
                                           "sender_dependent_default_transport_maps"};
    for (size_t i = 0; i < ARRAY_SIZE(settings); i++) {
        char tables[LINE_BYTES];
        char *rest = read_setting(settings[i], tables) ? tables : NULL;
        while (rest != NULL) {
            visit_table(settings[i], take_table(&rest), visit, data);
        }
    }
}
