/* SPDX-License-Identifier: MIT */
/*
 * Acquire and release one slot, and finish these operations for an owner that has died in them.
 *
 * An owner is a thread with a record in the segment, and `me` is the index of the caller's
 * record. An operation must change two words, the counter's and the slot record's, and its
 * thread can be killed between the two. So the owner first announces the operation under a
 * sequence number (seq), and writes the tag {owner, seq} into the counter's word together with
 * the new count. Recovery searches for that tag to find out whether the count was changed.
 *
 * "Rule N" in this file is one of the numbered rules in slot.h. Fields that refer to an entry,
 * such as proof.counter and slot.link, store its index + 1, so that 0 (NONE) means no entry.
 */
#include "shm/table/slot.h"

#include "shm/table/counter.h"
#include "shm/table/hot.h"

/* Why these memory orders are enough, for all of this file:
 *
 * - announce: stored with release before the CAS on a counter's word. The CAS is acq_rel, and every
 *   change of a word is a CAS, so the changes form one release sequence. A thread that reads a tag
 *   with acquire also sees the announcement that was stored before that tag, or a later one.
 * - proof: stored before the CAS that overwrites the tag. A thread that reads, with acquire, a word
 *   without the tag sees the proof, or what replaced it (see rule 4 of slot.h).
 * - ack: set (acq_rel) before its proof is replaced (release). A thread that reads, with acquire,
 *   that the proof is gone sees the ack.
 * - cap: stored with release before slot_invalidate_acquires(). An acquire reads the word
 *   (acquire), then the cap. If it read the word from before that call, its CAS fails. Otherwise it
 *   sees the new cap.
 * - the CAS of an acquire is seq_cst because the limits generation is read after it (caps.h). That
 *   of a release is seq_cst because a waiter's flag is read after it (wait.h).
 * - a slot's word: HELD is stored with release after the CAS. Other processes read it only for
 *   recovery, after the kernel has reported the death of its writer, which orders everything. */

/* Rule 1: announce an operation before it changes a counter's word. @return its seq */
static uint32_t announce_operation(struct owner *self, uint32_t slot, enum announce_what what) {
    /* relaxed: only this thread changes seq, and other threads change only ack */
    uint64_t last = atomic_load_explicit(&self->announce, memory_order_relaxed);
    uint32_t seq = (announced_operation_seq(last) + 1) & SEQ_MAX;
    atomic_store_explicit(&self->announce, pack_announced_operation(seq, slot, what),
                          memory_order_release);
    return seq;
}

static void mark_operation_finished(struct owner *self, uint32_t seq) {
    /* release: the slot's word was stored before. A plain store is enough, because a late ack is a
     * compare-and-swap that expects the old announcement. */
    atomic_store_explicit(&self->announce,
                          pack_announced_operation(seq, /* slot = */ 0, ANNOUNCE_IDLE),
                          memory_order_release);
}

/* Rule 1: set ack for the owner of `tag`, unless it has started another operation. */
static void acknowledge_operation(const struct segment *segment, uint64_t tag) {
    struct owner *other = owner_at(segment, counter_word_owner(tag));
    if (other == NULL) {
        return; /* no owner, or damaged */
    }

    uint64_t announce = atomic_load_explicit(&other->announce, memory_order_acquire);
    if (announced_operation_seq(announce) == counter_word_seq(tag) &&
        announced_operation_type(announce) != ANNOUNCE_IDLE && !(announce & ANNOUNCE_ACK)) {
        /* If this fails, another thread has set it, or the owner has started another operation. */
        atomic_compare_exchange_strong_explicit(&other->announce, &announce,
                                                announce | ANNOUNCE_ACK, memory_order_acq_rel,
                                                memory_order_relaxed);
    }
}

/* Return the place where `self` keeps its proof for the owner that this word names. */
static struct proof *proof_entry_for(struct owner *self, uint64_t word) {
    return &self->proof[counter_word_owner(word) % PROOFS];
}

/* Replace a proof of another owner or counter. Rule 1: first set ack for the owner of the old
 * proof. The proof names a counter only while that is certain, so that recovery after a death in
 * this function does not rely on a wrong one. */
COLD static void replace_recovery_proof(const struct segment *segment, struct proof *proof,
                                        uint64_t word, uint32_t index) {
    acknowledge_operation(segment, atomic_load_explicit(&proof->tag, memory_order_relaxed));

    atomic_store_explicit(&proof->counter, NONE, memory_order_relaxed);
    /* release, in this order: a thread that sees that the old proof is gone also sees the ack */
    atomic_store_explicit(&proof->tag, counter_word_tag(word), memory_order_release);
    atomic_store_explicit(&proof->counter, index + 1, memory_order_release);
}

/* Rule 1: before the tag in the word of counter `index` is overwritten, keep it as a proof.
 * relaxed: only this thread, or its recovery, writes here; the next CAS releases it. */
static inline void save_recovery_proof(const struct segment *segment, uint32_t me, uint64_t word,
                                       uint32_t index) {
    uint32_t tag_owner = counter_word_owner(word);
    if (tag_owner == me || tag_owner == OWNER_NOBODY) { /* no proof is needed */
        return;
    }

    struct proof *proof = proof_entry_for(&segment->owners[me], word);
    /* If the proof is of the same owner and counter, the later tag simply replaces it. */
    if (UNLIKELY(atomic_load_explicit(&proof->counter, memory_order_relaxed) != index + 1 ||
                 counter_word_owner(atomic_load_explicit(&proof->tag, memory_order_relaxed)) !=
                     tag_owner)) {
        replace_recovery_proof(segment, proof, word, index);
    } else {
        atomic_store_explicit(&proof->tag, counter_word_tag(word), memory_order_relaxed);
    }
}

/* relaxed: the counter of a slot is stored before the announcement (release) that names the slot.
 * Only the thread that releases it, or its recovery, reads it. */
static inline struct counter *counter_of_slot(const struct segment *segment,
                                              const struct slot *slot) {
    return counter_at(segment, atomic_load_explicit(&slot->counter, memory_order_relaxed));
}

/* Return why an acquire fails. Either the count has reached the cap, or the counter was evicted,
 * which makes its count higher than any cap. */
static int result_code_of_refusal(uint64_t word) {
    return counter_word_count(word) == COUNT_EVICTED ? SLOTSHARE_ESTALE : SLOTSHARE_FULL;
}

/* Return whether another slot can be acquired while `count` are in use.
 * @param cover  set to the reason */
static inline bool share_has_free_slot(const struct segment *segment, const struct counter *counter,
                                       uint64_t cap, uint32_t count, uint64_t recent_time,
                                       enum slot_cover *cover) {
    if (count >= counter_apply_ceiling(counter, cap, COUNT_MAX)) {
        return false;
    }

    /* acquire: shares that were stored before the session was extended are visible */
    uint64_t session_end =
        atomic_load_explicit(&segment->header->session_end, memory_order_acquire);

    /* The part of the reserve that is not lent is safe to use, except on a host that has never had
     * a session and so does not know what it has lent. The rest of the share needs a session.
     * Without one, the whole reserve is back once all loans have ended. */
    if (LIKELY(count < cap_unlent_reserve(cap) &&
               (session_end != 0 || !cap_is_cluster_wide(cap)))) {
        *cover = COVER_RESERVE;
    } else if (count < cap_share(cap) && session_end > recent_time) {
        *cover = COVER_LENT;
    } else if (session_end <= recent_time &&
               count < segment_share_without_session(segment, cap, recent_time)) {
        *cover = COVER_REGAINED;
    } else {
        *cover = COVER_NOTHING;
        return UNLIKELY(cap & CAP_OBSERVE);
    }
    return true;
}

bool slot_is_available(const struct segment *segment, uint32_t index, uint32_t generation,
                       uint64_t recent_time) {
    const struct counter *counter = &segment->counters[index];
    uint64_t word = atomic_load_explicit(&counter->word, memory_order_acquire);
    uint64_t cap = atomic_load_explicit(&counter->cap, memory_order_acquire);

    /* An evicted or reused entry counts as available, because an acquire would fail there with
     * SLOTSHARE_ESTALE, and not with SLOTSHARE_FULL. */
    enum slot_cover cover;
    return result_code_of_refusal(word) != SLOTSHARE_FULL ||
           atomic_load_explicit(&counter->generation, memory_order_acquire) != generation ||
           share_has_free_slot(segment, counter, cap,
                               counter_word_count(word) + counter_carried_over_connections(counter),
                               recent_time, &cover);
}

int slot_try_acquire(const struct segment *segment, uint32_t me, uint32_t index,
                     uint32_t generation, uint32_t slot, uint64_t recent_time,
                     struct acquire_result *out) {
    struct counter *counter = &segment->counters[index];
    struct owner *self = &segment->owners[me];
    struct slot *record = &segment->slots[slot];

    /* Each retry means that another thread has changed the word, so the loop is lock-free. */
    for (;;) {
        uint64_t word = atomic_load_explicit(&counter->word, memory_order_acquire);
        /* The generation is read after the word. If it is the one whose name was compared, and the
         * CAS below finds the word unchanged, the entry was not evicted in between. */
        if (UNLIKELY(atomic_load_explicit(&counter->generation, memory_order_acquire) !=
                     generation)) {
            return SLOTSHARE_ESTALE;
        }

        uint64_t cap = atomic_load_explicit(&counter->cap, memory_order_acquire);
        uint32_t count = counter_word_count(word);
        if (!share_has_free_slot(segment, counter, cap,
                                 count + counter_carried_over_connections(counter), recent_time,
                                 &out->cover)) {
            return result_code_of_refusal(word);
        }

        /* Rule 1: save the tag that is about to be overwritten, and announce the operation. */
        save_recovery_proof(segment, me, word, index);
        atomic_store_explicit(&record->counter, index, memory_order_relaxed);
        uint32_t seq = announce_operation(self, slot, ANNOUNCE_ACQUIRE);
        uint64_t held = pack_slot_word(me, seq, SLOT_HELD);
        out->before = word;

        if (LIKELY(atomic_compare_exchange_strong_explicit(
                &counter->word, &word, pack_counter_word(count + 1, me, seq), memory_order_seq_cst,
                memory_order_relaxed))) {
            /* Rule 2: mark the slot as held, and only then end the announcement. */
            atomic_store_explicit(&record->word, held, memory_order_release);
            mark_operation_finished(self, seq);
            out->tag = held;
            return SLOTSHARE_OK;
        }
        mark_operation_finished(self, seq);
    }
}

int slot_find_all_of_connection(const struct segment *segment, slotshare_slot slot,
                                uint32_t record[SLOTSHARE_COUNTERS_MAX]) {
    bool links_are_valid = slot_is_held(segment, slot);

    /* Follow the links from the slot that identifies the connection, and stop at one that is out of
     * range. NONE wraps to UINT32_MAX, so it is out of range, too. */
    record[0] = (uint32_t)slot.record;
    for (uint32_t i = 0; links_are_valid && i < slot_linked_count(slot.tag); i++) {
        /* relaxed: stored before the word */
        record[i + 1] =
            atomic_load_explicit(&segment->slots[record[i]].link, memory_order_relaxed) - 1;
        links_are_valid = record[i + 1] < slot_count(segment);
    }

    /* Check the slot again. If it was released meanwhile, the links can be those of another
     * connection. acquire: the links are read before that check. */
    atomic_thread_fence(memory_order_acquire);
    return !slot_is_held(segment, slot) ? SLOTSHARE_ESTALE
           : links_are_valid            ? SLOTSHARE_OK
                                        : SLOTSHARE_EDAMAGED;
}

/* Complete the release of a slot that is RELEASING: lower the count of its counter with the tag
 * {me, seq}, and free the slot. The slot becomes free even if the count cannot be lowered.
 * @param counter_out  set to the counter of the slot; NULL if its index is out of range
 * @return SLOTSHARE_OK; SLOTSHARE_EDAMAGED: the count was not positive. */
static int finish_release(const struct segment *segment, uint32_t me, uint32_t seq,
                          struct slot *record, struct counter **counter_out) {
    struct counter *counter = *counter_out = counter_of_slot(segment, record);
    int result = SLOTSHARE_EDAMAGED;
    uint64_t word =
        counter != NULL ? atomic_load_explicit(&counter->word, memory_order_acquire) : 0;

    /* Repeat the compare-and-swap until it succeeds; a failed one reloads `word`. A count of 0, or
     * of an evicted counter, cannot include this slot, so the segment is damaged. */
    while (result != SLOTSHARE_OK && counter_word_count(word) != 0 &&
           counter_word_count(word) != COUNT_EVICTED) {
        save_recovery_proof(segment, me, word, (uint32_t)(counter - segment->counters));
        if (LIKELY(atomic_compare_exchange_strong_explicit(
                &counter->word, &word, pack_counter_word(counter_word_count(word) - 1, me, seq),
                memory_order_seq_cst, memory_order_acquire))) {
            result = SLOTSHARE_OK;
        }
    }

    atomic_store_explicit(&record->word, pack_slot_word(me, seq, SLOT_FREE), memory_order_release);
    mark_operation_finished(&segment->owners[me], seq);
    return result;
}

int slot_release(const struct segment *segment, uint32_t me, uint32_t slot, uint64_t tag,
                 struct counter **counter) {
    struct slot *record = &segment->slots[slot];
    if (slot_state(tag) != SLOT_HELD ||
        atomic_load_explicit(&record->word, memory_order_acquire) != tag) {
        return SLOTSHARE_ESTALE;
    }

    /* Rule 3: claim the slot first, so that only one of two threads that release it goes on. */
    uint32_t seq = announce_operation(&segment->owners[me], slot, ANNOUNCE_RELEASE);
    /* acq_rel: the winner sees the counter's index, which the acquire stored before HELD. Recovery
     * sees the announcement that this word names. */
    if (!atomic_compare_exchange_strong_explicit(&record->word, &tag,
                                                 pack_slot_word(me, seq, SLOT_RELEASING),
                                                 memory_order_acq_rel, memory_order_relaxed)) {
        mark_operation_finished(&segment->owners[me], seq);
        return SLOTSHARE_ESTALE;
    }

    return finish_release(segment, me, seq, record, counter);
}

uint64_t slot_compare_and_swap_count(const struct segment *segment, uint32_t me,
                                     struct counter *counter, uint64_t word, uint32_t count) {
    /* There is nothing to recover here, so the announcement is IDLE. It only provides a fresh
     * tag. */
    uint32_t seq = announce_operation(&segment->owners[me], /* slot = */ 0, ANNOUNCE_IDLE);
    save_recovery_proof(segment, me, word, (uint32_t)(counter - segment->counters));

    const uint64_t after = pack_counter_word(count, me, seq);
    return atomic_compare_exchange_strong_explicit(&counter->word, &word, after,
                                                   memory_order_seq_cst, memory_order_relaxed)
               ? after
               : 0;
}

uint32_t slot_invalidate_acquires(const struct segment *segment, uint32_t me,
                                  struct counter *counter) {
    uint64_t word;
    do {
        word = atomic_load_explicit(&counter->word, memory_order_acquire);
    } while (slot_compare_and_swap_count(segment, me, counter, word, counter_word_count(word)) ==
             0);
    return counter_word_count(word);
}

/* Does a proof or an ack show this operation? Rule 4: read the proofs before the ack. */
static bool has_recovery_proof(const struct segment *segment, uint32_t victim, uint32_t seq) {
    uint64_t tag = pack_counter_word(/* count = */ 0, victim, seq);
    for (uint32_t i = 1; i < owner_count(segment); i++) {
        if (atomic_load_explicit(&proof_entry_for(&segment->owners[i], tag)->tag,
                                 memory_order_acquire) == tag) {
            return true;
        }
    }

    return atomic_load_explicit(&segment->owners[victim].announce, memory_order_acquire) &
           ANNOUNCE_ACK;
}

/* Did the operation {victim, announced seq} change its counter? Rule 4: read the word first. */
static bool operation_took_effect(const struct segment *segment, uint32_t victim, uint32_t seq,
                                  const struct counter *counter) {
    uint64_t word = atomic_load_explicit(&counter->word, memory_order_acquire);
    if (counter_word_owner(word) == victim && counter_word_seq(word) == seq) {
        return true;
    }
    return has_recovery_proof(segment, victim, seq);
}

/* Finish an acquire. If it has raised the count, the slot becomes HELD, and otherwise it stays
 * free. */
static void recover_acquire(const struct segment *segment, uint32_t victim, uint32_t seq,
                            struct slot *record) {
    struct owner *victim_record = &segment->owners[victim];
    uint64_t held = pack_slot_word(victim, seq, SLOT_HELD);
    struct counter *counter = counter_of_slot(segment, record);

    if (atomic_load_explicit(&record->word, memory_order_acquire) != held && counter != NULL &&
        operation_took_effect(segment, victim, seq, counter)) {
        atomic_store_explicit(&record->word, held, memory_order_release);
    }
    mark_operation_finished(victim_record, seq);
}

/* Finish a release that has claimed its slot, so that the count is lowered exactly once. */
static void recover_release(const struct segment *segment, uint32_t victim, uint32_t seq,
                            uint32_t slot, struct slot *record) {
    struct owner *victim_record = &segment->owners[victim];
    uint64_t word = atomic_load_explicit(&record->word, memory_order_acquire);
    struct counter *counter = counter_of_slot(segment, record);

    if (slot_state(word) != SLOT_RELEASING || slot_owner(word) != victim) {
        /* The release had not begun, or was complete. */
        mark_operation_finished(victim_record, seq);
        return;
    }

    /* If the count was lowered, only the slot remains to be freed.
     * The slot can be RELEASING under an older seq. Then an earlier recovery has found that
     * operation not done, has announced the next one, and has died before it could write that into
     * the slot. So the announced operation is not done either. */
    if (slot_seq(word) == seq && counter != NULL &&
        operation_took_effect(segment, victim, seq, counter)) {
        atomic_store_explicit(&record->word, pack_slot_word(victim, seq, SLOT_FREE),
                              memory_order_release);
        mark_operation_finished(victim_record, seq);
        return;
    }

    /* Rule 5: repeat the release as the victim, with its next seq. */
    uint32_t next_seq = announce_operation(victim_record, slot, ANNOUNCE_RELEASE);
    atomic_store_explicit(&record->word, pack_slot_word(victim, next_seq, SLOT_RELEASING),
                          memory_order_release);
    (void)finish_release(segment, victim, next_seq, record, &counter);
}

void slot_recover(const struct segment *segment, uint32_t victim) {
    struct owner *victim_record = owner_at(segment, victim);
    if (victim_record == NULL) {
        return;
    }

    uint64_t announce = atomic_load_explicit(&victim_record->announce, memory_order_acquire);
    uint32_t seq = announced_operation_seq(announce);
    struct slot *record = slot_at(segment, announced_operation_slot(announce));
    if (announced_operation_type(announce) == ANNOUNCE_IDLE) {
        return;
    }

    if (record == NULL) {
        mark_operation_finished(victim_record, seq); /* damaged */
    } else if (announced_operation_type(announce) == ANNOUNCE_ACQUIRE) {
        recover_acquire(segment, victim, seq, record);
    } else {
        recover_release(segment, victim, seq, announced_operation_slot(announce), record);
    }
}
