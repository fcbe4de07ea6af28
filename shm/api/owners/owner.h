/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The functions of owner.c with which slotshare_take_over() adopts the slots of an exited process.
 * handle.h declares the other functions of owner.c.
 */
#include "shm/api/handle.h"

/**
 * Give up the owner records of this handle, take over those of a process that has exited, and
 * complete its unfinished operations. The caller holds the mutex, and rebuilds the free list.
 * @param kept_fd  the description of the lock file that keeps the leader's byte locked
 * @param new_fd   a new description of that file
 * @return SLOTSHARE_OK; otherwise as slotshare_take_over(), and nothing has changed.
 */
int handle_adopt_exited_process(slotshare *handle, uint32_t leader, int kept_fd, int new_fd);
