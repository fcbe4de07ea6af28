/* SPDX-License-Identifier: MIT */
#pragma once
/** The requests with fields of KumoMTA's log records. */
#include "tools/adapters/socket/kumomta/kumomta.h"

/** Answer REPORT. */
void answer_log_record(struct service *service, struct client *client, char **word);

/** Answer OUTCOME. */
void answer_outcome_of_attempt(struct service *service, struct client *client, char **word);
