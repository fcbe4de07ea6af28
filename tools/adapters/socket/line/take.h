/* SPDX-License-Identifier: MIT */
#pragma once
/** What line_protocol.c needs of take.c, besides the steps in line_protocol.h. */
#include "tools/adapters/socket/line/line_protocol.h"

/** Answer "look". */
void answer_slot_availability_query(struct service *service, struct client *client);

/** Answer "waits". */
void answer_whether_recipient_waits(struct service *service, struct client *client);

/** Answer that the request names no lease of its client. */
void answer_unknown_slot_id(struct client *client);

/** As find_own_lease(), but only if the slot is from the segment that is open now. */
struct lease *find_lease_with_valid_slot(const struct service *service,
                                         const struct client *client);

/** Close the receipt of a lease's last message. */
void close_receipt(struct lease *lease);
