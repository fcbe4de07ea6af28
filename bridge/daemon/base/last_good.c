/* SPDX-License-Identifier: MIT */
/* The last known good configuration. Keep the text of this node's file as it was last loaded, to
 * start with it if the file has errors later, and to notice when the file is truncated. */
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "bridge/daemon/base/last_good.h"
#include "conf/base/parser.h"

/* ---- what was loaded ---- */

/* Stamps of a file that was truncated after it was read would hide that. So take them first, and
 * adopt them only if the file still has the loaded text afterwards. */
uint64_t daemon_hash_present_config_file(struct daemon *daemon) {
    struct last_good *own = &daemon->last_good;
    struct file_stamps stamps = {0};
    file_stamps_read(&stamps, daemon->config_path);
    const uint64_t hash = config_version_hash_file(daemon->config_path);
    if (hash == own->hash) {
        free(own->stamps.stamp);
        own->stamps = stamps;
    } else {
        free(stamps.stamp);
    }
    return hash;
}

void daemon_note_file_is_last_good_config(struct daemon *daemon) {
    struct last_good *own = &daemon->last_good;
    daemon->due.ceiling = daemon->due.ceiling || own->partial.conf != NULL;
    config_version_free(&own->partial);
}

void daemon_keep_last_good_config(struct daemon *daemon, char *text) {
    struct last_good *own = &daemon->last_good;
    const uint64_t hash = text != NULL ? name_hash_text(text) : 0;
    free(own->text);
    own->text = text;
    own->stamps.known = own->stamps.known && hash == own->hash;
    own->hash = hash;
    (void)daemon_hash_present_config_file(daemon);
    daemon_note_file_is_last_good_config(daemon);
}

void daemon_store_last_good_config(struct daemon *daemon) {
    const struct last_good *own = &daemon->last_good;
    struct state_saved saved;
    if (own->text == NULL || daemon->configs.committed.conf == NULL) {
        return;
    }
    /* Ignore errors: an older text is only a proposal, and the committed one applies. */
    (void)state_load(daemon->state, STATE_LOADED, &saved, NULL, 0);
    if (saved.digest != own->hash) {
        (void)state_store(daemon->state, STATE_LOADED, 1, own->hash, own->text, strlen(own->text),
                          NULL, 0);
    }
    free(saved.whole);
}

void daemon_warn_file_refused(struct daemon *daemon, const struct conf_errors *errors) {
    for (size_t i = 0; i < errors->count; i++) {
        log_event(daemon->log, LOG_LEVEL_ERROR, "reload_refused", "reason", errors->line[i], NULL);
    }
    (void)snprintf(daemon->last_good.refused, sizeof daemon->last_good.refused, "%s",
                   errors->count > 0 ? errors->line[0] : "");
}

/* ---- a start with a wrong file ---- */

/* Parse a stored text as the file. A committed one may be that of another member. On a single
 * host, commands load the file, so the last text in force is the one that the audit has stored. */
static bool parse_stored_text(const struct state *state, enum state_file which, const char *path,
                              struct config_version *out) {
    struct state_saved saved;
    const bool good = state_load(state, which, &saved, NULL, 0) == 1 &&
                      config_version_parse(out, path, saved.text, saved.size) == 0 &&
                      (which == STATE_AUDITED_FILE
                           ? !out->conf->clustered
                           : out->conf->clustered && strcmp(out->conf->node, saved.node) == 0);
    free(saved.whole);
    if (!good) {
        config_version_free(out);
    }
    return good;
}

/* Parse only the lines of [node] that say which node this is, and where its state is. Without
 * access to the file, the defaults apply. */
static int read_node_name_and_state_dir(const char *path, struct config_version *out) {
    char place[4 * CONF_PATH_MAX] = "[node]\n";
    char *text = NULL;
    size_t size = 0;
    bool inside = false;
    (void)conf_read_with_drop_ins(path, &text, &size, NULL);
    char *copy = text != NULL ? strndup(text, size) : NULL;
    for (char *rest = copy, *line; (line = strsep(&rest, "\n")) != NULL;) {
        char word[16] = "";
        (void)sscanf(line, " %15[^ \t=]", word);
        if (strchr(word, '[') != NULL && *word != ';' && *word != '#') { /* also after a BOM */
            inside = strcasestr(word, "[node") != NULL;
        }
        if (inside && (strcasecmp(word, "name") == 0 || strcasecmp(word, "segment") == 0 ||
                       strcasecmp(word, "state") == 0)) {
            (void)snprintf(place + strlen(place), sizeof place - strlen(place), "%s\n", line);
        }
    }
    free(copy);
    free(text);
    return config_version_parse(out, path, place, strlen(place));
}

bool daemon_restore_last_good_config(const struct daemon_options *options,
                                     struct config_version *out) {
    struct config_version place = {0};
    struct state *state = NULL;
    /* A path that does not exist is a mistake in the command. */
    const bool good =
        access(options->config, F_OK) == 0 &&
        read_node_name_and_state_dir(options->config, &place) == 0 &&
        access(place.conf->state, F_OK) == 0 &&
        state_open(&state, place.conf->state,
                   options->name != NULL ? options->name : place.conf->segment, "", "", NULL,
                   0) == 0 &&
        (parse_stored_text(state, STATE_LOADED, options->config, out) ||
         parse_stored_text(state, STATE_COMMITTED, options->config, out) ||
         parse_stored_text(state, STATE_AUDITED_FILE, options->config, out)) &&
        (place.conf->line.name == 0 || strcmp(place.conf->node, out->conf->node) == 0);
    if (!good) {
        config_version_free(out);
    }
    state_close(state);
    config_version_free(&place);
    return good;
}

/* ---- a file that is cut off ---- */

/* Return whether `next` lacks a limit of `now`, or a part of one that can follow its number. */
static bool lacks_trailing_limits(const struct conf *now, const struct conf *next) {
    for (size_t i = 0; i < now->limits; i++) {
        const struct conf_limit *was = &now->limit[i];
        const struct conf_limit *is = section_find(next, next->limits, was);
        if (was->limit >= 0 &&
            (is == NULL || is->selectors < was->selectors || (is->hours == 0 && was->hours != 0) ||
             (is->warm_up.day == 0 && was->warm_up.day != 0))) {
            return true;
        }
    }
    return false;
}

/* Return the length of the common prefix of two texts. */
static size_t common_prefix_length(const struct config_version *last,
                                   const struct config_version *file) {
    size_t same = 0;
    while (same < file->size && same < last->size && file->text[same] == last->text[same]) {
        same++;
    }
    return same;
}

static bool has_line_end(const struct config_version *file) {
    return file->size > 0 && file->text[file->size - 1] == '\n';
}

/* Return whether the text looks like a write that has not finished, and not like an edit. A writer
 * that stops leaves a whole number of disk blocks, half a line, or a prefix of the former text.
 * Deleting the last section leaves a prefix, too, so that counts only if the file was shortened in
 * place, and not replaced by rename(), as Ansible, Kubernetes and sed -i do. */
static bool looks_truncated(const struct daemon *daemon, const struct config_version *last,
                            const struct config_version *file) {
    enum { BLOCK = 4096 };
    const size_t same = common_prefix_length(last, file);
    const char *rest = file->text + same;
    const size_t left = file->size - same;
    const size_t mark = strlen(FILES_MARK);
    const size_t skip = left > 0 && *rest == '\n' ? 1 : 0;
    const bool is_prefix =
        left == 0 || (left >= skip + mark && memcmp(rest + skip, FILES_MARK, mark) == 0);
    return file->size % BLOCK == 0 || (has_line_end(last) && !has_line_end(file)) ||
           ((is_prefix || !has_line_end(file)) &&
            file_stamps_show_truncation(&daemon->last_good.stamps, daemon->config_path));
}

bool daemon_file_is_in_force(const struct daemon *daemon) {
    return !daemon->conf->clustered && daemon->own.handle != NULL &&
           slotshare_reload_with(daemon->own.handle, daemon->config_path,
                                 SLOTSHARE_RELOAD_DRY_RUN | SLOTSHARE_RELOAD_COUNT, NULL, 0) == 0;
}

void daemon_check_not_truncated(struct daemon *daemon, const struct config_version *file,
                                struct conf_errors *errors) {
    struct last_good *own = &daemon->last_good;
    struct config_version last;
    char changes[200];
    if (!own->follow || own->text == NULL || own->hash == name_hash(file->text, file->size) ||
        daemon_file_is_in_force(daemon) ||
        config_version_parse(&last, daemon->config_path, own->text, strlen(own->text)) != 0) {
        return;
    }
    const size_t before = errors->count;
    if (lacks_trailing_limits(last.conf, file->conf) && looks_truncated(daemon, &last, file)) {
        conf_describe_differences(last.conf, file->conf, changes, sizeof changes);
        config_error_add(
            errors, daemon->config_path,
            "takes limits away, so it may be cut off, and follow = yes does not load it: "
            "%s",
            changes);
    } else if (has_line_end(&last) && !has_line_end(file)) {
        config_error_add(
            errors, daemon->config_path,
            "its last line has no end, so it may be cut off, and follow = yes does not "
            "load it");
    }
    /* In a mere prefix of the former text, a lower limit is a number that has lost digits. */
    if (errors->count > before && common_prefix_length(&last, file) < file->size) {
        config_version_free(&own->partial);
        (void)config_version_copy(&own->partial, file);
        daemon->due.ceiling = true;
    }
    config_version_free(&last);
}
