/* SPDX-License-Identifier: MIT */
/* slotshare explain: name a pause as the operator has written it, and not by its limits. */
#include "tools/slotshare/explain/pauses.h"

#include <inttypes.h>
#include <strings.h>

#include "conf/base/sender.h"
#include "shm/monitor/pauses.h"
#include "tools/slotshare/explain/advice.h"
#include "tools/slotshare/pause/relays.h"

static bool holds_mail_in_question(const struct findings *facts, const struct pause_name *name) {
    for (uint32_t i = 0; i < facts->why.count; i++) {
        const struct pause_name of_limit = pause_name_of_counter(facts->why.counter[i].counter);
        if (pause_names_equal(&of_limit, name)) {
            return true;
        }
    }

    /* A pause of a whole [limit] has its name, and holds all of its mail. */
    const char *section =
        explain_details_of_limit(facts, explain_decisive_limit(facts))->section.limit;
    if (name->kind == PAUSE_TO && explain_asks_about_counter(facts) && !facts->is_behind_relay) {
        return strcasecmp(name->value, section) == 0;
    }
    return name->kind == PAUSE_ALL;
}

bool explain_write_verdict_paused(FILE *line, const struct findings *facts) {
    bool is_paused = false;
    size_t i;
    const json_t *pause;

    json_array_foreach(facts->snapshot.pauses, i, pause) {
        const struct pause_name name = pause_name_of_counter(field_text(pause, "counter"));
        if (!holds_mail_in_question(facts, &name)) {
            continue;
        }

        fprintf(line, "%s%s, ", is_paused ? "\nalso PAUSED: " : "mail is PAUSED" CAUSE,
                field_text(pause, "pause"));
        pause_write_circumstances(line, pause);
        fputs("\nend the pause:\t", line);
        struct limit_subject subject = explain_subject_of(facts, explain_decisive_limit(facts));
        subject.counter = field_text(pause, "counter");
        (void)limit_command_write_end(line, &subject, SLOTSHARE_REFUSAL_PAUSED);
        is_paused = true;
    }

    if (is_paused && facts->queue != NULL) {
        fprintf(line, "\n%" PRId64 " queued", field_number(facts->queue, "queued"));
    }
    return is_paused;
}

void explain_write_other_pauses(FILE *line, const struct findings *facts) {
    enum { NAMED_MAX = 3 };
    const bool has_sender = *identity_split(facts->connection.binding).sender != '\0';
    const bool has_receiver = *facts->connection.domain != '\0' && *facts->connection.host != '\0';
    unsigned count = 0;
    size_t i;
    const json_t *pause;

    if (!has_receiver) {
        relays_set_gaps_of_pauses(facts->client, facts->snapshot.pauses);
    }
    json_array_foreach(facts->snapshot.pauses, i, pause) {
        const struct pause_name name = pause_name_of_counter(field_text(pause, "counter"));
        const bool is_ruled_out = name.kind == PAUSE_FROM ? has_sender : has_receiver;
        if (is_ruled_out || stops_find_gap(pause, GAP_RELAY) != NULL ||
            holds_mail_in_question(facts, &name)) {
            continue;
        }

        if (count < NAMED_MAX) {
            fprintf(line, "%s%s", count == 0 ? "\nsome mail is PAUSED: " : ", ",
                    field_text(pause, "pause"));
        }
        count++;
    }
    if (count > NAMED_MAX) {
        fprintf(line, ", and %u more", count - NAMED_MAX);
    }
}
