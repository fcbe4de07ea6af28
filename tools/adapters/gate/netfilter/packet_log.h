/* SPDX-License-Identifier: MIT */
#pragma once
/** Copies of packets, from rules with `log group` (NFLOG). The packets themselves do not wait. */
#include <stddef.h>
#include <stdint.h>

/** Bind a log group.
 * @param bytes  to copy of each packet
 * @param batch  packets that the kernel may collect, for up to 10 ms, unless a rule says less
 * @return a socket; -1, and errno */
int packet_log_open(int group, uint32_t bytes, uint32_t batch);

/** Call take() for the packets that have arrived. prefix: of the rule; "": none. Not reentrant. */
void packet_log_read(int fd, void (*take)(uint8_t *bytes, size_t size, const char *prefix));
