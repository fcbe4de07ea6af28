/* SPDX-License-Identifier: MIT */
#pragma once
/** The pauses that hold mail on this host (conf/overrides/pause.h), in the operator's words. */
#include <jansson.h>
#include <stdio.h>

#include <slotshare/slotshare.h>

#include "conf/overrides/pause_name.h"

/**
 * Read the pauses of a segment.
 * @return a new array. Each element has "pause", such as "--from bob"; "counter", that of its first
 *         entry; "until", in seconds since 1970; "user" and "reason"; and "heir" if it holds
 *         one (deleted_users.h). NULL: out of memory
 */
json_t *pauses_read(slotshare *handle);

/** Return the element of this pause; NULL: there is none. The array need not be trusted. */
const json_t *pauses_find(const json_t *pauses, const struct pause_name *name);

/** Name a pause. A value that is too long ends in its hash. The result is short enough to stay as
 * it is, so `resume` accepts both.
 * @param value  a sender or a receiver, as typed_name.h has read it */
struct pause_name pause_name_make(enum pause_kind kind, const char *value);

/** Return whether a pause holds all mail of a counter or row. That of a whole [limit] has its name.
 */
bool pause_covers_counter(const struct pause_name *pause, const char *counter);

/** A relay can take a receiver's mail past its pause. For a program that does not ask the mail
 * server for its routes, only mail that is queued under such a pause shows that it works.
 * @param mail  the table of mail */
bool pause_may_be_bypassed(const struct pause_name *pause, const json_t *mail);

/** Return whether another pause can be set. When PAUSES_MAX are in force, there is as much room
 * again for the wider ones that can replace those of single senders, and always for all mail. */
bool pauses_have_room(const json_t *pauses, const struct pause_name *name);

/** Return whether the end of a pause is near enough to be shown. One without --for lasts 366 days,
 * so its end is shown from its second day on. */
bool pause_has_end(int64_t until);

/** Write "until 18:07, by root: hacked" of an element. */
void pause_write_circumstances(FILE *out, const json_t *pause);

/** Write a command such as "slotshare resume --from bob", quoted for a shell.
 * @param verb  "pause" or "resume" */
void pause_write_command(FILE *out, const char *verb, const struct pause_name *name);
