/* SPDX-License-Identifier: MIT */
/*
 * The texts for the library's version, its result codes and its scopes. All of them are static
 * strings.
 *
 * The text for a full table depends on why the table could not grow. The function that failed
 * has left that reason in capacity_errno (capacity.h).
 */
#include <errno.h>

#include <slotshare/smtp.h>

#include "base/macros.h"
#include "shm/table/capacity.h"

const char *slotshare_version(void) {
    return SLOTSHARE_VERSION;
}

const char *slotshare_scope_name(enum slotshare_scope scope) {
    static const char *const names[] = {
        [SLOTSHARE_SCOPE_BINDING_HOST] = "binding::host",
        [SLOTSHARE_SCOPE_HOST] = "host",
        [SLOTSHARE_SCOPE_BINDING_DOMAIN] = "binding::domain",
        [SLOTSHARE_SCOPE_BINDING] = "binding",
        [SLOTSHARE_SCOPE_DOMAIN] = "domain",
        [SLOTSHARE_SCOPE_GLOBAL] = "global",
        [SLOTSHARE_SCOPE_LIMIT] = "limit",
    };
    const unsigned index = (unsigned)scope;

    if (index >= ARRAY_SIZE(names) || names[index] == NULL) {
        return "none";
    }
    return names[index];
}

int slotshare_must_hold(int result) {
    return result != SLOTSHARE_OK && result != SLOTSHARE_EXCESS && result != SLOTSHARE_ENOSEGMENT;
}

/* ---- the texts of results ---- */

static const char *counter_table_error(void) {
    if (capacity_errno == ENOSPC) {
        return "the counter table cannot grow: the file system of the "
               "segment is full; free some space there";
    }
    if (capacity_errno != 0) {
        return "the counter table cannot grow: there is no memory for it";
    }
    return "the counter table is full: raise counters_max in [node]";
}

static const char *owner_table_error(void) {
    if (capacity_errno == ENOSPC) {
        return "cannot attach one more process or thread: the file system of the segment is "
               "full; free some space there";
    }
    return "cannot attach one more process or thread: the table, or the file system of "
           "the segment, is full";
}

static const char *slot_table_error(void) {
    if (capacity_errno == ENOSPC) {
        return "cannot record one more slot: the file system of the "
               "segment is full; free some space there";
    }
    return "cannot record one more slot: the table, or the file "
           "system of the segment, is full";
}

const char *slotshare_strerror(int result) {
    switch (result) {
    case SLOTSHARE_OK:
        return "done";
    case SLOTSHARE_FULL:
        return "no slot: this host's share is in use";
    case SLOTSHARE_EXCESS:
        return "above the share of this host: end the connection and release the slot";
    case SLOTSHARE_AGAIN:
        return "repeat this step when its descriptor is readable";
    case SLOTSHARE_EINVAL:
        return "an argument is missing or out of range";
    case SLOTSHARE_ENAME:
        return "a name is too long, or has an invalid character";
    case SLOTSHARE_ENOSEGMENT:
        return "no such segment: start slotshare-bridge, or name a config file to create it from";
    case SLOTSHARE_ELAYOUT:
        return "a segment of another layout version, or no segment: use programs of one version";
    case SLOTSHARE_EDAMAGED:
        return "the segment is damaged: stop the programs that use it and remove its file";
    case SLOTSHARE_ECONFIG:
        return "the config file has errors";
    case SLOTSHARE_ESYSTEM:
        return "a system call failed (see errno)";
    case SLOTSHARE_ESTALE:
        return "this slot was released before or belongs to another process, or this counter is "
               "from before a reload";
    case SLOTSHARE_ECOUNTERS:
        return counter_table_error();
    case SLOTSHARE_EOWNERS:
        return owner_table_error();
    case SLOTSHARE_ESLOTS:
        return slot_table_error();
    case SLOTSHARE_EREADONLY:
        return "the segment was opened read-only";
    case SLOTSHARE_EGONE:
        return "the segment was removed, replaced or not created yet: open it again";
    case SLOTSHARE_EBUSY:
        return "in use by another bridge, or by processes of another version or of a segment that "
               "was removed";
    case SLOTSHARE_ERECIPIENTS:
        return "the message has more recipients than a limit allows at all: send it to fewer at a "
               "time";
    default:
        return "unknown result";
    }
}
