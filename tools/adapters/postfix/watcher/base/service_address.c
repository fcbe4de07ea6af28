/* SPDX-License-Identifier: MIT */
/*
 * Work out from which address each SMTP client of master.cf connects, as smtp_connect_addr() of
 * Postfix does: smtp_bind_address, else the only address of inet_interfaces, else the host's
 * default address. The same holds for IPv6.
 *
 * A delivery waits for its slot before Postfix chooses between IPv4 and IPv6. So services that have
 * either address in common count as one address.
 *
 * The results are the fields `uses`, `local`, `address` and `leader` of struct service, in
 * settings.h, which also declares the two functions that this file exports. */
#include <netdb.h>
#include <stdio.h>
#include <string.h>

#include "conf/base/default_address.h"
#include "tools/adapters/postfix/watcher/base/settings.h"

enum { VALUE_BYTES = 1024 };
enum { IPV4, IPV6 }; /* the indexes of a service's `uses` and `local` */

static const char separators[] = ", \t[]";

/* Read a parameter from the service's line, as "-o NAME=VALUE" or "-o {NAME=VALUE}", or else from
 * main.cf. The last one wins. */
static void read_parameter(const char *main_cf, const char *line, const char *name,
                           char out[VALUE_BYTES]) {
    const char *value = settings_find_postconf_value(main_cf, name);
    const char *ends = "\n";

    const char *from = line;
    for (;;) {
        const char *flag = strstr(from, " -o ");
        if (flag == NULL) {
            break;
        }

        const char *option = flag + strlen(" -o ");
        const bool has_braces = *option == '{';
        if (has_braces) {
            option++;
        }
        if (strncmp(option, name, strlen(name)) == 0 && option[strlen(name)] == '=') {
            value = option + strlen(name) + 1;
            ends = has_braces ? "}" : " ";
        }
        from = flag + 1;
    }

    (void)snprintf(out, VALUE_BYTES, "%.*s", (int)strcspn(value, ends), value);
}

/* The different addresses of one family that a list names. */
struct listed_addresses {
    char first[INET6_ADDRSTRLEN];
    bool has_more; /* it names another one than `first` */
};

/* Resolve a name or an address, and add the results of this family to `listed`. */
static void add_addresses_of_host(const char *host, int family, struct listed_addresses *listed) {
    const struct addrinfo hints = {.ai_family = family, .ai_socktype = SOCK_STREAM};
    struct addrinfo *found = NULL;
    if (strcasecmp(host, "all") == 0 || strcasecmp(host, "loopback-only") == 0 ||
        getaddrinfo(host, NULL, &hints, &found) != 0) {
        return;
    }

    for (const struct addrinfo *each = found; each != NULL; each = each->ai_next) {
        char address[INET6_ADDRSTRLEN] = "";
        (void)getnameinfo(each->ai_addr, each->ai_addrlen, address, sizeof address, NULL, 0,
                          NI_NUMERICHOST);
        if (listed->first[0] == '\0') {
            memcpy(listed->first, address, sizeof address);
        }
        listed->has_more |= strcmp(listed->first, address) != 0;
    }
    freeaddrinfo(found);
}

/* Write the only address of this family in a list, or "" if there is none or several. This
 * changes `list`.
 * @param takes_loopback  false for inet_interfaces, where a loopback address counts as one of
 * several, but Postfix never binds to it */
static void find_sole_address_of_family(char *list, int family, bool takes_loopback,
                                        char out[INET6_ADDRSTRLEN]) {
    struct listed_addresses listed = {.first = ""};
    char *rest = NULL;

    for (const char *word = strtok_r(list, separators, &rest); word != NULL;
         word = strtok_r(NULL, separators, &rest)) {
        if (strcasecmp(word, "localhost") == 0) { /* the usual name, which must not wait for DNS */
            word = family == AF_INET ? "127.0.0.1" : "::1";
        }
        add_addresses_of_host(word, family, &listed);
    }

    const bool is_any = strcmp(listed.first, "0.0.0.0") == 0 || strcmp(listed.first, "::") == 0;
    const bool binds =
        !listed.has_more && !is_any && (takes_loopback || !is_loopback(listed.first));
    (void)stpcpy(out, binds ? listed.first : "");
}

void settings_read_service_addresses(const char *main_cf, const char *line, struct service *out) {
    static const struct {
        int family;
        const char *parameter, *protocol;
    } families[FAMILIES] = {
        [IPV4] = {.family = AF_INET, .parameter = "smtp_bind_address", .protocol = "ipv4"},
        [IPV6] = {.family = AF_INET6, .parameter = "smtp_bind_address6", .protocol = "ipv6"}};
    char value[VALUE_BYTES];

    for (int i = 0; i < FAMILIES; i++) {
        /* A value such as "all" names no protocol, and enables both. */
        read_parameter(main_cf, line, "inet_protocols", value);
        out->uses[i] =
            strcasestr(value, families[i].protocol) != NULL || strcasestr(value, "ipv") == NULL;

        read_parameter(main_cf, line, families[i].parameter, value);
        const bool is_bound = *value != '\0';
        if (!is_bound) {
            read_parameter(main_cf, line, "inet_interfaces", value);
        }
        if (out->uses[i]) {
            find_sole_address_of_family(value, families[i].family, is_bound, out->local[i]);
        }
    }
}

/* Does the service use this address? "" is an unknown one, which nobody shares. */
static bool has_address(const struct service *service, int family_index, const char *address) {
    return *address != '\0' && strcmp(service->local[family_index], address) == 0;
}

/* Make two services count under one `address`, together with all that count under either
 * already. The address of `one` prevails, unless `other` counts under the host's default
 * address, which other programs on the host use too. */
static void merge_services_source_addresses(struct settings *all, const struct service *one,
                                            const struct service *other) {
    char from[INET6_ADDRSTRLEN], to[INET6_ADDRSTRLEN];
    const bool reverses = *other->address == '\0';

    memcpy(from, reverses ? one->address : other->address, sizeof from);
    memcpy(to, reverses ? other->address : one->address, sizeof to);
    for (size_t i = 0; i < all->service_count; i++) {
        if (strcmp(all->service[i].address, from) == 0) {
            memcpy(all->service[i].address, to, sizeof to);
        }
    }
}

static bool shares_an_address(const struct service *other, const struct service *service) {
    return has_address(other, IPV4, service->local[IPV4]) ||
           has_address(other, IPV6, service->local[IPV6]);
}

static bool has_same_addresses(const struct service *other, const struct service *service) {
    return strcmp(other->local[IPV4], service->local[IPV4]) == 0 &&
           strcmp(other->local[IPV6], service->local[IPV6]) == 0;
}

/* Compare a service with another one, or with itself, and update their `address` and its
 * `leader`. */
static void relate_services(struct settings *all, struct service *service,
                            const struct service *other) {
    if (shares_an_address(other, service)) {
        merge_services_source_addresses(all, service, other);
    }

    /* The leader is "smtp" if that has the same addresses, or else the first service that has. */
    if (has_same_addresses(other, service) &&
        (service->leader == NULL || strcmp(other->name, "smtp") == 0)) {
        service->leader = other;
    }
}

void settings_choose_service_addresses(struct settings *all) {
    const struct default_addresses found = find_default_source_addresses();
    const char *const defaults[FAMILIES] = {[IPV4] = found.ipv4, [IPV6] = found.ipv6};
    struct service *const end = all->service + all->service_count;

    for (struct service *service = all->service; service < end; service++) {
        /* Where the service binds to no address, it uses the host's default one. */
        bool uses_default = false;
        for (int i = 0; i < FAMILIES; i++) {
            if (service->uses[i] && *service->local[i] == '\0') {
                memcpy(service->local[i], defaults[i], INET6_ADDRSTRLEN);
            }
            uses_default |= has_address(service, i, defaults[i]);
        }

        /* It counts under an address of its own only if it uses neither default one. */
        if (!uses_default) {
            const int family_index = *service->local[IPV4] != '\0' ? IPV4 : IPV6;
            memcpy(service->address, service->local[family_index], sizeof service->address);
        }
    }

    for (struct service *service = all->service; service < end; service++) {
        for (const struct service *other = all->service; other < end; other++) {
            relate_services(all, service, other);
        }
    }
}
