/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * slotshare explain QUEUE-ID: ask an adapter about one queued message, and say why that waits.
 *
 * A *message* is the adapter's answer (tools/adapters/README.md), with "id" and "server" added.
 * Each of its *receivers* is the recipients in one domain. explain.c finds the limits of a receiver
 * as for any domain and sender. This adds what only the mail server knows: that the message is on
 * hold, or that its last attempt has failed for another reason than a limit.
 */
#include "tools/slotshare/explain/explain.h"

/** The receivers whose limits are looked up. Each needs the DNS and the mail server's routes. */
enum { MESSAGE_RECEIVERS_MAX = 5 };

/** @param text  as typed, also with the mark that mailq or the log appends
 * @return a new message, even if it is not found; NULL: no mail server here has such IDs */
json_t *message_look_up(const struct bridge_client *client, const char *text);

bool message_is_found(const json_t *message);

/** Say why a message is not found. @return the exit status */
int message_print_absence(const char *program, const json_t *message);

/** Return the receivers that can wait for a limit; NULL: none can. */
json_t *message_receivers_to_explain(const json_t *message);

/** Write the identity (conf/base/sender.h) by which the limits judge the message now. */
void message_write_identity(const json_t *message, slotshare *handle,
                            char out[SLOTSHARE_BINDING_MAX + 1]);

/** Return how many recipients of a receiver the next delivery has, under these limits. */
unsigned message_next_recipients(const json_t *message, const json_t *receiver, slotshare *handle,
                                 struct slotshare_connection to);

enum message_form { MESSAGE_BRIEF, MESSAGE_VERBOSE, MESSAGE_JSON };

/** Print why the mail for a receiver waits. For MESSAGE_JSON, add that to the receiver instead. */
void message_explain_receiver(const json_t *message, json_t *receiver, struct findings *facts,
                              enum message_form form);

/** After that, print the rest of the answer. @return the exit status */
int message_finish(const char *program, json_t *message, bool as_json);
