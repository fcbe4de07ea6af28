/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Make the commands that change a limit or pause mail, and that end an override, a pause or a
 * drain. The commands and the status page only show these, so that each of them works when it is
 * pasted into a shell.
 */
#include <jansson.h>
#include <stdbool.h>
#include <stdio.h>

#include <slotshare/slotshare.h>

#include "conf/overrides/pause_name.h"

/** Stands for the number that the operator fills in. */
#define LIMIT_COMMAND_NUMBER "NUMBER"

/** A command `slotshare override`. A text that is NULL is left out. */
struct override_command {
    struct slotshare_section names; /**< without any but the rate: [global] */
    const char *number;             /**< it is not quoted; NULL: the command is 'clear' */
    const char *duration, *reason;
    bool says_connections; /**< it has --connections */
};

/** Write a command such as "slotshare override set --limit google 5 --for 1h".
 * @param name, directory  of the segment; NULL: the default */
void limit_command_write(FILE *out, const struct override_command *command, const char *name,
                         const char *directory);

/** Write a command such as "slotshare pause --from bob".
 * @param value  a sender, or a domain or host, but no provider; NULL with PAUSE_ALL */
void limit_command_write_pause(FILE *out, enum pause_kind kind, const char *value, const char *name,
                               const char *directory);

/** The limit that a command is about. */
struct limit_subject {
    const char *counter;
    const struct slotshare_detail *detail; /**< of that counter */
    const char *name, *directory;          /**< of the segment; NULL: the default */
};

/** More counters can be lowered alone than raised alone, so the commands can differ. */
enum limit_direction { LIMIT_RAISE, LIMIT_LOWER };

/** What a command changes. */
enum limit_reach {
    LIMIT_REACH_NONE,    /**< none helps: end the counter's own override, or edit detail->file */
    LIMIT_REACH_COUNTER, /**< only this counter */
    LIMIT_REACH_SECTION, /**< all counters of its section */
};

/** Return what limit_command_write_set() would change. */
enum limit_reach limit_command_reach(const struct limit_subject *subject,
                                     enum limit_direction direction);

/** Write the command that sets the limit of a counter. With LIMIT_REACH_NONE, write nothing. */
enum limit_reach limit_command_write_set(FILE *out, const struct limit_subject *subject,
                                         enum limit_direction direction, const char *number,
                                         const char *duration);

/** Write the command that ends the drain or the pause which `refusal` names, or else the limit's
 * override or back-off. For a pace, the subject's counter is that of slotshare_stat_paces().
 * @return false: there is nothing to end, and nothing was written */
bool limit_command_write_end(FILE *out, const struct limit_subject *subject,
                             enum slotshare_refusal refusal);

/** Return a new object with those of these keys for which there is a command; NULL: no memory.
 *
 * - raise, lower: an object of `command`, and `wide`: it has LIMIT_REACH_SECTION;
 * - end: the command of limit_command_write_end().
 */
json_t *limit_commands_json(const struct limit_subject *subject, enum slotshare_refusal refusal,
                            const char *number, const char *duration);
