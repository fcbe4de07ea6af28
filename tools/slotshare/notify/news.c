/* SPDX-License-Identifier: MIT */
/*
 * Find out what the postmaster has not been told. `told` has an entry for each problem, low quota
 * and automatic pause that some host has mailed:
 *
 *     {"down mta2 ": {"kind": "down", "about": "", "level": 1, "what": "mta2 is down",
 *                     "is_mine": true}}
 *
 *     the entry      the round has the problem        it lacks it
 *     is missing     begins, if it is confirmed
 *     exists         begins again, if it is worse     ends, if the round before lacked it, too
 *
 * `is_mine` says that this host has mailed it, and so mails its end. The speaker of that moment may
 * have been down, and know nothing of it. The end of a paused sender's alarm would read like an
 * all-clear, and is not mailed.
 */
#include <string.h>

#include "base/time_units.h"
#include "conf/base/local_user.h"
#include "shm/monitor/senders/title.h"
#include "shm/util/json_fields.h"
#include "tools/slotshare/notify/round.h"

enum {
    /* The list is cut, so beyond this many of a kind, entries come and go for no reason. */
    CROWD = 10,
    QUOTA_REST_S = 6 * HOUR_S, /* a quota that hovers about its threshold is news only once */
};

/* ---- what is worth a mail ---- */

/* Notices are ordinary mail of this process's user, so they can pile up under its limit. */
static bool is_about_notices(const struct problem *problem) {
    return local_user_is_self(sender_of_counter(problem->about).text);
}

static bool is_worth_a_mail(const struct round *round, const struct problem *problem) {
    if (strcmp(problem->kind, PROBLEM_NOTIFY) == 0) {
        return strcmp(problem->node, round->problems->node) != 0; /* another host can tell */
    }
    if (strcmp(problem->kind, PROBLEM_QUOTA_LOW) == 0) {
        return true;
    }
    return problem->level > PROBLEM_NOTE && !is_about_notices(problem);
}

/* ---- comparing ---- */

static size_t count_of_kind(const json_t *told, const char *kind) {
    size_t count = 0;
    const char *key;
    const json_t *entry;

    json_object_foreach((json_t *)told, key, entry) {
        count += field_equals(entry, "kind", kind) ? 1 : 0;
    }
    return count;
}

/* Put a problem of this round into out->told, and into out->begun if it is news. */
static void note_present(const struct round *round, const json_t *told,
                         const struct problem *problem, struct news *out) {
    const bool is_pause = strcmp(problem->kind, PROBLEM_PAUSE) == 0;
    char key[sizeof problem->kind + sizeof problem->node + sizeof problem->about];
    (void)snprintf(key, sizeof key, "%s %s %s", problem->kind, problem->node, problem->about);

    const json_t *known = json_object_get(told, key);
    if (known == NULL && !is_pause && !round_confirms(round, problem)) {
        return;
    }

    const bool is_new = known == NULL && (is_pause || count_of_kind(told, problem->kind) < CROWD);
    const bool is_worse = known != NULL && problem->level > field_number(known, "level");
    const bool tells = round->is_speaker && (is_new || is_worse);
    if (tells) {
        problem_insert(&out->begun, problem);
        out->has_pause |= is_pause;
    }

    /* clang-format off */
    (void)json_object_set_new(out->told, key, json_pack("{s:s, s:s, s:i, s:s, s:b}",
        "kind", problem->kind,
        "about", problem->about,
        "level", is_worse || known == NULL ? (int)problem->level : (int)field_number(known, "level"),
        "what", problem->what,
        "is_mine", tells || field_is_true(known, "is_mine")));
    /* clang-format on */
}

static void note_automatic_pauses(const struct round *round, const json_t *told, struct news *out) {
    struct problem_list notes;
    size_t i;
    const json_t *pause;

    problem_list_init(&notes, "");
    notes.name = round->problems->name;
    notes.directory = round->problems->directory;
    json_array_foreach(round->snapshot->pauses, i, pause) {
        if (field_equals(pause, "user", AUTO_PAUSE_USER)) {
            problem_list_clear(&notes);
            problem_add_pause_note(&notes, pause);
            note_present(round, told, &notes.row[0], out);
        }
    }
}

/* Keep an entry that this round lacks in out->told, or let it end. */
static void note_absent(const struct round *round, const char *key, json_t *entry,
                        struct news *out) {
    const char *kind = field_text(entry, "kind");
    const int64_t missed_at = field_number(entry, "missed_at");
    const int64_t patience_s = strcmp(kind, PROBLEM_QUOTA_LOW) == 0 ? QUOTA_REST_S : 0;

    if (!round->sees_all) {
        (void)json_object_set(out->told, key, entry);
    } else if (missed_at == 0 || round->now - missed_at < patience_s) {
        json_t *kept = json_copy(entry);
        (void)json_object_set_new(kept, "missed_at",
                                  json_integer(missed_at != 0 ? missed_at : round->now));
        (void)json_object_set_new(out->told, key, kept);
    } else if (field_is_true(entry, "is_mine") && field_number(entry, "level") > PROBLEM_NOTE &&
               !auto_pause_has_ended_alarm(round, kind, field_text(entry, "about"))) {
        (void)json_array_append(out->ended, entry);
    }
}

/* The end of one problem in a crowd is no news. */
static json_t *texts_of_ends(const struct round *round, const json_t *ended) {
    json_t *texts = json_array();
    size_t i;
    const json_t *entry;

    json_array_foreach(ended, i, entry) {
        size_t left = 0;
        for (size_t k = 0; k < round->problems->count; k++) {
            left += field_equals(entry, "kind", round->problems->row[k].kind) ? 1 : 0;
        }
        if (left < CROWD) {
            (void)json_array_append(texts, json_object_get(entry, "what"));
        }
    }
    return texts;
}

void news_find(const struct round *round, const json_t *told, struct news *out) {
    const struct problem_list *problems = round->problems;
    const char *key;
    json_t *entry;

    problem_list_init(&out->begun, "");
    out->ended = json_array();
    out->told = json_object();
    out->has_pause = false;

    note_automatic_pauses(round, told, out);
    for (const struct problem *row = problems->row; row < problems->row + problems->count; row++) {
        if (is_worth_a_mail(round, row)) {
            note_present(round, told, row, out);
        }
    }

    json_object_foreach((json_t *)told, key, entry) {
        if (json_object_get(out->told, key) == NULL) {
            note_absent(round, key, entry, out);
        }
    }

    json_t *entries = out->ended;
    out->ended = texts_of_ends(round, entries);
    json_decref(entries);
}
