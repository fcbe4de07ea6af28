/* SPDX-License-Identifier: MIT */
#pragma once
/** Health checks for slotshare-gate, which are derived from its status file (gate_state.h). */
#include "shm/monitor/gate_state.h"
#include "shm/monitor/health/list.h"

/** Add the problems of slotshare-gate. Call this after connections without a slot were added. */
void problems_detect_in_gate(const struct gate_report *gate, struct problem_list *out);
