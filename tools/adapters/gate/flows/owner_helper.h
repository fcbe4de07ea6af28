/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Only /proc says which process has a socket. Reading it needs capabilities that allow much
 * more, so only a child process, the helper, keeps them. The gate sends it a `struct question`,
 * and waits for an int. There are two kinds of question:
 *   For an owner:   Has the process `pid`, or a descendant, the socket `inode`? The answer is
 *                   HAS_SOCKET or 0.
 *   For a sibling:  Which of the sockets `others` is in the same process as `inode`? The answer is
 *                   an index, or NO_SIBLING. fallback.c needs this. `pid` is ASK_FOR_SIBLING.
 */
#include "tools/adapters/gate/gate.h"

enum { PATH_BYTES = 64 };
enum { ASK_FOR_SIBLING = 0 };             /**< in place of a question's pid */
enum { HAS_SOCKET = 1, NO_SIBLING = -1 }; /**< answers of the helper */

/** What the gate asks the helper. */
struct question {
    pid_t pid;           /**< the process that holds slots, or ASK_FOR_SIBLING */
    uint32_t is_service; /**< nonzero: it is slotshare-socket, and holds them for its clients */
    uint32_t inode;      /**< the inode of the socket */
    uid_t user;          /**< the user of the socket */
    uint32_t others[SIBLINGS_MAX]; /**< the inodes of possible siblings; 0: none */
};

/** Can a process of this user, or a descendant, have the question's socket? Only root can have a
 * child of another user. This test saves looking into a busy mail server. */
static inline bool may_own_socket(uid_t user, const struct question *question) {
    return user == 0 || user == question->user;
}

/** Fork the helper, which answers questions on the socket `gate`. @return false, and errno */
bool owner_helper_start(int gate);
