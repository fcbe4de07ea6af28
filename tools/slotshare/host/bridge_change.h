/* SPDX-License-Identifier: MIT */
#pragma once
/** Have the bridge propose a runtime change or a reloaded file, and wait for the commit. Functions
 * print their errors, and those that return an int return the exit status. */
#include "conf/conf.h"
#include "tools/slotshare/host/bridge_client.h"

/** Print the members and the open connections for which a change waits.
 * @param pending  the field "pending" of the bridge's answer to "status" */
void print_what_change_waits_for(const json_t *pending);

/** Exit status if another operator's change has replaced this one. */
enum { EXIT_LOST = 73 };

/**
 * Ask the bridge to make a runtime change, and print the result.
 * @param change  one override or one node. The bridge sets what is the same for all changes
 * @param all     clear all overrides, and not only this one
 * @return also EX_TEMPFAIL: not committed yet; EXIT_LOST
 */
int ask_bridge_to_apply_change(const struct bridge_client *client, struct conf_changes *change,
                               bool all);

/** What a reload prints of a file that it did not load, because of --dry-run. */
#define NOT_LOADED "good, and not loaded"

/** Print what a file changes, as conf_describe_differences() describes it. */
void print_config_differences(const char *file, const char *changes, bool differs);

/**
 * Ask the bridge to read its file again, and print the result.
 * @param dry_run    only print what would change
 * @param no_limits  accept a file that has no limits
 * @param all        send the file to all members, which then use it instead of their own
 * @param force      with `all`: send the file even if it is outdated
 */
int ask_bridge_to_reload(const struct bridge_client *client, bool dry_run, bool no_limits, bool all,
                         bool force);
