/* SPDX-License-Identifier: MIT */
/* Preloaded by tests/adapters/gate/kernel on Linux before 5.12, whose nftables knows no table
 * owner. It removes that flag from what the gate sends, so that all else can be tested there. */
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/netlink.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

/* The flags are the last attribute of the gate's request for a table. */
static void clear_table_flags(char *batch, size_t size) {
    struct nlmsghdr begin, table;
    if (size < sizeof begin) {
        return;
    }
    memcpy(&begin, batch, sizeof begin);
    if (begin.nlmsg_type == NFNL_MSG_BATCH_BEGIN && begin.nlmsg_len + sizeof table <= size) {
        memcpy(&table, batch + begin.nlmsg_len, sizeof table);
        if (table.nlmsg_type == (NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_NEWTABLE)) {
            memset(batch + begin.nlmsg_len + table.nlmsg_len - sizeof(__be32), 0, sizeof(__be32));
        }
    }
}

ssize_t send(int fd, const void *buf, size_t n, int flags) {
    static const char flag[] = "flags owner;";
    char *copy = malloc(n + 1);
    if (copy == NULL) {
        return -1;
    }
    memcpy(copy, buf, n);
    for (char *at; (at = memmem(copy, n, flag, strlen(flag))) != NULL;) {
        memset(at, ' ', strlen(flag));
    }
    clear_table_flags(copy, n);
    const ssize_t sent = sendto(fd, copy, n, flags, NULL, 0);
    free(copy);
    return sent;
}
