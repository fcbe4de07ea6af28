/* SPDX-License-Identifier: MIT */
#pragma once
/** The options --sender and --address, which travel in the identity (conf/base/sender.h). */
#include "conf/check/typed_name.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/bridge_client.h"

#define OPTION_ROW_SENDER(at)                                                                      \
    { 0, OPTION_TEXT, "sender", "S", (at), 0, 0, "the login or customer that sends the message" }

/** Join the options --binding and --sender, of which each can be NULL or "".
 * @param out  the identity, as from slotshare_with_sender() */
int sender_join_options(const struct command *self, const char *binding, const char *sender,
                        char out[SLOTSHARE_BINDING_MAX + 1]);

/** Join the options --binding, which can be NULL or "", and --address in the same way. */
int address_join_options(const struct command *self, const char *binding, const char *address,
                         char out[SLOTSHARE_BINDING_MAX + 1]);

/** The names of one sender's counter, for struct slotshare_section. */
struct sender_counter {
    char identity[SLOTSHARE_BINDING_MAX + 1], limit[SLOTSHARE_BINDING_MAX + 1];
    char counter[SLOTSHARE_COUNTER_MAX + 1]; /**< "": not known, or a whole section is meant */
};

/** The senders of one command `override`. */
struct sender_list {
    char sender[TYPED_SENDERS_MAX][SLOTSHARE_SENDER_MAX + 1];
    size_t count;         /**< 0: take the name as it was typed */
    bool is_unseen;       /**< for 'set': no host has mail of this name */
    bool other_has_limit; /**< a limit counts typed_name.other by itself */
};

/** List the senders that a typed name fits, and that have an override to clear, or else a limit.
 * A lower limit is for all of them, and a higher one for a single sender in its spellings.
 * @return the exit status; other than EX_OK: after a message */
int sender_list_meant(const struct bridge_client *client, const char *text, bool clears,
                      int64_t new_limit, const struct slotshare_section *names,
                      struct sender_list *out);

/** What an override does. To stop mail or to clear, any one of several limits serves. */
enum sender_action { SENDER_STOP, SENDER_SLOW, SENDER_CLEAR };

/**
 * Complete the names of an override with the [limit] and the rate that count this sender by itself:
 * one of its counters, or a whole section that lists no other sender. If the limits cannot be read,
 * the names must have the limit and the rate already, and those stay as they were typed.
 *
 * @param sender  as typed; *@DOMAIN for count_per = sender_domain
 * @param is_unseen  as in struct sender_list: warn if the name cannot be right
 * @param names   those that are set narrow the search; afterwards, they point into `found`
 */
int sender_find_counter(const struct command *self, const struct bridge_client *client,
                        const char *sender, enum sender_action action, bool is_unseen,
                        struct slotshare_section *names, struct sender_counter *found);
