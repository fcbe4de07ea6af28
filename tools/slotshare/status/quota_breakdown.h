/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Fetch and print the breakdown of a quota for `explain` and `status`: how much was really sent,
 * how much is only assumed after a fault, and how much is set aside for members that are down. The
 * bridge computes it, and bridge/daemon/admin/quota_view.h describes its JSON object.
 */
#include <jansson.h>
#include <stdbool.h>
#include <stdio.h>

struct bridge_client;

/** Ask the bridge for the breakdown of one counter, without printing errors.
 * @param out  gets a new object; NULL: the bridge has none
 * @return false: no bridge answers */
bool quota_fetch_breakdown(const struct bridge_client *client, const char *counter, json_t **out);

/** The same for an array of the most used quotas of which a part is assumed or set aside. */
bool quota_fetch_breakdowns(const struct bridge_client *client, json_t **out);

/** Write a breakdown as clauses that each begin with a newline. Write nothing if all that counts
 * was sent, or if `quota` is NULL. */
void quota_write_breakdown(FILE *out, const json_t *quota);

/** Write the command with which an operator states the usage of a quota. */
void quota_write_set_used_command(FILE *out, const struct bridge_client *client,
                                  const char *counter);

/** Add the command `slotshare quota set-used` to a breakdown as its field "command", if it would
 * help. The quota_fetch functions do this themselves. */
void quota_add_suggested_command(const struct bridge_client *client, json_t *quota);

/** Write a clause that offers the "command" of a breakdown, if any, after this separator. */
void quota_write_command_suggestion(FILE *out, const json_t *quota, char separator);

/** Print the array from quota_fetch_breakdowns() as lines of `slotshare status`. */
void quota_print_list(const json_t *list);
