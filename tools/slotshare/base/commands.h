/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The commands of slotshare, and the options and small helpers that several of them use. Functions
 * print errors, and return the exit status.
 */
#include <stdio.h>
#include <sys/stat.h>

#include <slotshare/slotshare.h>

#include "conf/conf.h"
#include "conf/ruleset/ruleset.h"
#include "shm/monitor/admin_client.h"
#include "shm/monitor/snapshot.h"
#include "shm/util/cmdline.h"
#include "shm/util/text.h"
#include "tools/lib/print.h"

/** Offset of a field in the settings of a command. */
#define AT(field) offsetof(struct settings, field)

/** Options for `struct bridge_client client` in the settings: its segment, and how to change a
 * cluster. */
#define OPTION_ROWS_SEGMENT                                                                        \
    OPTION_ROW_NAME(AT(client.name)), OPTION_ROW_DIRECTORY(AT(client.directory))
#define OPTION_ROW_REASON                                                                          \
    {                                                                                              \
        'r', OPTION_TEXT, "reason", "TEXT", AT(client.reason), 0, CONF_REASON_MAX,                 \
            "why, for the log and for 'slotshare changes'; at most 120 bytes"                      \
    }
#define OPTION_ROW_WAIT                                                                            \
    {                                                                                              \
        'w', OPTION_SECONDS, "wait", "SECONDS", AT(client.wait_ms), 0, INT64_C(86400000),          \
            "in a cluster: wait this long for all members (default: 2)"                            \
    }
#define OPTION_ROWS_CHANGE OPTION_ROW_REASON, OPTION_ROW_WAIT

enum { DEFAULT_WAIT_MS = 2000 }; /**< the default of --wait */
enum { ERROR_TEXT_SIZE = 4096 }; /**< bytes of a buffer for an error message of the library */

extern const struct command command_changes, command_check, command_drain, command_explain,
    command_history, command_member, command_mx, command_notify, command_override, command_pause,
    command_providers, command_quota, command_reload, command_reply, command_resume, command_run,
    command_sender, command_status;

/** Return the command's own name: "run" of "slotshare run". */
static inline const char *command_name(const struct command *command) {
    return command->program + sizeof "slotshare " - 1;
}

/** All commands, in the order of --help. NULL is the last. */
extern const struct command *const all_commands[];

/** @return NULL: there is none of this name */
const struct command *find_command(const char *name);

/** List what the last word can be, for shells.
 * @param words  the words of the command line after the program's name
 * @return the exit status */
int complete(int word_count, char **words);

/** List the enforced limits of a file, for the commands that are scripts.
 * @param path  NULL: those in force in the usual segment
 * @return the exit status */
int list_limits(const char *path);

/** The same for the limits that an operator's overrides set in the usual segment. */
int list_overriding_limits(void);

struct bridge_client;

/** Return a new object with both of these lists, as "limits" and "overrides", and the "segment". */
json_t *describe_limits_in_force(const struct bridge_client *client);

/** List which mail the sections of a file select, and how they count it, for the same commands.
 * @return the exit status */
int list_sections(const char *path, bool reads_hops);

/** List what each line of the configuration on standard input says, for the same commands.
 * @return the exit status */
int list_statements(void);

/** @return true: at least one name is given. A connection without any is probably a mistake. */
bool connection_has_any_name(const struct slotshare_connection *connection);

/** The indent for the lines of `status`, which begin with a label. */
enum { LABEL_WIDTH = 13 };

/** Return the name of the user who runs this program, also behind sudo. Valid until the next call.
 */
const char *user_name(void);

struct bridge_client;

/** After a direct change of the segment, send the user's name and reason to the bridge, which
 * records them in its audit log. Do nothing if no bridge runs.
 * @param kind      the kind of change, as in 'slotshare changes --json'
 * @param override  the override that was set or cleared; NULL: all, or another kind of change */
void report_change_author_to_bridge(const struct bridge_client *client, const char *kind,
                                    const struct conf_override *override);
