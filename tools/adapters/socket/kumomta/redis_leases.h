/* SPDX-License-Identifier: MIT */
#pragma once
/** KumoMTA's requests about leases. */
#include "tools/adapters/socket/kumomta/kumomta.h"

/** Answer EVALSHA. */
void answer_lease_acquisition(struct service *service, struct client *client, char **word);

/** Answer ZADD. */
void answer_lease_extension(struct service *service, struct client *client, char **word);

/** Answer ZREM. */
void answer_lease_release(struct service *service, struct client *client, char **word);
