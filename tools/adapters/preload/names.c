/* SPDX-License-Identifier: MIT */
/* Find the names for an address, from the DNS answers that the program receives. */
#include <arpa/inet.h>
#include <arpa/nameser.h>
#include <errno.h>
#include <pthread.h>
#include <resolv.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "tools/adapters/preload/preload.h"

/* What a name or an address stands for: a host of an MX or SRV record, the target of a CNAME
 * record, or the address of a host. The key ":PORT" is a port of an SRV record. */
struct fact {
    char key[NAME_BYTES];
    struct names names;
};

/* A ring is enough, because a process looks names up just before it connects. */
enum { FACTS = 512 };
static struct fact facts[FACTS];
static unsigned next_fact;
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;

/* Copy a name without a final dot. */
static void copy_name(char out[NAME_BYTES], const char *name) {
    size_t length = strnlen(name, NAME_BYTES - 1);
    length -= length > 0 && name[length - 1] == '.';
    memmove(out, name, length);
    out[length] = '\0';
}

/* Find the newest fact. Several MX hosts of a domain can have one address. Then return the one that
 * the domain prefers, because mail servers connect to that first.
 * @return false: there is none, so the key is used as both names. */
static bool find(const char *key, struct names *out) {
    const struct names *best = NULL;
    for (unsigned i = 1; i <= FACTS && i <= next_fact; i++) {
        const struct fact *fact = &facts[(next_fact - i) % FACTS];
        if (strcasecmp(fact->key, key) == 0 &&
            (best == NULL || (strcasecmp(fact->names.domain, best->domain) == 0 &&
                              fact->names.preference < best->preference))) {
            best = &fact->names;
        }
    }
    if (best != NULL) {
        *out = *best;
        return true;
    }
    *out = (struct names){.preference = 0};
    copy_name(out->domain, key);
    copy_name(out->host, key);
    return false;
}

static void add(const char *key, const struct names *names) {
    struct fact *fact = &facts[next_fact % FACTS];
    if (names->host[0] != '\0' && names->domain[0] != '\0') { /* the root of the DNS has no hosts */
        next_fact++;
        copy_name(fact->key, key);
        fact->names = *names;
    }
}

/* Compare addresses. An IPv4 address can also be written as IPv6. */
static void write_address(int family, const void *bytes, char out[INET6_ADDRSTRLEN]) {
    static const unsigned char mapped[12] = {[10] = 0xff, 0xff}; /* before the IPv4 address */
    if (family == AF_INET6 && memcmp(bytes, mapped, sizeof mapped) == 0) {
        family = AF_INET;
        bytes = (const char *)bytes + sizeof mapped;
    }
    if (inet_ntop(family, bytes, out, INET6_ADDRSTRLEN) == NULL) {
        out[0] = '\0';
    }
}

const void *address_bytes(const struct sockaddr *address) {
    return (const char *)address + (address->sa_family == AF_INET6
                                        ? offsetof(struct sockaddr_in6, sin6_addr)
                                        : offsetof(struct sockaddr_in, sin_addr));
}

/* Read a name in a record's data. @return false: there is none. */
static bool read_name(const ns_msg *message, const ns_rr *record, size_t before,
                      char out[NS_MAXDNAME]) {
    return ns_rr_rdlen(*record) > before &&
           dn_expand(ns_msg_base(*message), ns_msg_end(*message), ns_rr_rdata(*record) + before,
                     out, NS_MAXDNAME) >= 0;
}

/* Return the domain of the name "_service._tcp.domain". NULL: it is no such name, or that of a
 * service that Postfix asks for its tables. */
static const char *domain_of_service(const char *name) {
    static const char tcp[] = "._tcp.";
    const char *end = strchrnul(name, '.');
    const bool is_table = strncasecmp(name, "_ldap", strlen("_ldap")) == 0 ||
                          strncasecmp(name, "_kerberos", strlen("_kerberos")) == 0;
    return !is_table && strncasecmp(end, tcp, strlen(tcp)) == 0 ? end + strlen(tcp) : NULL;
}

/* asked: what the question's name stands for. @return false: the record has no host or address. */
static bool learn_record(const ns_msg *message, const ns_rr *record, const struct names *asked) {
    enum { SRV_PORT = 2 * NS_INT16SZ, SRV_HOST = 3 * NS_INT16SZ }; /* after priority and weight */
    char text[NS_MAXDNAME];
    const ns_type type = (ns_type)ns_rr_type(*record);
    const size_t size = ns_rr_rdlen(*record);
    const char *domain = type == ns_t_mx    ? asked->host
                         : type == ns_t_srv ? domain_of_service(asked->host)
                                            : NULL;
    if (domain != NULL &&
        read_name(message, record, type == ns_t_mx ? NS_INT16SZ : SRV_HOST, text)) {
        struct names names = {.preference = (uint16_t)ns_get16(ns_rr_rdata(*record))};
        copy_name(names.domain, domain);
        copy_name(names.host, text);
        add(text, &names);
        if (type == ns_t_srv) {
            (void)snprintf(text, sizeof text, ":%u", ns_get16(ns_rr_rdata(*record) + SRV_PORT));
            add(text, &names);
        }
        return true;
    }
    if ((type == ns_t_a && size == NS_INADDRSZ) || (type == ns_t_aaaa && size == NS_IN6ADDRSZ)) {
        write_address(type == ns_t_a ? AF_INET : AF_INET6, ns_rr_rdata(*record), text);
        add(text, asked);
        return true;
    }
    return false;
}

void names_learn(const unsigned char *answer, int length) {
    ns_msg message;
    ns_rr record;
    struct names asked;
    if (ns_initparse(answer, length, &message) != 0 || ns_msg_count(message, ns_s_qd) != 1 ||
        ns_parserr(&message, ns_s_qd, 0, &record) != 0) {
        return;
    }
    (void)pthread_mutex_lock(&mutex);
    (void)find(ns_rr_name(record), &asked);
    char target[NS_MAXDNAME] = "";
    bool learned = false;
    for (int i = 0; ns_parserr(&message, ns_s_an, i, &record) == 0; i++) {
        learned = learn_record(&message, &record, &asked) || learned;
        if (ns_rr_type(record) == ns_t_cname && !read_name(&message, &record, 0, target)) {
            break;
        }
    }
    if (!learned && target[0] != '\0') {
        add(target, &asked); /* because the program will ask for the target */
    }
    (void)pthread_mutex_unlock(&mutex);
}

void names_learn_address(const char *host, int family, const void *address) {
    const int why = errno;
    char text[INET6_ADDRSTRLEN];
    struct names names;
    write_address(family, address, text);
    (void)pthread_mutex_lock(&mutex);
    (void)find(host, &names);
    add(text, &names);
    (void)pthread_mutex_unlock(&mutex);
    errno = why;
}

bool names_have_port(uint16_t port) {
    char key[sizeof ":65535"];
    struct names names;
    (void)snprintf(key, sizeof key, ":%u", port);
    (void)pthread_mutex_lock(&mutex);
    const bool found = find(key, &names);
    (void)pthread_mutex_unlock(&mutex);
    return found;
}

bool names_find(const struct sockaddr *address, struct names *out) {
    char text[INET6_ADDRSTRLEN];
    write_address(address->sa_family, address_bytes(address), text);
    (void)pthread_mutex_lock(&mutex);
    const bool found = find(text, out);
    (void)pthread_mutex_unlock(&mutex);
    return found;
}
