/* SPDX-License-Identifier: MIT */
/*
 * The last known good configuration: the text of this node's file as it was last loaded. It is kept
 * in daemon->last_good, and a member also stores it in the state directory. It has two uses:
 * - If the file has errors when the bridge starts, the bridge starts with the stored text. Only the
 *   faulty file says where the state directory is, so those lines are picked out of it.
 * - With `follow = yes`, the bridge loads the file by itself, and must not take a half-written one
 *   for a wish to remove limits. So it compares the new text with the last good one. The *stamps*
 *   (file_stamps.h) show whether a file was shortened in place. A refused edit is kept as
 *   last_good.partial, whose lower limits apply nevertheless.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "bridge/daemon/base/last_good.h"
#include "conf/base/parser.h"
#include "conf/check/closed_hours.h"
#include "include/private/pauses.h"

/* ---- what was loaded ---- */

/* Stamps that were taken after a truncation would hide that truncation. So read the stamps
 * before the text, and adopt them only if the text is still the loaded one. */
uint64_t daemon_hash_present_config_file(struct daemon *daemon) {
    struct last_good *last_good = &daemon->last_good;
    struct file_stamps stamps = {0};

    file_stamps_read(&stamps, daemon->config_path);
    const uint64_t hash = config_version_hash_file(daemon->config_path);
    if (hash == last_good->hash) {
        free(last_good->stamps.stamp);
        last_good->stamps = stamps;
    } else {
        free(stamps.stamp);
    }
    return hash;
}

void daemon_note_file_is_last_good_config(struct daemon *daemon) {
    struct last_good *last_good = &daemon->last_good;

    if (last_good->partial.conf != NULL) {
        daemon->due.ceiling = true;
    }
    config_version_free(&last_good->partial);
}

void daemon_keep_last_good_config(struct daemon *daemon, char *text) {
    struct last_good *last_good = &daemon->last_good;
    const uint64_t hash = text != NULL ? name_hash_text(text) : 0;

    free(last_good->text);
    last_good->text = text;
    if (hash != last_good->hash) {
        last_good->stamps.known = false;
    }
    last_good->hash = hash;
    (void)daemon_hash_present_config_file(daemon);
    daemon_note_file_is_last_good_config(daemon);
}

void daemon_store_last_good_config(struct daemon *daemon) {
    const struct last_good *last_good = &daemon->last_good;
    struct state_saved saved;

    if (last_good->text == NULL || daemon->configs.committed.conf == NULL) {
        return;
    }

    /* Ignore errors: an older text is only a proposal, and the committed one applies. */
    (void)state_load(daemon->state, STATE_LOADED, &saved, NULL, 0);
    if (saved.digest != last_good->hash) {
        (void)state_store(daemon->state, STATE_LOADED, STATE_NUMBER_UNUSED, last_good->hash,
                          last_good->text, strlen(last_good->text), NULL, 0);
    }
    free(saved.whole);
}

void daemon_warn_file_refused(struct daemon *daemon, const struct conf_errors *errors) {
    for (size_t i = 0; i < errors->count; i++) {
        log_event(daemon->log, LOG_LEVEL_ERROR, "reload_refused", "reason", errors->line[i], NULL);
    }
    (void)snprintf(daemon->last_good.refused, sizeof daemon->last_good.refused, "%s",
                   errors->count > 0 ? errors->line[0] : "");

    /* After a boot, a worker may have created the segment from the file, before the bridge. */
    struct slotshare_segment_stat stat;
    const bool has_segment =
        daemon->own.name != NULL && segment_reader_stat(&daemon->own, &stat) == SLOTSHARE_OK;
    struct conf *in_force = has_segment ? slotshare_private_read_config(daemon->own.handle) : NULL;
    daemon->last_good.closes_mail =
        in_force != NULL && conf_hours_close_mail(in_force, /* errors = */ NULL);
    conf_free(in_force);
}

/* ---- a start with a wrong file ---- */

/* Return whether a stored text can stand in for this node's file. `node` is the name in the
 * header of the state file. A committed text may have come from another member, and then names
 * that one. The audited text is only for a single host: commands load the file there without the
 * bridge, so the audit has the last text that was in force. */
static bool fits_this_node(const struct config_version *stored, enum state_file which,
                           const char *node) {
    if (which == STATE_AUDITED_FILE) {
        return !stored->conf->clustered;
    }
    return stored->conf->clustered && strcmp(stored->conf->node, node) == 0;
}

/* Parse a stored text as if it were the file at `path`. @return false: *out is empty */
static bool parse_stored_text(const struct state *state, enum state_file which, const char *path,
                              struct config_version *out) {
    struct state_saved saved;
    const bool usable = state_load(state, which, &saved, NULL, 0) == STATE_LOAD_OK &&
                        config_version_parse(out, path, saved.text, saved.size) == 0 &&
                        fits_this_node(out, which, saved.node);

    free(saved.whole);
    if (!usable) {
        config_version_free(out);
    }
    return usable;
}

/* Copy a line to the stream `excerpt` if it says which node this is, or where its state is. */
static void copy_if_it_locates_state(const struct conf_statement *statement, void *excerpt) {
    const char *option = statement->option;
    if (strcmp(statement->section, "[node]") != 0) {
        return;
    }

    if (strcmp(option, "name") == 0 || strcmp(option, "segment") == 0 ||
        strcmp(option, "state") == 0) {
        (void)fprintf(excerpt, "%s\n", statement->typed);
    }
}

/* Parse only those lines. Without access to the file, the defaults apply. */
static int read_node_name_and_state_dir(const char *path, struct config_version *out) {
    char *excerpt = NULL;
    size_t excerpt_size = 0;
    FILE *stream = open_memstream(&excerpt, &excerpt_size);
    if (stream == NULL) {
        return -1;
    }

    char *text = NULL;
    size_t size = 0;
    (void)fputs("[node]\n", stream);
    (void)conf_read_with_drop_ins(path, &text, &size, NULL);
    int result = conf_visit_statements(text, size, copy_if_it_locates_state, stream);
    free(text);

    if (fclose(stream) != 0) {
        result = -1;
    }
    if (result == 0) {
        result = config_version_parse(out, path, excerpt, excerpt_size);
    }
    free(excerpt);
    return result;
}

/* Open the state directory that the faulty file names. The caller frees *node_section and *state.
 */
static bool open_state_of_faulty_file(const struct daemon_options *options,
                                      struct config_version *node_section, struct state **state) {
    /* A path that does not exist is a mistake in the command. */
    if (access(options->config, F_OK) != 0) {
        return false;
    }
    if (read_node_name_and_state_dir(options->config, node_section) != 0) {
        return false;
    }
    if (access(node_section->conf->state, F_OK) != 0) {
        return false;
    }

    const char *segment = options->name != NULL ? options->name : node_section->conf->segment;
    return state_open(state, node_section->conf->state, segment, /* node = */ "",
                      /* cluster = */ "", NULL, 0) == 0;
}

/* If the faulty file names the node, the stored text must be of the same one. */
static bool is_of_same_node(const struct config_version *node_section,
                            const struct config_version *stored) {
    return node_section->conf->line.name == 0 ||
           strcmp(node_section->conf->node, stored->conf->node) == 0;
}

/* Find the last good text of a file that has errors.
 * @return false: there is none, because the node is new, or [node] does not say where its state is
 */
static bool restore_last_good_config(const struct daemon_options *options,
                                     struct config_version *out) {
    struct config_version node_section = {0};
    struct state *state = NULL;
    bool restored = false;

    if (open_state_of_faulty_file(options, &node_section, &state)) {
        const bool found = parse_stored_text(state, STATE_LOADED, options->config, out) ||
                           parse_stored_text(state, STATE_COMMITTED, options->config, out) ||
                           parse_stored_text(state, STATE_AUDITED_FILE, options->config, out);
        restored = found && is_of_same_node(&node_section, out);
    }
    if (!restored) {
        config_version_free(out);
    }

    state_close(state);
    config_version_free(&node_section);
    return restored;
}

bool daemon_read_config_for_start(const struct daemon_options *options, struct config_version *out,
                                  struct conf_errors *errors) {
    struct config_version last = {0};

    if (config_version_read(out, options->config, errors) != 0) {
        return restore_last_good_config(options, out);
    }

    /* Without a better text, the file's other limits must still apply. */
    if (conf_hours_close_mail(out->conf, errors) && restore_last_good_config(options, &last) &&
        !conf_hours_close_mail(last.conf, /* errors = */ NULL)) {
        config_version_move(out, &last);
    }
    config_version_free(&last);
    return true;
}

/* ---- a file that is cut off ---- */

/* Return whether a limit is gone, or has lost a part that can follow its number in the file. */
static bool is_cut_short(const struct conf_limit *before, const struct conf_limit *after) {
    if (after == NULL || after->selectors < before->selectors) {
        return true;
    }
    if (after->hours == 0 && before->hours != 0) {
        return true;
    }
    return after->warm_up.day == 0 && before->warm_up.day != 0;
}

/* Return whether the new file lacks a limit of the last one, or a part of one. */
static bool lacks_trailing_limits(const struct conf *last, const struct conf *file) {
    for (size_t i = 0; i < last->limits; i++) {
        const struct conf_limit *before = &last->limit[i];
        const struct conf_limit *after = section_find(file, file->limits, before);

        if (before->limit >= 0 && is_cut_short(before, after)) {
            return true;
        }
    }
    return false;
}

/* Return the length of the common prefix of two texts. */
static size_t common_prefix_length(const struct config_version *last,
                                   const struct config_version *file) {
    size_t length = 0;

    while (length < file->size && length < last->size && file->text[length] == last->text[length]) {
        length++;
    }
    return length;
}

static bool ends_with_newline(const struct config_version *file) {
    return file->size > 0 && file->text[file->size - 1] == '\n';
}

/* Return whether a text is a prefix of the last one, up to its end or to the mark before its
 * drop-in files. */
static bool is_prefix_of_last(const struct config_version *last,
                              const struct config_version *file) {
    const size_t common = common_prefix_length(last, file);
    const char *rest = file->text + common;
    const size_t rest_size = file->size - common;
    const size_t mark_size = strlen(FILES_MARK);

    if (rest_size == 0) {
        return true;
    }

    const size_t newline_size = *rest == '\n' ? 1 : 0;
    return rest_size >= newline_size + mark_size &&
           memcmp(rest + newline_size, FILES_MARK, mark_size) == 0;
}

/* Return whether the text looks like a write that has not finished, and not like an edit. A writer
 * that stops leaves a whole number of disk blocks, half a line, or a prefix of the former text.
 * Deleting the last section leaves a prefix, too, so that counts only if the file was shortened in
 * place, and not replaced by rename(), as Ansible, Kubernetes and sed -i do. */
static bool looks_truncated(const struct daemon *daemon, const struct config_version *last,
                            const struct config_version *file) {
    enum { BLOCK_BYTES = 4096 };
    const bool is_prefix = is_prefix_of_last(last, file);

    if (file->size % BLOCK_BYTES == 0) {
        return true;
    }
    if (ends_with_newline(last) && !ends_with_newline(file)) {
        return true;
    }
    if (!is_prefix && ends_with_newline(file)) {
        return false;
    }
    return file_stamps_show_truncation(&daemon->last_good.stamps, daemon->config_path);
}

bool daemon_file_is_in_force(const struct daemon *daemon) {
    if (daemon->conf->clustered || daemon->own.handle == NULL) {
        return false;
    }

    /* A dry run counts what a reload would change. */
    return slotshare_reload_with(daemon->own.handle, daemon->config_path,
                                 SLOTSHARE_RELOAD_DRY_RUN | SLOTSHARE_RELOAD_COUNT, NULL, 0) == 0;
}

void daemon_check_not_truncated(struct daemon *daemon, const struct config_version *file,
                                struct conf_errors *errors) {
    struct last_good *last_good = &daemon->last_good;
    struct config_version last;
    char difference[200];

    if (!last_good->follow || last_good->text == NULL) {
        return;
    }
    if (last_good->hash == name_hash(file->text, file->size) || daemon_file_is_in_force(daemon)) {
        return;
    }
    if (config_version_parse(&last, daemon->config_path, last_good->text,
                             strlen(last_good->text)) != 0) {
        return;
    }

    const size_t earlier_errors = errors->count;
    if (lacks_trailing_limits(last.conf, file->conf) && looks_truncated(daemon, &last, file)) {
        conf_describe_differences(last.conf, file->conf, difference, sizeof difference);
        config_error_add(
            errors, daemon->config_path,
            "takes limits away, so it may be cut off, and follow = yes does not load it: "
            "%s",
            difference);
    } else if (ends_with_newline(&last) && !ends_with_newline(file)) {
        config_error_add(
            errors, daemon->config_path,
            "its last line has no end, so it may be cut off, and follow = yes does not "
            "load it");
    }

    /* The lower limits of a refused edit apply nevertheless. That is not so for a mere prefix of
     * the former text, in which a lower limit is a number that has lost digits. */
    if (errors->count > earlier_errors && common_prefix_length(&last, file) < file->size) {
        config_version_free(&last_good->partial);
        (void)config_version_copy(&last_good->partial, file);
        daemon->due.ceiling = true;
    }
    config_version_free(&last);
}
