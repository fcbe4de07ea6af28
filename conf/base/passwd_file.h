/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * An index of /etc/passwd. getpwnam() reads that file for each name, and can wait for a directory.
 * The index is read again when the file has changed. All threads can use it, also after fork().
 */
#include <stdbool.h>
#include <sys/types.h>

enum { PASSWD_NAME_MAX = 48 }; /**< a user with a longer name is left out */

struct passwd_user {
    uid_t number;
    char name[PASSWD_NAME_MAX + 1];
};

/** Find the first user with a number. Queued mail outlives its account, so this also finds a user
 * that the process has seen before, until another one gets the number. */
bool passwd_file_find_number(uid_t number, struct passwd_user *out);

/** Find a user that exists now, whatever the case of its name. */
bool passwd_file_find_name(const char *name, struct passwd_user *out);
