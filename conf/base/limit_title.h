/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The display name of a counter, for an operator who knows only the configuration file:
 *
 *     limit:each,sender:bob,recipients   [limit "each"] for recipients of sender bob
 *     binding:ip1,domain:yahoo.com       domain yahoo.com from ip1
 *     global,messages                    [global] for messages
 *     limit:pause:from:bob,sender:bob    the pause --from bob
 *
 * Commands and JSON keep the counter's own name, because only that can be read back.
 */
#include <slotshare/slotshare.h>

struct limit_title {
    char text[SLOTSHARE_COUNTER_MAX + 64];
};

/** A name that is no counter's, such as the header of a section, is its own title. */
struct limit_title limit_title(const char *counter);

/** The same with another spelling of the counter's sender. NULL: that of the counter */
struct limit_title limit_title_with_sender(const char *counter, const char *sender);
