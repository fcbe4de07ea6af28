/* SPDX-License-Identifier: MIT */
/* Collect the entries of each pause into one element of a list, and word it: see pauses.h. */
#include "shm/monitor/pauses.h"

#include <inttypes.h>
#include <time.h>

#include "base/time_units.h"
#include "conf/base/hash.h"
#include "include/private/pauses.h"
#include "shm/monitor/suggested_command.h"
#include "shm/util/json_fields.h"
#include "shm/util/text.h"

const json_t *pauses_find(const json_t *pauses, const struct pause_name *name) {
    const struct pause_words words = pause_words(name);
    size_t i;
    const json_t *pause;

    json_array_foreach(pauses, i, pause) {
        if (field_equals(pause, "pause", words.text)) {
            return pause;
        }
    }
    return NULL;
}

static void add_pause(const struct slotshare_pause_entry *entry, json_t *pauses) {
    const struct pause_name name = pause_name_of_counter(entry->counter);

    /* clang-format off */
    (void)json_array_append_new(pauses, json_pack("{s:o, s:o, s:I, s:o, s:o}",
        "pause", text_to_json_string(pause_words(&name).text),
        "counter", text_to_json_string(entry->counter),
        "until", (json_int_t)entry->until,
        "user", text_to_json_string(entry->user),
        "reason", text_to_json_string(entry->reason)));
    /* clang-format on */
}

static void add_entry(const struct slotshare_pause_entry *entry, void *pauses) {
    const struct pause_name name = pause_name_of_counter(entry->counter);

    if (pauses_find(pauses, &name) == NULL) {
        add_pause(entry, pauses);
    }
    if (*entry->heir != '\0') {
        (void)json_object_set_new((json_t *)pauses_find(pauses, &name), "heir",
                                  text_to_json_string(entry->heir));
    }
}

json_t *pauses_read(slotshare *handle) {
    json_t *pauses = json_array();
    (void)slotshare_private_stat_pauses(handle, add_entry, pauses);
    return pauses;
}

struct pause_name pause_name_make(enum pause_kind kind, const char *value) {
    enum { KEPT = PAUSE_VALUE_MAX - (sizeof "~01234567" - 1) };
    struct pause_name name = {.kind = kind};

    if (strlen(value) <= PAUSE_VALUE_MAX) {
        memcpy(name.value, value, strlen(value) + 1);
    } else {
        (void)snprintf(name.value, sizeof name.value, "%.*s~%08" PRIx32, KEPT, value,
                       (uint32_t)hash_name(value, strlen(value)));
    }
    return name;
}

bool pause_may_be_bypassed(const struct pause_name *pause, const json_t *mail) {
    size_t i;
    const json_t *row;

    json_array_foreach(json_object_get(mail, "limits"), i, row) {
        const struct pause_name of_row = pause_name_of_counter(field_text(row, "name"));
        if (pause_names_equal(pause, &of_row) && field_number(row, "queued") > 0) {
            return false;
        }
    }
    return pause->kind == PAUSE_TO;
}

bool pauses_have_room(const json_t *pauses, const struct pause_name *name) {
    const bool is_of_one_sender = name->kind == PAUSE_FROM && strstr(name->value, "*@") == NULL;
    const size_t max = is_of_one_sender ? PAUSES_MAX : 2 * PAUSES_MAX;

    return name->kind == PAUSE_ALL || json_array_size(pauses) < max;
}

bool pause_has_end(int64_t until) {
    enum { SHOWN_DAYS = 365 };
    return until < time(NULL) + (int64_t)SHOWN_DAYS * DAY_S;
}

void pause_write_circumstances(FILE *out, const json_t *pause) {
    const int64_t until = field_number(pause, "until");
    const char *user = field_text(pause, "user");
    const char *reason = field_text(pause, "reason");

    if (pause_has_end(until)) {
        fprintf(out, "until %s, ", text_day_and_time(until).text);
    }
    fprintf(out, "by %s", *user != '\0' ? user : "an operator");
    if (*reason != '\0') {
        fprintf(out, ": %s", reason);
    }

    const char *heir = field_text(pause, "heir");
    const char *slash = strchr(heir, '/');
    if (slash != NULL) {
        fprintf(out,
                "; the user %s waits, too, because it has got a paused user's number. Find the old "
                "mail with your mail server's 'list --long --sender %.*s', delete it by its IDs, "
                "and resume",
                slash + 1, (int)(slash - heir), heir);
    }
}

void pause_write_command(FILE *out, const char *verb, const struct pause_name *name) {
    fprintf(out, "slotshare %s", verb);
    if (name->kind == PAUSE_ALL) {
        fprintf(out, " --%s", pause_option(name));
    } else {
        suggested_command_write_option(out, pause_option(name), name->value);
    }
}
