/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Acquire and release one slot, by recoverable compare-and-swap (Attiya, Ben-Baruch, Hendler,
 * "Nesting-safe recoverable linearizability", PODC 2018; Ben-David, Blelloch, Friedman, Wei,
 * "Delay-free concurrency on faulty persistent memory", arXiv 1806.04780). Lock-free, without
 * system calls and allocations. A process can die between any two instructions: slot_recover() then
 * finds out what its threads had done.
 *
 * A counter's word is {count, owner, seq}. Its last change is the operation that `owner` announced
 * under `seq`. These are the rules, each with the mistake that it prevents:
 *
 *  1. Store the announcement {seq, slot, what, ack} before changing the word. Before overwriting
 *     another owner's tag {owner, seq}, keep it in your own record as a proof. Otherwise the
 *     evidence that the operation happened is lost with the tag.
 *     A later tag of the same owner in the same counter's word can replace a proof, because an
 *     owner runs one operation after the other. Before any other tag replaces it, set ack in the
 *     announcement of the proof's owner, by a compare-and-swap that fails if that owner has started
 *     another operation. (So while the same owners use the same counter, they share no cache line
 *     except the counter's own.)
 *  2. After an acquire, set the slot's word to HELD {owner, seq}. From then on the slot itself is
 *     the proof. Then set the announcement to IDLE, and only then return the slot. So the slot
 *     cannot be released while the announcement still says ACQUIRE.
 *  3. To release, first change the slot from HELD to RELEASING {owner, seq} by compare-and-swap. If
 *     two threads release the same slot, one of them wins, and the slot names its announcement.
 *  4. Recovery reads the counter's word first, then the proofs, then the announcement's ack. In
 *     another order, the evidence could move from a place that is still to be read to one that was
 *     read already, and the operation would seem not to have happened.
 *  5. Recovery continues as the victim: with the same owner record, and the next seq. So the death
 *     of the recovering process is recovered in the same way.
 *  6. Never reset seq, even when a record gets a new owner. So a tag repeats only after SEQ_MAX
 *     operations.
 *  7. After lowering a share or raising counter.carried_over, replace the tag
 *     (slot_invalidate_acquires). So an acquire that has read the old value fails. (Changed limits
 *     advance the limits generation instead: caps.h.)
 */
#include "shm/segment/segment.h"

/** Why an acquire was allowed. */
enum slot_cover {
    COVER_RESERVE = 0,
    COVER_LENT,     /* valid only in a session: check the clock after the acquire */
    COVER_REGAINED, /* valid only without a session, when the reserve is whole again: check again */
    COVER_NOTHING,  /* above the limit, which is only observed */
};

/** The result of slot_try_acquire(). */
struct acquire_result {
    uint64_t before; /* the counter's word before the acquire */
    uint64_t tag;    /* the slot's word, for slot_release() */
    enum slot_cover cover;
};

/**
 * Acquire a slot, if the limit allows it: raise the count of a counter by one, and record it in a
 * free slot record of the caller's process.
 *
 * An acquire up to the share and the reserve, whichever is less, is always allowed. An acquire
 * above the reserve is valid only while this host has a session, and one above the share only long
 * after the session (segment_share_without_session()). The caller must check the clock after the
 * acquire, and undo it (slot_release()) if this condition is not met. A check before the acquire is
 * not enough, because the thread can sleep between the two. But if `recent_time` is after the end
 * of the session, the acquire is refused at once, so that an expired share does not change the
 * count each time.
 *
 * If the limit is only observed, the acquire succeeds in any case, with COVER_NOTHING. Records and
 * recovery do not depend on that.
 *
 * @param me           the caller's owner record; no other thread uses it at the same time
 * @param index        of the counter, in range
 * @param generation   of the counter when its name was compared
 * @param recent_time  a CLOCK_BOOTTIME in ms that has passed
 * @return SLOTSHARE_OK: *out is set; SLOTSHARE_FULL; SLOTSHARE_ESTALE: the counter was evicted.
 */
int slot_try_acquire(const struct segment *segment, uint32_t me, uint32_t index,
                     uint32_t generation, uint32_t slot, uint64_t recent_time,
                     struct acquire_result *out);

/** Return whether slot_try_acquire() would succeed now, or fail for another reason than
 * SLOTSHARE_FULL. Changes nothing. */
bool slot_is_available(const struct segment *segment, uint32_t index, uint32_t generation,
                       uint64_t recent_time);

/** Return whether the acquire that returned the slot still holds it. */
static inline bool slot_is_held(const struct segment *segment, slotshare_slot slot) {
    const struct slot *record =
        slot.record < slot_count(segment) ? slot_at(segment, (uint32_t)slot.record) : NULL;
    /* acquire: what was stored before the slot was acquired */
    return record != NULL && slot_state(slot.tag) == SLOT_HELD &&
           atomic_load_explicit(&record->word, memory_order_acquire) == slot.tag;
}

/**
 * Find all slots of a connection: first the one that identifies it, then slot_linked_count()
 * others.
 * @return SLOTSHARE_OK; SLOTSHARE_ESTALE: it was released; SLOTSHARE_EDAMAGED.
 */
int slot_find_all_of_connection(const struct segment *segment, slotshare_slot slot,
                                uint32_t record[SLOTSHARE_COUNTERS_MAX]);

/**
 * Release a slot, and lower the count of its counter by one.
 *
 * @param tag       from slot_try_acquire()
 * @param counter   set to the counter, on SLOTSHARE_OK
 * @return SLOTSHARE_OK; SLOTSHARE_ESTALE: not held under this tag; SLOTSHARE_EDAMAGED.
 */
int slot_release(const struct segment *segment, uint32_t me, uint32_t slot, uint64_t tag,
                 struct counter **counter);

/** Replace the tag in a counter's word without changing its count, so that the compare-and-swap of
 * every acquire in progress fails.
 * @return the count at that moment. */
uint32_t slot_invalidate_acquires(const struct segment *segment, uint32_t me,
                                  struct counter *counter);

/**
 * Replace the word of a counter, if it is still `word`, by another count and the caller's tag.
 * seq_cst.
 * @return the new word; 0: it had changed
 */
uint64_t slot_compare_and_swap_count(const struct segment *segment, uint32_t me,
                                     struct counter *counter, uint64_t word, uint32_t count);

/**
 * Finish the operation of a dead owner. Afterwards its announcement is IDLE, and its slot is HELD
 * or FREE, as the count says. The caller holds the lock of the owner's leader. If the caller dies
 * here, call it again.
 */
void slot_recover(const struct segment *segment, uint32_t victim);
