/* SPDX-License-Identifier: MIT */
#pragma once
/** Limits see an IP address only where that is the name of a relay. A pause of any other address,
 * such as that of an MX host in the mail log, would hold nothing. */
#include "conf/check/typed_name.h"
#include "tools/slotshare/host/bridge_client.h"

/** Return whether this host knows a next hop by this name: from the routes of its mail servers,
 * from the limits in force, or because mail to it was counted. */
bool next_hop_is_known(const struct bridge_client *client, const struct typed_name *typed);
