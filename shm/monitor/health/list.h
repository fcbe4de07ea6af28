/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The list of what is wrong. Each entry says what, since when, what it costs, and what to type. All
 * displays begin with it, and monitoring systems get its worst level.
 *
 * Each bridge finds what is wrong on its node, sends that to the members, and posts the list of the
 * whole cluster: status_file.h. Without a bridge, a display finds what the segment shows.
 *
 * list.c has the list, and detect.c reads a snapshot. Thread-safe.
 */
#include <jansson.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include "shm/monitor/snapshot.h"

/** How bad it is. The values are exit statuses of monitoring plugins. */
enum trouble_level {
    TROUBLE_NOTE, /**< part of normal work: a full limit, an override */
    TROUBLE_WARNING,
    TROUBLE_CRITICAL
};

enum {
    TROUBLES_MAX = 48,
    TROUBLE_PART_MAX = 512,       /**< bytes of each text of an entry */
    TROUBLE_TEXT_MAX = 2048,      /**< of a whole line */
    TROUBLE_WAIT_MS = 300000,     /**< warn if a process waits for longer */
    TROUBLE_SILENT_MS = 10000,    /**< a bridge that restarts is silent for less */
    TROUBLE_RENEW_S = 30 * 86400, /**< warn if a certificate expires earlier */
};

/** Kinds whose `about` is a counter. */
#define TROUBLE_WAITS "mail-waits"
#define TROUBLE_OVERRIDE "override"
/** The kind whose `about` is a table. */
#define TROUBLE_TABLE "table-full"

/** An entry to add. NULL is "", except for `node`. Kind, node and `about` identify the entry. */
struct trouble_facts {
    const char *kind; /**< a word for programs; docs/troubleshooting.md lists all */
    enum trouble_level level;
    const char *node;  /**< "": the cluster; NULL: this node, and `what` begins with its name */
    const char *about; /**< a counter, a receiver, or another node */
    int64_t since;     /**< seconds since 1970; 0: unknown */
    int64_t wait_ms;   /**< of TROUBLE_WAITS: the longest wait of a process */
    bool closed;       /**< of TROUBLE_WAITS: the mail waits for the hours of its limit */
    const char *cost, *advice, *command;
};

struct troubles {
    char node[SLOTSHARE_BINDING_MAX + 1]; /**< this one; "": a single host */
    size_t count;
    struct trouble {
        enum trouble_level level;
        int64_t since, wait_ms;
        bool closed;
        char kind[32], node[SLOTSHARE_BINDING_MAX + 1], about[SLOTSHARE_COUNTER_MAX + 1];
        char what[TROUBLE_PART_MAX], cost[TROUBLE_PART_MAX], advice[TROUBLE_PART_MAX],
            command[TROUBLE_PART_MAX];
    } row[TROUBLES_MAX + 1]; /**< the worst first; the last one is spare */
};

/** Make the list empty. node: as in struct troubles */
void trouble_begin(struct troubles *out, const char *node);

/** Replace the entries of a list by those of another one. Its node stays. */
void trouble_copy(struct troubles *out, const struct troubles *from);

/**
 * Add an entry in its place. If the list has it already, its texts stay, and it gets the worse
 * level and the earlier time. If there are too many, the last one makes room.
 * @param format  of `what`. It is a label of a metric, so put figures that change into `cost`
 */
void trouble_add(struct troubles *out, const struct trouble_facts *facts, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/** Add an entry that trouble_json() has made, here or on another node. It is not trusted.
 * @param wait_ms  warn if a process waits for longer */
void trouble_add_json(struct troubles *out, const json_t *entry, int64_t wait_ms);

/** Return the first entry of a kind; NULL: there is none. node, about: NULL: any */
const struct trouble *trouble_get(const struct troubles *troubles, const char *kind,
                                  const char *node, const char *about);

/** Remove an entry that trouble_get() has returned. NULL: do nothing */
void trouble_drop(struct troubles *out, const struct trouble *row);

/** Write an entry as one line that is safe for a terminal. */
void trouble_write(const struct trouble *trouble, char out[TROUBLE_TEXT_MAX]);

/** Return a level as "note", "warning" or "critical". */
const char *trouble_word(enum trouble_level level);

/** @return the worst level; TROUBLE_NOTE: no trouble */
enum trouble_level trouble_worst(const struct troubles *troubles);

/** Convert to a JSON array, as json_help() describes it.
 * @param lines  with "text"
 * @return a new array; NULL: out of memory */
json_t *trouble_list_json(const struct troubles *troubles, bool lines);
static inline json_t *trouble_json(const struct troubles *troubles) {
    return trouble_list_json(troubles, true);
}

/* ---- detect.c ---- */

/**
 * Make the list: that of the bridge, or else what the segment shows.
 * @param wait_ms  warn if a process waits for longer, for example TROUBLE_WAIT_MS
 */
void trouble_find(const struct snapshot *snapshot, int64_t wait_ms, struct troubles *out);

/** Add what a bridge reports of its segment: limits, receivers, connections and tables. */
void trouble_add_segment(const struct snapshot *snapshot, int64_t wait_ms, struct troubles *out);

/** Add that a counter has another limit than in the file. */
void trouble_add_override(struct troubles *out, const char *counter, const char *cost);

/** A table with a fixed bound. */
struct trouble_table {
    const char *name, *when_full, *advice;
};

/** Add a table if it is nearly full. */
void trouble_add_table(struct troubles *out, const struct trouble_table *table, uint32_t used,
                       uint32_t max);

/** Add that this node has no session. */
void trouble_add_no_session(struct troubles *out, int64_t since);

/** Add that certificates have expired, or will within TROUBLE_RENEW_S. end: in seconds since 1970;
 * 0: none */
void trouble_add_certificates(struct troubles *out, int64_t end);

/** Write how much of a limit is kept for nodes that are down, as "; 1 is kept for mta5, which is
 * down"; "" if nothing is.
 * @param unused  slots that no node reports in use
 * @param seconds window of a rate; 0: not a rate */
void trouble_write_kept(const json_t *bulletin, int unused, int reserve, unsigned seconds,
                        char *out, size_t size);

/** Write when a rate admits the next start. unused: as above */
void trouble_write_next(FILE *out, int64_t retry_ms, int unused);

/** Compare struct counter_row for qsort(), by what an operator looks for: first those for which
 * mail waits, then those that refuse connections, then overrides, then the most used ones. */
int trouble_by_need(const void *one, const void *other);
