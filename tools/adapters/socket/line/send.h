/* SPDX-License-Identifier: MIT */
#pragma once
/** What line_protocol.c needs of send.c, besides the steps in line_protocol.h. */
#include "tools/adapters/socket/line/line_protocol.h"

/** Answer that the request names no lease of its client. */
void answer_unknown_slot_id(struct client *client);
