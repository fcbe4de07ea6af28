/* SPDX-License-Identifier: MIT */
#pragma once
/** slotshare override clear --sender: the overrides that set a sender's limits. */
#include "conf/check/typed_name.h"
#include "tools/slotshare/host/bridge_client.h"

/** Of each override, only the target and the number are set. */
struct sender_overrides {
    struct conf_changes selected; /**< the sender's own ones that the options name */
    struct conf_changes others; /**< its other ones, and those that it shares with other senders */
};

/** List the overrides of all senders that a name fits, committed or not.
 * @param names  the limit, rate, domain and host that are set narrow out->selected
 * @param out    free it with sender_overrides_free(), also after an error
 * @return the exit status; other than EX_OK: after a message */
int sender_overrides_read(const struct bridge_client *client, const struct typed_name *typed,
                          const struct slotshare_section *names, struct sender_overrides *out);

void sender_overrides_free(struct sender_overrides *overrides);
