/* SPDX-License-Identifier: MIT */
#include "conf/backoff/pace.h"

#include "base/macros.h"

enum {
    FIRST_US = 14000,
    FORGOTTEN_US = FIRST_US * 4 / 5,
    SLOW_US = 1000000,
    STRIKES_MAX = 20,
    PAUSE_MAX_MS = 240000,
    BOUNCE_PAUSE_MS = 60000,
    PROBE_TURNS = 3,     /* that a probe can take, with dead addresses or a slow reply */
    BOUNCE_STRIKES = 10, /* a bounce counts as so many, so that a probe has time for its reply */
};

static uint32_t gap_ms(const struct pace *pace) {
    return pace_delays_mail(pace) ? MIN(pace->gap_us, PACE_MOST_US) / 1000 : 0;
}

static uint32_t pause_after_strikes_ms(const struct pace *pace) {
    const uint64_t ms = (uint64_t)gap_ms(pace) << MIN(pace_strikes_in_a_row(pace), STRIKES_MAX);
    return (uint32_t)MIN(ms, PAUSE_MAX_MS);
}

static uint32_t wait_for_probe_ms(uint32_t pause_ms) {
    return MIN(pause_ms / 4, PACE_PROBE_MS);
}

static void count_message(struct pace *pace) {
    if (pace->sent < UINT8_MAX) {
        pace->sent++;
    }
    pace->gap_us -= pace->gap_us / 100;
    if (pace->gap_us < FORGOTTEN_US) {
        *pace = (struct pace){0};
    }
}

uint32_t pace_note_message(struct pace *pace) {
    const uint32_t probe_ms = pace->sent == 0 ? wait_for_probe_ms(pause_after_strikes_ms(pace)) : 0;

    count_message(pace);
    return MAX(gap_ms(pace), probe_ms);
}

/* Count a refusal against the last round. @return true: it completes a strike */
static bool count_refusal(struct pace *pace) {
    if (pace->sent > 0) {
        if (pace->unrefused > 0) {
            pace->strikes = 0;
        }
        pace->unrefused = pace->sent;
        pace->sent = 0;
    }
    if (pace->unrefused == 0 || --pace->unrefused > 0) {
        return false;
    }

    pace->strikes = (uint8_t)MIN(pace->strikes + 1, STRIKES_MAX);
    return true;
}

/* Each probe that bounces makes the pause four times as long. */
static uint32_t pause_after_bounce_ms(struct pace *pace) {
    const unsigned strikes = MAX(pace_strikes_in_a_row(pace), BOUNCE_STRIKES);
    pace->strikes = (uint8_t)MIN(strikes, STRIKES_MAX);
    pace->unrefused = 0;
    pace->gap_us = MAX(pace->gap_us, 2 * PACE_LEAST_US);

    const uint64_t ms = (uint64_t)BOUNCE_PAUSE_MS << 2 * (pace->strikes - BOUNCE_STRIKES);
    return (uint32_t)MIN(ms, PACE_LONGEST_PAUSE_MS);
}

uint32_t pace_note_refusal(struct pace *pace, bool bounces) {
    if (bounces && pace->sent <= PROBE_TURNS) {
        pace->sent = MIN(pace->sent, 1);
    }

    const bool is_strike = count_refusal(pace);
    const bool is_slow = pace->gap_us >= (pace->peers + 1U) * SLOW_US;

    if (!is_slow || (is_strike && pace->strikes >= 2)) {
        const uint64_t wider = MAX((uint64_t)pace->gap_us * 5 / 4, FIRST_US);
        pace->gap_us = (uint32_t)MIN(wider, PACE_MOST_US);
    }
    return bounces ? pause_after_bounce_ms(pace) : pause_after_strikes_ms(pace);
}

void pace_note_peer_messages(struct pace *pace, uint32_t messages) {
    for (uint32_t i = 0; i < messages && pace->gap_us > 0; i++) {
        count_message(pace);
    }
}

uint32_t pace_follow_peer(struct pace *pace, const struct pace_news *news) {
    uint32_t pause_ms = MIN(news->pause_ms, PACE_LONGEST_PAUSE_MS);
    for (uint32_t i = 0; i < MIN(news->refusals, UINT8_MAX); i++) {
        const uint32_t own_ms = pace_note_refusal(pace, news->reply[0] == '5');
        pause_ms = MAX(pause_ms, own_ms);
    }

    const uint32_t gap_us = MIN(news->gap_us, PACE_MOST_US);
    pace->gap_us = MAX(pace->gap_us, gap_us);
    return pause_ms + wait_for_probe_ms(pause_ms);
}
