/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * While a file waits for a member that is down, its renamed quotas are in force under their former
 * names. The operator types the new ones, which are in the file.
 */
#include "tools/slotshare/host/bridge_client.h"

/** If *name is that of a [limit] which is in force under another, replace it, and say so.
 * @param buffer  room for the other name
 * @return EX_OK; EX_CONFIG: the name fits no single [limit] in force, which is printed */
int pending_names_translate(const struct bridge_client *client, const char **name,
                            char buffer[SLOTSHARE_BINDING_MAX + 1]);
