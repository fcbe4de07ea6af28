/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Warnings that only the bridge knows, for the first lines of all displays. While there are any,
 * they are in the file NAME.bulletin next to the segment, one line for each kind. The bridge holds
 * a lock on that file, so the file of a dead bridge does not count. Thread-safe.
 */

/** In the order of the lines, so add new kinds at the end. */
enum bulletin_kind {
    BULLETIN_FILE_REFUSED, /**< the configuration file of this node is not loaded */
    BULLETIN_FILES_DIFFER, /**< members have different configurations */
    BULLETIN_TWIN,         /**< two machines use the name of one member */
    BULLETIN_START_WAITS,  /**< for an address, a certificate, or an old segment */
    BULLETIN_KINDS
};

enum { BULLETIN_TEXT_MAX = 512 };

struct bulletin {
    char text[BULLETIN_KINDS][BULLETIN_TEXT_MAX]; /**< "": no such warning */
};

/** Return a kind as a word for programs, such as "file-refused". */
const char *bulletin_word(enum bulletin_kind kind);

/**
 * Replace the file, or remove it if there are no warnings.
 * @param segment  path of the segment
 * @param fd       holds the lock; -1: none. It is closed and replaced
 * @return 0; -1: the file cannot be written
 */
int bulletin_post(const char *segment, const struct bulletin *bulletin, int *fd);

/** Read the warnings of a running bridge. Without one, all texts are "".
 * @param segment  path of the segment, or of its admin socket */
void bulletin_read(const char *segment, struct bulletin *out);
