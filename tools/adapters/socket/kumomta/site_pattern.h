/* SPDX-License-Identifier: MIT */
#pragma once
/** The hosts that the name of a site stands for. site_pattern.c describes its syntax. */
#include <slotshare/slotshare.h>
#include <stdbool.h>
#include <stdint.h>

enum { HOST_BYTES = SLOTSHARE_DOMAIN_MAX + 1 };

/* Results of site_pattern.c and site.c. Functions of the latter also return results of the library,
 * so these are aliases of library results, chosen so that a caller can treat both alike:
 *
 * - The lookups slotshare_counters_find() and slotshare_explain() acquire nothing, so
 *   SLOTSHARE_FULL is free to mean the end of the hosts.
 * - A host whose name the library rejects is unusable like one that site.c skips.
 * - TOO_MANY ends the search like any other error, and site_acquire() returns it. */
enum {
    NO_MORE_HOSTS = SLOTSHARE_FULL,
    UNUSABLE_HOST = SLOTSHARE_ENAME, /* no configuration can have its name, or it is skipped */
    TOO_MANY = SLOTSHARE_EINVAL,
};

/** A position in the hosts of a site. */
struct host_iterator {
    const char *pattern; /**< NULL: there are no more */
    uint32_t number;     /**< of the next host of this pattern */
    unsigned steps;      /**< expansions tried so far, over all patterns */
};

/** Begin before the first host of a site. @param site  NULL: it has no hosts */
struct host_iterator host_iterator_begin(const char *site);

/** Write the next host.
 * @return SLOTSHARE_OK; NO_MORE_HOSTS; TOO_MANY: over 4096 steps, or `number` would overflow */
int host_iterator_next(struct host_iterator *hosts, char host[HOST_BYTES]);

/** Has the iterator been advanced or finished? */
bool host_iterator_is_used(const struct host_iterator *hosts);

/** Leave an iterator without further hosts. It then counts as used, even if it never had a host. */
void host_iterator_finish(struct host_iterator *hosts);

/** Is a host among those of a list of patterns, regardless of case? */
bool host_is_in_list(const char *list, const char *host);

/** Remove ":PORT" from "NAME:PORT", "[ADDRESS]:PORT" or "[IPV4:PORT]". */
void site_drop_port(char *host);
