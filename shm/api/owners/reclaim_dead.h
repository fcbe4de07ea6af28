/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Find dead processes, and reclaim their slots (*reaping*). A single host has no daemon, so any
 * process may do this. The reaper first takes a try-lock in the dead process's owner record
 * (liveness.h), and frees that record last. So if the reaper is killed, too, the next one finds the
 * record still in use, and finishes the work.
 *
 * handle.h declares the two entry points. This header has the steps that owner.c also needs when a
 * process attaches or detaches.
 */
#include "shm/api/handle.h"

/** The state and the result of one search for dead processes. */
struct reaping_pass {
    int fd;             /* for probing the locks of owners; -1: this process cannot now */
    uint32_t released;  /* released slots */
    bool others;        /* others are reclaiming records just now */
    bool is_unfinished; /* it has not visited all records */
};

/** Search all records for dead processes, and reap them. This waits for the handle's mutex. */
struct reaping_pass reclaim_run_reaping_pass(slotshare *handle);

/** Reclaim everything of `leader`'s process: finish its operations (if dead), release its slots,
 * and free its records. The caller has the lock of the leader, or is the leader.
 * @return the number of released slots */
uint32_t reclaim_all_of_process(const struct segment *segment, uint32_t leader, bool dead);

/** Release a slot, if its word is still `word`. @return the number of released slots */
uint32_t reclaim_slot(const struct segment *segment, uint32_t me, uint32_t index, uint64_t word);

/** Release the slots that are held in one chunk of slot records. @return their number */
uint32_t reclaim_slots_in_chunk(const struct segment *segment, uint32_t leader, uint32_t chunk);

/** End the wait of an owner, and wake the other waiters of the counter at which it waited. */
void reclaim_wait_of_owner(const struct segment *segment, struct owner *owner);

/** Return whether this owner record is in use by the process whose first record is `leader`. */
bool owner_belongs_to_process(const struct segment *segment, uint32_t index, uint32_t leader);

/** Mark an owner record as free, so that another thread can claim it. */
void reclaim_owner_record(struct owner *owner);
