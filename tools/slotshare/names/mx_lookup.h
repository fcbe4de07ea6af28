/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Look up the MX hosts of a domain in the DNS, for `slotshare mx` and `slotshare explain`. Not
 * thread-safe.
 */
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <slotshare/slotshare.h>

struct mx_host {
    char name[SLOTSHARE_DOMAIN_MAX + 1]; /**< in lower case, without a final dot */
    unsigned preference;
    uint32_t ttl; /**< seconds; from a cache: the remaining time */
};

struct mx_list {
    struct mx_host *host; /**< by preference, then name */
    size_t count;
    bool implicit;   /**< there is no MX record: the domain itself is the host */
    char error[512]; /**< a line to print: why there are no hosts, or no answer; "": none */
};

/**
 * Look up the MX hosts of a domain. free() out->host in any case.
 * @param server  ADDRESS or ADDRESS:PORT; NULL: those of /etc/resolv.conf
 * @param out     must be zeroed by the caller
 * @return the exit status; EX_NOHOST, EX_TEMPFAIL: see out->error; other errors: after a message
 */
int mx_look_up(const char *program, const char *domain, const char *server, struct mx_list *out);
