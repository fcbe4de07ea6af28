/* SPDX-License-Identifier: MIT */
#pragma once
/** Find, load and replace a configuration file, and print its errors and warnings. */
#include <stdbool.h>
#include <stddef.h>
#include <sys/stat.h>

#include "conf/conf.h"
#include "tools/slotshare/host/bridge_client.h"

/** Replace a file atomically, by renaming a temporary file. The temporary name does not end in
 * .ini, so that no reader takes it for a drop-in.
 * @param like  the owner and mode for the new file; NULL: owned by this user, and readable for all
 * @return false: it has failed, and errno says why */
bool replace_file(const char *path, const char *text, const struct stat *like);

/** As replace_file(), for a file that all can read. Creates its directory, too. */
bool write_public_file(const char *path, const char *text);

/** Write a host's first configuration, which has no limits. @return false and errno: it has failed
 */
bool config_file_create(const char *path);

/** Print the errors of a configuration file, and free them. */
void print_conf_errors(struct conf_errors *errors);

/** Print on standard error what is valid in a file, but probably a mistake. */
void print_conf_warnings(const struct conf *conf);

/** Write the path of the file from which a segment has its limits, or "" if that is not known. */
void config_file_find_active(const struct bridge_client *client, char *path, size_t size);

/** Load a file, without messages. @return NULL: it is not valid */
struct conf *load_file(const char *path);

/** Load the file that has the limits of a segment. @return as load_file(); NULL: it is not known */
struct conf *config_file_load_active(const struct bridge_client *client);

/** Read the limits that are in force, without their overrides, whatever the file says now. The
 * result lacks [node], and all of [cluster] but drain_ms, which is 0 on a single host. Before there
 * is a segment, load the file instead.
 * @return as config_file_load_active() */
struct conf *config_read_in_force(const struct bridge_client *client);

/** Return whether the MX hosts of a domain can decide which limits its mail has. */
bool config_has_limits_by_host(const struct conf *conf);
