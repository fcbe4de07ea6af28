/* SPDX-License-Identifier: MIT */
/* Put the plan of an edit (conf/quota/edit.h), or its refusal, into words: see edit_effects.h. */
#include "tools/slotshare/limits/edit_effects.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>

#include "conf/base/parser.h"
#include "conf/quota/edit.h"
#include "conf/quota/stems.h"
#include "conf/quota/successors.h"
#include "include/private/pauses.h"
#include "shm/monitor/snapshot.h"
#include "tools/lib/print.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/changes/override_list.h"
#include "tools/slotshare/host/config_file.h"

enum { QUOTAS_NAMED = 20 }; /* of each kind; the others are only counted */

static void write_continued_quotas(FILE *out, const struct quota_edit *edit) {
    char section[CONF_SECTION_TEXT];
    char former[CONF_SECTION_TEXT];
    unsigned count = 0;

    for (size_t i = 0; i < edit->next->limits; i++) {
        const struct conf_limit *limit = &edit->next->limit[i];
        const struct conf_limit *old = edit->continues[i];
        if (old != NULL && section_compare(old, limit) != 0 && ++count <= QUOTAS_NAMED) {
            print_line(out, "%s keeps the usage of %s",
                       conf_format_section_and_option(limit, section),
                       section_format_header(old, former));
        }
    }
    if (count > QUOTAS_NAMED) {
        print_line(out, "and %u more quotas keep their usage under a new name",
                   count - QUOTAS_NAMED);
    }
}

static bool list_stems(const struct conf *conf, struct stems *out) {
    char stem[SLOTSHARE_COUNTER_MAX + 1];

    for (size_t i = 0; i < conf->limits; i++) {
        const struct conf_limit *limit = &conf->limit[i];
        if (limit->scope == SLOTSHARE_SCOPE_LIMIT || !conf_is_quota_of_file(limit)) {
            continue;
        }
        renamed_name_stem(limit, stem);
        if (!stems_add(out, stem, renamed_dividing_parts(limit))) {
            return false;
        }
    }
    return true;
}

/* A new [domain] below a [global] that counts each domain has the counter of that one. */
static bool may_share_counters(const struct quota_edit *edit, const struct stems *of_scopes,
                               const struct conf_limit *limit) {
    char stem[SLOTSHARE_COUNTER_MAX + 1];

    renamed_name_stem(limit, stem);
    return quota_find_in_section(edit->current, limit) == NULL &&
           stems_overlap(of_scopes, stem, renamed_dividing_parts(limit));
}

static bool write_new_quotas(FILE *out, const struct quota_edit *edit) {
    char section[CONF_SECTION_TEXT];
    struct stems of_scopes = {0};
    unsigned count = 0;
    const bool is_listed = list_stems(edit->current, &of_scopes);

    for (size_t i = 0; is_listed && i < edit->next->limits; i++) {
        const struct conf_limit *limit = &edit->next->limit[i];
        if (conf_is_quota_of_file(limit) && edit->continues[i] == NULL && ++count <= QUOTAS_NAMED) {
            print_line(out, "%s is a new quota, and counts from now%s",
                       conf_format_section_and_option(limit, section),
                       may_share_counters(edit, &of_scopes, limit)
                           ? ", except where another scope has counted by the same names"
                           : ", or may inherit from a recent one of that name");
        }
    }
    if (count > QUOTAS_NAMED) {
        print_line(out, "and %u more quotas are new", count - QUOTAS_NAMED);
    }

    stems_free(&of_scopes);
    return is_listed;
}

static void write_ending_override(struct conf_override *override, const char *why, void *out) {
    char target[CONF_SECTION_TEXT];
    print_line(out, "the override of %s to %s ends: %s",
               conf_override_format_target(override, target),
               text_format_limit(override->limit).text, why);
}

static bool write_effects(FILE *out, slotshare *handle, const struct conf *file) {
    struct conf *current = slotshare_private_read_config(handle);
    struct conf_changes overrides = {0};
    struct quota_edit edit = {0};

    bool is_done = current != NULL && changes_read(handle, &overrides) == SLOTSHARE_OK &&
                   quota_edit_plan(current, current->changes.renamed, file, &edit);
    if (is_done) {
        write_continued_quotas(out, &edit);
        is_done = write_new_quotas(out, &edit) &&
                  quota_edit_visit_ending_overrides(&edit, &overrides, write_ending_override, out);
    }

    quota_edit_free(&edit);
    conf_changes_free(&overrides);
    conf_free(current);
    return is_done;
}

char *describe_effects_of_edit(const struct bridge_client *client, const struct conf *file) {
    struct segment_reader reader = {.name = client->name, .directory = client->directory};
    struct slotshare_segment_stat stat;
    char *text = NULL;
    size_t size = 0;

    FILE *out = open_memstream(&text, &size);
    if (out == NULL) {
        return NULL;
    }
    const bool is_done = segment_reader_stat(&reader, &stat) == SLOTSHARE_OK &&
                         write_effects(out, reader.handle, file);
    segment_reader_close(&reader);

    if (fclose(out) != 0 || !is_done) {
        free(text);
        return NULL;
    }
    return text;
}

/* ---- what a reload would refuse ---- */

static bool is_file_in_force(const struct bridge_client *client, const char *path) {
    char in_force[PATH_MAX];
    char real_in_force[PATH_MAX];
    char real[PATH_MAX];

    config_file_find_active(client, in_force, sizeof in_force);
    return realpath(in_force, real_in_force) != NULL && realpath(path, real) != NULL &&
           strcmp(real_in_force, real) == 0;
}

static void warn_of_refusal(const char *reason) {
    print_line(stderr, "warning: 'slotshare reload' would refuse this: %s", reason);
}

static void try_reload_of_single_host(const struct bridge_client *client, const char *path) {
    struct segment_reader reader = {.name = client->name, .directory = client->directory};
    struct slotshare_segment_stat stat;
    char reason[ERROR_TEXT_SIZE];

    if (segment_reader_stat(&reader, &stat) == SLOTSHARE_OK &&
        slotshare_reload_with(reader.handle, path, SLOTSHARE_RELOAD_DRY_RUN, reason,
                              sizeof reason) == SLOTSHARE_ECONFIG) {
        warn_of_refusal(reason);
    }
    segment_reader_close(&reader);
}

static void try_reload_of_member(const struct bridge_client *client) {
    json_t *answer =
        bridge_ask_quietly(client->path, json_pack("{s:s}", "command", "reload-dry-run"));
    const json_t *reasons = json_object_get(answer, "errors");

    /* A refusal of the request itself, as for lack of rights, has no "file". */
    for (size_t i = 0; *field_text(answer, "file") != '\0' && i < json_array_size(reasons); i++) {
        const char *reason = json_string_value(json_array_get(reasons, i));
        warn_of_refusal(reason != NULL ? reason : "?");
    }
    json_decref(answer);
}

void warn_if_reload_would_refuse(const struct command *command, const struct conf *file) {
    struct bridge_client client = {.name = file->segment, .directory = file->directory};

    bridge_client_init(&client, command);
    if (!is_file_in_force(&client, file->file) || client.is_single_host == file->clustered) {
        return; /* a draft, or a host that is about to join or leave a cluster */
    }
    if (client.is_single_host) {
        try_reload_of_single_host(&client, file->file);
    } else {
        try_reload_of_member(&client);
    }
}
