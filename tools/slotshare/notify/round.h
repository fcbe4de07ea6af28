/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * `slotshare notify` works in *rounds*. Each reads the list of problems as monitoring does, pauses
 * senders (auto_pause.c), finds out what the postmaster has not been told (news.c), and mails that
 * (letter.c). No mail passes through it, and it needs no bridge.
 *
 * Each host of a cluster has the same list, and makes the same rounds. Only one, the *speaker*,
 * acts. The others remember what it does, so that they can take its place without repeating it.
 */
#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

#include "conf/conf.h"
#include "shm/monitor/health/list.h"
#include "tools/slotshare/host/bridge_client.h"

/** The author of a pause that an alarm has set. */
#define AUTO_PAUSE_USER "pause_when"

struct round {
    const struct bridge_client *client;
    const struct conf *conf;
    struct snapshot *snapshot; /**< its `handle` is NULL if there is no segment */
    const struct problem_list *problems;
    const struct problem_list *earlier; /**< those of the round before */
    bool is_speaker;
    bool sees_all; /**< false: a problem can be missing only because a bridge is not heard */
    int64_t now;   /**< in seconds since 1970 */
};

/** Has the problem lasted for two rounds? A restart of a service takes less. */
static inline bool round_confirms(const struct round *round, const struct problem *problem) {
    return problem_list_find(round->earlier, problem->kind, problem->node, problem->about) != NULL;
}

/* ---- auto_pause.c ---- */

/** Pause the senders whose alarm a limit names in pause_when.
 * @param floods  an object that lasts from round to round
 * @return whether any was paused */
bool auto_pause_run(const struct round *round, json_t *floods);

/** Is this problem an alarm about a login or a local user that is paused now? */
bool auto_pause_has_ended_alarm(const struct round *round, const char *kind, const char *about);

/* ---- news.c ---- */

struct news {
    struct problem_list begun; /**< problems, quotas that run low, and pauses */
    json_t *ended;             /**< an array of texts */
    json_t *told;              /**< what will have been told, once this is mailed */
    bool has_pause;
};

/** Compare the round with what has been told. Only the speaker gets any `begun`, and only the host
 * that has told of a problem gets its end. Free the two JSON values with json_decref(). */
void news_find(const struct round *round, const json_t *told, struct news *out);

/* ---- letter.c ---- */

enum { LETTER_ERROR_BYTES = sizeof((struct notifier_report *)NULL)->error };

/** @return false: this host has no sendmail, and `error` says so */
bool letter_find_mailer(char error[LETTER_ERROR_BYTES]);

/** Hand a notice to sendmail. @return false: `error` says why that has failed */
bool letter_send_news(const struct round *round, const struct news *news,
                      char error[LETTER_ERROR_BYTES]);
bool letter_send_test(const struct round *round, char error[LETTER_ERROR_BYTES]);
