/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Deliberate mistakes, one against each rule of the table, to prove that the tests find every one.
 * mutants.diff makes them in a copy of the library.
 */
#include <stdint.h>

/** Each name, and its mistake, for crash-steps. */
#define MUTANT_LIST(X)                                                                             \
    X(NO_ACK, "a tag is overwritten without keeping it as a proof")                                \
    X(LOST_PROOF, "a proof is dropped for another one without setting ack")                        \
    X(RECORD_FIRST, "the slot says HELD before the count has changed")                             \
    X(ACK_FIRST, "recovery reads proofs and ack before the word")                                  \
    X(LATE_ANNOUNCE, "a take is announced after it has changed the word")                          \
    X(IDLE_FIRST, "the announcement is IDLE before the slot says HELD")                            \
    X(SEQ_RESET, "seq is reset when an owner record is used again")                                \
    X(NO_TOUCH, "a share is lowered without replacing the word's tag")                             \
    X(NO_CLAIM, "a release does not check that it is the only one")                                \
    X(FREE_FIRST, "a slot says FREE before its count is lower")                                    \
    X(REAPER_RECORD, "a reaper releases with its own record, not the victim's")                    \
    X(CHUNK_FIRST, "a dead owner's chunk is free before its slots are")                            \
    X(LEADER_FIRST, "a dead process's first record is freed before its others")                    \
    X(RECORD_UNLOCKED, "an owner record is taken before its lock")                                 \
    X(PUBLISHED_TWICE, "an inserter reads the generation after others may have published")         \
    X(NAME_TWICE, "an entry that is published during a search counts as another name")             \
    X(FREE_LINKED, "recovery frees a counter that is already in its chain")                        \
    X(RETIRE_PLAIN, "a counter is retired by a look at its count, without replacing its word")     \
    X(FREE_RETIRED, "a retired entry is free before it is out of its chain")                       \
    X(CAP_STALE, "a counter is used without dealing it under the current limits")                  \
    X(CAP_UNCHECKED, "a take ignores that limits have changed meanwhile")                          \
    X(COMMIT_SHORT, "`pending` is cleared before granted shares are reset")                        \
    X(GROW_FIRST, "the table grows before the disk has allocated room")                            \
    X(CLAIM_LIVING, "a claim is taken from a living process")                                      \
    X(OTHERS_FIRST, "of several slots, the others are released before the first")                  \
    X(NOTHING_UNDONE, "slots of other counters are kept when one was retired")                     \
    X(NOT_YET, "a connection takes no slot of a pending limit")                                    \
    X(EARLIER_UNSEEN, "earlier connections are counted without replacing the word's tag")

/** Mistakes in the order of waiters (wait.h), for tests/limiter/shm/test_fairness.c. */
#define MUTANT_TURNS(X)                                                                            \
    X(TURN_LOST, "a waiter that looked for dead processes loses its turn")                         \
    X(ROUND_MISSED, "a waiter that was served at the end of a round has no turn in the next one")  \
    X(BINDING_STAYS, "the binding that had the last turn has the next one, too")                   \
    X(QUEUE_IN_ORDER, "a queue serves its requests in their order, whatever their bindings")       \
    X(FIRST_PASSED, "other callers take a slot while one that goes first waits")                   \
    X(FIRST_ALWAYS, "the others get no slot while callers that go first wait")                     \
    X(UNCLAIMED, "the slot of a woken waiter is not claimed for it")                               \
    X(PASS_ALWAYS, "a caller that only tries can take any number of claimed slots")                \
    X(NOT_PASSED_ON, "a waiter that leaves does not wake the next one, though there is room")      \
    X(NOT_LEFT, "no slot is left for a caller that only tries")                                    \
    X(QUEUE_FIRST, "a queue takes a slot that is claimed for a waiter")                            \
    X(QUEUE_RACES, "a waiter is woken for a slot that is claimed for a queue")

/** The same of rates (rate_window.h), for tests/limiter/shm/test_rates.c. */
#define MUTANT_RATES(X)                                                                            \
    X(RATE_NEW, "a new segment ignores starts from before it was created")                         \
    X(RATE_REGAINS, "a reserve is whole again while starts of other hosts with it count")          \
    X(RATE_UNSURE, "a new session allows the whole share while starts of others with it count")    \
    X(RATE_MIXED, "starts end by the window of another limit")                                     \
    X(RATE_NEXT, "a mark includes the start after it")                                             \
    X(RATE_UNDONE, "a start is undone although there are later ones")                              \
    X(RATE_UNSTORED, "workers make starts that are not stored")                                    \
    X(RATE_UNMARKED, "no thread writes the mark of a start whose thread has died")

/** Mistakes of callers that need several limits (waiter.h), for tests/limiter/shm/test_waiters.c.
 */
#define MUTANT_WAITERS(X)                                                                          \
    X(ANY_OBSTACLE, "a caller waits at the first counter that refuses it")                         \
    X(CLOSED_LAST, "a caller waits at another limit although one is closed")                       \
    X(SHARE_LONGEST, "a caller waits for a share although another rate limit is exhausted")        \
    X(STUCK_FIRST, "a caller that only tries has priority although another limit is full")         \
    X(FIRST_STAYS, "a waiter keeps its priority when it moves to another limit")                   \
    X(LARGE_FIRST, "a message that is too large for now has priority")                             \
    X(NEVER_CLAIMS, "an overdue message does not claim its room")                                  \
    X(CLAIMS_AT_ONCE, "a message claims its room before it is overdue")                            \
    X(CLAIM_STAYS, "a claim lasts after the message is sent")                                      \
    X(CLAIMS_ONE, "a message claims room in only one of its rate limits")                          \
    X(STUCK_CLAIMS, "a message claims room although it gets no slot")                              \
    X(RATE_NOT_KEPT, "a waiter never keeps the room of a rate limit while it waits for a slot")    \
    X(WANTS_EARLIER, "a caller that cannot connect wants shares of its other limits")              \
    X(LOSES_ALWAYS, "a waiter that has lost its turn still wants only one share at a time")

#define MUTANT_PACES(X)                                                                            \
    X(PAYS_TWICE, "the first message of a connection needs a turn of its own")                     \
    X(EACH_RECIPIENT, "each refused recipient of a message widens the gap")                        \
    X(MESSAGE_STARVES, "new connections take the turn that a message waits for")                   \
    X(ONE_STREAM, "a pace holds mail that was never refused")                                      \
    X(PAUSE_SHARED, "a stream waits for the pause of another")                                     \
    X(NEVER_LETS_GO, "a gap that does not help stays")                                             \
    X(LETS_GO_FOR_EVER, "accepted mail allows no new pace")                                        \
    X(LETS_GO_ALONE, "a host keeps a gap that another has found futile")                           \
    X(PAUSES_BY_CHANCE, "a few refusals pause a stream after its pace has let go")                 \
    X(BLOCK_LOOKS_FUTILE, "refusals in a row widen a gap until it is futile")                      \
    X(ANY_BOUNCE_GROWS, "a pause grows although its probe was accepted")                           \
    X(PACE_REVIVED, "late news revives a pace that an operator has ended")

#define MUTANT_NUMBER(name, text) MUTANT_##name,
enum mutant {
    MUTANT_NONE,
    MUTANT_LIST(MUTANT_NUMBER) MUTANT_COUNT,          /* no mistake, like MUTANT_NONE */
    MUTANT_TURNS(MUTANT_NUMBER) MUTANT_TURNS_END,     /* no mistake */
    MUTANT_RATES(MUTANT_NUMBER) MUTANT_RATES_END,     /* no mistake */
    MUTANT_WAITERS(MUTANT_NUMBER) MUTANT_WAITERS_END, /* no mistake */
    MUTANT_PACES(MUTANT_NUMBER) MUTANT_END
};

extern enum mutant mutant_on;  /* the mistake of this process */
extern uint32_t mutant_reaper; /* REAPER_RECORD: the reaper's own owner record */
#define MUTANT(name) (mutant_on == MUTANT_##name)
