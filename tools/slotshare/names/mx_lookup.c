/* SPDX-License-Identifier: MIT */
/*
 * Look up the MX hosts of a domain with the resolver of libc, as a mail server would. A domain
 * without MX records is its own host if it has an address (RFC 5321, 5.1).
 *
 * The functions return exit statuses. For EX_NOHOST (the domain takes no mail) and EX_TEMPFAIL
 * (no answer), they write the reason to mx_list.error, and leave it to the caller whether to
 * print it. They print all other errors at once.
 */
#include "tools/slotshare/names/mx_lookup.h"

#include <arpa/inet.h>
#include <arpa/nameser.h>
#include <errno.h>
#include <netdb.h>
#include <resolv.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>

#include "base/macros.h"
#include "conf/base/name.h"
#include "conf/base/value.h"
#include "shm/util/cmdline.h"

enum { TIMEOUT_S = 3, TRIES = 2 };
enum { RCODE_BYTE = 3, RCODE_MASK = 0xf }; /* the response code in a DNS header (RFC 1035, 4.1.1) */

/* The state of one call of mx_look_up(). */
struct lookup {
    struct mx_list *out;
    const char *program;
    char domain[SLOTSHARE_DOMAIN_MAX + 1];
    struct __res_state resolver;
    struct sockaddr_in6 server; /* address of --server, if it is IPv6 */
    unsigned char answer[NS_MAXMSG];
    ns_msg message; /* the answer, parsed */
};

/* Parse an IP address into *v4 or *v6. If it is IPv6, v4->sin_family is AF_UNSPEC. Return false
 * if the text is no address. */
static bool parse_ip_address(const char *text, int64_t port, struct sockaddr_in *v4,
                             struct sockaddr_in6 *v6) {
    *v4 = (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons((uint16_t)port)};
    *v6 = (struct sockaddr_in6){.sin6_family = AF_INET6, .sin6_port = v4->sin_port};

    if (inet_pton(AF_INET, text, &v4->sin_addr) == 1) {
        return true;
    }
    v4->sin_family = AF_UNSPEC;
    return inet_pton(AF_INET6, text, &v6->sin6_addr) == 1;
}

/* Read ADDRESS, ADDRESS:PORT or [ADDRESS]:PORT. */
static bool parse_server_address(const char *text, struct sockaddr_in *v4,
                                 struct sockaddr_in6 *v6) {
    char address[2 * INET6_ADDRSTRLEN];
    int64_t port = 0;
    const char *colon = strrchr(text, ':');

    if (parse_ip_address(text, NS_DEFAULTPORT, v4, v6)) {
        return true;
    }
    if (colon == NULL || !value_parse_number(colon + 1, 1, UINT16_MAX, &port)) {
        return false;
    }

    const bool has_brackets = *text == '[' && colon[-1] == ']';
    const int bracket_length = has_brackets ? 1 : 0;
    const int length = (int)(colon - text) - 2 * bracket_length;
    (void)snprintf(address, sizeof address, "%.*s", length, text + bracket_length);
    return parse_ip_address(address, port, v4, v6);
}

/* Replace the servers of /etc/resolv.conf by this one. glibc keeps IPv6 servers in a list of their
 * own, and uses an entry of that if the IPv4 entry has no family. */
static int use_name_server(struct lookup *lookup, const char *server) {
    struct sockaddr_in *v4 = lookup->resolver.nsaddr_list;
    struct sockaddr_in6 **v6 = lookup->resolver._u._ext.nsaddrs;
    if (!parse_server_address(server, v4, &lookup->server)) {
        fprintf(stderr, "%s: %s is not ADDRESS, ADDRESS:PORT or [ADDRESS]:PORT\n", lookup->program,
                server);
        return EX_USAGE;
    }

    for (int i = 0; i < MAXNS; i++) {
        free(v6[i]);
        v6[i] = NULL;
    }
    v6[0] = v4->sin_family == AF_UNSPEC ? &lookup->server : NULL;
    lookup->resolver.nscount = 1;
    return EX_OK;
}

/* Record why the domain takes no mail, and return the exit status for that. */
static int fail_no_mail(const struct lookup *lookup, const char *why) {
    (void)snprintf(lookup->out->error, sizeof lookup->out->error, "%s: %s: %s\n", lookup->program,
                   lookup->domain, why);
    return EX_NOHOST;
}

/* Request the records of one type, and parse the answer into lookup->message.
 * @return EX_OK, also if there are none; otherwise the exit status, and out->error says why */
static int query_dns(struct lookup *lookup, ns_type type) {
    static const char *const rcode_names[RCODE_MASK + 1] = {[ns_r_formerr] = "FORMERR",
                                                            [ns_r_servfail] = "SERVFAIL",
                                                            [ns_r_notimpl] = "NOTIMPL",
                                                            [ns_r_refused] = "REFUSED"};

    memset(lookup->answer, 0, NS_HFIXEDSZ);
    lookup->message = (ns_msg){0};
    const int length = res_nquery(&lookup->resolver, lookup->domain, ns_c_in, (int)type,
                                  lookup->answer, sizeof lookup->answer);
    const int query_errno = errno;

    if (length < 0 && lookup->resolver.res_h_errno == HOST_NOT_FOUND) {
        if (strchr(lookup->domain, '@') != NULL) {
            return fail_no_mail(lookup, "is an address: write only the part after its '@'");
        }
        return fail_no_mail(lookup, "there is no such domain");
    }
    if (length < 0 && lookup->resolver.res_h_errno == NO_DATA) {
        return EX_OK;
    }
    if (length >= 0 && ns_initparse(lookup->answer, length, &lookup->message) == 0) {
        return EX_OK;
    }

    /* The resolver reports a refusal as a time-out, but the buffer has the server's answer. */
    const char *cause = rcode_names[lookup->answer[RCODE_BYTE] & RCODE_MASK];
    (void)snprintf(
        lookup->out->error, sizeof lookup->out->error,
        "%s: %s: no answer from the name server: %s; try again later, or use another one "
        "(--server)\n",
        lookup->program, lookup->domain, cause != NULL ? cause : strerror(query_errno));
    return EX_TEMPFAIL;
}

/* Read a record of the last answer. @return false: another type, or invalid. */
static bool read_dns_record(struct lookup *lookup, int index, ns_type type, ns_rr *out) {
    return ns_parserr(&lookup->message, ns_s_an, index, out) == 0 && ns_rr_type(*out) == type;
}

/* Read an MX record. @return false: it names no host, such as an MX to the root (RFC 7505). */
static bool read_mx_record(struct lookup *lookup, int index, struct mx_host *out) {
    char name[NS_MAXDNAME];
    ns_rr record;
    if (!read_dns_record(lookup, index, ns_t_mx, &record) || ns_rr_rdlen(record) <= NS_INT16SZ) {
        return false;
    }

    /* The data is a preference of 16 bits, followed by the compressed name of the host. */
    if (dn_expand(ns_msg_base(lookup->message), ns_msg_end(lookup->message),
                  ns_rr_rdata(record) + NS_INT16SZ, name, sizeof name) < 0) {
        return false;
    }

    out->preference = ns_get16(ns_rr_rdata(record));
    out->ttl = ns_rr_ttl(record);
    return name_normalize_domain(name, out->name, SLOTSHARE_DOMAIN_MAX) > 0;
}

static int compare_by_mx_preference(const void *left, const void *right) {
    const struct mx_host *a = left;
    const struct mx_host *b = right;
    if (a->preference != b->preference) {
        return a->preference < b->preference ? -1 : 1;
    }
    return strcmp(a->name, b->name);
}

/* Use the domain's own address, as required without an MX record (RFC 5321, 5.1). */
static int fall_back_to_address_record(struct lookup *lookup, struct mx_list *out) {
    static const ns_type types[] = {ns_t_aaaa, ns_t_a};

    for (size_t i = 0; i < ARRAY_SIZE(types); i++) {
        ns_rr record;
        const int status = query_dns(lookup, types[i]);
        if (status != EX_OK) {
            return status;
        }

        for (int index = 0; index < ns_msg_count(lookup->message, ns_s_an); index++) {
            if (read_dns_record(lookup, index, types[i], &record)) {
                memcpy(out->host[0].name, lookup->domain, sizeof lookup->domain);
                out->host[0].ttl = ns_rr_ttl(record);
                out->count = 1;
                out->implicit = true;
                return EX_OK;
            }
        }
    }

    return fail_no_mail(
        lookup, "has neither an MX record nor an address, so mail to it cannot be delivered");
}

static int find_mx_hosts(struct lookup *lookup, struct mx_list *out) {
    const int status = query_dns(lookup, ns_t_mx);
    const int record_count = ns_msg_count(lookup->message, ns_s_an);
    /* One more entry leaves room for the domain itself, if it has no MX record. */
    out->host = calloc((size_t)record_count + 1, sizeof *out->host);
    if (status != EX_OK) {
        return status;
    }
    if (out->host == NULL) {
        return command_print_library_error(lookup->program, SLOTSHARE_ESYSTEM, "out of memory");
    }

    bool has_mx_record = false;
    for (int i = 0; i < record_count; i++) {
        ns_rr record;
        if (read_dns_record(lookup, i, ns_t_mx, &record)) {
            has_mx_record = true;
        }
        if (read_mx_record(lookup, i, &out->host[out->count])) {
            out->count++;
        }
    }

    if (!has_mx_record) {
        return fall_back_to_address_record(lookup, out);
    }
    if (out->count == 0) {
        return fail_no_mail(lookup, "accepts no mail: its MX record names no host");
    }
    qsort(out->host, out->count, sizeof *out->host, compare_by_mx_preference);
    return EX_OK;
}

int mx_look_up(const char *program, const char *domain, const char *server, struct mx_list *out) {
    struct lookup lookup = {.program = program, .out = out};
    if (name_normalize_domain(domain, lookup.domain, SLOTSHARE_DOMAIN_MAX) <= 0 ||
        !res_dnok(lookup.domain)) {
        fprintf(stderr, "%s: this is not a domain\n", program);
        return EX_USAGE;
    }

    if (res_ninit(&lookup.resolver) != 0) {
        return command_print_library_error(program, SLOTSHARE_ESYSTEM, "");
    }
    lookup.resolver.retrans = TIMEOUT_S;
    lookup.resolver.retry = TRIES;

    int status = EX_OK;
    if (server != NULL) {
        status = use_name_server(&lookup, server);
    }
    if (status == EX_OK) {
        status = find_mx_hosts(&lookup, out);
    }

    if (lookup.resolver._u._ext.nsaddrs[0] == &lookup.server) {
        lookup.resolver._u._ext.nsaddrs[0] = NULL; /* res_nclose() would free it */
    }
    res_nclose(&lookup.resolver);
    return status;
}
