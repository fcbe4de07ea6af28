/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Build, send and parse the netlink messages with which the gate talks to netfilter, on top of
 * libmnl.
 */
#include <libmnl/libmnl.h>
#include <linux/netfilter/nfnetlink.h>
#include <stdbool.h>

/** Room for any request that carries no packet. Initialise it with zeros, because libmnl leaves
 * padding as it is. */
union netlink_request {
    struct nlmsghdr head;
    char bytes[1024];
};

/** Room for any datagram of the kernel. */
union netlink_datagram {
    struct nlmsghdr head;
    char bytes[UINT16_MAX + 8192];
};

/** Open a socket with a large receive buffer. @return -1, and errno */
int netlink_open(void);

/** Begin a request at `room`. id: the queue, the log group or the subsystem of a batch */
struct nlmsghdr *netlink_begin_request(void *room, int subsystem, int type, int flags, int family,
                                       int id);

/** Add a number in network order. */
void netlink_put32(struct nlmsghdr *message, uint16_t type, uint32_t value);

/** Send requests that get one answer or acknowledgement.
 * @param answer  set to it, valid until the next call; can be NULL
 * @return 0; an errno */
int netlink_send_and_receive(int fd, const void *requests, size_t size,
                             const struct nlmsghdr **answer);

/** As netlink_send_and_receive(), for something that only one socket can have. A gate that was
 * killed just now may still have it, so try for a moment. */
int netlink_request_with_retry(int fd, const void *requests, size_t size);

/** Send a request with NLM_F_DUMP, and call take() for each answer. @return false, and errno */
bool netlink_dump(const struct nlmsghdr *request,
                  void (*take)(const struct nlmsghdr *answer, void *arg), void *arg);

enum { NETLINK_BATCH = 6 };

/** Read a batch of datagrams without waiting, and call take() for each message that is no error.
 * @return whether more may be there */
bool netlink_read(int fd, union netlink_datagram room[NETLINK_BATCH],
                  void (*take)(const struct nlmsghdr *message, void *arg), void *arg);

/** Find an attribute of a message, or a nested one. @return NULL: there is none, or no `nest` */
const struct nlattr *netlink_find_attribute(const struct nlmsghdr *message, uint16_t type);
const struct nlattr *netlink_find_nested_attribute(const struct nlattr *nest, uint16_t type);

/** Copy the beginning of a value. @return false: there is no attribute, or it is shorter */
bool netlink_copy_attribute(void *out, const struct nlattr *attribute, size_t size);

/** Return a number that is in network order; 0: there is none. */
uint32_t netlink_get32(const struct nlattr *attribute);
