/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The order in which deferred mail is retried. No operation walks over the waiting mail.
 *
 *    line           what has last refused the mail: usually a limit. Lines take turns.
 *      lane         the mail of one sender and service in that line. Lanes take turns, and those
 *                   that `first` lists get three out of four.
 *        destination   the mail with the same names, and so the same limits. Oldest first.
 *          place       one message. Oldest first, but at a pace, each lets its lane's newest pass.
 *
 * Only the next message of a line is looked at. If something else refuses it, its destination moves
 * to that line as a whole, so it blocks no other mail, and its messages keep their order. A line
 * that cannot move soon sleeps. Only while its quota has some room is the backlog searched for
 * smaller messages, which then pass (backlog_retry.c).
 */
#include <stdbool.h>
#include <sys/queue.h>

#include "tools/adapters/postfix/watcher/queue/heap.h"
#include "tools/adapters/postfix/watcher/queue/queue.h"
#include "tools/adapters/postfix/watcher/queue/table.h"

struct line {
    struct keyed keyed; /**< for a limit: by route_line_key() */
    TAILQ_ENTRY(line) link;
    TAILQ_HEAD(lane_list, lane) first, others; /**< its lanes with priority, and without */
    unsigned first_turns;                      /**< the turns that `first` has had in a row */
    int64_t slept_at;                          /**< 0: it is awake */
    int64_t refused_at;                        /**< when its next message was last refused */
    uint64_t limit;   /**< the id of its limit; 0: it has none, or has refused no mail yet */
    struct hold hold; /**< of its next message, and so of those behind it */
    /** When its next message would fit into the limit if no smaller one passed it; 0: it does not
     * wait for that. */
    int64_t fits_at;
    /** If a quota has no room for that message: the most recipients of one that could pass it. */
    int passing_size;
    int64_t passer_asked_at; /**< when such a one has last asked for a larger share */
};

struct destination {
    struct keyed keyed;         /**< by its names */
    struct heap_node in_lane;   /**< its node in its lane, with the age of its oldest place */
    struct heap_node by_newest; /**< also in its lane, while it has untried places */
    struct heap_node *places;   /**< a heap, with the oldest first */
    struct heap_node *untried;  /**< its places that no receiver has deferred, newest first */
    struct lane *lane;          /**< NULL: it has no places */
    uint64_t line;              /**< where it waits; 0: nothing has refused it yet */
    uint64_t kept_turn_in;      /**< where its next message has had its turn already; 0: nowhere */
    bool goes_first;            /**< the setting `first` gives it priority */
    bool was_passed; /**< at a pace, its last turn went to a newer message than its oldest */

    /* For backlog.c */
    size_t messages; /**< including those that have no place yet */
    int64_t used_at;
    uint64_t cause; /**< that of its last refusal, whose reason Postfix copies to suspended mail */
    uint64_t equal[CANDIDATES_MAX - 1]; /**< the destinations of its equal MX hosts */
    unsigned equal_count;
    const char *service, *sender, *domain, *host; /**< point into `names` */
    char names[];
};

/** A message at one destination. */
struct place {
    struct heap_node node; /**< in the destination's `places` */
    struct destination *destination;
    struct deferred *message;
    bool is_untried;             /**< no receiver has deferred the message */
    struct heap_node in_untried; /**< in the destination's `untried`, if so */
};

/** Add a place to the order of retries, or remove it. The caller owns its memory. */
void lanes_add(struct place *place);
void lanes_remove(struct place *place);

/** Put a destination where it belongs, after a change of its `line` or `goes_first`. */
void lanes_update(struct destination *destination);

/** Let the other lanes of its line go before that of this destination. */
void lanes_end_turn(const struct destination *destination);

/** @return NULL: no mail has waited there lately */
struct line *lanes_find_line(uint64_t key);
bool line_is_empty(const struct line *line);

/** Has mail had to wait in it within the last few seconds? */
bool line_was_full_lately(const struct line *line);

/** Return the message whose turn it is, among the services that have room; NULL: none. */
struct place *line_next_place(const struct line *line, bool (*has_room)(const char *service));

/** Return the newest untried message in the lane of this one, or else this one. */
const struct place *lanes_newest_untried(const struct place *place);

enum visit {
    VISIT_SERVED, /**< the line goes last, and can be visited again in this pass */
    VISIT_BUSY,   /**< it keeps its position for the next pass */
    VISIT_FULL    /**< it sleeps */
};

/** Begin a pass over the lines that are awake. @return the first one; NULL: none */
struct line *lanes_begin_pass(void);

/** End the visit of a line, which can free it. @return the next one; NULL: none */
struct line *lanes_end_visit(struct line *line, enum visit visit);
