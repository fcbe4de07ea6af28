/* SPDX-License-Identifier: MIT */
/*
 * Compose and split the names of counters. The format, with optional parts in brackets and without
 * a final comma, is:
 *
 *     [limit:L,][binding:B,][domain:D,][host:H,][SUFFIX]
 *
 * "sender:S" or "address:A" can take the place of the binding, and "global" stands for no parts at
 * all. The suffix identifies the option: see name_option. An example is
 * "binding:bulk,domain:yahoo.com,messages".
 *
 * Outside of a counter's name, a binding, address and sender are one *identity* (sender.h):
 * BINDING[<ADDRESS_MARK>ADDRESS][,SENDER].
 */
#include "conf/base/name.h"

#include <stdio.h>
#include <string.h>

#include <slotshare/slotshare.h>

#include "base/macros.h"
#include "conf/base/sender.h"

const struct name_option name_option[CONF_OPTIONS] = {
    [CONF_OPEN] = {.suffix = "",
                   .text = "",
                   .override = "[override ",
                   .unit = "connections",
                   .longest = LIMIT_NAME_MAX},
    [CONF_NODE_OPEN] = {.suffix = ",node",
                        .text = " on each node",
                        .unit = "connections",
                        .longest = LIMIT_NAME_MAX},
    [CONF_CONNECTIONS] = {.suffix = ",starts",
                          .text = " for connections begun",
                          .override = "[override-connections ",
                          .unit = "connections",
                          .longest = LIMIT_NAME_MAX},
    [CONF_MESSAGES] = {.suffix = ",messages",
                       .text = " for messages",
                       .override = "[override-messages ",
                       .unit = "messages",
                       .longest = LIMIT_NAME_MAX},
    [CONF_NODE_CONNECTIONS] = {.suffix = ",node-starts",
                               .text = " for connections begun on each node",
                               .unit = "connections",
                               .longest = LIMIT_NAME_RATE_MAX},
    [CONF_NODE_MESSAGES] = {.suffix = ",node-messages",
                            .text = " for messages on each node",
                            .unit = "messages",
                            .longest = LIMIT_NAME_RATE_MAX},
    [CONF_RECIPIENTS] = {.suffix = ",recipients",
                         .text = " for recipients",
                         .override = "[override-recipients ",
                         .unit = "recipients",
                         .longest = LIMIT_NAME_RECIPIENTS_MAX},
    [CONF_NODE_RECIPIENTS] = {.suffix = ",node-recipients",
                              .text = " for recipients on each node",
                              .unit = "recipients",
                              .longest = LIMIT_NAME_RECIPIENTS_MAX},
};

enum conf_option name_find_rate_option(const char *unit, bool per_node) {
    enum conf_option option;
    for (option = CONF_CONNECTIONS; option < CONF_OPTIONS; option++) {
        if (conf_is_per_node(option) == per_node && strcmp(name_option[option].unit, unit) == 0) {
            break;
        }
    }
    return option;
}

enum conf_option name_find_limit_option(const char *name) {
    enum conf_option option = CONF_OPTIONS - 1;
    while (option > CONF_OPEN && strcmp(conf_option_name(option), name) != 0) {
        option--;
    }
    return option;
}

/* Return what precedes the first part of a counter's name. */
static const char *first_part_prefix(enum slotshare_scope scope, bool is_sender, bool is_address) {
    if (scope == SLOTSHARE_SCOPE_LIMIT) {
        return "limit:";
    }
    if (is_sender) {
        return SENDER_PREFIX;
    }
    return is_address ? ADDRESS_PREFIX : "binding:";
}

/* The scopes of hosts come first in enum slotshare_scope. */
static bool scope_names_host(enum slotshare_scope scope) {
    return scope <= SLOTSHARE_SCOPE_HOST;
}

void name_of_section_counter(enum slotshare_scope scope, const char *binding, const char *name,
                             enum conf_option option, char out[SLOTSHARE_COUNTER_MAX + 1]) {
    /* An identity without a binding begins with the separator of its sender or address. */
    const bool is_sender = *binding == ',';
    const bool is_address = *binding == *ADDRESS_MARK;
    if (is_sender || is_address) {
        binding++;
    }

    const bool has_binding = *binding != '\0';
    const bool has_name = *name != '\0';
    const char *binding_prefix = has_binding ? first_part_prefix(scope, is_sender, is_address) : "";
    const char *separator = has_binding && has_name ? "," : "";
    const char *name_prefix = "";
    if (has_name) {
        name_prefix = scope_names_host(scope) ? "host:" : "domain:";
    }

    (void)snprintf(out, SLOTSHARE_COUNTER_MAX + 1, "%s%s%s%s%s%s", binding_prefix, binding,
                   separator, name_prefix, name, name_option[option].suffix);
}

static bool starts_with(const char *text, const char *prefix) {
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

/* Cut a sender or an address off `rest`, and turn it into an identity without a binding: the colon
 * of its prefix becomes the separator. */
static const char *cut_identity(char **rest, size_t prefix_length, char separator) {
    char *identity = strsep(rest, ",") + prefix_length - 1;
    *identity = separator;
    return identity;
}

bool name_split_counter(const char *name, struct name_parts *out) {
    enum { LIMIT, BINDING, DOMAIN, HOST }; /* the order of the parts in the name */
    static const char *const prefix[] = {
        [LIMIT] = "limit:", [BINDING] = "binding:", [DOMAIN] = "domain:", [HOST] = "host:"};
    const char **const part[] = {[LIMIT] = &out->limit,
                                 [BINDING] = &out->connection.binding,
                                 [DOMAIN] = &out->connection.domain,
                                 [HOST] = &out->connection.host};

    const size_t length = strnlen(name, sizeof out->copy - 1);
    *out = (struct name_parts){.option = CONF_OPEN};
    memcpy(out->copy, name, length);

    /* Each part is optional. A sender or an address can take the place of the binding. */
    char *rest = out->copy;
    for (size_t i = 0; i < ARRAY_SIZE(part) && rest != NULL; i++) {
        const bool is_binding = i == BINDING;
        if (starts_with(rest, prefix[i])) {
            *part[i] = strsep(&rest, ",") + strlen(prefix[i]);
            if (is_binding && strchr(*part[i], *ADDRESS_MARK) != NULL) {
                return false;
            }
        } else if (is_binding && strncmp(rest, SENDER_PREFIX, strlen(SENDER_PREFIX)) == 0) {
            *part[i] = cut_identity(&rest, strlen(SENDER_PREFIX), ',');
        } else if (is_binding && strncmp(rest, ADDRESS_PREFIX, strlen(ADDRESS_PREFIX)) == 0) {
            *part[i] = cut_identity(&rest, strlen(ADDRESS_PREFIX), *ADDRESS_MARK);
        }
    }

    const bool has_no_parts = rest == out->copy;
    if (has_no_parts && strcmp(strsep(&rest, ","), "global") != 0) {
        return false;
    }

    /* Whatever remains must be the suffix of an option, without its comma. CONF_OPEN has no
     * suffix, so the search begins after it. If none matches, it ends at CONF_OPTIONS. */
    while (rest != NULL) {
        out->option++;
        const enum conf_option option = out->option;
        if (option >= CONF_OPTIONS || strcmp(rest, name_option[out->option].suffix + 1) == 0) {
            break;
        }
    }
    return out->option < CONF_OPTIONS && name[length] == '\0';
}

/* Append a part of a name, if it has that. `name` has room for all parts. @return its new end */
static char *append_part(const char *name, char *end, const char *prefix, const char *part) {
    if (part == NULL) {
        return end;
    }
    end = stpcpy(end, end != name ? "," : "");
    return stpcpy(stpcpy(end, prefix), part);
}

bool name_join_counter(const struct name_parts *parts, char out[SLOTSHARE_COUNTER_MAX + 1]) {
    enum { PARTS = 5 }; /* with the suffix; none is longer than a whole name */
    char name[PARTS * (SLOTSHARE_COUNTER_MAX + 1)];
    const char *identity = parts->connection.binding;
    const bool is_sender = identity != NULL && *identity == ',';
    const bool is_address = identity != NULL && *identity == *ADDRESS_MARK;

    char *end = append_part(name, name, "limit:", parts->limit);
    end = append_part(name, end, first_part_prefix(SLOTSHARE_SCOPE_NONE, is_sender, is_address),
                      is_sender || is_address ? identity + 1 : identity);
    end = append_part(name, end, "domain:", parts->connection.domain);
    end = append_part(name, end, "host:", parts->connection.host);
    end = stpcpy(end, end == name ? "global" : "");
    end = stpcpy(end, name_option[parts->option].suffix);

    const bool fits = end - name <= SLOTSHARE_COUNTER_MAX;
    (void)stpcpy(out, fits ? name : "");
    return fits;
}

/* Return one part of a counter's name with another stem. */
static const char *replace_part(const char *of_counter, const char *of_from, const char *of_to) {
    if (of_to != NULL) {
        return of_to;
    }
    return of_from == NULL ? of_counter : NULL;
}

bool name_replace_stem(const char *counter, const char *from, const char *to,
                       char out[SLOTSHARE_COUNTER_MAX + 1]) {
    struct name_parts parts;
    struct name_parts old;
    struct name_parts new;
    if (!name_split_counter(counter, &parts) || !name_split_counter(from, &old) ||
        !name_split_counter(to, &new)) {
        return false;
    }

    struct slotshare_connection *names = &parts.connection;
    parts.limit = new.limit;
    names->binding = replace_part(names->binding, old.connection.binding, new.connection.binding);
    names->domain = replace_part(names->domain, old.connection.domain, new.connection.domain);
    names->host = replace_part(names->host, old.connection.host, new.connection.host);
    return name_join_counter(&parts, out);
}

/* Is the name absent, or already in the form that `normalize` gives it? */
static bool is_normalized(const char *name, size_t max,
                          int (*normalize)(const char *, char *, size_t)) {
    char normalized[SLOTSHARE_DOMAIN_MAX + 1];
    if (name == NULL) {
        return true;
    }
    return normalize(name, normalized, max) > 0 && strcmp(name, normalized) == 0;
}

bool name_is_shared_counter(const char *name) {
    struct name_parts parts;
    if (!name_split_counter(name, &parts) || conf_is_per_node(parts.option)) {
        return false;
    }

    const struct slotshare_connection *names = &parts.connection;
    return is_normalized(parts.limit, LIMIT_NAME_MAX, name_normalize_binding) &&
           is_normalized(names->binding, SLOTSHARE_BINDING_MAX, name_normalize_identity) &&
           is_normalized(names->domain, SLOTSHARE_DOMAIN_MAX, name_normalize_domain) &&
           is_normalized(names->host, SLOTSHARE_DOMAIN_MAX, name_normalize_domain);
}
