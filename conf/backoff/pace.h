/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The policy that finds the rate of a receiver that replies "too fast". It measures no rate and
 * guesses no window. It keeps a *gap*, the least time between two messages of one host:
 *
 * 1. Each message narrows the gap by 1%, and each refusal widens it by 25%. So it settles where
 *    4.5% of the attempts are refused, and fewer refusals end it.
 * 2. A gap below PACE_LEAST_US delays nothing. The third refusal reaches that, so one message that
 *    two MX hosts defer costs nothing.
 * 3. The messages between two refusals are a *round*. A round that is refused whole is a *strike*,
 *    and pauses the mail for gap * 2^strikes. Any other round resets the strikes. So the policy
 *    needs no word of accepted mail, and messages that were in flight together are one strike.
 * 4. The first message after a pause is a *probe*. The next one waits for its reply.
 * 5. Below one message a second, only repeated strikes widen the gap. That bounds the cost of
 *    refusals that do not depend on the rate.
 * 6. A refusal that bounces its message pauses at once, and for longer, because so does each probe.
 *
 * Hosts that share a pace note the messages and refusals of all, and each keeps the gap by itself.
 *
 * The functions are pure. shm/table/paces.h stores the state, and tests/conf/pace_model.c runs the
 * policy against simulated receivers.
 */
#include <stdbool.h>
#include <stdint.h>

enum {
    PACE_LEAST_US = 20000,
    PACE_MOST_US = 8000000,
    PACE_PROBE_MS = 10000,          /**< the longest wait for the reply to a probe */
    PACE_LONGEST_PAUSE_MS = 3600000 /**< after bounces */
};

/** All 0: the receiver has refused nothing. Any other values are safe, too. */
struct pace {
    uint32_t gap_us;
    uint8_t strikes;
    uint8_t sent;      /**< messages since the last refusal */
    uint8_t unrefused; /**< messages of the last round without a refusal so far */
    uint8_t peers;     /**< other hosts that send at this pace */
};

static inline bool pace_delays_mail(const struct pace *pace) {
    return pace->gap_us >= PACE_LEAST_US;
}

/** Return how many of the latest rounds were all refused whole. */
static inline unsigned pace_strikes_in_a_row(const struct pace *pace) {
    return pace->unrefused == 0 && pace->sent <= 1 ? pace->strikes : 0;
}

/** Note that a message leaves. @return the milliseconds until the next one may */
uint32_t pace_note_message(struct pace *pace);

/** Note a refusal. @return the milliseconds for which no message may leave */
uint32_t pace_note_refusal(struct pace *pace, bool bounces);

/** Note messages that another host has sent. */
void pace_note_peer_messages(struct pace *pace, uint32_t messages);

/** What a host tells the others about a pace. The texts are those of struct pace_names. */
struct pace_news {
    const char *name, *counter, *host, *reply;
    uint64_t version;
    uint32_t gap_us;             /**< 0: the pace has ended */
    uint32_t pause_ms;           /**< that are left */
    uint32_t messages, refusals; /**< of that host, since its last news */
};

/** Note the refusals of another host. Its gap and its pause make up for news that was lost.
 * @return this host's pause. It is longer than that host's, so that only one of them probes */
uint32_t pace_follow_peer(struct pace *pace, const struct pace_news *news);
