/* SPDX-License-Identifier: MIT */
#pragma once
/** slotshare explain: say why the decisive limit refuses mail, and who holds its slots. */
#include "tools/slotshare/explain/explain.h"

/** Write who holds the slots of the decisive limit, and which nodes cannot be reached, as in
 * " (mta1 3, mta2 2, mta3 down)". Write nothing if there are neither. */
void explain_write_slot_holders(FILE *line, const struct findings *facts);

/** Write the verdict that mail waits, with its cause and the decisive limit's override. */
void explain_write_why_mail_waits(FILE *line, const struct findings *facts);
