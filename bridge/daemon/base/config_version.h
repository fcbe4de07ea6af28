/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * One version of the configuration: its text, the parsed result and the digest. Not thread-safe on
 * one object.
 */
#include "bridge/core/core.h"
#include "bridge/daemon/base/state_files.h"
#include "conf/conf.h"

struct config_version {
    struct conf *conf; /**< NULL: empty */
    char *text;        /**< the text of the file, followed by the operators' changes, if any */
    size_t size;
    size_t file_size; /**< the length of the file's part of `text` */
    uint64_t digest;  /**< conf_digest(); 0: empty */
    /** It comes straight from config_version_read(), so a copy with changes has all warnings. */
    bool is_as_read;
};

/** Read a file. @return 0; -1: *out is empty, errors has every line that is wrong. */
int config_version_read(struct config_version *out, const char *path, struct conf_errors *errors);

/** Parse a copy of a text, without the operators' changes, as if it were the file at `path`.
 * @return 0; -1: it has errors, and *out is empty. */
int config_version_parse(struct config_version *out, const char *path, const char *text,
                         size_t size);

/** Hash the file at this path, and those in FILE.d, as name_hash() of their config version's text.
 * @return 0: it cannot be read */
uint64_t config_version_hash_file(const char *path);

/**
 * Parse a stored config version, with the defaults of the version that wrote it. Options of this
 * node alone are taken from `file`. Takes ownership of *saved.
 * @return 0; -1: *out is empty, error says what is wrong.
 */
int config_version_restore(struct config_version *out, struct state_saved *saved, const char *path,
                           const struct conf *file, char *error, size_t error_size);

/** Copy the file part of `from`, and append these runtime changes in place of its own.
 * @return 0; -1: out of memory, or too large. */
int config_version_with_changes(struct config_version *out, const struct config_version *from,
                                const struct conf_changes *changes);

/** Use these defaults for settings that are not in the text: see struct conf. @return 0; -1: out of
 * memory. */
int config_version_use_defaults(struct config_version *config_version, uint32_t defaults_version);

/** Make a deep copy. @return 0; -1: out of memory. */
int config_version_copy(struct config_version *out, const struct config_version *from);

/** Free the content; it is empty afterwards. */
void config_version_free(struct config_version *config_version);

/** Move *from to *to, and free the former content of *to. */
void config_version_move(struct config_version *to, struct config_version *from);

/** Convert the member list for the core. */
void config_version_membership(const struct config_version *config_version, uint64_t epoch,
                               struct core_membership *out);

/** Return whether two config versions have the same file, whatever their changes. */
bool config_version_same_file(const struct config_version *one, const struct config_version *other);

/** Add an error message, as "PATH: text". path NULL: only the text; errors NULL: discard it */
__attribute__((format(printf, 3, 4))) void
config_error_add(struct conf_errors *errors, const char *path, const char *format, ...);
