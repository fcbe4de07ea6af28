/* SPDX-License-Identifier: MIT */
#pragma once
/** The requests of a client that reuses its connections. */
#include "tools/adapters/socket/line/line_protocol.h"

/** Answer "keep". */
void answer_whether_to_keep_connection(struct service *service, struct client *client);

/** Answer "waiters". */
void answer_number_of_waiters(struct service *service, struct client *client);
