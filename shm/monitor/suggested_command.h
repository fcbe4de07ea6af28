/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Make the commands that status output suggests safe to copy and paste. If the user has selected a
 * segment with --name or --directory, the suggested command needs the same options, or it would
 * change another segment.
 */
#include <stdbool.h>
#include <stdio.h>

#include <slotshare/slotshare.h>

/** Write a space and an option with its value, quoted for a shell. NULL or "": write nothing */
void suggested_command_write_option(FILE *out, const char *option, const char *value);

/** Write the options of `slotshare override` for these names. The binding can be an identity. */
void suggested_command_write_section(FILE *out, const struct slotshare_section *names);

/** Write --name and --directory, unless their values are NULL or the defaults. */
void suggested_command_write_segment(FILE *out, const char *name, const char *directory);

/** Return whether a command line runs a program that accepts --name and --directory. */
bool suggested_command_takes_segment(const char *command);

/** Return whether `systemctl` is the way to start a service on this host. */
bool host_has_systemd(void);

/** Write a command whose last word is quoted for a shell. */
void suggested_command_format(char *out, size_t size, const char *words, const char *operand);

struct suggested_sender {
    char text[sizeof "login:" + SLOTSHARE_SENDER_MAX];
};

/** Name just one sender. Without its prefix, a login would also mean the local user of that name.
 */
struct suggested_sender suggested_command_name_sender(const char *sender);
