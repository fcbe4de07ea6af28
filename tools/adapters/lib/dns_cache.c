/* SPDX-License-Identifier: MIT */
/* Learn from DNS answers which domain and MX host an address stands for.
 *
 * The cache is a ring of entries, each of which maps a *key* to names. The *age* of an entry is 1
 * for the newest. A key can have several entries, because domains can share a host, and hosts an
 * address. A delivery to example.org typically adds these:
 *
 *     answer                            key             domain       host
 *     example.org MX 10 mx.example.net  mx.example.net  example.org  mx.example.net
 *     mx.example.net A 192.0.2.1        192.0.2.1       example.org  mx.example.net
 *
 * So an answer inherits the names that the cache has for the name in its question. A name without
 * an entry stands for itself, as both domain and host. One mutex guards all caches of the process.
 */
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

enum { UNUSED_HASH = 0, NO_ROW = -1 };

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;

/* Copy a name without a final dot. */
static void copy_name(char out[NAME_BYTES], const char *name) {
    size_t length = strnlen(name, NAME_BYTES - 1);
    if (length > 0 && name[length - 1] == '.') {
        length -= 1;
    }

    memmove(out, name, length);
    out[length] = '\0';
}

/* The hash ignores the case of letters. Its highest bit is set, so it is never UNUSED_HASH. */
static uint32_t hash_key(const char *key) {
    enum { LOWER_CASE_BIT = 0x20 };
    uint32_t hash = 0;

    for (const char *c = key; *c != '\0'; c++) {
        hash = hash * 31 + ((unsigned char)*c | (uint32_t)LOWER_CASE_BIT);
    }
    return hash | (1U << 31);
}

/* Find the next older entry with this key.
 * @param age  where the search stands: 0 at first, and then the age of the entry that was found
 * @return the row of the entry, or NO_ROW, which is negative */
static int find_next_older_entry(const struct dns_cache *cache, const char *key, unsigned *age) {
    const uint32_t hash = hash_key(key);

    for (;;) {
        (*age)++;
        if (*age > DNS_CACHE_ROWS || *age > cache->count) {
            return NO_ROW;
        }

        const int row = (int)((cache->count - *age) % DNS_CACHE_ROWS);
        if (cache->hash[row] == hash && strcasecmp(cache->row[row].key, key) == 0) {
            return row;
        }
    }
}

/* Write the names that a key stands for, the newest first. If there are none, out[0] gets the key
 * as both names. @return the number of entries that were found, at most `capacity` */
static size_t find_names_for_key(const struct dns_cache *cache, const char *key, struct names *out,
                                 size_t capacity) {
    size_t count = 0;
    unsigned age = 0;

    for (;;) {
        const int row = find_next_older_entry(cache, key, &age);
        if (row < 0) {
            break;
        }

        /* Several MX hosts of a domain can have one address. Swap the one that the domain prefers
         * to the front, because mail servers connect to that first. */
        struct names names = cache->row[row].names;
        if (count > 0 && strcasecmp(names.domain, out->domain) == 0 &&
            names.preference < out->preference) {
            names = *out;
            *out = cache->row[row].names;
        }
        if (count < capacity) {
            out[count] = names;
            count++;
        }
    }

    if (count == 0) {
        *out = (struct names){.preference = 0};
        copy_name(out->domain, key);
        copy_name(out->host, key);
    }
    return count;
}

static bool names_are_equal(const struct names *a, const struct names *b) {
    return strcasecmp(a->host, b->host) == 0 && strcasecmp(a->domain, b->domain) == 0 &&
           a->preference == b->preference;
}

/* Make these names the newest of their key. Equal entries are stored only once, so that a repeated
 * answer does not evict the others. */
static void add_cache_entry(struct dns_cache *cache, const char *key, const struct names *names) {
    struct dns_cache_entry entry = {.names = *names};
    unsigned age = 0;
    bool is_newest = true;

    if (names->host[0] == '\0' || names->domain[0] == '\0') {
        return; /* the root of the DNS has no hosts */
    }
    copy_name(entry.key, key);

    /* An equal entry will do if it is the newest of its key, and in the younger half of the ring,
     * so that it is not about to be evicted. Any other equal entry is removed. */
    for (;;) {
        const int row = find_next_older_entry(cache, entry.key, &age);
        if (row < 0) {
            break;
        }

        if (names_are_equal(&cache->row[row].names, names)) {
            if (is_newest && age <= DNS_CACHE_ROWS / 2) {
                return;
            }
            cache->hash[row] = UNUSED_HASH;
        }
        is_newest = false;
    }

    /* The new entry replaces the oldest one. */
    cache->row[cache->count % DNS_CACHE_ROWS] = entry;
    cache->hash[cache->count++ % DNS_CACHE_ROWS] = hash_key(entry.key);
}

/* Is this the header of an answer to one question? */
static bool is_dns_answer(const unsigned char *data, size_t size) {
    /* RFC 1035, 4.1.1: a response to a standard query has QR = 1 and OPCODE = 0. */
    enum { FLAGS_OFFSET = 2, QDCOUNT_OFFSET = 4 };
    enum { QR_AND_OPCODE = 0xf8, STANDARD_RESPONSE = 0x80 };

    if (size <= NS_HFIXEDSZ || size > NS_MAXMSG) {
        return false;
    }
    return (data[FLAGS_OFFSET] & QR_AND_OPCODE) == STANDARD_RESPONSE &&
           ns_get16(data + QDCOUNT_OFFSET) == 1;
}

const unsigned char *dns_find_answer(const unsigned char *data, size_t *size) {
    /* Over TCP, an answer begins with its length. */
    if (*size > NS_INT16SZ && !is_dns_answer(data, *size) && ns_get16(data) == *size - NS_INT16SZ) {
        data += NS_INT16SZ;
        *size -= NS_INT16SZ;
    }
    return is_dns_answer(data, *size) ? data : NULL;
}

/* Read the name at this offset in a record's data. @return false: there is no valid name */
static bool read_name_from_record(const ns_msg *message, const ns_rr *record, size_t offset,
                                  char out[NS_MAXDNAME]) {
    if (ns_rr_rdlen(*record) <= offset) {
        return false;
    }
    return dn_expand(ns_msg_base(*message), ns_msg_end(*message), ns_rr_rdata(*record) + offset,
                     out, NS_MAXDNAME) >= 0;
}

/* Return the domain of the name "_service._tcp.domain". NULL: it is no such name, or its service is
 * LDAP or Kerberos, which Postfix uses for its lookup tables. */
static const char *domain_of_srv_name(const char *name) {
    static const char tcp[] = "._tcp.";
    const char *end = strchrnul(name, '.');
    const bool is_table = strncasecmp(name, "_ldap", strlen("_ldap")) == 0 ||
                          strncasecmp(name, "_kerberos", strlen("_kerberos")) == 0;

    if (is_table || strncasecmp(end, tcp, strlen(tcp)) != 0) {
        return NULL;
    }
    return end + strlen(tcp);
}

/* Store the host of an MX or SRV record, or the address of an A or AAAA record.
 * @param asked  the names for which the question's name stands
 * @return false: the record has no host or address */
static bool cache_dns_record(struct dns_cache *cache, const ns_msg *message, const ns_rr *record,
                             const struct names *asked) {
    enum {
        MX_HOST_OFFSET = NS_INT16SZ,     /* the host comes after the preference */
        SRV_HOST_OFFSET = 3 * NS_INT16SZ /* or after priority, weight and port */
    };
    char key[NS_MAXDNAME]; /* the host, or the address as text */
    const ns_type type = (ns_type)ns_rr_type(*record);
    const size_t size = ns_rr_rdlen(*record);

    const char *domain = NULL;
    size_t host_offset = SRV_HOST_OFFSET;
    if (type == ns_t_mx) {
        domain = asked->host;
        host_offset = MX_HOST_OFFSET;
    } else if (type == ns_t_srv) {
        domain = domain_of_srv_name(asked->host);
    }

    if (domain != NULL && read_name_from_record(message, record, host_offset, key)) {
        struct names names = {.preference = (uint16_t)ns_get16(ns_rr_rdata(*record))};
        copy_name(names.domain, domain);
        copy_name(names.host, key);
        add_cache_entry(cache, key, &names);
        return true;
    }

    if ((type == ns_t_a && size == NS_INADDRSZ) || (type == ns_t_aaaa && size == NS_IN6ADDRSZ)) {
        ip_format_address(type == ns_t_a ? AF_INET : AF_INET6, ns_rr_rdata(*record), key);
        add_cache_entry(cache, key, asked);
        return true;
    }
    return false;
}

static bool is_loopback_record(const ns_rr *record) {
    return (ns_type)ns_rr_type(*record) == ns_t_a && ns_rr_rdlen(*record) == NS_INADDRSZ &&
           ns_rr_rdata(*record)[0] == IN_LOOPBACKNET;
}

/* Store each address in an answer also under the targets of the CNAME records that lead to it,
 * apart from loopback addresses. */
static void cache_cname_aliases(struct dns_cache *cache, ns_msg *message,
                                const struct names *asked) {
    enum { ALIASES_MAX = 4 };
    char target[NS_MAXDNAME];
    struct names aliases[ALIASES_MAX];
    size_t alias_count = 0;
    ns_rr record;

    for (int i = 0; ns_parserr(message, ns_s_an, i, &record) == 0; i++) {
        const ns_type type = (ns_type)ns_rr_type(record);
        if (type == ns_t_cname &&
            read_name_from_record(message, &record, /* offset = */ 0, target)) {
            if (alias_count == ALIASES_MAX) {
                alias_count -= 1; /* keep the end of a long chain */
            }
            aliases[alias_count] = *asked;
            copy_name(aliases[alias_count].host, target);
            if (strcasecmp(asked->domain, asked->host) == 0) { /* the host is its own domain */
                copy_name(aliases[alias_count].domain, target);
            }
            alias_count++;
        }

        if (type != ns_t_a && type != ns_t_aaaa) {
            continue;
        }
        for (size_t k = 0; k < alias_count; k++) {
            if (!is_loopback_record(&record)) {
                (void)cache_dns_record(cache, message, &record, &aliases[k]);
            }
        }
    }
}

/* Store the records of an answer to one question, and ignore any other data.
 * @param is_sniffed  also store the targets of CNAME records, and skip addresses in 127/8 */
static void cache_dns_answer(struct dns_cache *cache, const unsigned char *answer, int length,
                             bool is_sniffed) {
    ns_msg message;
    ns_rr record;
    struct names asked;

    if (ns_initparse(answer, length, &message) != 0 || ns_msg_count(message, ns_s_qd) != 1 ||
        ns_parserr(&message, ns_s_qd, 0, &record) != 0) {
        return;
    }

    (void)pthread_mutex_lock(&mutex);
    (void)find_names_for_key(cache, ns_rr_name(record), &asked, /* capacity = */ 1);

    /* The aliases come first, so that the name that was asked for is the newest. */
    if (is_sniffed) {
        cache_cname_aliases(cache, &message, &asked);
    }

    char cname_target[NS_MAXDNAME] = "";
    bool has_host_or_address = false;
    for (int i = 0; ns_parserr(&message, ns_s_an, i, &record) == 0; i++) {
        const bool is_ignored = is_sniffed && is_loopback_record(&record);
        if (is_ignored || cache_dns_record(cache, &message, &record, &asked)) {
            has_host_or_address = true;
        }
        if (ns_rr_type(record) == ns_t_cname &&
            !read_name_from_record(&message, &record, /* offset = */ 0, cname_target)) {
            break;
        }
    }

    /* After an answer with only a CNAME record, the program will ask for its target. */
    if (!has_host_or_address && cname_target[0] != '\0') {
        add_cache_entry(cache, cname_target, &asked);
    }
    (void)pthread_mutex_unlock(&mutex);
}

void dns_cache_store_answer(struct dns_cache *cache, const unsigned char *answer, int length) {
    cache_dns_answer(cache, answer, length, /* is_sniffed = */ false);
}

void dns_cache_store_sniffed_answer(struct dns_cache *cache, const unsigned char *answer,
                                    int length) {
    cache_dns_answer(cache, answer, length, /* is_sniffed = */ true);
}

void dns_cache_store_host_address(struct dns_cache *cache, const char *host, int family,
                                  const void *address) {
    const int saved_errno = errno;
    char key[INET6_ADDRSTRLEN];
    struct names names;
    ip_format_address(family, address, key);

    (void)pthread_mutex_lock(&mutex);
    (void)find_names_for_key(cache, host, &names, /* capacity = */ 1);
    add_cache_entry(cache, key, &names);
    (void)pthread_mutex_unlock(&mutex);

    errno = saved_errno;
}

void dns_cache_refresh_entry(struct dns_cache *cache, const struct sockaddr *address,
                             const struct names *names) {
    char key[INET6_ADDRSTRLEN];
    ip_format_address(address->sa_family, ip_bytes(address), key);

    (void)pthread_mutex_lock(&mutex);
    add_cache_entry(cache, key, names);
    (void)pthread_mutex_unlock(&mutex);
}

size_t dns_cache_find(const struct dns_cache *cache, const struct sockaddr *address,
                      struct names *out, size_t capacity) {
    char key[INET6_ADDRSTRLEN];
    ip_format_address(address->sa_family, ip_bytes(address), key);

    (void)pthread_mutex_lock(&mutex);
    const size_t found = find_names_for_key(cache, key, out, capacity);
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

size_t dns_cache_add_other_domains(const struct dns_cache *cache, struct names *names, size_t count,
                                   size_t capacity) {
    const size_t given = count;

    (void)pthread_mutex_lock(&mutex);
    for (size_t i = 0; i < given; i++) {
        unsigned age = 0;
        while (count < capacity) {
            const int row = find_next_older_entry(cache, names[i].host, &age);
            if (row < 0) {
                break;
            }
            if (!contains_names(names, count, &cache->row[row].names)) {
                names[count++] = cache->row[row].names;
            }
        }
    }
    (void)pthread_mutex_unlock(&mutex);
    return count;
}
