/* SPDX-License-Identifier: MIT */
#pragma once
/** slotshare explain: say why the decisive limit refuses mail, and who holds its slots. */
#include "tools/slotshare/explain/explain.h"

void explain_write_slot_holders(FILE *line, const struct findings *facts);

/** Return the verb for the usage of a rate limit. */
const char *verb_for_rate_limit_usage(const struct findings *facts,
                                      const struct slotshare_limit *limit);

void explain_write_why_mail_waits(FILE *line, const struct findings *facts);

void explain_write_remedy_for_full_limit(FILE *line, const struct findings *facts);
