/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A *statement*: an operator says how much of one quota is used, and that number replaces all that
 * the members count, assume or set aside of it. The members in contact, its *takers*, divide the
 * number equally, and count their parts as if they had just sent them. So the ordinary rules guard
 * it from then on.
 *
 * Invariant: until the statement is done, each taker counts the whole number in its segment and on
 * its disk. It reports less than before only when the coordinator's account covers all parts. So a
 * statement that is interrupted at any point leaves too much counted, and never too little.
 *
 *     STORING    count at least the whole number
 *        | the driver has stored that
 *     ANNOUNCED  tell the other takers, and report at least the own part
 *        | all have announced it, and the account covers all parts
 *     DIVIDED    report only the own part. The coordinator ends what it has set aside
 *        | the account is within the limit, or a taker says that it is DONE
 *     DONE       count only the own part
 *
 * The first three become FAILED after three session times, an election or a commit. Like the core,
 * this is pure.
 */
#include "bridge/core/core.h"

enum statement_stage {
    STATEMENT_NONE,
    STATEMENT_STORING,
    STATEMENT_ANNOUNCED,
    STATEMENT_DIVIDED,
    STATEMENT_DONE,
    STATEMENT_FAILED,
};

/** What a taker repeats while statement_needs_resending(). */
struct statement_message {
    const char *counter;  /**< the name of the quota's counter, for the driver */
    uint64_t id;          /**< identifies the statement: random, and not 0 */
    uint64_t epoch, term; /**< the configuration and the leadership under which it is valid */
    int32_t used;
    size_t takers; /**< at most CORE_MEMBERS_MAX */
    const uint64_t *taker;
    bool done;
    int32_t set_aside; /**< with `done`: what stays set aside, apart from reserves */
    bool covered;      /**< the coordinator's account covers all parts */
};

/** The latest statement on one node. An object with all fields 0 is none. */
struct statement {
    enum statement_stage stage;
    uint64_t id, epoch, term;
    uint64_t previous_id; /**< the id of the statement before, whose late messages are ignored */
    uint32_t key;
    int32_t used, set_aside;
    uint32_t takers;
    uint64_t taker[CORE_MEMBERS_MAX];
    /** Bit i: taker[i] has announced its part, and has said that it is done. */
    uint64_t announced, done;
    bool covered; /**< the coordinator's account covers all parts of the stated usage */
    uint64_t began, ended;
    int32_t count;  /**< what the segment counted when this node began */
    int32_t part;   /**< this node's part of the stated usage */
    int32_t hidden; /**< the driver subtracts this from usage and demand for the core */
};

/**
 * Make the message for a new statement, among the members that are in contact.
 * @param taker  room for the list in *out
 */
void statement_draft(const struct core *core, uint64_t now, uint64_t taker[CORE_MEMBERS_MAX],
                     struct statement_message *out);

/** Return why this node cannot take part in a statement now; NULL: it can. */
const char *statement_refusal_reason(const struct statement *statement, const struct core *core,
                                     uint64_t now, const struct statement_message *message);

/**
 * Take part in a statement that statement_refusal_reason() allows. First raise the count in the
 * segment to at least message->used, and let all of it count from now.
 * @param before  the count before that
 */
void statement_begin(struct statement *statement, const struct core *core, uint64_t now,
                     uint32_t key, const struct statement_message *message, int32_t before);

/** Report that the count of statement_begin() survives a boot. */
void statement_on_count_stored(struct statement *statement, const struct core *core);

/** Pass on the message of another member. One of another statement is ignored. */
void statement_receive(struct statement *statement, uint64_t from,
                       const struct statement_message *message);

/**
 * Do what is due. Call it several times a second while statement_is_in_progress(). Afterwards read
 * the counter for the core, because `hidden` may have changed. The coordinator's driver must also
 * keep the account from then on, with a throttle of CONF_LIMIT_MAX, or the next one sets aside
 * again.
 * @return what to subtract from the count in the segment now, before that reading
 */
int32_t statement_tick(struct statement *statement, struct core *core, uint64_t now);

static inline bool statement_is_in_progress(const struct statement *statement) {
    return statement->stage != STATEMENT_NONE && statement->stage < STATEMENT_DONE;
}

/** Return whether this node must repeat statement_message() now. */
bool statement_needs_resending(const struct statement *statement, const struct core *core,
                               uint64_t now);
/** The message is valid as long as the statement does not change. It has no `counter`. */
struct statement_message statement_message(const struct statement *statement);

/** Return a taker that has not yet announced the statement, or that it is done; 0: none. */
uint64_t statement_awaited_member(const struct statement *statement);
