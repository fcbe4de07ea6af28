/* SPDX-License-Identifier: MIT */
/* Read and print pauses and stops: see stops.h. */
#include "tools/slotshare/changes/stops.h"

#include <stdlib.h>
#include <sysexits.h>

#include "conf/base/limit_title.h"
#include "conf/base/name.h"
#include "conf/base/sender.h"
#include "conf/overrides/effect.h"
#include "include/private/pauses.h"
#include "shm/monitor/health/host.h"
#include "shm/monitor/health/list.h"
#include "shm/monitor/pauses.h"
#include "shm/monitor/suggested_command.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/changes/override_list.h"

static void print_pause(FILE *out, const char *before, const json_t *pause) {
    char circumstances[PROBLEM_PART_MAX] = "";

    FILE *text = fmemopen(circumstances, sizeof circumstances - 1, "w");
    if (text != NULL) {
        pause_write_circumstances(text, pause);
        (void)fclose(text);
    }
    print_line(out, "%s%s, %s", before, field_text(pause, "pause"), circumstances);
}

const json_t *stops_find_gap(const json_t *owner, const char *cause) {
    return field_find(json_object_get(owner, "gaps"), "cause", cause);
}

const char *stops_verdict_on_pause(const json_t *pause) {
    if (stops_find_gap(pause, GAP_RELAY) != NULL) {
        return "NOT paused on this host: ";
    }
    if (stops_find_gap(pause, GAP_NO_ANSWER) != NULL) {
        return "PERHAPS paused on this host: ";
    }
    if (stops_find_gap(pause, GAP_MEMBER) != NULL) {
        return "NOT paused on all hosts: ";
    }
    if (stops_find_gap(pause, GAP_MEMBER_NO_ANSWER) != NULL) {
        return "PERHAPS not paused on all hosts: ";
    }
    return "PAUSED: ";
}

static void print_gaps(FILE *out, const json_t *gaps) {
    size_t i;
    const json_t *gap;

    json_array_foreach(gaps, i, gap) {
        const char *command = field_text(gap, "command");
        print_line(out, "  %s%s", field_text(gap, "text"), *command != '\0' ? ":" : ".");
        if (*command != '\0') {
            print_line(out, "    %s", command);
        }
    }
}

bool stops_print_pauses(const struct bridge_client *client, FILE *out, const json_t *pauses) {
    size_t i;
    const json_t *pause;

    if (json_array_size(pauses) == 0) {
        return false;
    }

    /* Pauses in a row that have the same gaps share their lines. */
    json_array_foreach(pauses, i, pause) {
        const json_t *gaps = json_object_get(pause, "gaps");
        print_pause(out, stops_verdict_on_pause(pause), pause);
        if (!json_equal(gaps, json_object_get(json_array_get(pauses, i + 1), "gaps"))) {
            print_gaps(out, gaps);
        }
    }

    const struct pause_name first =
        pause_name_of_counter(field_text(json_array_get(pauses, 0), "counter"));
    fprintf(out, "  To end %s: ", json_array_size(pauses) == 1 ? "it" : "the first");
    pause_write_command(out, "resume", &first);
    suggested_command_write_segment(out, client->name, client->directory);
    fputc('\n', out);
    return true;
}

/* ---- stops ---- */

/* Add the stops among `overrides` that have an effect under a configuration. */
static void select_stops(const struct conf_changes *overrides, const struct conf *conf,
                         struct conf_changes *out) {
    struct ruleset rules = {.size = 0};
    void *block = NULL;

    if (conf == NULL || overrides->overrides == 0 ||
        ruleset_compile(conf, &block, &rules.size) != 0) {
        return;
    }

    rules.base = block;
    for (uint32_t i = 0; i < overrides->overrides; i++) {
        const struct conf_override *override = &overrides->override[i];
        const bool is_stop = override->limit == 0 && !conf_override_is_back_off(override);
        if (is_stop && conf_why_override_limits_nothing(conf, &rules, override) == NULL) {
            (void)conf_override_put(out, override);
        }
    }
    free(block);
}

void stops_read(const struct bridge_client *client, struct stops *out) {
    struct segment_reader reader = {.name = client->name, .directory = client->directory};
    struct slotshare_segment_stat stat;
    struct conf_changes overrides = {0};

    *out = (struct stops){.pauses = NULL};
    if (segment_reader_stat(&reader, &stat) == SLOTSHARE_OK) {
        struct conf *conf = slotshare_private_read_config(reader.handle);
        (void)changes_read(reader.handle, &overrides);
        select_stops(&overrides, conf, &out->stops);
        conf_free(conf);

        out->pauses = pauses_read(reader.handle);
        out->is_drained = stat.drained;
    }

    conf_changes_free(&overrides);
    segment_reader_close(&reader);
}

void stops_free(struct stops *stops) {
    json_decref(stops->pauses);
    conf_changes_free(&stops->stops);
}

void stops_drop_lasting(const struct bridge_client *client, struct stops *stops) {
    struct stops now;
    stops_read(client, &now);

    for (uint32_t i = stops->stops.overrides; i > 0; i--) {
        if (conf_override_find(&now.stops, &stops->stops.override[i - 1]) != NULL) {
            conf_override_remove(&stops->stops, &stops->stops.override[i - 1]);
        }
    }
    stops_free(&now);
}

static struct identity sender_of_stop(const struct conf_override *stop) {
    struct name_parts parts;
    return identity_split(name_split_counter(stop->counter, &parts) ? parts.connection.binding
                                                                    : NULL);
}

/* Return the sender of a stop, or else its limit. */
static struct limit_title name_stop(const struct conf_override *stop) {
    struct limit_title words;
    char target[CONF_SECTION_TEXT];
    const struct identity from = sender_of_stop(stop);

    if (*from.sender == '\0') {
        return limit_title(conf_override_format_target(stop, target));
    }
    (void)snprintf(words.text, sizeof words.text, "the sender %s", from.sender);
    return words;
}

void stops_print(const struct stops *stops, const char *before) {
    for (uint32_t k = 0; k < stops->stops.overrides; k++) {
        const struct conf_override *stop = &stops->stops.override[k];
        print_line(stdout, "%sthe override of 0 for %s, until %s%s%s", before, name_stop(stop).text,
                   text_day_and_time((int64_t)stop->until).text,
                   *stop->note.reason != '\0' ? ": " : "", stop->note.reason);
    }
}

bool stops_print_summary(FILE *out, const struct stops *stops, bool may_be_bypassed) {
    const uint32_t count = stops->stops.overrides;

    if (stops->is_drained) {
        fputs("STOPPED: this host is drained.\n", out);
        return true;
    }

    if (count > 0) {
        print_line(out, "%s: %s%s",
                   may_be_bypassed ? "Stopped by an override, unless a relay takes it"
                                   : "STOPPED by an override",
                   name_stop(&stops->stops.override[0]).text, count > 1 ? ", and others." : ".");
    }
    return count > 0;
}

json_t *stops_list_servers_that_are_off(const struct snapshot *snapshot) {
    json_t *ways = snapshot->gate.state != GATE_RUNS ? host_list_ways_of_sending(snapshot) : NULL;
    json_t *names = json_array();
    size_t i;
    const json_t *way;

    json_array_foreach(ways, i, way) {
        if (!field_is_true(way, "obeys") && !field_equals(way, "name", WAY_BYPASS)) {
            (void)json_array_append(names, json_object_get(way, "name"));
        }
    }
    json_decref(ways);
    return names;
}

bool stops_print_servers_that_are_off(FILE *out, const char *before,
                                      const struct snapshot *snapshot) {
    json_t *names = stops_list_servers_that_are_off(snapshot);
    const size_t count = json_array_size(names);

    for (size_t i = 0; i < count; i++) {
        print_line(out, "%s%s on this host is NOT under the limits, so nothing stops its mail.",
                   before, json_string_value(json_array_get(names, i)));
    }
    json_decref(names);
    return count > 0;
}

void stops_print_pause_command(FILE *out, const struct bridge_client *client, enum pause_kind kind,
                               const char *value) {
    fputs("    ", out);
    limit_command_write_pause(out, kind, value, client->name, client->directory);
    fputc('\n', out);
}

void stops_print_override_command(FILE *out, const struct bridge_client *client,
                                  const struct override_command *command) {
    fputs("    ", out);
    limit_command_write(out, command, client->name, client->directory);
    fputc('\n', out);
}

int stops_list(void) {
    struct bridge_client client = {.name = NULL};
    struct stops stops;
    size_t i;
    const json_t *pause;

    bridge_client_init(&client, &command_pause);
    stops_read(&client, &stops);
    json_array_foreach(stops.pauses, i, pause) {
        print_pause(stdout, "the pause ", pause);
    }
    stops_print(&stops, /* before = */ "");
    if (stops.is_drained) {
        puts("the drain of this host");
    }

    stops_free(&stops);
    return command_flush_stdout("slotshare", EX_OK);
}
