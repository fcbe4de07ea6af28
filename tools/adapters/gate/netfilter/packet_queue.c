/* SPDX-License-Identifier: MIT */
/*
 * Receive packets from NFQUEUE and return their verdicts, and load the nftables rules that queue
 * them.
 *
 * These rules are in tables of their own, which are loaded by netlink and not by `nft`. The reason
 * is that some kernels have only the xtables target NFQUEUE, which `nft` cannot write, and refuse
 * it in the family inet. The tables belong to a socket of the gate, so they never outlive the
 * queues.
 *
 * In netlink, a rule is a sequence of expressions that work on a register: one loads a field into
 * it, the next compares it and ends the rule unless it matches, and a last one acts. A "note" is a
 * number that the gate writes into a packet's unused urgent pointer, for these rules to read. */
#include "tools/adapters/gate/netfilter/packet_queue.h"

#include <arpa/inet.h>
#include <errno.h>
#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nf_tables_compat.h>
#include <linux/netfilter/nfnetlink_queue.h>
#include <linux/netfilter/xt_NFQUEUE.h>
#include <string.h>
#include <unistd.h>

#include "tools/adapters/gate/netfilter/conntrack.h"
#include "tools/adapters/gate/netfilter/netlink.h"
#include "tools/adapters/gate/netfilter/owned_table.h"

static int queue_fd = -1;
static int syn_queue; /* the number of QUEUE_SYN; QUEUE_INSPECTED has the one before */

static int queue_number(enum queue queue) {
    return queue == QUEUE_SYN ? syn_queue : syn_queue - 1;
}

/* ---- expressions ---- */

struct expression {
    struct nlattr *element, *data;
};

static struct expression begin_expression(struct nlmsghdr *rule, const char *name) {
    struct expression expression = {.element = mnl_attr_nest_start(rule, NFTA_LIST_ELEM)};
    mnl_attr_put_strz(rule, NFTA_EXPR_NAME, name);
    expression.data = mnl_attr_nest_start(rule, NFTA_EXPR_DATA);
    return expression;
}

static void end_expression(struct nlmsghdr *rule, struct expression expression) {
    mnl_attr_nest_end(rule, expression.data);
    mnl_attr_nest_end(rule, expression.element);
}

static void put_data_attribute(struct nlmsghdr *rule, uint16_t type, const void *value,
                               uint32_t size) {
    struct nlattr *nest = mnl_attr_nest_start(rule, type);
    mnl_attr_put(rule, NFTA_DATA_VALUE, size, value);
    mnl_attr_nest_end(rule, nest);
}

/* Compare (register & mask) with the value. */
static void put_comparison(struct nlmsghdr *rule, enum nft_cmp_ops operation, const void *mask,
                           const void *value, uint32_t size) {
    static const struct label_bits zero;

    struct expression expression = begin_expression(rule, "bitwise");
    netlink_put32(rule, NFTA_BITWISE_SREG, NFT_REG_1);
    netlink_put32(rule, NFTA_BITWISE_DREG, NFT_REG_1);
    netlink_put32(rule, NFTA_BITWISE_LEN, size);
    put_data_attribute(rule, NFTA_BITWISE_MASK, mask, size);
    put_data_attribute(rule, NFTA_BITWISE_XOR, &zero, size);
    end_expression(rule, expression);

    expression = begin_expression(rule, "cmp");
    netlink_put32(rule, NFTA_CMP_SREG, NFT_REG_1);
    netlink_put32(rule, NFTA_CMP_OP, operation);
    put_data_attribute(rule, NFTA_CMP_DATA, value, size);
    end_expression(rule, expression);
}

/* direction: NFTA_CT_DREG reads the key into the register, NFTA_CT_SREG sets it or adds labels */
static void put_conntrack_expression(struct nlmsghdr *rule, enum nft_ct_keys key,
                                     uint16_t direction) {
    const struct expression expression = begin_expression(rule, "ct");
    netlink_put32(rule, NFTA_CT_KEY, key);
    netlink_put32(rule, direction, NFT_REG_1);
    end_expression(rule, expression);
}

enum { TCP_FLAGS_AT = 13, TCP_WINDOW_AT = 14, TCP_SUM_AT = 16, TCP_URGENT_AT = 18 };

static void put_tcp_match(struct nlmsghdr *rule) {
    const struct expression expression = begin_expression(rule, "meta");
    netlink_put32(rule, NFTA_META_KEY, NFT_META_L4PROTO);
    netlink_put32(rule, NFTA_META_DREG, NFT_REG_1);
    end_expression(rule, expression);

    put_comparison(rule, NFT_CMP_EQ, &(uint8_t){UINT8_MAX}, &(uint8_t){IPPROTO_TCP}, 1);
}

/* direction: NFTA_PAYLOAD_DREG reads the field into the register, NFTA_PAYLOAD_SREG writes it */
static void put_tcp_field(struct nlmsghdr *rule, uint16_t direction, uint32_t offset,
                          uint32_t size) {
    const struct expression expression = begin_expression(rule, "payload");
    netlink_put32(rule, NFTA_PAYLOAD_BASE, NFT_PAYLOAD_TRANSPORT_HEADER);
    netlink_put32(rule, NFTA_PAYLOAD_OFFSET, offset);
    netlink_put32(rule, NFTA_PAYLOAD_LEN, size);
    netlink_put32(rule, direction, NFT_REG_1);
    if (direction == NFTA_PAYLOAD_SREG) {
        netlink_put32(rule, NFTA_PAYLOAD_CSUM_TYPE, NFT_PAYLOAD_CSUM_INET);
        netlink_put32(rule, NFTA_PAYLOAD_CSUM_OFFSET, TCP_SUM_AT);
    }
    end_expression(rule, expression);
}

static void put_immediate_value(struct nlmsghdr *rule, const void *value, uint32_t size) {
    const struct expression expression = begin_expression(rule, "immediate");
    netlink_put32(rule, NFTA_IMMEDIATE_DREG, NFT_REG_1);
    put_data_attribute(rule, NFTA_IMMEDIATE_DATA, value, size);
    end_expression(rule, expression);
}

/* Match TCP packets of a connection that has these labels, if their flags within `mask` are
 * `flags`. */
static void put_label_and_flags_match(struct nlmsghdr *rule, unsigned labels, uint8_t mask,
                                      uint8_t flags) {
    const struct label_bits label = conntrack_label_bits(labels);

    put_conntrack_expression(rule, NFT_CT_LABELS, NFTA_CT_DREG);
    put_comparison(rule, NFT_CMP_EQ, &label, &label, sizeof label);
    put_tcp_match(rule);
    put_tcp_field(rule, NFTA_PAYLOAD_DREG, TCP_FLAGS_AT, 1);
    put_comparison(rule, NFT_CMP_EQ, &mask, &flags, 1);
}

static void put_set_conntrack_labels(struct nlmsghdr *rule, unsigned labels) {
    const struct label_bits bits = conntrack_label_bits(labels);
    put_immediate_value(rule, &bits, sizeof bits);
    put_conntrack_expression(rule, NFT_CT_LABELS, NFTA_CT_SREG);
}

/* Match a packet with a note (packet.h), and leave that in the register. */
static void put_packet_note_match(struct nlmsghdr *rule) {
    const uint16_t all = UINT16_MAX;
    const uint16_t none = 0;

    put_tcp_field(rule, NFTA_PAYLOAD_DREG, TCP_URGENT_AT, sizeof none);
    put_comparison(rule, NFT_CMP_NEQ, &all, &none, sizeof none);
}

static void put_packet_note_removal(struct nlmsghdr *rule) {
    const uint16_t none = 0;
    put_immediate_value(rule, &none, sizeof none);
    put_tcp_field(rule, NFTA_PAYLOAD_SREG, TCP_URGENT_AT, sizeof none);
}

static bool has_native_queue; /* false: use the xtables target NFQUEUE instead */
static bool can_edit = true;

bool packet_queue_can_edit(void) {
    return can_edit;
}

bool packet_queue_uses_xtables(void) {
    return queue_fd >= 0 && !has_native_queue;
}

static void put_queue_verdict(struct nlmsghdr *rule, enum queue queue) {
    const struct expression expression =
        begin_expression(rule, has_native_queue ? "queue" : "target");
    if (has_native_queue) {
        mnl_attr_put_u16(rule, NFTA_QUEUE_NUM, htons((uint16_t)queue_number(queue)));
    } else {
        const struct {
            struct xt_NFQ_info_v3 info;
            uint16_t padding;
        } target = {{.queuenum = (uint16_t)queue_number(queue), .queues_total = 1}, 0};
        mnl_attr_put_strz(rule, NFTA_TARGET_NAME, "NFQUEUE");
        netlink_put32(rule, NFTA_TARGET_REV, 3); /* the revision of xt_NFQ_info_v3 */
        mnl_attr_put(rule, NFTA_TARGET_INFO, sizeof target, &target);
    }
    end_expression(rule, expression);
}

/* ---- rules ---- */

/* A reset is never queued: the kernel loses a queued one that the host's own `reject` has made. */
static void put_rule_queueing_inspected_packets(struct nlmsghdr *rule) {
    put_label_and_flags_match(rule, IS_INSPECTED, FLAG_SYN | FLAG_RST, 0);
    put_queue_verdict(rule, QUEUE_INSPECTED);
}

static void put_rule_queueing_syn(struct nlmsghdr *rule) {
    put_label_and_flags_match(rule, IS_CHOSEN, FLAG_SYN | FLAG_ACK, FLAG_SYN);
    put_queue_verdict(rule, QUEUE_SYN);
}

static void put_rule_setting_admitted_label(struct nlmsghdr *rule) {
    put_label_and_flags_match(rule, IS_CHOSEN, FLAG_SYN | FLAG_ACK, FLAG_SYN);
    put_set_conntrack_labels(rule, can_edit ? IS_ADMITTED : IS_ADMITTED | IS_INSPECTED);
}

/* The gate can label a connection only after its SYN has passed, when a command may have slipped
 * by. So a note in the SYN says that it is inspected. */
static void put_rule_setting_inspected_label(struct nlmsghdr *rule) {
    put_label_and_flags_match(rule, IS_CHOSEN, FLAG_SYN | FLAG_ACK | FLAG_URG, FLAG_SYN);
    put_packet_note_match(rule);
    put_set_conntrack_labels(rule, IS_INSPECTED);
    put_packet_note_removal(rule);
}

/* The host's rules may choose a conntrack zone by the incoming interface, which a forged packet
 * lacks. So a forged packet has its zone as a note. This rule runs early, because the first zone
 * that any rule sets is the one that counts. */
static void put_rule_setting_conntrack_zone(struct nlmsghdr *rule) {
    const uint16_t all = UINT16_MAX;
    const uint16_t window = htons(FORGED_WINDOW);

    /* Match a forged packet by its window. Without FLAG_URG, its urgent pointer is a note. */
    put_tcp_match(rule);
    put_tcp_field(rule, NFTA_PAYLOAD_DREG, TCP_WINDOW_AT, sizeof window);
    put_comparison(rule, NFT_CMP_EQ, &all, &window, sizeof window);
    put_tcp_field(rule, NFTA_PAYLOAD_DREG, TCP_FLAGS_AT, 1);
    put_comparison(rule, NFT_CMP_EQ, &(uint8_t){FLAG_URG}, &(uint8_t){0}, 1);
    put_packet_note_match(rule);

    put_conntrack_expression(rule, NFT_CT_ZONE, NFTA_CT_SREG);
    if (can_edit) { /* else the note stays, and TCP ignores it without FLAG_URG */
        put_packet_note_removal(rule);
    }
}

static const char table[] = OWNED_TABLE_NAME("slotshare_queue");

/* The rules of one base chain must be adjacent. The priorities interleave with those in
 * nft_rules.c: `watch_in` and `watch_out` run just before `inspect_in` and `inspect_out`. A SYN is
 * queued in `hold`, is labelled in `admit` when the gate lets it pass, and then comes to `unseen`.
 */
static const struct rule {
    const char *chain;
    uint32_t hook;
    int32_t priority;
    void (*put)(struct nlmsghdr *rule);
    bool (*is_possible)(void); /* NULL: always */
} rules[] = {
    {.chain = "inspect_in",
     .hook = NF_INET_LOCAL_IN,
     .priority = 2000000000,
     .put = put_rule_queueing_inspected_packets},
    {.chain = "inspect_out",
     .hook = NF_INET_POST_ROUTING,
     .priority = -400,
     .put = put_rule_queueing_inspected_packets},
    {.chain = "hold",
     .hook = NF_INET_POST_ROUTING,
     .priority = 2000000000,
     .put = put_rule_queueing_syn},
    {.chain = "admit",
     .hook = NF_INET_POST_ROUTING,
     .priority = 2000000001,
     .put = put_rule_setting_admitted_label},
    {.chain = "admit",
     .hook = NF_INET_POST_ROUTING,
     .priority = 2000000001,
     .put = put_rule_setting_inspected_label,
     .is_possible = packet_queue_can_edit},
    {.chain = "forged",
     .hook = NF_INET_LOCAL_OUT,
     .priority = -401,
     .put = put_rule_setting_conntrack_zone,
     .is_possible = conntrack_has_zones},
};

static struct nlmsghdr *begin_next_batch_message(const struct nlmsghdr *last, int type,
                                                 int family) {
    return netlink_begin_request(mnl_nlmsg_get_payload_tail(last), NFNL_SUBSYS_NFTABLES, type,
                                 NLM_F_CREATE, family, /* id = */ 0);
}

static void put_chain(struct nlmsghdr *request, const struct rule *rule) {
    mnl_attr_put_strz(request, NFTA_CHAIN_TABLE, table);
    mnl_attr_put_strz(request, NFTA_CHAIN_NAME, rule->chain);

    struct nlattr *nest = mnl_attr_nest_start(request, NFTA_CHAIN_HOOK);
    netlink_put32(request, NFTA_HOOK_HOOKNUM, rule->hook);
    netlink_put32(request, NFTA_HOOK_PRIORITY, (uint32_t)rule->priority);
    mnl_attr_nest_end(request, nest);
}

static void put_rule(struct nlmsghdr *request, const struct rule *rule) {
    mnl_attr_put_strz(request, NFTA_RULE_TABLE, table);
    mnl_attr_put_strz(request, NFTA_RULE_CHAIN, rule->chain);

    struct nlattr *nest = mnl_attr_nest_start(request, NFTA_RULE_EXPRESSIONS);
    rule->put(request);
    mnl_attr_nest_end(request, nest);
}

/* Load the table with its chains and rules, in one batch. It belongs to the socket `owner`.
 * @return 0, or an errno */
static int load_table(int owner, int family) {
    enum { RULES = sizeof rules / sizeof *rules };
    union netlink_request batch[2 * RULES];
    memset(batch, 0, sizeof batch);

    struct nlmsghdr *message =
        netlink_begin_request(batch, NFNL_SUBSYS_NONE, NFNL_MSG_BATCH_BEGIN, /* flags = */ 0,
                              AF_UNSPEC, NFNL_SUBSYS_NFTABLES);
    message = begin_next_batch_message(message, NFT_MSG_NEWTABLE, family);
    mnl_attr_put_strz(message, NFTA_TABLE_NAME, table);
    netlink_put32(message, NFTA_TABLE_FLAGS, OWNED_TABLE_FLAGS);

    for (size_t i = 0; i < RULES; i++) {
        if (rules[i].is_possible != NULL && !rules[i].is_possible()) {
            continue;
        }
        if (i == 0 || strcmp(rules[i].chain, rules[i - 1].chain) != 0) {
            message = begin_next_batch_message(message, NFT_MSG_NEWCHAIN, family);
            put_chain(message, &rules[i]);
        }
        message = begin_next_batch_message(message, NFT_MSG_NEWRULE, family);
        put_rule(message, &rules[i]);
    }

    /* netlink_request_with_retry() expects one acknowledgement for the whole batch. */
    message->nlmsg_flags |= NLM_F_ACK;
    message =
        netlink_begin_request(mnl_nlmsg_get_payload_tail(message), NFNL_SUBSYS_NONE,
                              NFNL_MSG_BATCH_END, /* flags = */ 0, AF_UNSPEC, NFNL_SUBSYS_NFTABLES);

    const size_t size = (size_t)((char *)mnl_nlmsg_get_payload_tail(message) - (char *)batch);
    return netlink_request_with_retry(owner, batch, size);
}

/* Try the expression `queue` first, and the xtables target if the kernel does not have it. */
static int load_table_for_family(int owner, int family) {
    has_native_queue = true;
    const int error = load_table(owner, family);
    has_native_queue = error != ENOENT;
    if (has_native_queue) {
        return error;
    }
    return load_table(owner, family);
}

/* ---- the queues ---- */

static int bind_queue(enum queue queue) {
    enum { QUEUE_LENGTH_MAX = 1 << 17 };
    const struct nfqnl_msg_config_cmd bind = {.command = NFQNL_CFG_CMD_BIND};
    const struct nfqnl_msg_config_params copy = {.copy_range = htonl(UINT16_MAX),
                                                 .copy_mode = NFQNL_COPY_PACKET};
    union netlink_request buffer = {.bytes = {0}};

    struct nlmsghdr *request = netlink_begin_request(&buffer, NFNL_SUBSYS_QUEUE, NFQNL_MSG_CONFIG,
                                                     NLM_F_ACK, AF_UNSPEC, queue_number(queue));
    mnl_attr_put(request, NFQA_CFG_CMD, sizeof bind, &bind);
    mnl_attr_put(request, NFQA_CFG_PARAMS, sizeof copy, &copy);
    netlink_put32(request, NFQA_CFG_QUEUE_MAXLEN, QUEUE_LENGTH_MAX);

    /* Ask for the user of each packet's socket, which shows that the packet is local. */
    netlink_put32(request, NFQA_CFG_FLAGS, NFQA_CFG_F_UID_GID);
    netlink_put32(request, NFQA_CFG_MASK, NFQA_CFG_F_UID_GID);
    return netlink_request_with_retry(queue_fd, request, request->nlmsg_len);
}

/* @return 0, or an errno */
static int load_tables(int owner) {
    int error = load_table_for_family(owner, NFPROTO_IPV4);
    if (error == EPERM) { /* see packet_queue_can_edit() */
        can_edit = false;
        error = load_table_for_family(owner, NFPROTO_IPV4);
    }
    if (error != 0) {
        return error;
    }

    if (access("/proc/net/if_inet6", F_OK) != 0) {
        return 0; /* this host has no IPv6 */
    }
    return load_table_for_family(owner, NFPROTO_IPV6);
}

int packet_queue_open(int number) {
    syn_queue = number;
    queue_fd = netlink_open();
    const int owner = netlink_open(); /* stays open, because the tables end with it */

    int error = queue_fd < 0 || owner < 0 ? errno : bind_queue(QUEUE_SYN);
    if (error == 0) {
        error = bind_queue(QUEUE_INSPECTED);
    }
    if (error == 0) {
        error = load_tables(owner);
    }

    errno = error;
    return error == 0 ? queue_fd : -1;
}

static void send_packet_verdict(struct ticket *ticket, uint32_t verdict,
                                const struct packet *edited) {
    static union netlink_datagram buffer;

    if (ticket->queue == QUEUE_NONE) {
        return;
    }

    const struct nfqnl_msg_verdict_hdr head = {.verdict = htonl(verdict), .id = htonl(ticket->id)};
    struct nlmsghdr *request =
        netlink_begin_request(&buffer, NFNL_SUBSYS_QUEUE, NFQNL_MSG_VERDICT, /* flags = */ 0,
                              AF_UNSPEC, queue_number(ticket->queue));
    mnl_attr_put(request, NFQA_VERDICT_HDR, sizeof head, &head);
    if (edited != NULL) {
        mnl_attr_put(request, NFQA_PAYLOAD, edited->size, edited->bytes);
    }

    (void)send(queue_fd, request, request->nlmsg_len, 0);
    *ticket = (struct ticket){0};
}

void packet_queue_accept(struct ticket *ticket, const struct packet *edited) {
    send_packet_verdict(ticket, NF_ACCEPT, edited);
}

void packet_queue_drop(struct ticket *ticket) {
    send_packet_verdict(ticket, NF_DROP, NULL);
}

struct reader {
    void (*take)(struct queued *queued);
};

static void on_queue_message(const struct nlmsghdr *message, void *arg) {
    const struct reader *reader = arg;
    const struct nfgenmsg *header = mnl_nlmsg_get_payload(message);
    const struct nlattr *bytes = netlink_find_attribute(message, NFQA_PAYLOAD);
    struct queued queued = {
        .ticket.queue = ntohs(header->res_id) == syn_queue ? QUEUE_SYN : QUEUE_INSPECTED,
        .ticket.id = netlink_get32(netlink_find_attribute(message, NFQA_PACKET_HDR)),
        .route.device = netlink_get32(netlink_find_attribute(message, NFQA_IFINDEX_OUTDEV)),
        .route.mark = netlink_get32(netlink_find_attribute(message, NFQA_MARK)),
        .is_local = netlink_find_attribute(message, NFQA_UID) != NULL};

    struct nfqnl_msg_packet_hw sender;
    if (netlink_copy_attribute(&sender, netlink_find_attribute(message, NFQA_HWADDR),
                               sizeof sender)) {
        memcpy(&queued.guest, sender.hw_addr, sizeof queued.guest);
    }

    if (bytes != NULL && packet_parse(mnl_attr_get_payload(bytes), mnl_attr_get_payload_len(bytes),
                                      &queued.packet)) {
        reader->take(&queued);
        return;
    }

    /* The packet cannot be parsed. A SYN that passed would be a connection without a slot. */
    const uint32_t verdict = queued.ticket.queue == QUEUE_SYN ? NF_DROP : NF_ACCEPT;
    send_packet_verdict(&queued.ticket, verdict, NULL);
}

void packet_queue_read(void (*take)(struct queued *queued)) {
    enum { BATCHES_MAX = 256 / NETLINK_BATCH };
    static union netlink_datagram buffer[NETLINK_BATCH];
    struct reader reader = {take};

    for (int i = 0; i < BATCHES_MAX; i++) {
        if (!netlink_read(queue_fd, buffer, on_queue_message, &reader)) {
            break;
        }
    }
}

/* ---- forged packets ---- */

bool packet_queue_send_forged(const struct tuple *tuple, uint16_t zone, struct route route,
                              const struct tcp_fields *fields) {
    uint8_t bytes[PACKET_BUILT_MAX];
    const size_t size = packet_build(bytes, tuple, zone, fields);
    union address to = tuple->to;
    to.v4.sin_port = 0;

    const int fd = socket(to.any.sa_family, SOCK_RAW | SOCK_CLOEXEC | SOCK_NONBLOCK, IPPROTO_RAW);
    if (fd < 0) {
        return false;
    }
    (void)setsockopt(fd, SOL_SOCKET, SO_MARK, &route.mark, sizeof route.mark);
    (void)setsockopt(fd, SOL_SOCKET, SO_BINDTOIFINDEX, &route.device, sizeof route.device);

    /* For routing rules by source address. It fails for the address of a container. */
    union address from = tuple->from;
    from.v4.sin_port = 0;
    (void)bind(fd, &from.any, address_size(&from));

    const bool is_sent = sendto(fd, bytes, size, 0, &to.any, address_size(&to)) >= 0;
    const int error = errno;
    (void)close(fd);
    errno = error;
    return is_sent;
}
