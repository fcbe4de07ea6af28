/* SPDX-License-Identifier: MIT */
/* slotshare explain: name a pause as the operator has written it, and not by its limits. */
#include "tools/slotshare/explain/pauses.h"

#include <inttypes.h>
#include <strings.h>

#include "conf/base/address_name.h"
#include "conf/base/sender.h"
#include "conf/check/typed_name.h"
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

    if (explain_asks_about_counter(facts) && !facts->is_behind_relay) {
        return pause_covers_counter(name, explain_decisive_limit(facts)->counter);
    }
    return name->kind == PAUSE_ALL;
}

static void find_gaps_once(const struct findings *facts) {
    if (json_object_get(json_array_get(facts->snapshot.pauses, 0), "gaps") == NULL) {
        relays_set_gaps_of_pauses(facts->client, facts->snapshot.pauses);
    }
}

/* Return the gap of a relay that carries the mail in question past a pause, or may; NULL: none.
 * The route of a domain is part of the question already, but an MX host or a limit has none. */
static const json_t *find_gap_of_relay(const struct findings *facts, const json_t *pause) {
    const struct target *target = &facts->target;
    const bool has_route = target->relay.server != NULL && !explain_asks_about_counter(facts);
    find_gaps_once(facts);

    const json_t *gap = stops_find_gap(pause, GAP_RELAY);
    if (gap == NULL) {
        return stops_find_gap(pause, GAP_NO_ANSWER);
    }
    if (has_route && !(target->is_relayed && target->relay.passes_domain)) {
        return NULL;
    }
    return has_route && relays_name_is_domain(target->text) ? NULL : gap;
}

/* A pause that holds the mail in question can miss that of other recipients, senders or hosts. */
static void write_gap(FILE *line, const json_t *pause, const char *cause, const char *verdict) {
    const json_t *gap = stops_find_gap(pause, cause);
    if (gap != NULL) {
        fprintf(line, "\n%s. %s:\t%s", verdict, field_text(gap, "text"),
                field_text(gap, "command"));
    }
}

static void write_servers_that_are_off(FILE *line, const struct snapshot *snapshot) {
    json_t *names = stops_list_servers_that_are_off(snapshot);
    for (size_t i = 0; i < json_array_size(names); i++) {
        fprintf(line, "\nbut %s on this host is NOT under the limits, so its mail leaves",
                json_string_value(json_array_get(names, i)));
    }
    json_decref(names);
}

bool explain_write_verdict_paused(FILE *line, const struct findings *facts) {
    const json_t *gap = NULL;
    bool is_paused = false;
    size_t i;
    const json_t *pause;

    json_array_foreach(facts->snapshot.pauses, i, pause) {
        const struct pause_name name = pause_name_of_counter(field_text(pause, "counter"));
        if (!holds_mail_in_question(facts, &name)) {
            continue;
        }
        const json_t *own_gap = name.kind == PAUSE_TO ? find_gap_of_relay(facts, pause) : NULL;
        if (own_gap != NULL) {
            gap = own_gap;
            continue;
        }

        fprintf(line, "%s%s, ", is_paused ? "\nalso PAUSED: " : "mail is PAUSED" CAUSE,
                field_text(pause, "pause"));
        pause_write_circumstances(line, pause);
        fputs("\nend the pause:\t", line);
        struct limit_subject subject = explain_subject_of(facts, explain_decisive_limit(facts));
        subject.counter = field_text(pause, "counter");
        (void)limit_command_write_end(line, &subject, SLOTSHARE_REFUSAL_PAUSED);
        write_gap(line, pause, GAP_RELAY, "some of its mail is NOT paused");
        write_gap(line, pause, GAP_MEMBER, "it is NOT paused on all hosts");
        write_gap(line, pause, GAP_MEMBER_NO_ANSWER, "it is PERHAPS not paused on all hosts");
        is_paused = true;
    }

    if (is_paused) {
        write_servers_that_are_off(line, &facts->snapshot);
    }
    if (is_paused && facts->queue != NULL) {
        fprintf(line, "\n%" PRId64 " queued", field_number(facts->queue, "queued"));
    }
    if (!is_paused && gap != NULL) {
        const bool is_certain = strcmp(field_text(gap, "cause"), GAP_RELAY) == 0;
        const char *command = field_text(gap, "command");
        fprintf(line, "mail is %s paused on this host" CAUSE "%s%s%s",
                is_certain ? "NOT" : "PERHAPS", field_text(gap, "text"),
                *command != '\0' ? ":\t" : "", command);
    }
    return is_paused || gap != NULL;
}

/* Return whether a pause may hold the mail by a name that the question does not give. */
typedef bool pause_test(const struct findings *facts, const struct pause_name *name);

static bool has_receiver(const struct findings *facts) {
    return *facts->connection.domain != '\0' && *facts->connection.host != '\0';
}

static bool is_of_omitted_name(const struct findings *facts, const struct pause_name *name) {
    if (name->kind == PAUSE_FROM) {
        return *identity_split(facts->connection.binding).sender == '\0';
    }
    return !has_receiver(facts);
}

/* A login or a local user can write any envelope sender, and a pause of that holds the mail. */
static bool is_of_possible_envelope(const struct findings *facts, const struct pause_name *name) {
    const struct identity from = identity_split(facts->connection.binding);
    struct typed_name paused;

    if (*from.sender == '\0' || sender_is_address(from.sender) || name->kind != PAUSE_FROM) {
        return false;
    }
    return typed_name_read_sender(name->value, &paused) && *paused.envelope != '\0';
}

/* Write a clause with the pauses that pass the test, unless there are none. */
static void write_pauses(FILE *line, const struct findings *facts, pause_test *may_hold,
                         const char *beginning) {
    enum { NAMED_MAX = 3 };
    unsigned count = 0;
    size_t i;
    const json_t *pause;

    json_array_foreach(facts->snapshot.pauses, i, pause) {
        const struct pause_name name = pause_name_of_counter(field_text(pause, "counter"));
        if (!may_hold(facts, &name) || stops_find_gap(pause, GAP_RELAY) != NULL ||
            holds_mail_in_question(facts, &name)) {
            continue;
        }

        if (count < NAMED_MAX) {
            fprintf(line, "%s%s", count == 0 ? beginning : ", ", field_text(pause, "pause"));
        }
        count++;
    }
    if (count > NAMED_MAX) {
        fprintf(line, ", and %u more", count - NAMED_MAX);
    }
}

void explain_write_other_pauses(FILE *line, const struct findings *facts) {
    if (!has_receiver(facts)) {
        find_gaps_once(facts);
    }
    write_pauses(line, facts, is_of_omitted_name, "\nsome mail is PAUSED: ");
    write_pauses(line, facts, is_of_possible_envelope,
                 "\nif it writes one of these envelope senders, that mail is paused: ");
}
