/* SPDX-License-Identifier: MIT */
#pragma once
/** slotshare override --sender: the limit that counts a sender by itself. */
#include "conf/check/typed_name.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/bridge_client.h"

/** The names of one sender's counter, for struct slotshare_section. */
struct sender_counter {
    char identity[SLOTSHARE_BINDING_MAX + 1], limit[SLOTSHARE_BINDING_MAX + 1];
    char counter[SLOTSHARE_COUNTER_MAX + 1]; /**< "": not known, or a whole section is meant */
};

/** What an override does. To stop mail, any one of several limits serves. */
enum sender_action { SENDER_STOP, SENDER_SLOW };

/**
 * Complete the names of an override with the [limit] and the rate that count this sender by itself:
 * one of its counters, or a whole section that lists no other sender. If the limits cannot be read,
 * the names must have the limit and the rate already, and those stay as they were typed.
 *
 * @param sender  as typed; *@DOMAIN for count_per = sender_domain
 * @param spelling  the one to take, of the senders that it fits; NULL: the first
 * @param is_unseen  as in struct sender_list: warn if the name cannot be right
 * @param names   those that are set narrow the search; afterwards, they point into `found`
 */
int sender_find_counter(const struct command *self, const struct bridge_client *client,
                        const char *sender, const char *spelling, enum sender_action action,
                        bool is_unseen, struct slotshare_section *names,
                        struct sender_counter *found);

/** Return the limit in which sender_find_counter() would stop a sender; NULL: there is none. */
const struct conf_limit *sender_find_own_limit(slotshare *handle, struct conf *conf,
                                               const struct slotshare_section *names,
                                               const struct typed_sender *sender);

/** Return whether a limit for senders counts any mail of this one.
 * @param sender  as typed_sender.here */
bool sender_limit_counts(const struct conf *conf, const struct conf_limit *limit,
                         const char *sender);

/** Return whether a limit has all mail of this sender in one count, and no other mail. */
bool sender_limit_is_dedicated(const struct conf *conf, const struct conf_limit *limit,
                               const char *sender);
