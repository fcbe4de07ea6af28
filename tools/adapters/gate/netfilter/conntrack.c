/* SPDX-License-Identifier: MIT */
/* Requests to the kernel's connection tracking table, and the parser for its entries. A request
 * names an entry by a tuple (both addresses and ports) and a zone. In ctnetlink's nested
 * attributes, a tuple is:
 *   CTA_TUPLE_ORIG or CTA_TUPLE_REPLY
 *     CTA_TUPLE_IP     the source and destination addresses
 *     CTA_TUPLE_PROTO  the protocol, and the source and destination ports
 * Requests are synchronous, and share one socket, which is opened at the first one. */
#include "tools/adapters/gate/netfilter/conntrack.h"

#include <errno.h>
#include <limits.h>
#include <linux/netfilter/nf_conntrack_common.h>
#include <linux/netfilter/nfnetlink_conntrack.h>
#include <string.h>

#include "shm/system/ip.h"
#include "tools/adapters/gate/netfilter/netlink.h"

enum { WORD_BITS = sizeof(unsigned long) * CHAR_BIT };
_Static_assert(LABEL_CHOSEN / WORD_BITS == LABEL_REFUSED / WORD_BITS, "the labels share a word");

/* A set of labels is the kernel's bits from LABEL_CHOSEN upwards, shifted down to bit 0. */
enum { LABELS_WORD = LABEL_CHOSEN / WORD_BITS, LABELS_SHIFT = LABEL_CHOSEN % WORD_BITS };
_Static_assert(IS_INSPECTED == 1 << (LABEL_INSPECTED - LABEL_CHOSEN) &&
                   IS_ADMITTED == 1 << (LABEL_ADMITTED - LABEL_CHOSEN) &&
                   IS_REFUSED == 1 << (LABEL_REFUSED - LABEL_CHOSEN),
               "each flag is the bit of its label");

static int netlink_fd = -1;

void conntrack_reset_after_fork(void) {
    netlink_fd = -1;
}

struct label_bits conntrack_label_bits(unsigned labels) {
    struct label_bits bits = {{0}};
    bits.word[LABELS_WORD] = (unsigned long)labels << LABELS_SHIFT;
    return bits;
}

/* ---- requests ---- */

static void put_tuple(struct nlmsghdr *request, uint16_t type, const struct tuple *tuple) {
    const int family = tuple->to.any.sa_family;
    const uint16_t source_type = family == AF_INET ? CTA_IP_V4_SRC : CTA_IP_V6_SRC;
    const uint16_t destination_type = family == AF_INET ? CTA_IP_V4_DST : CTA_IP_V6_DST;
    struct nlattr *whole = mnl_attr_nest_start(request, type);

    struct nlattr *addresses = mnl_attr_nest_start(request, CTA_TUPLE_IP);
    mnl_attr_put(request, source_type, ip_size(family), ip_bytes(&tuple->from.any));
    mnl_attr_put(request, destination_type, ip_size(family), ip_bytes(&tuple->to.any));
    mnl_attr_nest_end(request, addresses);

    struct nlattr *ports = mnl_attr_nest_start(request, CTA_TUPLE_PROTO);
    mnl_attr_put_u8(request, CTA_PROTO_NUM, IPPROTO_TCP);
    mnl_attr_put_u16(request, CTA_PROTO_SRC_PORT, tuple->from.v4.sin_port);
    mnl_attr_put_u16(request, CTA_PROTO_DST_PORT, tuple->to.v4.sin_port);
    mnl_attr_nest_end(request, ports);

    mnl_attr_nest_end(request, whole);
}

static void put_labels(struct nlmsghdr *request, unsigned labels) {
    const struct label_bits bits = conntrack_label_bits(labels);
    const struct label_bits mask = conntrack_label_bits(ALL_LABELS);

    mnl_attr_put(request, CTA_LABELS, sizeof bits, &bits);
    mnl_attr_put(request, CTA_LABELS_MASK, sizeof mask, &mask);
}

/* Add the TCP state ESTABLISHED, and these flags for both directions. */
static void put_established_state(struct nlmsghdr *request, struct nf_ct_tcp_flags flags) {
    struct nlattr *info = mnl_attr_nest_start(request, CTA_PROTOINFO);
    struct nlattr *tcp = mnl_attr_nest_start(request, CTA_PROTOINFO_TCP);

    mnl_attr_put_u8(request, CTA_PROTOINFO_TCP_STATE, TCP_CONNTRACK_ESTABLISHED);
    mnl_attr_put(request, CTA_PROTOINFO_TCP_FLAGS_ORIGINAL, sizeof flags, &flags);
    mnl_attr_put(request, CTA_PROTOINFO_TCP_FLAGS_REPLY, sizeof flags, &flags);
    mnl_attr_nest_end(request, tcp);
    mnl_attr_nest_end(request, info);
}

static struct nlmsghdr *begin_request(union netlink_request *buffer, int type, int flags,
                                      const struct tuple *tuple, uint16_t zone) {
    memset(buffer, 0, sizeof *buffer);
    struct nlmsghdr *request = netlink_begin_request(buffer, NFNL_SUBSYS_CTNETLINK, type, flags,
                                                     tuple->to.any.sa_family, /* id = */ 0);

    put_tuple(request, CTA_TUPLE_ORIG, tuple);
    if (zone != 0) {
        mnl_attr_put_u16(request, CTA_ZONE, htons(zone));
    }
    return request;
}

/* @return 0; an errno */
static int send_request(const struct nlmsghdr *request, const struct nlmsghdr **answer) {
    if (netlink_fd < 0) {
        netlink_fd = netlink_open();
    }
    return netlink_send_and_receive(netlink_fd, request, request->nlmsg_len, answer);
}

/* Ask for an entry in zone 1 that cannot exist. A kernel with zones answers that there is none. */
bool conntrack_has_zones(void) {
    const union address nobody = {.v4.sin_family = AF_INET};
    union netlink_request buffer;

    const struct nlmsghdr *request = begin_request(&buffer, IPCTNL_MSG_CT_GET, /* flags = */ 0,
                                                   &(struct tuple){nobody, nobody}, /* zone = */ 1);
    return send_request(request, NULL) == ENOENT;
}

void conntrack_set_labels(const struct tuple *tuple, uint16_t zone, unsigned labels) {
    union netlink_request buffer;
    struct nlmsghdr *request = begin_request(&buffer, IPCTNL_MSG_CT_NEW, NLM_F_ACK, tuple, zone);

    put_labels(request, labels);
    (void)send_request(request, NULL);
}

void conntrack_set_established(const struct tuple *tuple, uint16_t zone) {
    enum { UNTIL_NEXT_PACKET_S = 86400 };
    union netlink_request buffer;
    struct nlmsghdr *request = begin_request(&buffer, IPCTNL_MSG_CT_NEW, NLM_F_ACK, tuple, zone);

    netlink_put32(request, CTA_TIMEOUT, UNTIL_NEXT_PACKET_S);
    put_established_state(request,
                          (struct nf_ct_tcp_flags){.flags = 0, .mask = IP_CT_TCP_FLAG_CLOSE_INIT});
    (void)send_request(request, NULL);
}

/* Create the entry of a connection that the gate answers itself. `status` has further IPS_
 * flags. Return 0, or an errno. */
static int create_refused_flow_entry(const struct tuple *tuple, uint16_t zone, uint32_t status) {
    enum { LIFE_S = 10, LIBERAL = IP_CT_TCP_FLAG_BE_LIBERAL };
    const struct tuple reply = tuple_reverse(tuple);
    union netlink_request buffer;
    struct nlmsghdr *request = begin_request(&buffer, IPCTNL_MSG_CT_NEW,
                                             NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL, tuple, zone);

    put_tuple(request, CTA_TUPLE_REPLY, &reply);
    netlink_put32(request, CTA_TIMEOUT, LIFE_S);
    netlink_put32(request, CTA_STATUS, status | IPS_SEEN_REPLY | IPS_FIXED_TIMEOUT);
    put_labels(request, IS_REFUSED);
    put_established_state(request, (struct nf_ct_tcp_flags){.flags = LIBERAL, .mask = LIBERAL});
    return send_request(request, NULL);
}

bool conntrack_add_entry_for_refusal(const struct tuple *tuple, uint16_t zone) {
    union netlink_request buffer;

    /* An earlier SYN may have left an entry. */
    const struct nlmsghdr *deletion =
        begin_request(&buffer, IPCTNL_MSG_CT_DELETE, NLM_F_ACK, tuple, zone);
    (void)send_request(deletion, NULL);

    /* Kernels differ in whether a new entry already counts as confirmed. */
    int error = create_refused_flow_entry(tuple, zone, IPS_CONFIRMED);
    if (error == EBUSY) {
        error = create_refused_flow_entry(tuple, zone, /* status = */ 0);
    }

    errno = error;
    return error == 0;
}

/* ---- answers ---- */

static bool copy_nested(void *out, const struct nlattr *nest, uint16_t type, size_t size) {
    return netlink_copy_attribute(out, netlink_find_nested_attribute(nest, type), size);
}

static bool read_tuple(const struct nlattr *tuple, struct tuple *out) {
    const struct nlattr *ip = netlink_find_nested_attribute(tuple, CTA_TUPLE_IP);
    const struct nlattr *ports = netlink_find_nested_attribute(tuple, CTA_TUPLE_PROTO);
    const bool v4 = netlink_find_nested_attribute(ip, CTA_IP_V4_SRC) != NULL;
    const int family = v4 ? AF_INET : AF_INET6;
    const uint16_t source_type = v4 ? CTA_IP_V4_SRC : CTA_IP_V6_SRC;
    const uint16_t destination_type = v4 ? CTA_IP_V4_DST : CTA_IP_V6_DST;
    struct in6_addr from, to;
    in_port_t from_port, to_port;

    if (!copy_nested(&from, ip, source_type, ip_size(family)) ||
        !copy_nested(&to, ip, destination_type, ip_size(family))) {
        return false;
    }
    if (!copy_nested(&from_port, ports, CTA_PROTO_SRC_PORT, sizeof from_port) ||
        !copy_nested(&to_port, ports, CTA_PROTO_DST_PORT, sizeof to_port)) {
        return false;
    }

    *out = (struct tuple){address_make(family, &from, &from_port),
                          address_make(family, &to, &to_port)};
    return true;
}

/* Return the zone of a direction, CTA_TUPLE_ORIG or CTA_TUPLE_REPLY. A zone inside that tuple
 * takes precedence over the zone of the whole entry. */
static uint16_t read_zone(const struct nlmsghdr *answer, uint16_t direction) {
    uint16_t zone = 0;

    (void)netlink_copy_attribute(&zone, netlink_find_attribute(answer, CTA_ZONE), sizeof zone);
    (void)copy_nested(&zone, netlink_find_attribute(answer, direction), CTA_TUPLE_ZONE,
                      sizeof zone);
    return ntohs(zone);
}

static bool parse_conntrack_entry(const struct nlmsghdr *answer, struct tracked *out) {
    const struct nlattr *tcp = netlink_find_nested_attribute(
        netlink_find_attribute(answer, CTA_PROTOINFO), CTA_PROTOINFO_TCP);
    struct label_bits bits = {{0}};
    struct tuple reply;
    const uint32_t status = netlink_get32(netlink_find_attribute(answer, CTA_STATUS));

    /* The kernel omits the state of an entry that is in a flowtable. A connection leaves the
     * flowtable at its first FIN, so such an entry is established. */
    uint8_t state = TCP_CONNTRACK_ESTABLISHED;
    uint8_t flags = 0;
    const bool has_state = copy_nested(&state, tcp, CTA_PROTOINFO_TCP_STATE, sizeof state);
    if (!has_state && (status & IPS_OFFLOAD) == 0) {
        return false;
    }

    if (!read_tuple(netlink_find_attribute(answer, CTA_TUPLE_ORIG), &out->tuple) ||
        !read_tuple(netlink_find_attribute(answer, CTA_TUPLE_REPLY), &reply)) {
        return false;
    }
    (void)copy_nested(&flags, tcp, CTA_PROTOINFO_TCP_FLAGS_REPLY, sizeof flags);
    (void)netlink_copy_attribute(&bits, netlink_find_attribute(answer, CTA_LABELS), sizeof bits);

    out->outer = reply.to;
    out->zone = read_zone(answer, CTA_TUPLE_ORIG);
    out->reply_zone = read_zone(answer, CTA_TUPLE_REPLY);
    out->state = (enum tcp_conntrack)state;
    out->labels = (bits.word[LABELS_WORD] >> LABELS_SHIFT) & ALL_LABELS;
    out->server_closed_first = (flags & IP_CT_TCP_FLAG_CLOSE_INIT) != 0;
    out->is_offloaded = (status & IPS_OFFLOAD) != 0;
    out->is_assured = (status & IPS_ASSURED) != 0;
    return true;
}

bool conntrack_find(const struct tuple *tuple, uint16_t zone, struct tracked *out) {
    union netlink_request buffer;
    const struct nlmsghdr *answer = NULL;

    const struct nlmsghdr *request =
        begin_request(&buffer, IPCTNL_MSG_CT_GET, /* flags = */ 0, tuple, zone);
    if (send_request(request, &answer) != 0 || answer == NULL) {
        return false;
    }
    return parse_conntrack_entry(answer, out);
}

struct lister {
    void (*take)(const struct tracked *entry);
};

static void on_dumped_entry(const struct nlmsghdr *answer, void *arg) {
    const struct lister *lister = arg;
    struct tracked entry;

    if (parse_conntrack_entry(answer, &entry) && (entry.labels & IS_CHOSEN) != 0) {
        lister->take(&entry);
    }
}

bool conntrack_list(void (*take)(const struct tracked *entry)) {
    union netlink_request buffer = {.bytes = {0}};
    struct lister lister = {take};

    const struct nlmsghdr *request = netlink_begin_request(
        &buffer, NFNL_SUBSYS_CTNETLINK, IPCTNL_MSG_CT_GET, NLM_F_DUMP, AF_UNSPEC, /* id = */ 0);
    return netlink_dump(request, on_dumped_entry, &lister);
}
