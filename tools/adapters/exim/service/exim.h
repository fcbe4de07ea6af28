/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The decisions of the adapter for Exim. Its configuration (tools/adapters/exim) only reports where
 * a delivery stands, in the request "exim". The answer is "ok", or "no" and a reason for the log.
 *
 * A delivery has a *parent*, which forks a *transport* for each batch of addresses. The parent can
 * postpone a batch without consequences, so it waits for the slot, and reserves it (parent.c).
 * To Exim, a refusal in the transport is a failure of the host, so that is the last resort
 * (host_choice.c), and a retry rule must undo it (retry_rule.c). Invariant: mail without a
 * slot neither bounces nor reaches a later host. If in doubt, Exim retries too early instead.
 * Later deliveries start the mail that was postponed (starts.h).
 *
 * Line numbers in these files are those of Exim 4.96.
 */
#include "tools/adapters/socket/base/lease.h"

/** Answer the request "exim". */
void exim_answer(struct service *service, struct client *client, char *words);

/** Accept a connection of any user, tell it which retry rule its own delivery needs, and close it.
 */
void exim_answer_retry_rule_query(struct service *service);
