/* SPDX-License-Identifier: MIT */
/*
 * Build the list of problems for `status` and `explain`.
 *
 * Most problems are detected in a snapshot of the segment and in the status file, which the
 * bridge writes for the whole cluster. This file adds what a command can see better than the
 * bridge: it may run as root, and it sees a repair at once. It also stands in for the bridge on
 * a single host that has none.
 *
 * A bypassing connection is an SMTP connection that has no slot. The status describes those in
 * its field "without_slot".
 */
#include "tools/slotshare/status/problems.h"

#include <poll.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "base/macros.h"
#include "conf/base/limit_title.h"
#include "shm/monitor/bypass/detect_bypass.h"
#include "shm/monitor/health/clock_jump.h"
#include "shm/monitor/health/server_probe.h"
#include "tools/slotshare/adapters/adapter_problems.h"
#include "tools/slotshare/changes/override_list.h"
#include "tools/slotshare/host/bridge_client.h"
#include "tools/slotshare/host/config_file.h"

enum { WATCH_MS = 1000 /* between two readings of the segment */ };

/* Return whether a counter is full and has refused, although no process waits for it. */
static bool refuses_without_waiters(const struct slotshare_counter_stat *stat) {
    if (stat->refusals <= 0 || stat->waiting != 0) {
        return false;
    }
    return stat->share >= 0 && stat->in_use >= stat->share;
}

/* Visit a counter of the snapshot. `arg` points to a flag, which is set if any counter refuses. */
static void detect_refusing_counter(const struct slotshare_counter_stat *stat, void *arg) {
    bool *found = arg;
    if (*found) {
        return;
    }
    *found = refuses_without_waiters(stat);
}

/* A mail server that defers its mail leaves no waiting process, and only a growing number of
 * refusals. So unless a bridge watches that number, read a full limit twice. */
int problems_read_segment(struct segment_reader *source, struct snapshot *out) {
    bool refuses = false;
    const struct snapshot_choice choice = {
        .problem = true, .visit = detect_refusing_counter, .arg = &refuses};

    int result = snapshot_read(source, &choice, out);
    if (result == SLOTSHARE_OK && refuses && out->status_file == NULL) {
        (void)poll(NULL, 0, WATCH_MS);
        result = snapshot_read(source, &choice, out);
    }
    return result;
}

/* Return whether a report of "without_slot" has connections, but could not find their process. */
static bool bypassing_process_is_unknown(const json_t *found) {
    const json_t *first = json_array_get(json_object_get(found, "holders"), 0);
    return field_number(found, "count") > 0 && field_number(first, "pid") == 0;
}

/* Look for connections without a slot if the bridge does not. Also look if the bridge could not see
 * whose they are, and this process is root.
 * @param file  the active one; if it is NULL and needed, this loads it */
static void find_bypassing_connections(const struct bridge_client *client, struct conf **file,
                                       json_t *status) {
    const json_t *known = json_object_get(status, "without_slot");
    const bool lacks_process = bypassing_process_is_unknown(known) ||
                               bypassing_process_is_unknown(json_object_get(known, "idle"));
    if (known != NULL && (!lacks_process || geteuid() != 0)) {
        return;
    }

    if (*file == NULL) {
        *file = config_file_load_active(client);
    }
    json_t *found = bypass_detect_once(client->name, client->directory, *file);

    if (known == NULL || bypass_connection_count(found) > 0 ||
        json_object_get(found, "idle") != NULL) {
        (void)json_object_set(status, "without_slot", found);
    }
    json_decref(found);
}

/* Check the files of a single host. host_check_files() also warns if one has got a [cluster], but
 * cannot distinguish that from other errors in the file.
 * @param file  as in find_bypassing_connections(); this can take ownership, and set it to NULL */
static void check_files(const struct bridge_client *client, const struct snapshot *snapshot,
                        struct conf **file, struct problem_list *out) {
    const struct problem_facts facts = {
        .kind = "file-refused",
        .level = PROBLEM_WARNING,
        .cost = "it keeps its limits alone, until the bridges of all members run",
        .advice = "start the bridge with that file, here and on the other members",
        .command = "systemctl restart slotshare-bridge"};

    if (*file == NULL) {
        *file = config_file_load_active(client);
    }
    if (*file != NULL && !(*file)->clustered) {
        host_check_parsed_file(snapshot, file, out);
        return;
    }

    if (*file != NULL) {
        problem_add(out, &facts, "%s has a [cluster], but this host is no member yet",
                    (*file)->file);
    }
    host_check_files(snapshot, /* is_confined = */ false, out);
}

/* Repeat the bridge's checks of this host, because an operator looks at once after a change or a
 * repair, before the bridge has checked again. */
static void repeat_host_checks(const struct bridge_client *client, const struct snapshot *snapshot,
                               struct conf **file, struct problem_list *out) {
    static const char *const kinds[] = {"stopped", "two-files"};

    /* Only root's results replace the bridge's, because other users can see less than it. */
    for (size_t i = 0; i < ARRAY_SIZE(kinds) && geteuid() == 0; i++) {
        problem_remove(out, problem_list_find(out, kinds[i], out->node, NULL));
    }
    for (size_t i = 0; server_probes[i] != NULL && geteuid() == 0; i++) {
        problem_remove(out, problem_list_find(out, server_probes[i]->command, out->node, NULL));
    }
    host_check_mail_servers(client->path, snapshot, out);

    if (client->is_single_host && snapshot->handle != NULL) {
        problem_remove(out, problem_list_find(out, "file-refused", NULL, PROBLEM_EDITED));
        check_files(client, snapshot, file, out);
        host_check_clock(snapshot->handle, out);
    }
}

/* Add the overrides whose mail has not had a counter yet, as a bridge would. */
static void add_override_notes(slotshare *handle, struct problem_list *out) {
    struct conf_changes changes = {0};
    if (changes_read(handle, &changes) != SLOTSHARE_OK) {
        conf_changes_free(&changes);
        return;
    }

    for (size_t i = 0; i < changes.overrides && i < PROBLEMS_MAX; i++) {
        const struct conf_override *override = &changes.override[i];
        if (override->counter[0] == '\0' && (int64_t) override->until > time(NULL)) {
            problem_add_section_override_note(out, override);
        }
    }
    conf_changes_free(&changes);
}

void problems_collect(const struct bridge_client *client, struct snapshot *snapshot,
                      int read_result, json_t *status, struct problem_list *out) {
    const bool has_segment = read_result == SLOTSHARE_OK;
    struct conf *file = NULL; /* parsed only once, because it can list thousands of users */

    if (has_segment && status != NULL) {
        find_bypassing_connections(client, &file, status);
        snapshot->without_slot = json_incref(json_object_get(status, "without_slot"));
    }

    /* Read the status file again, because the bridge has updated it for the request. A bridge that
     * has no segment yet says there why. */
    json_decref(snapshot->status_file);
    snapshot->status_file = status_file_read(client->path);

    problems_detect(snapshot, PROBLEM_WAIT_MS, out);
    repeat_host_checks(client, snapshot, &file, out);
    conf_free(file);

    const bool lacks_segment =
        read_result == SLOTSHARE_ENOSEGMENT || read_result == SLOTSHARE_EGONE;
    adapter_problems_add(lacks_segment, out);
    if (has_segment && client->is_single_host && snapshot->status_file == NULL) {
        add_override_notes(snapshot->handle, out);
    }
}

void problems_use_titles(struct problem_list *problems) {
    for (struct problem *row = problems->row; row < problems->row + problems->count; row++) {
        const struct problem old = *row;
        const char *counter = strstr(old.what, old.about);
        const bool is_of_limit = old.mail == PROBLEM_MAIL_OF_LIMIT ||
                                 problem_is_of_receiver(&old) ||
                                 strcmp(old.kind, PROBLEM_QUOTA_LOW) == 0;
        if (!is_of_limit || counter == NULL) {
            continue;
        }

        const int length =
            snprintf(row->what, sizeof row->what, "%.*s%s%s", (int)(counter - old.what), old.what,
                     limit_title(old.about).text, counter + strlen(old.about));
        if (length >= (int)sizeof row->what) {
            *row = old;
        }
    }
}

void problems_collect_quickly(const struct bridge_client *client, const struct conf *conf,
                              json_t *status, bool is_bridge_silent, struct problem_list *out) {
    static const struct snapshot_choice choice = {.problem = true};
    struct segment_reader source = {.name = client->name, .directory = client->directory};
    struct snapshot snapshot = {0};
    const int read_result = snapshot_read(&source, &choice, &snapshot);
    snapshot.is_bridge_silent = is_bridge_silent;

    /* With a status, problems_collect() takes the time to look for connections without a slot. */
    json_t *empty_status = NULL;
    if (client->is_single_host && bypass_is_suspected(client->name, client->directory, conf)) {
        empty_status = json_object();
        status = empty_status;
    }
    problems_collect(client, &snapshot, read_result, status, out);

    json_decref(empty_status);
    snapshot_free(&snapshot);
    segment_reader_close(&source);
}
