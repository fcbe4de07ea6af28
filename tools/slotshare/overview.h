/* SPDX-License-Identifier: MIT */
#pragma once
/** The text of `slotshare --help`, which lists the commands by task. */
#include <stdio.h>

void print_overview(FILE *out);
