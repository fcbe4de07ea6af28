/* SPDX-License-Identifier: MIT */
/*
 * Keep the slot of a connection that a child returns to Exim's parent process.
 *
 * A slot belongs to a descriptor, and is free when the last copy of that is closed (slots.c).
 *
 * Exim 4.99 and later send the connection to the parent over a socket, and without an
 * event. So the parent makes a *box* for each child: a pair of sockets. The child puts a copy of
 * the descriptor into it, and takes that out when it has closed the connection. Otherwise, the copy
 * keeps the slot until the parent and its later children have ended.
 */
#include <sys/socket.h>
#include <unistd.h>

#include "shm/system/fd_passing.h"
#include "tools/adapters/exim/frozen/exim.h"

enum { BOXES_MAX = 256 };
enum { READ_END, WRITE_END }; /* of a box */
static int boxes[BOXES_MAX];  /* the read ends of the boxes of earlier children */
static size_t box_count;
static int box[2] = {-1, -1}; /* of the next child, or in a child its own */
static pid_t box_maker;       /* the parent; it puts nothing into a box itself */

void slots_prepare_for_fork(void) {
    char byte;
    size_t kept = 0;

    /* Keep the box of the last child, and close those that are no longer needed. */
    if (box[READ_END] >= 0 && box_count < BOXES_MAX) { /* otherwise, it stays open */
        boxes[box_count++] = box[READ_END];
    }
    (void)close(box[WRITE_END]);
    for (size_t i = 0; i < box_count; i++) {
        if (recv(boxes[i], &byte, 1, MSG_PEEK | MSG_DONTWAIT) == 0) {
            (void)close(boxes[i]); /* it is empty, and its child has ended */
        } else {
            boxes[kept++] = boxes[i];
        }
    }
    box_count = kept;

    box_maker = getpid();
    /* Not close-on-exec, because the parent can continue with the connection as a new program. */
    if (socketpair(AF_UNIX, SOCK_SEQPACKET, 0, box) != 0) {
        box[WRITE_END] = -1;
        box[READ_END] = -1;
    }
}

void box_put_descriptor(int keep) {
    char byte = 0;
    if (box_maker != getpid()) {
        (void)fd_passing_send(box[WRITE_END], &byte, 1, keep, MSG_DONTWAIT | MSG_NOSIGNAL);
    }
}

void box_empty(void) {
    char byte;
    if (box_maker != getpid()) {
        (void)recv(box[READ_END], &byte, 1, MSG_DONTWAIT);
    }
}
