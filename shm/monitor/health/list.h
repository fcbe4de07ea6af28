/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The list of problems: the result of all health checks. Each entry says what is wrong, since when,
 * what it costs, and which command helps. Every status output begins with the list, and monitoring
 * systems get its worst level.
 *
 * Each bridge checks its own node, gossips the result to the other members, and publishes the list
 * for the whole cluster (status_file.h). Without a bridge, the reader checks the segment itself.
 *
 * list.c maintains the list, and detect.c and limit_problems.c derive problems from a snapshot.
 * Thread-safe.
 */
#include <jansson.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include "shm/monitor/snapshot.h"

/** The severity of a problem. The values are the exit statuses of monitoring plugins. */
enum problem_level {
    PROBLEM_NOTE, /**< part of normal work: a full limit, an override */
    PROBLEM_WARNING,
    PROBLEM_CRITICAL
};

enum {
    PROBLEMS_MAX = 48,
    PROBLEM_PART_MAX = 512,       /**< bytes of each text of an entry */
    PROBLEM_TEXT_MAX = 2048,      /**< of a whole line */
    PROBLEM_WAIT_MS = 300000,     /**< warn if a process waits for longer */
    PROBLEM_SILENT_MS = 10000,    /**< a bridge that restarts is silent for less */
    PROBLEM_RENEW_S = 30 * 86400, /**< warn if a certificate expires earlier */
};

/** Kinds whose `about` is a counter. */
#define PROBLEM_WAITS "mail-waits"
#define PROBLEM_OVERRIDE "override"
/** The kind whose `about` is the counter of a pause's first entry. No bridge publishes it. */
#define PROBLEM_PAUSE "pause"
/** The kind whose `about` is the row of a sender. */
#define PROBLEM_FLOOD "flood"
/** The kind whose `about` is PROBLEM_REJECTED_OF and a sender, so that it is hidden like a counter.
 */
#define PROBLEM_REJECTED "rejected"
#define PROBLEM_REJECTED_OF "recipients,sender:"
/** The kind whose `about` is the counter of a quota that is nearly used up. */
#define PROBLEM_QUOTA_LOW "quota-low"
/** The kind that says that `slotshare notify` does not work on a host. */
#define PROBLEM_NOTIFY "notify"
/** The `about` of a "file-refused" that nobody has told the bridge to load. */
#define PROBLEM_EDITED "edited"
/** Kinds whose `about` is a table. */
#define PROBLEM_TABLE "table-full"
#define PROBLEM_RECORD "record-full"

/** The mail that a problem concerns, on its node or in the cluster. */
enum problem_mail {
    PROBLEM_MAIL_ALL,
    PROBLEM_MAIL_OF_LIMIT,  /**< `about` is a counter, a row or a section */
    PROBLEM_MAIL_OF_QUOTAS, /**< under a rate limit whose usage is stored */
    PROBLEM_MAIL_OF_CLOSED_LIMITS,
    PROBLEM_MAIL_OF_SCHEDULES,     /**< under a limit with hours or warm_up */
    PROBLEM_MAIL_TO_RECEIVER,      /**< `about` is a row, a host or a domain */
    PROBLEM_MAIL_TO_RELAY,         /**< `about` is a host. Other nodes see it as a receiver */
    PROBLEM_MAIL_TO_OTHER_DOMAINS, /**< that no limit names */
    PROBLEM_MAIL_NONE              /**< it is about a record */
};

/** An entry to add. NULL is "", except for `node`. Kind, node and `about` identify the entry. */
struct problem_facts {
    const char *kind; /**< a word for programs; docs/reference/messages.md lists all */
    enum problem_level level;
    const char *node;    /**< "": the cluster; NULL: this node, and `what` begins with its name */
    const char *about;   /**< a counter, a receiver, or another node */
    int64_t since;       /**< seconds since 1970; 0: unknown */
    int64_t wait_ms;     /**< for PROBLEM_WAITS: the longest wait of a process */
    bool closed;         /**< for PROBLEM_WAITS: the mail waits for the hours of its limit */
    bool is_relay;       /**< `about` is the relay of the mail server */
    const char *cost;    /**< what follows from the problem */
    const char *advice;  /**< what to do; it can end in words that lead to the command */
    const char *command; /**< what to type */
};

struct problem_list {
    char node[SLOTSHARE_BINDING_MAX + 1]; /**< this node's name; "": a single host */
    const char *name,
        *directory; /**< of the segment, for the commands (suggested_command.h); can be NULL */
    size_t count;
    struct problem {
        enum problem_level level;
        enum problem_mail mail;
        int64_t since, wait_ms;
        bool closed;
        char kind[32], node[SLOTSHARE_BINDING_MAX + 1], about[SLOTSHARE_COUNTER_MAX + 1];
        char what[PROBLEM_PART_MAX], cost[PROBLEM_PART_MAX], advice[PROBLEM_PART_MAX],
            command[PROBLEM_PART_MAX];
    } row[PROBLEMS_MAX + 1]; /**< the problems, the worst first, and one spare row */
};

/** Make the list empty. node: as in struct problem_list */
void problem_list_init(struct problem_list *out, const char *node);

/** Remove all entries. The list's node and segment stay. */
static inline void problem_list_clear(struct problem_list *out) {
    out->count = 0;
}

/** Replace the entries of a list by those of another one. Its node and segment stay. */
void problem_list_copy(struct problem_list *out, const struct problem_list *from);

/**
 * Add an entry in its place. If the list has it already, its texts stay, and it gets the worse
 * level and the earlier time. But an entry about waiting mail replaces one about an override as a
 * whole. If there are too many, the last one makes room.
 * @param format  of `what`. It is a label of a metric, so put numbers that change into `cost`
 */
void problem_add(struct problem_list *out, const struct problem_facts *facts, const char *format,
                 ...) __attribute__((format(printf, 3, 4)));

/** Add an entry of another list, in the same way. */
void problem_insert(struct problem_list *out, const struct problem *row);

/** Add an entry that problems_json() has made, here or on another node. It is not trusted.
 * @param warn_after_ms  warn if a process waits for longer */
void problem_add_json(struct problem_list *out, const json_t *entry, int64_t warn_after_ms);

/** Return the first entry of a kind; NULL: there is none. node, about: NULL: any */
const struct problem *problem_list_find(const struct problem_list *problems, const char *kind,
                                        const char *node, const char *about);

/** Remove an entry that problem_list_find() has returned. NULL: do nothing */
void problem_remove(struct problem_list *out, const struct problem *row);

/** Write an entry as one line that is safe for a terminal. */
void problem_format(const struct problem *problem, char out[PROBLEM_TEXT_MAX]);

/** Return a level as "note", "warning" or "critical". */
const char *problem_level_name(enum problem_level level);

/** @return the worst level; PROBLEM_NOTE: all is well */
enum problem_level problem_worst_level(const struct problem_list *problems);

/** Convert to a JSON array, as snapshot_json_help() describes it.
 * @param with_text  add the field "text", which has the entry as one line
 * @return a new array; NULL: out of memory */
json_t *problems_to_json_array(const struct problem_list *problems, bool with_text);
static inline json_t *problems_json(const struct problem_list *problems) {
    return problems_to_json_array(problems, /* with_text = */ true);
}

/** Return whether a problem is that a receiver takes no mail. */
static inline bool problem_is_of_receiver(const struct problem *problem) {
    return problem->mail == PROBLEM_MAIL_TO_RECEIVER || problem->mail == PROBLEM_MAIL_TO_RELAY ||
           problem->mail == PROBLEM_MAIL_TO_OTHER_DOMAINS;
}

/* ---- affected_mail.c ---- */

/** Return which mail a problem of this kind concerns. Neither argument can be NULL. */
enum problem_mail problem_mail_of_kind(const char *kind, const char *about);

/* ---- detect.c, limit_problems.c and section_override.c ---- */

/** Get the list of problems from the bridge's status file, or else derive it from the snapshot. Its
 * commands name the segment as its reader has, also those of entries that are added later.
 * @param warn_after_ms  warn if a process waits for longer, for example PROBLEM_WAIT_MS */
void problems_detect(const struct snapshot *snapshot, int64_t warn_after_ms,
                     struct problem_list *out);

/** The same without the notes of pauses, of which there can be more than a list holds. */
void problems_detect_without_pauses(const struct snapshot *snapshot, int64_t warn_after_ms,
                                    struct problem_list *out);

/** Add the note for an element of snapshot.pauses. */
void problem_add_pause_note(struct problem_list *out, const json_t *pause);

/** Add the problems that a segment shows: of limits, receivers, connections and tables. */
void problems_detect_in_segment(const struct snapshot *snapshot, int64_t warn_after_ms,
                                struct problem_list *out);

/** Add the note that a counter has another limit than in the file. */
void problem_add_counter_override_note(struct problem_list *out, const char *counter,
                                       const char *cost);

struct conf_override;
/** Add the note for an override of a section, unless the list has one from its counter. */
void problem_add_section_override_note(struct problem_list *out,
                                       const struct conf_override *override);

/** A table with a fixed bound. */
struct problem_table {
    const char *name, *when_full, *advice;
    bool is_record; /**< a full table refuses no mail, so report a note, not a warning */
};

/** Add a table if it is nearly full. */
void problem_add_if_table_is_full(struct problem_list *out, const struct problem_table *table,
                                  uint32_t used, uint32_t max);

/** Add the problem that no bridge runs on a host that is not known to be a member. */
void problem_add_missing_bridge(struct problem_list *out, enum problem_level level,
                                const char *cost);

/** Add the problem that this node has no session.
 * @param has_majority  most members are in contact, as while one waits after its reboot */
void problem_add_no_session(struct problem_list *out, int64_t since, bool has_majority);

/** Add a problem if the certificates have expired, or will within PROBLEM_RENEW_S.
 * @param expires_at  in seconds since 1970; 0: there are none */
void problem_add_if_certificates_expire(struct problem_list *out, int64_t expires_at);

/** Write how much of a limit is kept for nodes that are down, as "; 1 is kept for mta5, which is
 * down"; "" if nothing is.
 * @param unused    slots that no node reports in use
 * @param window_s  window of a rate limit; 0: not a rate limit */
void problem_write_slots_of_down_nodes(const json_t *status_file, int unused, int reserve,
                                       unsigned window_s, char *out, size_t size);

/** Write the command that loads this file on a single host. */
void problem_write_reload_command(const char *path, char out[PROBLEM_PART_MAX]);

/** Write when a rate limit admits the next event.
 * @param is_rest_elsewhere  whether other nodes may have a part of the limit left */
void problem_write_when_rate_admits(FILE *out, int64_t retry_ms, bool is_rest_elsewhere);

/** Compare struct counter_row for qsort(), by what an operator looks for: first those for which
 * mail waits, then those that refuse connections, then overrides, then the most used ones. */
int problem_compare_counters_by_urgency(const void *one, const void *other);
