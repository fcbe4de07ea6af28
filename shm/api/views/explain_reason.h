/* SPDX-License-Identifier: MIT */
#pragma once
/** Put into words why one limit admits or refuses a connection. */
#include "shm/api/views/refusal.h"

/** Write out->reason for this limit. out->clustered and out->session must be set. */
void explain_format_reason(const struct segment *segment, const struct slotshare_limit *limit,
                           const struct decision_facts *facts, struct slotshare_explanation *out);
