/* SPDX-License-Identifier: MIT */
/*
 * Find out for which domain and MX host smtp(8) is connecting. Limits are set by name, but
 * connect() gets only an address, so the shim reads the answers to the delivery's DNS lookups.
 *
 * The lookups also distinguish mail servers from the servers of Postfix's lookup tables, such as
 * MySQL or LDAP, whose connections need no slot. That works on any port. Postfix resolves a next
 * hop with its own DNS client, or with getaddrinfo() and no service. The clients of tables pass
 * their port to getaddrinfo(). */
#include <arpa/nameser.h>
#include <resolv.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "shm/system/ip.h"
#include "shm/system/smtp_ports.h"
#include "tools/adapters/postfix/shim/shim.h"

struct mx_host {
    unsigned preference;
    char name[NAME_BYTES];
    bool has_address; /* a lookup has found an address of this host */
};

static struct dns_cache dns_answers; /* the answers to this delivery's lookups */
static struct ports table_ports;     /* the ports of servers that hold lookup tables */

/* The most preferred hosts of the last MX answer, in order. */
static struct mx_host mx_hosts[MX_HOSTS_MAX];
static size_t mx_count;

void next_hop_reset(void) {
    /* A host of the last delivery can be a relay in this one, or the MX host of another domain. */
    dns_answers.count = 0;
    mx_count = 0;
}

/* Insert a host in the order of preference. A full list drops the least preferred one. */
static void insert_mx_host(const struct mx_host *host) {
    size_t position = MX_HOSTS_MAX;
    if (mx_count < MX_HOSTS_MAX) {
        position = mx_count;
        mx_count++;
    }

    while (position > 0 && mx_hosts[position - 1].preference > host->preference) {
        if (position < MX_HOSTS_MAX) {
            mx_hosts[position] = mx_hosts[position - 1];
        }
        position--;
    }
    if (position < MX_HOSTS_MAX) {
        mx_hosts[position] = *host;
    }
}

/* An address of the next hop has been found. Fill in `turn`, and mark the MX host of that address.
 * @return false: do not ask for a turn. A loopback address without MX records can be a content
 * filter, which only its port will show */
static bool build_turn_request(const struct sockaddr *address, struct turn *turn) {
    (void)dns_cache_find(&dns_answers, address, &turn->names, /* capacity = */ 1);

    /* Without MX records, this is the only host. Otherwise, the loop writes over it. */
    (void)snprintf(turn->hosts, sizeof turn->hosts, " %u:%s", turn->names.preference,
                   turn->names.host);

    size_t length = 0;
    for (size_t i = 0; i < mx_count; i++) {
        mx_hosts[i].has_address |= strcasecmp(mx_hosts[i].name, turn->names.host) == 0;
        length += (size_t)snprintf(turn->hosts + length, sizeof turn->hosts - length, " %u:%s",
                                   mx_hosts[i].preference, mx_hosts[i].name);
    }

    return mx_count > 0 || !ip_is_loopback(address);
}

bool next_hop_learn_dns_answer(const unsigned char *answer, int length, struct turn *turn) {
    ns_msg message;
    ns_rr record;

    dns_cache_store_answer(&dns_answers, answer, length);
    if (ns_initparse(answer, length, &message) != 0) {
        return false;
    }

    /* Collect the MX hosts. The first address ends the search. */
    for (int i = 0; ns_parserr(&message, ns_s_an, i, &record) == 0; i++) {
        const unsigned char *data = ns_rr_rdata(record);
        const size_t size = ns_rr_rdlen(record);
        struct sockaddr_in v4 = {.sin_family = AF_INET};
        struct sockaddr_in6 v6 = {.sin6_family = AF_INET6};
        struct mx_host host = {.has_address = false};

        if (ns_rr_type(record) == ns_t_a && size == sizeof v4.sin_addr) {
            memcpy(&v4.sin_addr, data, size);
            return build_turn_request((struct sockaddr *)&v4, turn);
        }
        if (ns_rr_type(record) == ns_t_aaaa && size == sizeof v6.sin6_addr) {
            memcpy(&v6.sin6_addr, data, size);
            return build_turn_request((struct sockaddr *)&v6, turn);
        }

        /* An MX record has a preference of 16 bits, and a name. A null MX has an empty one. */
        if (ns_rr_type(record) == ns_t_mx && size > NS_INT16SZ &&
            dn_expand(answer, answer + length, data + NS_INT16SZ, host.name, NAME_BYTES) > 0 &&
            host.name[0] != '\0') {
            host.preference = ns_get16(data);
            insert_mx_host(&host);
        }
    }
    return false;
}

static bool is_lookup_table_port(uint16_t port) {
    for (uint32_t i = 0; i < table_ports.count; i++) {
        if (table_ports.port[i] == port) {
            return true;
        }
    }
    return false;
}

bool next_hop_learn_addresses(const char *node, const struct addrinfo *list, struct turn *turn) {
    if (list->ai_family != AF_INET && list->ai_family != AF_INET6) {
        return false;
    }

    /* Only the client of a lookup table passes a port. */
    const uint16_t port = ip_port(list->ai_addr);
    if (port != 0) {
        if (!is_lookup_table_port(port)) {
            (void)smtp_ports_add(&table_ports, port);
        }
        return false;
    }

    for (const struct addrinfo *entry = list; entry != NULL; entry = entry->ai_next) {
        dns_cache_store_host_address(&dns_answers, node, entry->ai_family,
                                     ip_bytes(entry->ai_addr));
    }
    return build_turn_request(list->ai_addr, turn);
}

bool next_hop_find_names_of_address(const struct sockaddr *to, struct names *names) {
    const bool is_known = dns_cache_find(&dns_answers, to, names, /* capacity = */ 1) > 0;

    if (port_is_for_mail(ip_port(to))) {
        return true;
    }
    return is_known && !is_lookup_table_port(ip_port(to));
}

void next_hop_append_same_preference_mx(const struct names *names, char request[PACKET_BYTES]) {
    for (size_t i = 0; i < mx_count; i++) {
        const struct mx_host *host = &mx_hosts[i];
        const size_t length = strlen(request);
        if (host->has_address && host->preference == names->preference &&
            strcasecmp(host->name, names->host) != 0) {
            (void)snprintf(request + length, PACKET_BYTES - length, " %u:%s", host->preference,
                           host->name);
        }
    }
}
