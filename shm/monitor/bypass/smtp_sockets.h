/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * List the SMTP connections that programs of this host have open to other hosts, as the kernel
 * knows them (sock_diag): those to the ports of smtp_ports.h, unless they end at slotshare-gate.
 * This needs no rights, and covers the network namespace of this process. Not thread-safe.
 */
#include <netinet/in.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "conf/conf.h"
#include "shm/system/smtp_ports.h"

struct connection_row {
    uint64_t cookie;    /**< the kernel's number of the socket, never used twice */
    struct in6_addr to; /**< an IPv4 address in IPv6's form for it */
    uint32_t inode;     /**< the inode of the socket */
    uid_t user;         /**< the user of the socket */
    pid_t pid;          /**< 0; the caller can store the process here */
};

/** Networks of which connections are omitted. */
struct ignored {
    struct conf_network network[CONF_IGNORED_MAX];
    uint32_t count;
};

/** A list of SMTP connections. Zero it, and then set `ignored` and `further`. */
struct connections {
    const struct ignored *ignored;
    const struct ports *further; /**< ports to list beside those that are always for mail */
    /** Leave out unanswered ones, because slotshare-gate holds SYNs that have no slot yet. */
    bool omits_connecting;
    struct connection_row *row; /**< sorted by cookie */
    size_t count, room;
    size_t local;   /**< further connections that lead to this host itself: its mail server accepts
                       mail from local programs, and acquires a slot when it delivers it */
    size_t omitted; /**< further connections that lead to ignored networks */
};

/** Refresh the list from the kernel. With 1,000 SMTP connections this takes about 1 ms.
 * @return false: error says why the kernel cannot be asked, and what to do */
bool connections_list_from_kernel(struct connections *connections, char *error, size_t size);

/** Remove the rows that are not in `other`. */
void connections_intersect(struct connections *connections, const struct connections *other);

void connections_free(struct connections *connections);
