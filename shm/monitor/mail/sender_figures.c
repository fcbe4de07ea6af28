/* SPDX-License-Identifier: MIT */
/* Judge the recipients of a sender: see sender_figures.h. */
#include "shm/monitor/mail/sender_figures.h"

#include "base/macros.h"

void sender_figures_add(struct sender_figures *sum, const struct sender_figures *more) {
    for (size_t i = 0; i < FATES; i++) {
        sum->count[i] += more->count[i];
    }
    sum->waiting += more->waiting;
    sum->room = MAX(sum->room, more->room);
}

int64_t sender_figures_unknown(const struct sender_figures *figures) {
    return figures->count[FATE_NO_MAILBOX] + figures->count[FATE_NO_DOMAIN];
}

int64_t sender_figures_accepted(const struct sender_figures *figures) {
    return figures->count[FATE_ACCEPTED] + figures->count[FATE_JUDGED];
}

int64_t sender_figures_bounced(const struct sender_figures *figures) {
    return sender_figures_unknown(figures) + figures->count[FATE_REJECTED] +
           figures->count[FATE_EXCUSED];
}

int64_t sender_figures_settled(const struct sender_figures *figures) {
    return sender_figures_accepted(figures) + sender_figures_bounced(figures);
}

static double share_of(int64_t part, int64_t whole) {
    return whole > 0 ? (double)part / (double)whole : 0;
}

bool sender_figures_mostly_unknown(const struct sender_figures *figures) {
    const int64_t *count = figures->count;
    const int64_t answered = count[FATE_ACCEPTED] + count[FATE_NO_MAILBOX] + count[FATE_REJECTED];
    const int64_t waiting = MAX(figures->waiting - count[FATE_HELD_NO_DOMAIN], 0);

    /* Greylisting can reject the unknown mailboxes at once, and defer all others. A deferred
     * recipient also waits, or has come again, so a sum would count it twice. */
    const int64_t sample = MAX(answered + MIN(waiting, figures->room), count[FATE_DEFERRED]);
    const double mailboxes = share_of(count[FATE_NO_MAILBOX], sample);

    const int64_t without_domain = count[FATE_NO_DOMAIN] + count[FATE_HELD_NO_DOMAIN];
    const double domains = share_of(without_domain, without_domain + answered + waiting);

    return sender_figures_unknown(figures) >= UNKNOWN_RECIPIENTS_MIN &&
           domains + (1 - domains) * mailboxes > 0.5;
}
