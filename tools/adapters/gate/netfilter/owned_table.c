/* SPDX-License-Identifier: MIT */
/* Copy the draft into the table slotshare_gate (owned_table.h). The kernel lists chains and rules
 * with the attributes that also create them, so only the table's name has to change. */
#include "tools/adapters/gate/netfilter/owned_table.h"

#include <errno.h>
#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/macros.h"
#include "tools/adapters/gate/netfilter/netlink.h"

static const char table[] = OWNED_TABLE_NAME("slotshare_gate");

static int owner_fd = -1; /* the table ends with this socket */

/* Begin a message of the batch, in a buffer that is valid until the next call. */
static struct nlmsghdr *begin_message(int type, int flags) {
    static union netlink_datagram room;

    memset(&room, 0, sizeof room);
    return netlink_begin_request(&room, NFNL_SUBSYS_NFTABLES, type, flags, NFPROTO_INET,
                                 /* id = */ 0);
}

static void write_message(FILE *batch, const struct nlmsghdr *message) {
    (void)fwrite(message, message->nlmsg_len, 1, batch);
}

static void write_batch_boundary(FILE *batch, int type) {
    union netlink_request room = {.bytes = {0}};
    write_message(batch, netlink_begin_request(&room, NFNL_SUBSYS_NONE, type, /* flags = */ 0,
                                               AF_UNSPEC, NFNL_SUBSYS_NFTABLES));
}

/* Create the table if it is missing, and delete its rules. */
static void write_empty_table(FILE *batch) {
    struct nlmsghdr *message = begin_message(NFT_MSG_NEWTABLE, NLM_F_CREATE);
    mnl_attr_put_strz(message, NFTA_TABLE_NAME, table);
    netlink_put32(message, NFTA_TABLE_FLAGS, OWNED_TABLE_FLAGS);
    write_message(batch, message);

    message = begin_message(NFT_MSG_DELRULE, /* flags = */ 0);
    mnl_attr_put_strz(message, NFTA_RULE_TABLE, table);
    write_message(batch, message);
}

static void copy_attribute(struct nlmsghdr *to, const struct nlmsghdr *from, uint16_t type) {
    const struct nlattr *attribute = netlink_find_attribute(from, type);
    if (attribute != NULL) {
        mnl_attr_put(to, attribute->nla_type, mnl_attr_get_payload_len(attribute),
                     mnl_attr_get_payload(attribute));
    }
}

/* The kernel lists the chains of all tables. */
static void write_chain_if_of_draft(const struct nlmsghdr *chain, void *batch) {
    static const uint16_t copied[] = {NFTA_CHAIN_NAME, NFTA_CHAIN_HOOK, NFTA_CHAIN_TYPE};
    const struct nlattr *its_table = netlink_find_attribute(chain, NFTA_CHAIN_TABLE);
    if (its_table == NULL || strcmp(mnl_attr_get_str(its_table), DRAFT_TABLE_NAME) != 0) {
        return;
    }

    struct nlmsghdr *message = begin_message(NFT_MSG_NEWCHAIN, NLM_F_CREATE);
    mnl_attr_put_strz(message, NFTA_CHAIN_TABLE, table);
    for (size_t i = 0; i < ARRAY_SIZE(copied); i++) {
        copy_attribute(message, chain, copied[i]);
    }
    write_message(batch, message);
}

static void write_rule(const struct nlmsghdr *rule, void *batch) {
    struct nlmsghdr *message = begin_message(NFT_MSG_NEWRULE, NLM_F_CREATE | NLM_F_APPEND);

    mnl_attr_put_strz(message, NFTA_RULE_TABLE, table);
    copy_attribute(message, rule, NFTA_RULE_CHAIN);
    copy_attribute(message, rule, NFTA_RULE_EXPRESSIONS);
    write_message(batch, message);
}

/* @return false, and errno */
static bool write_batch(FILE *batch) {
    union netlink_request room = {.bytes = {0}};

    write_batch_boundary(batch, NFNL_MSG_BATCH_BEGIN);
    write_empty_table(batch);

    struct nlmsghdr *request = netlink_begin_request(&room, NFNL_SUBSYS_NFTABLES, NFT_MSG_GETCHAIN,
                                                     NLM_F_DUMP, NFPROTO_INET, /* id = */ 0);
    if (!netlink_dump(request, write_chain_if_of_draft, batch)) {
        return false;
    }

    request = netlink_begin_request(&room, NFNL_SUBSYS_NFTABLES, NFT_MSG_GETRULE, NLM_F_DUMP,
                                    NFPROTO_INET, /* id = */ 0);
    mnl_attr_put_strz(request, NFTA_RULE_TABLE, DRAFT_TABLE_NAME);
    if (!netlink_dump(request, write_rule, batch)) {
        return false;
    }

    write_batch_boundary(batch, NFNL_MSG_BATCH_END);
    return true;
}

/* The kernel has queued its errors before send() returns, and says nothing on success. This runs
 * beside the main thread, so it cannot use netlink_send_and_receive(). @return 0, or an errno */
static int send_batch(const char *batch, size_t size) {
    const int buffer_bytes = (int)size;
    union netlink_request answer;
    int error = 0;

    (void)setsockopt(owner_fd, SOL_SOCKET, SO_SNDBUFFORCE, &buffer_bytes, sizeof buffer_bytes);
    if (send(owner_fd, batch, size, 0) < 0) {
        return errno;
    }

    while (recv(owner_fd, &answer, sizeof answer, MSG_DONTWAIT) > 0) {
        if (error == 0 && answer.head.nlmsg_type == NLMSG_ERROR) {
            memcpy(&error, mnl_nlmsg_get_payload(&answer.head), sizeof error);
        }
    }
    return -error; /* the kernel sends a negated errno */
}

int owned_table_copy_draft(void) {
    char *text = NULL;
    size_t size = 0;

    if (owner_fd < 0) {
        owner_fd = netlink_open();
    }
    if (owner_fd < 0) {
        return errno;
    }

    FILE *batch = open_memstream(&text, &size);
    if (batch == NULL) {
        return errno;
    }

    int error = write_batch(batch) ? 0 : errno;
    const bool is_cut = ferror(batch) != 0;
    if (fclose(batch) != 0 || is_cut) {
        error = ENOMEM;
    }
    if (error == 0) {
        error = send_batch(text, size);
    }
    free(text);
    return error;
}

void owned_table_remove(void) {
    (void)close(owner_fd);
    owner_fd = -1;
}
