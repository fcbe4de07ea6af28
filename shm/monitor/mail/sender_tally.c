/* SPDX-License-Identifier: MIT */
/*
 * Count the fates of each sender's recipients: see sender_tally.h.
 *
 * The hour is a ring of quarters, so a count lasts for 45 to 60 minutes. Both tables have a fixed
 * size, and a new entry displaces one that was not used for long (shm/util/cache.h). A sender with
 * evidence against it is used by each report, so it stays.
 */
#include "shm/monitor/mail/sender_tally.h"

#include <stdlib.h>
#include <string.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "conf/base/local_user.h"
#include "include/private/pauses.h"
#include "shm/monitor/mail/limits.h"
#include "shm/util/cache.h"

enum { QUARTERS = 4, QUARTER_S = HOUR_S / QUARTERS };
_Static_assert(SENDER_TALLY_LASTS_S == HOUR_S - QUARTER_S, "the oldest quarter goes as a whole");

struct tally {
    struct cached cached;
    char sender[SLOTSHARE_SENDER_MAX + 1]; /* normalized */
    bool is_paused;                        /* as far as is known */
    int64_t paused_at;                     /* when it was last found paused; 0: never */
    int64_t waiting;                       /* as it was set */
    int64_t quarter; /* the number of the latest one; its counts are at this modulo QUARTERS */
    uint32_t count[QUARTERS][FATES];
};

static struct tally tallies[16384];
static struct cached unknown_recipients[32768], held_recipients[32768]; /* by sender and address */
static bool needs_report;

/* ---- counting ---- */

static void drop_old_quarters(struct tally *tally, int64_t now_s) {
    const int64_t quarter = now_s / QUARTER_S;

    for (int64_t i = MAX(tally->quarter, quarter - QUARTERS) + 1; i <= quarter; i++) {
        memset(tally->count[i % QUARTERS], 0, sizeof *tally->count);
    }
    tally->quarter = quarter;
}

/* @return NULL: there is no sender */
static struct tally *find_or_add_tally(const char *sender, int64_t now_s) {
    char name[SLOTSHARE_SENDER_MAX + 1];
    if (sender == NULL || *sender == '\0') {
        return NULL;
    }

    sender_normalize(sender, name);
    const uint64_t key = limits_hash_name(name);
    struct tally *tally = CACHE_PLACE(tallies, key);
    if (tally->cached.key != key) {
        *tally = (struct tally){.cached.key = key};
        memcpy(tally->sender, name, sizeof name);
    }

    tally->cached.used_at = now_s;
    drop_old_quarters(tally, now_s);
    return tally;
}

static void add_to_tally(struct tally *tally, enum fate fate, unsigned recipients) {
    tally->count[tally->quarter % QUARTERS][fate] += recipients;
}

static bool is_judged(const struct tally *tally, const struct sender_mail *mail, int64_t now_s) {
    return tally->paused_at != 0 && now_s - mail->age_s <= tally->paused_at;
}

static bool is_excused(const struct tally *tally, const struct sender_mail *mail, int64_t now_s) {
    return mail->is_automatic || is_judged(tally, mail, now_s);
}

static uint64_t key_of_recipient(const struct tally *tally, const char *recipient) {
    return tally->cached.key + 2 * limits_hash_name(recipient);
}

/* Remember a recipient in its place of a cache. @return whether it was there within the hour */
static bool is_repeated(const struct tally *tally, struct cached *known, uint64_t key,
                        int64_t now_s) {
    if (known->key == key && now_s - known->used_at < HOUR_S && known->used_at > tally->paused_at) {
        return true;
    }
    *known = (struct cached){.key = key, .used_at = now_s};
    return false;
}

void sender_tally_note(const struct sender_mail *mail, enum fate fate, unsigned recipients,
                       int64_t now_s) {
    struct tally *tally = find_or_add_tally(mail->sender, now_s);
    if (tally == NULL) {
        return;
    }

    if (fate == FATE_ACCEPTED) {
        add_to_tally(tally, is_judged(tally, mail, now_s) ? FATE_JUDGED : fate, recipients);
    } else if (!is_excused(tally, mail, now_s)) {
        add_to_tally(tally, fate, recipients);
    }
}

void sender_tally_note_bounce(const struct sender_mail *mail, const char *recipient, enum fate fate,
                              int64_t now_s) {
    struct tally *tally = find_or_add_tally(mail->sender, now_s);
    if (tally == NULL) {
        return;
    }

    const uint64_t key = key_of_recipient(tally, recipient);
    if (fate != FATE_REJECTED &&
        (is_excused(tally, mail, now_s) ||
         is_repeated(tally, CACHE_PLACE(unknown_recipients, key), key, now_s))) {
        fate = FATE_EXCUSED;
    }
    add_to_tally(tally, fate, /* recipients = */ 1);
    needs_report = true;
}

enum fate sender_tally_fate_of_reply(const char *reply) {
    return mail_reply_knows_no_mailbox(reply) ? FATE_NO_MAILBOX : FATE_REJECTED;
}

void sender_tally_note_held_bounce(const struct sender_mail *mail, const char *first,
                                   unsigned recipients, int64_t now_s) {
    struct tally *tally = find_or_add_tally(mail->sender, now_s);
    if (tally == NULL || is_excused(tally, mail, now_s)) {
        return;
    }

    const uint64_t key = key_of_recipient(tally, first);
    if (!is_repeated(tally, CACHE_PLACE(held_recipients, key), key, now_s)) {
        add_to_tally(tally, FATE_HELD_NO_DOMAIN, recipients);
    }
}

void sender_tally_set_waiting(const char *sender, int64_t recipients, int64_t now_s) {
    struct tally *tally = find_or_add_tally(sender, now_s);

    if (tally != NULL) {
        tally->waiting = recipients;
    }
}

/* ---- pauses ---- */

static void excuse_all_evidence(struct tally *tally, int64_t now_s) {
    for (size_t i = 0; i < QUARTERS; i++) {
        uint32_t *count = tally->count[i];
        const uint32_t accepted = count[FATE_JUDGED] + count[FATE_ACCEPTED];
        const uint32_t bounced = count[FATE_EXCUSED] + count[FATE_NO_MAILBOX] +
                                 count[FATE_NO_DOMAIN] + count[FATE_REJECTED];

        memset(count, 0, sizeof *tally->count);
        count[FATE_JUDGED] = accepted;
        count[FATE_EXCUSED] = bounced;
    }
    tally->paused_at = now_s;
}

void sender_tally_note_paused(const char *sender, int64_t now_s) {
    struct tally *tally = find_or_add_tally(sender, now_s);

    if (tally != NULL) {
        tally->is_paused = true;
        excuse_all_evidence(tally, now_s);
    }
}

/* ---- the report ---- */

static struct sender_figures add_up_quarters(const struct tally *tally) {
    struct sender_figures figures = {.name = ""};

    for (size_t i = 0; i < QUARTERS; i++) {
        for (size_t fate = 0; fate < FATES; fate++) {
            figures.count[fate] += tally->count[i][fate];
        }
    }

    /* Excused and judged mail may not have been noted as tried. */
    const int64_t *count = figures.count;
    const int64_t ended =
        count[FATE_ACCEPTED] + count[FATE_REJECTED] + sender_figures_unknown(&figures);
    figures.waiting = MAX(tally->waiting, count[FATE_TRIED] - ended);
    return figures;
}

/* A sender's unknown recipients on one host must meet its accepted ones on the others. So much mail
 * gives a place in the report, too. A paused sender keeps its place, so that its pause is followed.
 * Mail to local mailboxes is tried, and never settled, so a few waiting recipients weigh nothing.
 */
static int64_t weight_of_tally(const struct tally *tally) {
    enum { PER_UNKNOWN = 16 };
    const struct sender_figures figures = add_up_quarters(tally);
    const int64_t unknown =
        sender_figures_unknown(&figures) + (tally->is_paused ? UNKNOWN_RECIPIENTS_MIN : 0);

    return PER_UNKNOWN * unknown + sender_figures_settled(&figures) + figures.count[FATE_DEFERRED] +
           figures.waiting / UNKNOWN_RECIPIENTS_MIN;
}

struct weighed {
    struct tally *tally;
    int64_t weight;
};

static int compare_heaviest_first(const void *one, const void *other) {
    const struct weighed *a = one;
    const struct weighed *b = other;

    return (a->weight < b->weight) - (a->weight > b->weight);
}

static int64_t room_in_own_limits(slotshare *handle, const char *identity) {
    struct slotshare_connection anywhere = {
        .binding = identity, .domain = "any.invalid", .host = "any.invalid"};
    struct slotshare_explanation why;
    struct limits_view limits;
    int64_t room = WAITING_COUNTED_MAX;

    (void)limits_read(handle, &anywhere, /* recipients = */ 1, &why, &limits);
    for (const struct bound *bound = limits.bound; bound < limits.bound + limits.count; bound++) {
        if (bound_is_by_sender(bound) && bound_counts_messages(bound) && !bound_is_pace(bound)) {
            room = MIN(room, bound->limit - MAX(bound->cluster_in_use, bound->in_use));
        }
    }
    return MAX(room, 0);
}

static void report_sender(slotshare *handle, struct mail_report *report, struct tally *tally,
                          int64_t now_s) {
    struct sender_figures figures = add_up_quarters(tally);
    if (tally->is_paused || sender_figures_unknown(&figures) > 0) {
        tally->cached.used_at = now_s;
        tally->is_paused = slotshare_private_sender_pause_ms(handle, tally->sender) > 0;
    }
    if (tally->is_paused) {
        excuse_all_evidence(tally, now_s);
        figures = add_up_quarters(tally);
    }

    /* The other hosts can have the rest of the evidence. */
    needs_report |= sender_figures_unknown(&figures) >= UNKNOWN_RECIPIENTS_MIN / 4;

    char identity[SLOTSHARE_BINDING_MAX + 1];
    (void)slotshare_with_sender(identity, /* binding = */ NULL, tally->sender);
    if (figures.waiting > 0) {
        figures.room = room_in_own_limits(handle, identity);
    }
    memcpy(figures.name, sender_forms(identity_split(identity).sender).counted,
           sizeof figures.name);
    report->sender[report->senders++] = figures;
}

bool sender_tally_needs_report(void) {
    return needs_report;
}

void sender_tally_report(slotshare *handle, struct mail_report *report, int64_t now_s) {
    static struct weighed ranking[ARRAY_SIZE(tallies)];
    size_t count = 0;

    for (struct tally *tally = tallies; tally < tallies + ARRAY_SIZE(tallies); tally++) {
        if (tally->cached.key == 0 || now_s - tally->cached.used_at > HOUR_S) {
            continue;
        }

        drop_old_quarters(tally, now_s);
        ranking[count] = (struct weighed){.tally = tally, .weight = weight_of_tally(tally)};
        count += ranking[count].weight > 0 ? 1 : 0;
    }
    qsort(ranking, count, sizeof *ranking, compare_heaviest_first);

    needs_report = false;
    report->tallies_senders = true;
    report->omits_senders = count > MAIL_REPORT_SENDERS;
    for (size_t i = 0; i < count && i < MAIL_REPORT_SENDERS; i++) {
        report_sender(handle, report, ranking[i].tally, now_s);
    }
}
