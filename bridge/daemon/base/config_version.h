/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * One edition of the configuration: its text, the parsed result and the digest. Not thread-safe on
 * one object.
 */
#include "bridge/core/core.h"
#include "bridge/daemon/base/state_files.h"
#include "conf/conf.h"

struct edition {
    struct conf *conf; /**< NULL: empty */
    char *text;        /**< of the file, then the operators' changes, if any */
    size_t size;
    size_t file_size; /**< of the file's part */
    uint64_t digest;  /**< conf_digest(); 0: empty */
};

/** Read a file. @return 0; -1: *out is empty, errors has every line that is wrong. */
int edition_read(struct edition *out, const char *path, struct conf_errors *errors);

/** Parse a copy of a text, without the operators' changes, as if it were the file at `path`.
 * @return 0; -1: it has errors, and *out is empty. */
int edition_parse(struct edition *out, const char *path, const char *text, size_t size);

/** Hash the file at this path, and those in FILE.d, as name_hash() of their edition's text. @return
 * 0: it cannot be read */
uint64_t edition_hash_file(const char *path);

/**
 * Parse a stored edition, with the defaults of the version that wrote it. Options of this node
 * alone are taken from `file`. Takes ownership of *saved.
 * @return 0; -1: *out is empty, error says what is wrong.
 */
int edition_restore(struct edition *out, struct state_saved *saved, const char *path,
                    const struct conf *file, char *error, size_t error_size);

/** Copy the file of `from`, with these changes instead of its own. @return 0; -1: out of memory, or
 * too large. */
int edition_with(struct edition *out, const struct edition *from,
                 const struct conf_changes *changes);

/** Use these defaults for settings that are not in the text: see struct conf. @return 0; -1: out of
 * memory. */
int edition_use_defaults(struct edition *edition, uint32_t defaults);

/** @return 0; -1: out of memory. */
int edition_copy(struct edition *out, const struct edition *from);

/** Free the content; *edition is empty afterwards. */
void edition_free(struct edition *edition);

/** Move *from to *to, and free the former content of *to. */
void edition_move(struct edition *to, struct edition *from);

/** Convert the member list for the core. */
void edition_membership(const struct edition *edition, uint64_t epoch, struct core_membership *out);

/** Return whether two editions have the same file, whatever their changes. */
bool edition_same_file(const struct edition *one, const struct edition *other);

/** Add one line, as "PATH: text". path: NULL: only the text. errors: NULL: not wanted */
__attribute__((format(printf, 3, 4))) void edition_error(struct conf_errors *errors,
                                                         const char *path, const char *format, ...);
