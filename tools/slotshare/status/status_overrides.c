/* SPDX-License-Identifier: MIT */
/*
 * Choose the overrides that `slotshare status` prints. A hosting company has thousands, most of
 * them raises of single senders, and the one that an operator looks for is that which holds mail.
 * So each of those is printed, and the others only fill the list up, the raises last.
 *
 * Mail waits for a counter if the problems say so, or if its row in the table of mail has a queue.
 * Both are bounded, and so is the number of lines.
 */
#include "tools/slotshare/status/status_overrides.h"

#include <string.h>

#include "conf/base/name.h"
#include "shm/monitor/suggested_command.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/changes/override_list.h"

enum { OVERRIDES_SHOWN = 5 };

enum urgency { HOLDS_MAIL, ORDINARY, RAISE, URGENCIES };

/* Add the fields "of" that an override of this counter can have to the keys of `targets`. */
static void add_targets_of_counter(slotshare *handle, const char *counter, json_t *targets) {
    struct slotshare_explanation why;

    if (slotshare_explain_counter(handle, counter, &why) != SLOTSHARE_OK) {
        return;
    }
    (void)json_object_set_new(targets, override_key_of_limit(&why.counter[0]).text, json_true());
    (void)json_object_set_new(targets, counter, json_true());
}

/* Return a new object, whose keys are the fields "of" of the overrides that would hold mail. */
static json_t *find_targets_with_waiting_mail(const struct snapshot *snapshot,
                                              const struct problem_list *problems) {
    json_t *targets = json_object();

    for (size_t i = 0; i < problems->count; i++) {
        if (strcmp(problems->row[i].kind, PROBLEM_WAITS) == 0) {
            add_targets_of_counter(snapshot->handle, problems->row[i].about, targets);
        }
    }

    /* A row stands for all limits of its section, so its name lacks their suffixes. */
    size_t i;
    const json_t *row;
    json_array_foreach(json_object_get(snapshot->mail, "limits"), i, row) {
        for (size_t option = 0; option < CONF_OPTIONS && field_number(row, "queued") > 0;
             option++) {
            char counter[2 * SLOTSHARE_COUNTER_MAX];
            (void)snprintf(counter, sizeof counter, "%s%s", field_text(row, "name"),
                           name_option[option].suffix);
            add_targets_of_counter(snapshot->handle, counter, targets);
        }
    }
    return targets;
}

static enum urgency urgency_of(const json_t *override, const json_t *targets) {
    if (json_object_get(targets, field_text(override, "of")) != NULL ||
        json_object_get(targets, field_text(override, "counter")) != NULL) {
        return HOLDS_MAIL;
    }
    return field_is_true(override, "raise") ? RAISE : ORDINARY;
}

/* Return a new array of the overrides to print, the most urgent first. */
static json_t *choose_overrides(const json_t *all, const json_t *targets, bool lists_all) {
    json_t *chosen = json_array();

    for (enum urgency urgency = HOLDS_MAIL; urgency < URGENCIES; urgency++) {
        size_t i;
        json_t *override;
        json_array_foreach(all, i, override) {
            const bool has_room =
                lists_all || urgency == HOLDS_MAIL || json_array_size(chosen) < OVERRIDES_SHOWN;
            if (has_room && urgency_of(override, targets) == urgency) {
                (void)json_array_append(chosen, override);
            }
        }
    }
    return chosen;
}

void status_print_overrides(const json_t *status, const struct snapshot *snapshot,
                            const struct problem_list *problems, bool lists_all) {
    json_t *changes = NULL;
    if (snapshot->handle == NULL ||
        changes_list(snapshot->handle, status, &changes) != SLOTSHARE_OK) {
        return;
    }

    const json_t *all = json_object_get(changes, "overrides");
    json_t *targets = find_targets_with_waiting_mail(snapshot, problems);
    json_t *chosen = choose_overrides(all, targets, lists_all);
    const size_t left_out = json_array_size(all) - json_array_size(chosen);

    (void)json_object_set_new(changes, "overrides", chosen);
    (void)json_object_del(changes, "paces"); /* the problems have them */
    (void)print_changes("override     ", changes);
    if (left_out > 0) {
        printf("override     and %zu more: slotshare override list", left_out);
        suggested_command_write_segment(stdout, snapshot->name, snapshot->directory);
        putchar('\n');
    }

    json_decref(targets);
    json_decref(changes);
}
