/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Complete the commands that a display suggests. Somebody who has named a segment with --name or
 * --directory needs the same options there, or a pasted command would change another segment.
 */
#include <stdio.h>

/** Write these options, each after a space. NULL: it was not given */
void paste_write_segment(FILE *out, const char *name, const char *directory);
