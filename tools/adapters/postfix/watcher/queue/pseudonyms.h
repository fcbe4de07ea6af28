/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Postfix shows the reason of a deferral to all local users, and in a notice to the envelope
 * sender, who can be a forged one. The watcher must read the sender back from that reason. So
 * there, a login or a local user has a *pseudonym*, which is a random number. An address stays as
 * it is, because the same people see it anyway.
 */
#include "tools/adapters/postfix/watcher/base/request.h"

/** Write the name that a sender has in a route tag. */
void pseudonym_of_sender(const char *sender, char out[SENDER_BYTES]);

/** Replace a pseudonym by its sender; by "" if that is forgotten. Any other name stays. */
void pseudonym_resolve(char name[SENDER_BYTES]);
