/* SPDX-License-Identifier: MIT */
/* Judge the recipients of a sender: see sender_figures.h. */
#include "shm/monitor/mail/sender_figures.h"

#include <math.h>

#include "base/macros.h"

void sender_figures_add(struct sender_figures *sum, const struct sender_figures *more) {
    for (size_t i = 0; i < FATES; i++) {
        sum->count[i] += more->count[i];
    }
    sum->under_way += more->under_way;
    sum->is_sending |= more->is_sending;
}

int64_t sender_figures_unknown(const struct sender_figures *figures) {
    return figures->count[FATE_NO_MAILBOX] + figures->count[FATE_NO_DOMAIN];
}

int64_t sender_figures_bounced(const struct sender_figures *figures) {
    return sender_figures_unknown(figures) + figures->count[FATE_REJECTED] +
           figures->count[FATE_EXCUSED];
}

static double share_of(int64_t part, int64_t whole) {
    return whole > 0 ? (double)part / (double)whole : 0;
}

bool sender_figures_mostly_unknown(const struct sender_figures *figures) {
    const int64_t *count = figures->count;

    /* Greylisting can reject the unknown mailboxes at once, and defer the others. One
     * receiver can reject while another hangs. A deferred recipient comes again, so the sum of
     * both would count it twice. */
    const int64_t settled = count[FATE_ACCEPTED] + count[FATE_NO_MAILBOX] + count[FATE_REJECTED];
    const int64_t answered = MAX(settled, count[FATE_DEFERRED] + figures->under_way);
    const double mailboxes = share_of(count[FATE_NO_MAILBOX], answered);

    const int64_t without_domain = count[FATE_NO_DOMAIN] + count[FATE_HELD_NO_DOMAIN];
    double domains = share_of(without_domain, without_domain + answered + count[FATE_HELD]);
    if (figures->is_sending || count[FATE_DEFERRED] > 0) {
        domains = fmin(domains, mailboxes);
    }

    return sender_figures_unknown(figures) >= UNKNOWN_RECIPIENTS_MIN &&
           domains + (1 - domains) * mailboxes > 0.5;
}
