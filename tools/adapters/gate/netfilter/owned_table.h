/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The nftables tables that belong to the gate. Nobody else can change such a table, not even
 * `nft flush ruleset`, and the kernel removes it when the gate ends in any way.
 *
 * Operators save their firewall with `nft list ruleset`, which includes these tables. A file that
 * names one of them would fail to load as a whole, so `systemctl restart nftables` would leave the
 * host without a firewall. Without an owner, each reload of the firewall would lift the limits for
 * a moment. Therefore their names end in a space, which is no part of a name when nft reads the
 * file. The file then creates copies, which belong to the nft that loads it, and end with it.
 * Meanwhile the gate sees each packet twice, as if TCP had repeated it.
 *
 * nft does not promise to list such a name without quotes. If it quoted it, the file would fail as
 * with a plain name, so `slotshare status` checks the names in the saved file (gate_state.h).
 *
 * nft cannot write to such a table either. So it loads the rules into a *draft*, and the gate
 * copies them from there by netlink, and deletes the draft.
 */

#define OWNED_TABLE_NAME(name) name " "
#define DRAFT_TABLE_NAME "slotshare_draft" /**< of the family inet */

enum { OWNED_TABLE_FLAGS = 2 }; /**< NFT_TABLE_F_OWNER, which older headers lack */

/** Replace the rules of slotshare_gate by those of the draft, in one transaction. The draft must
 * have only chains and rules. @return 0, or an errno */
int owned_table_copy_draft(void);

/** Let the kernel remove slotshare_gate. */
void owned_table_remove(void);
