/* SPDX-License-Identifier: MIT */
#pragma once
/** Notice when Postfix's header_checks make the login of a message unreliable.
 *
 * Behind a content filter, slotshare reads the login from the Received header that Postfix has
 * added. If a rule removes that header before the filter returns the message, a header that the
 * message's author has written takes its place. Behind most filters, nothing in the queue file
 * shows that. The starter (starter.c) looks for such rules, because a table may be readable
 * only for root. */

/** Search the rules again if Postfix's files have changed, and update HEADER_RULE_FILE
 * (tools/adapters/postfix/lib/header_rule.h).
 * @param directory  a descriptor of WATCHER_DIRECTORY */
void header_checks_update(int directory);
