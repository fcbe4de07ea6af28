/* SPDX-License-Identifier: MIT */
#pragma once
/** The gate's firewall rules, as commands for nft. nftables.c loads them. */
#include "tools/adapters/gate/netfilter/owned_table.h"

#define DRAFT_TABLE "inet " DRAFT_TABLE_NAME
#define HOLD_TABLE "inet slotshare_hold"

/** Read the host's interfaces and users, and return the line of commands that creates DRAFT_TABLE
 * and replaces HOLD_TABLE. The caller frees it. @return NULL, after a message */
char *nft_rules_write_commands(void);

/** Make the loaded HOLD_TABLE hold mail, which a copy of it in a saved firewall does not. */
void nft_rules_mark_hold_table_as_original(void);
