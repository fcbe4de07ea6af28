/* SPDX-License-Identifier: MIT */
#include "shm/monitor/mail/outcomes.h"

#include <fnmatch.h>
#include <string.h>

#include "base/macros.h"
#include "shm/util/json_fields.h"

int64_t mail_outcomes_attempts(const int64_t counts[MAIL_OUTCOMES]) {
    int64_t sum = 0;
    for (size_t i = 0; i < MAIL_OUTCOMES; i++) {
        sum += counts[i];
    }
    return sum;
}

bool mail_reply_refuses_mailbox(const char *reply) {
    return fnmatch("????[45].2.*", reply, 0) == 0 || fnmatch("????[45].1.1 *", reply, 0) == 0;
}

void mail_outcomes_set_reply(struct mail_outcomes *outcomes, const char *reply, int64_t at) {
    size_t length = strnlen(reply, sizeof outcomes->reply - 1);
    while (length > 0 && strchr(" \t\r\n", reply[length - 1]) != NULL) {
        length--;
    }

    for (size_t i = 0; i < length; i++) {
        if (reply[i] >= ' ' && reply[i] <= '~') {
            outcomes->reply[i] = reply[i];
        } else {
            outcomes->reply[i] = strchr("\t\r\n", reply[i]) != NULL ? ' ' : '?';
        }
    }
    outcomes->reply[length] = '\0';
    outcomes->reply_at = at;
}

/* A run of failures counts only if none of the other mail was accepted after it began. */
static void add_failures(struct mail_outcomes *sum, const struct mail_outcomes *more) {
    if (sum->failing_since < more->accepted_at) {
        sum->failures = 0;
        sum->failing_since = 0;
    }
    if (more->failures == 0 || more->failing_since < sum->accepted_at) {
        return;
    }

    if (sum->failures == 0 || more->failing_since < sum->failing_since) {
        sum->failing_since = more->failing_since;
    }
    sum->failures += more->failures;
}

void mail_outcomes_add(struct mail_outcomes *sum, const struct mail_outcomes *more) {
    for (size_t i = 0; i < MAIL_OUTCOMES; i++) {
        sum->minute[i] += more->minute[i];
        sum->recent[i] += more->recent[i];
        sum->total[i] += more->total[i];
    }

    add_failures(sum, more);
    sum->accepted_at = MAX(sum->accepted_at, more->accepted_at);
    if (more->reply_at > sum->reply_at) {
        mail_outcomes_set_reply(sum, more->reply, more->reply_at);
    }
}

/* The bound leaves room for sums over a cluster, and for percentages of them. */
static int64_t valid_number(const json_t *value) {
    const int64_t number = json_integer_value(value);
    return number > 0 && number < INT64_C(1) << 36 ? number : 0;
}

struct mail_outcomes mail_outcomes_read(const json_t *parent) {
    const json_t *object = json_object_get(parent, "outcomes");
    struct mail_outcomes out = {.accepted_at = valid_number(json_object_get(object, "accepted_at")),
                                .failures = valid_number(json_object_get(object, "failures")),
                                .failing_since =
                                    valid_number(json_object_get(object, "failing_since"))};

    for (size_t i = 0; i < MAIL_OUTCOMES; i++) {
        out.minute[i] = valid_number(json_array_get(json_object_get(object, "minute"), i));
        out.recent[i] = valid_number(json_array_get(json_object_get(object, "recent"), i));
        out.total[i] = valid_number(json_array_get(json_object_get(object, "total"), i));
    }
    mail_outcomes_set_reply(&out, field_text(object, "reply"),
                            valid_number(json_object_get(object, "reply_at")));
    return out;
}

static json_t *counts_json(const int64_t counts[MAIL_OUTCOMES]) {
    json_t *array = json_array();
    for (size_t i = 0; i < MAIL_OUTCOMES; i++) {
        (void)json_array_append_new(array, json_integer(counts[i]));
    }
    return array;
}

static json_t *number_unless_zero(int64_t number) {
    return number != 0 ? json_integer(number) : NULL;
}

void mail_outcomes_write(json_t *parent, const struct mail_outcomes *outcomes) {
    if (mail_outcomes_attempts(outcomes->total) == 0) {
        return;
    }
    (void)json_object_set_new(parent, "outcomes",
                              json_pack("{s:o, s:o, s:o, s:o*, s:o*, s:o*, s:o*, s:s*}", "minute",
                                        counts_json(outcomes->minute), "recent",
                                        counts_json(outcomes->recent), "total",
                                        counts_json(outcomes->total), "accepted_at",
                                        number_unless_zero(outcomes->accepted_at), "failures",
                                        number_unless_zero(outcomes->failures), "failing_since",
                                        number_unless_zero(outcomes->failing_since), "reply_at",
                                        number_unless_zero(outcomes->reply_at), "reply",
                                        outcomes->reply_at != 0 ? outcomes->reply : NULL));
}
