/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Recognise a message that Postfix forwards through an alias, by the recipients in its queue file.
 *
 * A stranger can reach only the operator's own domains, and its mail leaves only through an alias.
 * A client in mynetworks looks the same in the queue file, and its list of recipients can include
 * an alias by chance. But such a list has other domains, too, so it does not count as forwarded.
 */
#include <stdbool.h>

/** @param has_passed_filter  the aliases can have been expanded before that filter */
bool aliases_forward_message(int queue_file, bool has_passed_filter);
