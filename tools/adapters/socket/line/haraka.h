/* SPDX-License-Identifier: MIT */
#pragma once
#include "tools/adapters/socket/line/line_protocol.h"

/** As request.haraka_step. haraka.c describes each. */
enum haraka_step { HARAKA_BACKLOG, HARAKA_OFFER, HARAKA_REFUND, HARAKA_COUNT, HARAKA_MOST };

/** Answer "haraka", which is private to the plugin for Haraka. */
void answer_haraka(struct service *service, struct client *client);
