/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Complete the commands that a display suggests. Somebody who has named a segment with --name or
 * --directory needs the same options there, or a pasted command would change another segment.
 */
#include <stdbool.h>
#include <stdio.h>

/** Write a space and an option with its value, quoted for a shell. NULL or "": write nothing */
void paste_write_option(FILE *out, const char *option, const char *value);

/** Write these options, unless they are NULL or the defaults. */
void paste_write_segment(FILE *out, const char *name, const char *directory);

/** Return whether a command line runs a program that has those options. */
bool paste_command_uses_segment(const char *command);
