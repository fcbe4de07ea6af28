/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Look for a rule that can remove a Received header before a filter has returned the message. One
 * of the author would take its place, and behind most filters, nothing in the queue file shows
 * that. The starter does this, because a table may be readable only for root.
 */

/** If Postfix's files have changed, update the note of tools/adapters/postfix/lib/header_rule.h.
 * @param directory  WATCHER_DIRECTORY */
void header_checks_update(int directory);
