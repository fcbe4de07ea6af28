/* SPDX-License-Identifier: MIT */
#pragma once
/** The layout of the usage table, which usage_table.c and usage_send.c share. */
#include "bridge/daemon/base/usage_table.h"

enum {
    ASSUMED_BITS = 24,
    NO_SHARE = -1, /* the counter is unlimited, or its share was not sent */
};

/* The special values of an encoded time. */
enum {
    TIME_UNKNOWN = 0,
    TIME_PASSED = 1, /* decodes to the time 0 */
};

/* What an entry takes of the WIRE_TOTALS_BYTES of a message. */
enum {
    ENTRY_OVERHEAD = 32, /* bytes besides the name */
    ASSUMED_BYTES = 12,  /* further bytes if it has assumed usage */
};

/* One member's usage of one counter: struct member_usage in a compact form, in which all zeros mean
 * that nothing was reported. */
struct usage {
    int32_t in_use, wants;
    uint32_t share;        /* from encode_share() */
    uint32_t oldest_start; /* when its oldest slot was acquired, from encode_time() */
    uint32_t
        drain_end; /* when its first slot above the share should end, from encode_drain_end() */
    uint32_t assumed : ASSUMED_BITS, assumed_cause : 8;
    uint32_t assumed_end; /* when its assumed usage counts no more, from encode_assumed_end() */
    uint32_t sweep_mark;  /* the member's sweep_mark when this was written */
};

/* The usage of one counter by all members. */
struct row {
    struct usage *usage; /* by member; members from `column_count` on have sent nothing */
    uint32_t column_count;
    uint32_t used_in_round; /* the last round in which this node had the counter in use */
    uint64_t sent_at;       /* when this node last sent its usage; 0: never */
    bool spared;            /* the next usage_expire() keeps it even if it is unused */
    uint64_t visitor_value; /* belongs to the visitor of usage_visit_cluster_sums() */
    char name[];
};

/* What is known about the messages of one member, which may be this node. */
struct reporter {
    uint64_t received;       /* the time of its last message; 0: none, or too long ago */
    uint64_t sweep_id;       /* identifies the present sweep in its messages */
    uint64_t message_number; /* of its last message in that sweep */
    uint32_t sweep_mark;     /* this node's count of its sweeps */
    bool has_gap;            /* a message of the present sweep was lost */
    bool incomplete;         /* a message was lost since the last complete sweep */
    bool has_whole_sweep;    /* a sweep has arrived completely */
    bool no_session;
    uint32_t connections; /* as on the wire: see decode_connections() */
};

/* The state of sending this node's usage. */
struct outgoing {
    usage_sender send;
    void *arg;
    uint32_t self;           /* this node's column */
    uint64_t now;            /* when the present round began */
    uint64_t sweep_id;       /* identifies the present sweep in the messages */
    uint64_t message_number; /* of the last message in that sweep */
    uint64_t sweep_began;    /* when the last sweep began; 0: none has yet */
    bool sweep_wanted;       /* a member has requested an early sweep */
    bool sweeping;           /* the present round begins a sweep */
    uint32_t round;          /* the number of the present round */

    /* The entries that were queued for the next message. */
    uint32_t entry_count;
    size_t entry_bytes;
    struct wire_total entry[WIRE_TOTALS_BYTES / ENTRY_OVERHEAD];
};

struct usage_table {
    uint32_t row_count;
    struct outgoing outgoing;
    struct row *row[USAGE_COUNTERS_MAX];
    void *rows_by_name; /* the same rows, as a tree of tsearch(3) */
    struct reporter member[CORE_MEMBERS_MAX];
};

/** Convert an entry of a message to a cell. Its durations become times, counted from `now`. */
struct usage usage_encode(const struct wire_total *entry, uint64_t now, uint32_t sweep_mark);
/** @return NULL: out of memory, or the table is full. */
struct row *usage_find_or_create_row(struct usage_table *table, const char *name);
/** @return the member's usage entry, for writing; NULL: out of memory. */
struct usage *usage_find_or_create_cell(struct row *row, uint32_t member);
/** @return the member's usage entry; zeros if it has sent none. */
struct usage usage_read_cell(const struct row *row, uint32_t member);
/** Return whether a cell has something to show: slots in use, a share, or demand. */
bool usage_is_reported(const struct usage *usage);
