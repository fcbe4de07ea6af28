/* SPDX-License-Identifier: MIT */
#pragma once
/** The protocols of the service's two sockets. */
#include "tools/adapters/socket/base/client.h"

extern const struct protocol line_protocol, redis_protocol;

/** Answer client->line, which is a request of Exim or of the line protocol. */
void answer_line(struct service *service, struct client *client);
