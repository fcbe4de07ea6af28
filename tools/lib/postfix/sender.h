/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Name the sender of a message in Postfix's queue: its login, else its local user, else its
 * envelope sender. The shim counts by this name, and `slotshare postfix delete` selects by it.
 *
 * A content filter, another tier and `postsuper -r` submit a message again. Its login or user is
 * then only in a Received header. Anybody can write those, so they are read from the top, and each
 * is believed only if the one above it says that the message came from a hop of the operator.
 */
#include <sys/types.h>

#include <slotshare/slotshare.h>

/** The variable in which `slotshare postfix on` passes own_hops.trust to Postfix's daemons. */
#define TRUST_VARIABLE "SLOTSHARE_TRUST"

struct own_hops {
    uid_t mail_owner; /**< Postfix's user, which submits requeued mail */
    /** Words with '+' between them: ADDRESS/BITS of clients, uid:NUMBER of a filter that calls
     * sendmail, and port:NUMBER on which a filter returns mail over loopback. NULL: none. */
    const char *trust;
};

/** @param sender  "": the message has none, like a notice of Postfix */
void postfix_find_sender(int queue_file, const struct own_hops *own,
                         char sender[SLOTSHARE_SENDER_MAX + 1]);
