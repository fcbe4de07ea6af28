/* SPDX-License-Identifier: MIT */
#pragma once
/** The options --sender and --address, which travel in the identity (conf/base/sender.h). */
#include "conf/check/typed_name.h"
#include "tools/slotshare/base/commands.h"

#define OPTION_ROW_SENDER(at)                                                                      \
    { 0, OPTION_TEXT, "sender", "S", (at), 0, 0, "the login or customer that sends the message" }

/** Join the options --binding and --sender, of which each can be NULL or "".
 * @param out  the identity, as from slotshare_with_sender() */
int sender_join_options(const struct command *self, const char *binding, const char *sender,
                        char out[SLOTSHARE_BINDING_MAX + 1]);

/** Join the options --binding, which can be NULL or "", and --address in the same way. */
int address_join_options(const struct command *self, const char *binding, const char *address,
                         char out[SLOTSHARE_BINDING_MAX + 1]);

/** Warn if a name probably matches no mail. @param text  as it was typed */
void sender_warn_of_mistake(const char *text, const struct typed_sender *sender);
