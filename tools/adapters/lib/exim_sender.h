/* SPDX-License-Identifier: MIT */
#pragma once
/** Name the sender of a message of Exim, for its limits and for `slotshare exim delete`. */
#include <slotshare/slotshare.h>

/** @param account  $authenticated_id, or uid:NUMBER; "": the message has neither
 * @param address  $sender_address */
void exim_sender_name(const char *account, const char *address, char out[SLOTSHARE_SENDER_MAX + 1]);
