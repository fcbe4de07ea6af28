/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A passive DNS cache that maps addresses back to names. Limits are set for domains and MX hosts,
 * but connect() sees only an address, so the names are learned from the DNS answers that the
 * program receives. Thread-safe.
 */
#include <slotshare/slotshare.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/socket.h>

/** The number of entries in a cache. The default is enough for one process, because that looks
 * names up just before it connects. */
#ifndef DNS_CACHE_ROWS
#define DNS_CACHE_ROWS 512
#endif

enum { NAME_BYTES = SLOTSHARE_DOMAIN_MAX + 1 };

/** The recipients' domain, and the MX host as in the MX record. */
struct names {
    char domain[NAME_BYTES], host[NAME_BYTES];
    uint16_t preference; /**< the MX host's preference; 0: there is no MX record */
};

/** The cache. It is initially zero, and the newest entries replace the oldest. */
struct dns_cache {
    uint64_t count;                /**< the number of entries that were ever added */
    uint32_t hash[DNS_CACHE_ROWS]; /**< the hash of each row's key; 0: the row is not in use */
    /** What a name or an address stands for: a host of an MX or SRV record, the target of a CNAME
     * record, or the address of a host. */
    struct dns_cache_entry {
        char key[NAME_BYTES];
        struct names names;
    } row[DNS_CACHE_ROWS];
};

/** Find a DNS answer in data that came over UDP or TCP. This only looks at the header.
 * @param size  of data; set to that of the answer
 * @return NULL: it is none */
const unsigned char *dns_find_answer(const unsigned char *data, size_t *size);

/** Store the names in a DNS answer, which can have any content. */
void dns_cache_store_answer(struct dns_cache *cache, const unsigned char *answer, int length);

/** As dns_cache_store_answer(), for a caller that sees all answers of a host and chooses among
 * several names. It also stores the targets of CNAME records, but no addresses in 127/8, which
 * block lists answer with. */
void dns_cache_store_sniffed_answer(struct dns_cache *cache, const unsigned char *answer,
                                    int length);

/** Store the address of a host. */
void dns_cache_store_host_address(struct dns_cache *cache, const char *host, int family,
                                  const void *address);

/** Store the names of an address again, so that they are the last to be replaced. */
void dns_cache_refresh_entry(struct dns_cache *cache, const struct sockaddr *address,
                             const struct names *names);

/**
 * Find the names for a connection to this address. Those of the newest answers are the first.
 * @param capacity  of out, at least 1
 * @return how many; 0: there are none, and the first has the address as both names
 */
size_t dns_cache_find(const struct dns_cache *cache, const struct sockaddr *address,
                      struct names *out, size_t capacity);

/** Add the other domains of these names' hosts, the newest first. An address is stored with only
 * the newest domain of its host, which can be the wrong one if the lookups of programs overlap.
 * @return the new count, at most `capacity` */
size_t dns_cache_add_other_domains(const struct dns_cache *cache, struct names *names, size_t count,
                                   size_t capacity);
