/* SPDX-License-Identifier: MIT */
#pragma once
/** Name the sender of a message of Exim, for its limits and for `slotshare exim delete`. */
#include <slotshare/slotshare.h>

/** @param author  $authenticated_id, uid:NUMBER, or from:$sender_address; "": it has no sender */
void exim_sender_name(const char *author, char out[SLOTSHARE_SENDER_MAX + 1]);
