/* SPDX-License-Identifier: MIT */
#include "tools/adapters/lib/dns_cache.h"

#include <arpa/inet.h>
#include <arpa/nameser.h>
#include <errno.h>
#include <pthread.h>
#include <resolv.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "shm/system/ip.h"

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;

/* Copy a name without a final dot. */
static void copy_name(char out[NAME_BYTES], const char *name) {
    size_t length = strnlen(name, NAME_BYTES - 1);
    length -= length > 0 && name[length - 1] == '.';
    memmove(out, name, length);
    out[length] = '\0';
}

static uint32_t hash_key(const char *key) {
    uint32_t hash = 0;
    for (; *key != '\0'; key++) {
        hash = hash * 31 + ((unsigned char)*key | 0x20U); /* the same in both cases */
    }
    return hash | 1U << 31;
}

/* Find the next older fact with this key.
 * @param age  0 at first; set to that of the fact, which is 1 for the newest of all
 * @return its row; -1: there is none */
static int find_next_older_entry(const struct dns_cache *facts, const char *key, unsigned *age) {
    const uint32_t hash = hash_key(key);
    while (++*age <= NAMES_FACTS && *age <= facts->count) {
        const int at = (int)((facts->count - *age) % NAMES_FACTS);
        if (facts->hash[at] == hash && strcasecmp(facts->row[at].key, key) == 0) {
            return at;
        }
    }
    return -1;
}

/* Several MX hosts of a domain can have one address. Then the one that the domain prefers is the
 * first, because mail servers connect to that first. @return as dns_cache_find() */
static size_t find_names_for_key(const struct dns_cache *facts, const char *key, struct names *out,
                                 size_t room) {
    size_t count = 0;
    unsigned age = 0;
    for (int at; (at = find_next_older_entry(facts, key, &age)) >= 0;) {
        struct names names = facts->row[at].names;
        if (count > 0 && strcasecmp(names.domain, out->domain) == 0 &&
            names.preference < out->preference) {
            names = *out;
            *out = facts->row[at].names;
        }
        if (count < room) {
            out[count++] = names;
        }
    }
    if (count == 0) {
        *out = (struct names){.preference = 0};
        copy_name(out->domain, key);
        copy_name(out->host, key);
    }
    return count;
}

/* A fact is there once, so that a repeated answer does not replace the others. */
static void add_cache_entry(struct dns_cache *facts, const char *key, const struct names *names) {
    struct dns_cache_entry fact = {.names = *names};
    unsigned age = 0;
    bool is_newest = true;
    if (names->host[0] == '\0' || names->domain[0] == '\0') {
        return; /* the root of the DNS has no hosts */
    }
    copy_name(fact.key, key);
    for (int at; (at = find_next_older_entry(facts, fact.key, &age)) >= 0; is_newest = false) {
        const struct names *old = &facts->row[at].names;
        if (strcasecmp(old->host, names->host) == 0 &&
            strcasecmp(old->domain, names->domain) == 0 && old->preference == names->preference) {
            if (is_newest && age <= NAMES_FACTS / 2) {
                return;
            }
            facts->hash[at] = 0;
        }
    }
    facts->row[facts->count % NAMES_FACTS] = fact;
    facts->hash[facts->count++ % NAMES_FACTS] = hash_key(fact.key);
}

/* Is this the header of an answer to one question? */
static bool is_dns_answer(const unsigned char *data, size_t size) {
    enum { KIND = 2, KIND_BITS = 0xf8, ANSWER = 0x80, QUESTIONS = 4 };
    return size > NS_HFIXEDSZ && size <= NS_MAXMSG && (data[KIND] & KIND_BITS) == ANSWER &&
           ns_get16(data + QUESTIONS) == 1;
}

const unsigned char *dns_find_answer(const unsigned char *data, size_t *size) {
    /* Over TCP, an answer begins with its length. */
    if (*size > NS_INT16SZ && !is_dns_answer(data, *size) && ns_get16(data) == *size - NS_INT16SZ) {
        data += NS_INT16SZ;
        *size -= NS_INT16SZ;
    }
    return is_dns_answer(data, *size) ? data : NULL;
}

/* Read a name in a record's data. @return false: there is none. */
static bool read_name_from_record(const ns_msg *message, const ns_rr *record, size_t before,
                                  char out[NS_MAXDNAME]) {
    return ns_rr_rdlen(*record) > before &&
           dn_expand(ns_msg_base(*message), ns_msg_end(*message), ns_rr_rdata(*record) + before,
                     out, NS_MAXDNAME) >= 0;
}

/* Return the domain of the name "_service._tcp.domain". NULL: it is no such name, or that of a
 * service that Postfix asks for its tables. */
static const char *domain_of_srv_name(const char *name) {
    static const char tcp[] = "._tcp.";
    const char *end = strchrnul(name, '.');
    const bool is_table = strncasecmp(name, "_ldap", strlen("_ldap")) == 0 ||
                          strncasecmp(name, "_kerberos", strlen("_kerberos")) == 0;
    return !is_table && strncasecmp(end, tcp, strlen(tcp)) == 0 ? end + strlen(tcp) : NULL;
}

/* asked: what the question's name stands for. @return false: the record has no host or address. */
static bool cache_dns_record(struct dns_cache *facts, const ns_msg *message, const ns_rr *record,
                             const struct names *asked) {
    enum { SRV_HOST = 3 * NS_INT16SZ }; /* after priority, weight and port */
    char text[NS_MAXDNAME];
    const ns_type type = (ns_type)ns_rr_type(*record);
    const size_t size = ns_rr_rdlen(*record);
    const char *domain = type == ns_t_mx    ? asked->host
                         : type == ns_t_srv ? domain_of_srv_name(asked->host)
                                            : NULL;
    if (domain != NULL &&
        read_name_from_record(message, record, type == ns_t_mx ? NS_INT16SZ : SRV_HOST, text)) {
        struct names names = {.preference = (uint16_t)ns_get16(ns_rr_rdata(*record))};
        copy_name(names.domain, domain);
        copy_name(names.host, text);
        add_cache_entry(facts, text, &names);
        return true;
    }
    if ((type == ns_t_a && size == NS_INADDRSZ) || (type == ns_t_aaaa && size == NS_IN6ADDRSZ)) {
        ip_format_address(type == ns_t_a ? AF_INET : AF_INET6, ns_rr_rdata(*record), text);
        add_cache_entry(facts, text, asked);
        return true;
    }
    return false;
}

static bool is_loopback_record(const ns_rr *record) {
    return (ns_type)ns_rr_type(*record) == ns_t_a && ns_rr_rdlen(*record) == NS_INADDRSZ &&
           ns_rr_rdata(*record)[0] == IN_LOOPBACKNET;
}

/* An address also stands for the targets of the CNAME records that lead to it. */
static void cache_cname_aliases(struct dns_cache *facts, ns_msg *message,
                                const struct names *asked) {
    enum { ALIASES_MAX = 4 };
    char target[NS_MAXDNAME];
    struct names alias[ALIASES_MAX];
    size_t count = 0;
    ns_rr record;
    for (int i = 0; ns_parserr(message, ns_s_an, i, &record) == 0; i++) {
        const ns_type type = (ns_type)ns_rr_type(record);
        if (type == ns_t_cname && read_name_from_record(message, &record, 0, target)) {
            count -= count == ALIASES_MAX; /* keep the end of a long chain */
            alias[count] = *asked;
            copy_name(alias[count].host, target);
            if (strcasecmp(asked->domain, asked->host) == 0) {
                copy_name(alias[count].domain, target);
            }
            count++;
        }
        for (size_t k = 0; k < count && (type == ns_t_a || type == ns_t_aaaa); k++) {
            (void)(is_loopback_record(&record) ||
                   cache_dns_record(facts, message, &record, &alias[k]));
        }
    }
}

static void cache_dns_answer(struct dns_cache *facts, const unsigned char *answer, int length,
                             bool is_remote) {
    ns_msg message;
    ns_rr record;
    struct names asked;
    if (ns_initparse(answer, length, &message) != 0 || ns_msg_count(message, ns_s_qd) != 1 ||
        ns_parserr(&message, ns_s_qd, 0, &record) != 0) {
        return;
    }
    (void)pthread_mutex_lock(&mutex);
    (void)find_names_for_key(facts, ns_rr_name(record), &asked, 1);
    if (is_remote) {
        cache_cname_aliases(facts, &message,
                            &asked); /* first, so that the asked name is the newest */
    }
    char target[NS_MAXDNAME] = "";
    bool learned = false;
    for (int i = 0; ns_parserr(&message, ns_s_an, i, &record) == 0; i++) {
        learned = (is_remote && is_loopback_record(&record)) ||
                  cache_dns_record(facts, &message, &record, &asked) || learned;
        if (ns_rr_type(record) == ns_t_cname &&
            !read_name_from_record(&message, &record, 0, target)) {
            break;
        }
    }
    if (!learned && target[0] != '\0') {
        add_cache_entry(facts, target, &asked); /* because the program will ask for the target */
    }
    (void)pthread_mutex_unlock(&mutex);
}

void dns_cache_store_answer(struct dns_cache *facts, const unsigned char *answer, int length) {
    cache_dns_answer(facts, answer, length, false);
}

void dns_cache_store_sniffed_answer(struct dns_cache *facts, const unsigned char *answer,
                                    int length) {
    cache_dns_answer(facts, answer, length, true);
}

void dns_cache_store_host_address(struct dns_cache *facts, const char *host, int family,
                                  const void *address) {
    const int why = errno;
    char text[INET6_ADDRSTRLEN];
    struct names names;
    ip_format_address(family, address, text);
    (void)pthread_mutex_lock(&mutex);
    (void)find_names_for_key(facts, host, &names, 1);
    add_cache_entry(facts, text, &names);
    (void)pthread_mutex_unlock(&mutex);
    errno = why;
}

void dns_cache_refresh_entry(struct dns_cache *facts, const struct sockaddr *address,
                             const struct names *names) {
    char text[INET6_ADDRSTRLEN];
    ip_format_address(address->sa_family, ip_bytes(address), text);
    (void)pthread_mutex_lock(&mutex);
    add_cache_entry(facts, text, names);
    (void)pthread_mutex_unlock(&mutex);
}

size_t dns_cache_find(const struct dns_cache *facts, const struct sockaddr *address,
                      struct names *out, size_t room) {
    char text[INET6_ADDRSTRLEN];
    ip_format_address(address->sa_family, ip_bytes(address), text);
    (void)pthread_mutex_lock(&mutex);
    const size_t found = find_names_for_key(facts, text, out, room);
    (void)pthread_mutex_unlock(&mutex);
    return found;
}

static bool contains_names(const struct names *all, size_t count, const struct names *names) {
    for (size_t i = 0; i < count; i++) {
        if (strcasecmp(all[i].domain, names->domain) == 0 &&
            strcasecmp(all[i].host, names->host) == 0) {
            return true;
        }
    }
    return false;
}

size_t dns_cache_add_other_domains(const struct dns_cache *facts, struct names *names, size_t count,
                                   size_t room) {
    const size_t given = count;
    (void)pthread_mutex_lock(&mutex);
    for (size_t i = 0; i < given; i++) {
        unsigned age = 0;
        for (int at;
             count < room && (at = find_next_older_entry(facts, names[i].host, &age)) >= 0;) {
            if (!contains_names(names, count, &facts->row[at].names)) {
                names[count++] = facts->row[at].names;
            }
        }
    }
    (void)pthread_mutex_unlock(&mutex);
    return count;
}
