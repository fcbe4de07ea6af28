/* SPDX-License-Identifier: MIT */
#pragma once
/** The gate's firewall rules, as commands for nft. nftables.c loads them. */
#include <stdbool.h>

#include "tools/adapters/gate/netfilter/owned_table.h"

#define DRAFT_TABLE "inet " DRAFT_TABLE_NAME
#define HOLD_TABLE "inet slotshare_hold"

/** A line of commands for each table. The caller frees both. */
struct nft_commands {
    char *draft; /**< creates DRAFT_TABLE */
    char *hold;  /**< replaces HOLD_TABLE */
};

/** Read the host's interfaces and users, and write the commands.
 * @return false, after a message; both are NULL then */
bool nft_rules_write_commands(struct nft_commands *out);

/** Make the loaded HOLD_TABLE hold mail, which a copy of it in a saved firewall does not. */
void nft_rules_mark_hold_table_as_original(void);
