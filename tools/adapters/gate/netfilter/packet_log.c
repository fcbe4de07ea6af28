/* SPDX-License-Identifier: MIT */
/* Receive the packets that firewall rules copy to a log group (NFLOG). The gate has two groups:
 * one for DNS answers, and in the direct mode one for the packets of SMTP connections. Each
 * netlink message carries one packet, beginning at its IP header, and the `log prefix` of its
 * rule. */
#include "tools/adapters/gate/netfilter/packet_log.h"

#include <arpa/inet.h>
#include <errno.h>
#include <linux/netfilter/nfnetlink_log.h>
#include <unistd.h>

#include "tools/adapters/gate/netfilter/netlink.h"

int packet_log_open(int group, uint32_t bytes, uint32_t batch) {
    const struct nfulnl_msg_config_mode mode = {.copy_range = htonl(bytes),
                                                .copy_mode = NFULNL_COPY_PACKET};
    union netlink_request buffer = {.bytes = {0}};

    struct nlmsghdr *request = netlink_begin_request(&buffer, NFNL_SUBSYS_ULOG, NFULNL_MSG_CONFIG,
                                                     NLM_F_ACK, AF_UNSPEC, group);
    mnl_attr_put_u8(request, NFULA_CFG_CMD, NFULNL_CFG_CMD_BIND);
    mnl_attr_put(request, NFULA_CFG_MODE, sizeof mode, &mode);
    netlink_put32(request, NFULA_CFG_QTHRESH, batch);
    if (batch > 1) {
        netlink_put32(request, NFULA_CFG_TIMEOUT, 1); /* in hundredths of a second */
    }

    const int fd = netlink_open();
    const int error = fd < 0 ? errno : netlink_request_with_retry(fd, request, request->nlmsg_len);
    if (error != 0) {
        (void)close(fd);
        errno = error;
        return -1;
    }
    return fd;
}

/* Wraps the callback, because a pointer to a function cannot be passed as a `void *`. */
struct reader {
    void (*take)(uint8_t *bytes, size_t size, const char *prefix);
};

static void on_log_message(const struct nlmsghdr *message, void *arg) {
    const struct reader *reader = arg;
    const struct nlattr *packet = netlink_find_attribute(message, NFULA_PAYLOAD);
    const struct nlattr *prefix = netlink_find_attribute(message, NFULA_PREFIX);
    const bool has_prefix = prefix != NULL && mnl_attr_validate(prefix, MNL_TYPE_NUL_STRING) == 0;

    if (packet != NULL) {
        reader->take(mnl_attr_get_payload(packet), mnl_attr_get_payload_len(packet),
                     has_prefix ? mnl_attr_get_str(prefix) : "");
    }
}

void packet_log_read(int fd, void (*take)(uint8_t *bytes, size_t size, const char *prefix)) {
    enum { BATCHES_MAX = 16384 / NETLINK_BATCH }; /* so that a flood does not stop the other work */
    static union netlink_datagram buffer[NETLINK_BATCH];
    struct reader reader = {take};

    for (int i = 0; i < BATCHES_MAX; i++) {
        if (!netlink_read(fd, buffer, on_log_message, &reader)) {
            break;
        }
    }
}
