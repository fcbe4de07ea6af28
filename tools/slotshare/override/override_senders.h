/* SPDX-License-Identifier: MIT */
#pragma once
/** slotshare override --sender: the senders that a name stands for. */
#include "conf/base/address_name.h"
#include "conf/check/typed_name.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/bridge_client.h"

struct meant_sender {
    char name[SLOTSHARE_SENDER_MAX + 1];
    char written[sizeof ENVELOPE_PREFIX + SPELLING_BYTES]; /**< the same for all its spellings */
    bool is_respelling; /**< an earlier one in the list is written in the same way */
};

/** The senders of one command `override set`. */
struct sender_list {
    struct meant_sender sender[TYPED_SENDERS_MAX];
    size_t count;         /**< 0: take the name as it was typed */
    size_t kinds;         /**< of them are no respellings */
    bool is_unseen;       /**< no host has mail of this name */
    bool other_has_limit; /**< a limit counts typed_name.other by itself */
};

/** List the senders that a typed name fits, and that have a limit.
 * A lower limit is for all of them, and a higher one for a single sender in its spellings.
 * @return the exit status; other than EX_OK: after a message */
int sender_list_meant(const struct bridge_client *client, const char *text, int64_t new_limit,
                      const struct slotshare_section *names, struct sender_list *out);
