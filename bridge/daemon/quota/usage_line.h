/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * One line of a checkpoint (checkpoint.h), or of a hand-over: how many events of a rate limit count
 * on a host.
 *
 *     COUNT NAME                at most COUNT events count
 *     COUNT@N:MS@N:MS NAME      the same; the oldest N were at least MS milliseconds old
 *     COUNT@N:MS~1,N:MS:C NAME  the same, with an annotation of version 1: N events of this age are
 *                               only assumed, for the enum control_cause C
 *     COUNT+NAME                workers can send COUNT of them later, at an unknown time
 *
 * Lines that begin with a letter are about the whole checkpoint. All versions skip what they do not
 * know.
 */
#include <stdio.h>

#include "shm/control/control.h"

struct usage_line {
    struct control_usage usage;
    bool later; /**< the line is COUNT+NAME: events that workers can still send later */
};

/** Parse a line without its newline. The text can be hostile. out->usage.name points into it.
 * @return false: it is not such a line */
bool usage_line_parse(const char *text, struct usage_line *out);

/** Write a line with its newline. Errors are left in ferror(). */
void usage_line_write(FILE *out, const struct usage_line *line);
