/* SPDX-License-Identifier: MIT */
#pragma once
/** A record of the checkpoint, which checkpoint_record.c builds and checkpoint.c stores. */
#include "bridge/daemon/internal.h"

/** The text of one write, and the advances that it stores. There are three kinds:
 *
 *                     may_advance            trims_advances  needed_only
 *     the plain file  until the bridge ends  if `stale`      no
 *     changes         if `log` is open       no              after the dirty counters
 *     a slice         no                     yes             no
 *
 * The plain file at the end may still advance if `checkpoint.keeps_advances`.
 */
struct record {
    struct daemon *daemon;
    FILE *out;
    char *text;
    size_t size;
    struct advance {
        struct control_rate rate; /* its name is not valid any more */
        uint32_t count;
    } * advances; /* workers get them when the record is on the disk */
    size_t advance_count, advance_capacity;
    uint32_t counters;     /* the number of quotas in the text */
    uint32_t max_counters; /* the record is full with so many */
    bool may_advance;      /* the record may store new advances */
    bool trims_advances;   /* take back advances that are too large for the present limit */
    bool needed_only;      /* skip the counters that need no new advance */
    bool is_frozen;        /* checkpoint_is_frozen() */
    bool out_of_memory;
};

/** Open the text of a record, and write its header. The caller has set the record's options, and
 * calls checkpoint_record_finish() and checkpoint_record_free() even after a failure.
 * @return false: out of memory */
bool checkpoint_record_begin(struct daemon *daemon, struct record *record);

/** Close the text of a record. @return false: out of memory, at any time since
 * checkpoint_record_begin() */
bool checkpoint_record_finish(struct record *record);

void checkpoint_record_free(struct record *record);

/** Decide the advance of a quota, and add the quota to the record with all that workers may still
 * send of it.
 * @return nonzero: stop, because the record is full or has failed */
int checkpoint_record_add_quota(const struct control_rate *found, void *arg);

/** Add the head that each state file has. On a single host, its `epoch` is the wall-clock time and
 * its `digest` the segment's number. A cluster uses neither, because it trusts only the time that
 * its members agree on. */
struct state_record checkpoint_record_with_head(const struct record *record);
