/* SPDX-License-Identifier: MIT */
#pragma once
/** The gate's firewall rules, as commands for nft. nftables.c loads them. */

#define GATE_TABLE "inet slotshare_gate"
#define HOLD_TABLE "inet slotshare_hold"

/** Read the host's interfaces and users, and return the line of commands that replaces both tables.
 * The caller frees it. @return NULL, after a message */
char *nft_rules_write_commands(void);

/** Make the loaded HOLD_TABLE hold mail, which a copy of it in a saved firewall does not. */
void nft_rules_mark_hold_table_as_original(void);
