/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The nftables tables that belong to the gate. Nobody else can change such a table, not even
 * `nft flush ruleset`, and the kernel removes it when the gate ends in any way.
 *
 * Operators save their firewall with `nft list ruleset`, which includes these tables. A file that
 * names one of them would fail to load as a whole, so `systemctl restart nftables` would leave the
 * host without a firewall. Therefore their names end in a space, which nft prints but does not read
 * back. The file then creates tables of its own, which belong to the nft that loads it, and end
 * with it.
 *
 * nft cannot write to such a name either. So it loads the rules into a dormant *draft*, and the
 * gate copies them from there by netlink.
 */

#define OWNED_TABLE_NAME(name) name " "
#define DRAFT_TABLE_NAME "slotshare_draft" /**< of the family inet */

enum { OWNED_TABLE_FLAGS = 2 }; /**< NFT_TABLE_F_OWNER, which older headers lack */

/** Replace the rules of slotshare_gate by those of the draft, in one transaction. The draft must
 * have only chains and rules. @return 0, or an errno */
int owned_table_copy_draft(void);

/** Let the kernel remove slotshare_gate. */
void owned_table_remove(void);
