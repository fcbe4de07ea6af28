/* SPDX-License-Identifier: MIT */
/*
 * Read, parse, copy and restore versions of the configuration, each with its text and its digest.
 *
 * The text is that of the file and its drop-ins. If there are runtime changes, such as overrides, a
 * newline and the section [changes] follow. `file_size` is where the file's part ends. The text
 * does not always end with a NUL.
 *
 * The digest is a hash of the settings on which all members must agree, including those that the
 * text leaves at their defaults. Defaults can differ between releases, so each set of them has a
 * number, the *defaults version*. The same text can thus have several digests.
 */
#include "bridge/daemon/base/config_version.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "conf/check/truncation.h"
#include "conf/parse/load_quickly.h"

void config_error_add(struct conf_errors *errors, const char *path, const char *format, ...) {
    char text[1024];
    va_list args;

    if (errors == NULL) {
        return;
    }

    va_start(args, format);

    /* NOLINTNEXTLINE(clang-analyzer-valist.Uninitialized): va_start() is above */
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);

    char **grown = reallocarray(errors->line, errors->count + 1, sizeof *grown);
    if (grown == NULL) {
        return;
    }
    errors->line = grown;

    const char *prefix = path != NULL ? path : "";
    const char *separator = path != NULL ? ": " : "";
    if (asprintf(&errors->line[errors->count], "%s%s%s", prefix, separator, text) >= 0) {
        errors->count++;
    }
}

int config_version_read(struct config_version *out, const char *path, struct conf_errors *errors) {
    *out = (struct config_version){0};

    /* Check the same bytes that are kept, because the file may change in between. */
    if (conf_read_with_drop_ins(path, &out->text, &out->size, errors) != 0 ||
        conf_load_text(path, out->text, out->size, NULL, &out->conf, errors) != 0) {
        config_version_free(out);
        return -1;
    }
    if (conf_lost_cluster_section(out->conf)) {
        config_error_add(errors, path, "%s", CONF_LOSES_CLUSTER);
        config_version_free(out);
        return -1;
    }

    out->file_size = out->size;
    out->digest = conf_digest(out->conf);
    out->is_as_read = true;
    return 0;
}

uint64_t config_version_hash_file(const char *path) {
    char *text = NULL;
    size_t size = 0;
    uint64_t hash = 0;

    if (conf_read_with_drop_ins(path, &text, &size, NULL) == 0) {
        hash = name_hash(text, size);
    }
    free(text);
    return hash;
}

/* Return the size of the part of a text that came from the file. The runtime changes begin with
 * a section that no file can have. */
static size_t size_without_runtime_changes(const char *text, size_t size) {
    static const char changes_header[] = "\n[changes]\n";
    const char *section = memmem(text, size, changes_header, sizeof changes_header - 1);
    return section != NULL ? (size_t)(section - text) : size;
}

int config_version_parse(struct config_version *out, const char *path, const char *text,
                         size_t size) {
    *out = (struct config_version){.text = strndup(text, size_without_runtime_changes(text, size))};
    if (out->text == NULL) {
        out->size = 0;
        return -1;
    }

    out->size = strlen(out->text);
    if (conf_load_accepted(path, out->text, out->size, &out->conf, NULL) != 0) {
        config_version_free(out);
        return -1;
    }

    out->file_size = out->size;
    out->digest = conf_digest(out->conf);
    return 0;
}

/* Parse out->text, which was checked before. The path and the settings that concern only this
 * node are taken from `from`. @return 0; -1 */
static int reparse_config_text(struct config_version *out, const struct config_version *from,
                               uint32_t defaults_version) {
    const struct conf *own_conf = from->conf;
    const int result = (from->is_as_read ? conf_load_stored : conf_load_stored_quickly)(
        own_conf->file, out->text, out->size, own_conf->node, defaults_version, &out->conf, NULL);

    if (result == 0) {
        conf_copy_node_settings(out->conf, own_conf);
        out->digest = conf_digest(out->conf);
    }
    return result;
}

/* Build a version from the file's part of `from`, and this text of runtime changes, which may be
 * empty. @return 0; -1: *out is empty */
static int parse_with_changes(struct config_version *out, const struct config_version *from,
                              const char *changes, size_t changes_size) {
    const size_t separator_size = changes_size > 0 ? 1 : 0;
    const size_t total_size = from->file_size + separator_size + changes_size;

    /* Allocate one byte more, so that the newline can be written even if no changes follow. */
    *out = (struct config_version){.size = total_size, .file_size = from->file_size};
    out->text = total_size <= STATE_TEXT_MAX ? malloc(total_size + 1) : NULL;
    if (out->text == NULL) {
        config_version_free(out);
        return -1;
    }

    memcpy(out->text, from->text, from->file_size);
    out->text[from->file_size] = '\n';
    memcpy(out->text + total_size - changes_size, changes, changes_size);

    if (reparse_config_text(out, from, from->conf->defaults) != 0) {
        config_version_free(out);
        return -1;
    }
    return 0;
}

int config_version_with_changes(struct config_version *out, const struct config_version *from,
                                const struct conf_changes *changes) {
    char *text = conf_changes_serialize(changes, /* all = */ true);
    int result = -1;

    *out = (struct config_version){0};
    if (text != NULL) {
        result = parse_with_changes(out, from, text, strlen(text));
    }
    free(text);
    return result;
}

int config_version_copy(struct config_version *out, const struct config_version *from) {
    /* If there are changes, a newline separates them from the file. */
    const size_t size_after_file = from->size - from->file_size;
    const size_t separator_size = size_after_file > 0 ? 1 : 0;

    return parse_with_changes(out, from, from->text + from->file_size + 1,
                              size_after_file - separator_size);
}

int config_version_use_defaults(struct config_version *config_version, uint32_t defaults_version) {
    struct config_version reparsed = *config_version; /* with the same text */

    if (config_version->conf->defaults == defaults_version) {
        return 0;
    }
    if (reparse_config_text(&reparsed, config_version, defaults_version) != 0) {
        return -1;
    }

    conf_free(config_version->conf);
    *config_version = reparsed;
    return 0;
}

/* Parse a stored text. Only its digest shows with which defaults version it was written, so try
 * them all, from the latest to the earliest. If none gives that digest, the result is that of
 * the earliest, and the caller must compare the digests. */
static int parse_stored_config(struct config_version *out, const struct state_saved *saved,
                               const char *path, const char *node, struct conf_errors *errors) {
    for (uint32_t defaults_version = conf_latest_defaults_version();; defaults_version--) {
        int result = conf_load_stored_quickly(path, saved->whole, saved->whole_size, node,
                                              defaults_version, &out->conf, errors);
        out->digest = result == 0 ? conf_digest(out->conf) : 0;
        if (out->digest == saved->digest || defaults_version == 0) {
            return result;
        }
        conf_free(out->conf);
        conf_errors_free(errors);
    }
}

/* Accept a stored text whose digest differs because of a user account. A cluster from 0.5.0 has
 * the numbers of named users in its digest, and a user may have been deleted or renumbered
 * since. The checksum of the state file shows that the text is intact, so parse it again and
 * keep the stored digest.
 * @return false: the text names no users, or the version that wrote it is unknown or later than
 * this one, or the text cannot be parsed */
static bool keep_digest_of_former_users(struct config_version *out, const struct state_saved *saved,
                                        const char *path, const char *node) {
    if (!out->conf->names_users || *saved->version == '\0' ||
        strverscmp(saved->version, SLOTSHARE_VERSION) > 0) {
        return false;
    }

    conf_free(out->conf);
    if (conf_load_stored_quickly(path, saved->whole, saved->whole_size, node,
                                 conf_defaults_version_with_user_numbers(), &out->conf,
                                 NULL) != 0) {
        return false;
    }
    out->conf->stored_digest = saved->digest;
    out->digest = saved->digest;
    return true;
}

int config_version_restore(struct config_version *out, struct state_saved *saved, const char *path,
                           const struct conf *file, char *error, size_t error_size) {
    struct conf_errors errors = {0};

    *out = (struct config_version){.size = saved->size};
    int result = parse_stored_config(out, saved, path, file->node, &errors);
    if (result != 0 && *saved->version != '\0' && errors.count > 0) {
        state_report_version_mismatch(saved, path, errors.line[0], error, error_size);
    } else if (result != 0) {
        (void)snprintf(error, error_size, "%s", errors.count > 0 ? errors.line[0] : path);
    } else if (out->digest != saved->digest &&
               !keep_digest_of_former_users(out, saved, path, file->node)) {
        state_report_version_mismatch(saved, path, "it means something else here", error,
                                      error_size);
        result = -1;
    }

    if (result == 0) {
        conf_copy_node_settings(out->conf, file);

        /* Take over the buffer, and move the text to its start, over the header line. */
        out->text = memmove(saved->whole, saved->text, saved->size);
        out->file_size = size_without_runtime_changes(out->text, out->size);
    } else {
        free(saved->whole);
        config_version_free(out);
    }

    *saved = (struct state_saved){0};
    conf_errors_free(&errors);
    return result;
}

void config_version_free(struct config_version *config_version) {
    conf_free(config_version->conf);
    free(config_version->text);
    *config_version = (struct config_version){0};
}

void config_version_move(struct config_version *to, struct config_version *from) {
    config_version_free(to);
    *to = *from;
    *from = (struct config_version){0};
}

bool config_version_same_file(const struct config_version *one,
                              const struct config_version *other) {
    if (one->conf == NULL || other->conf == NULL) {
        return false;
    }
    return one->file_size == other->file_size &&
           memcmp(one->text, other->text, one->file_size) == 0;
}

void config_version_membership(const struct config_version *config_version, uint64_t epoch,
                               struct core_membership *out) {
    const struct conf *conf = config_version->conf;

    *out = (struct core_membership){.epoch = epoch,
                                    .digest = config_version->digest,
                                    .reserve_percent = conf->reserve_percent,
                                    .members = conf->members,
                                    .quarantined = conf->quarantined_count};
    for (uint32_t i = 0; i < conf->members; i++) {
        out->member[i] =
            (struct core_member){.hash = name_hash_text(conf->member[i].name),
                                 .witness = !conf_member_holds_shares(&conf->member[i]),
                                 .absent = conf->member[i].absent};
    }
    for (uint32_t i = 0; i < conf->quarantined_count; i++) {
        out->quarantined_hash[i] = name_hash_text(conf->quarantined[i]);
    }
}
