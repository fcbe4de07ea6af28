/* SPDX-License-Identifier: MIT */
#pragma once
/** The setters of the options pause_when and notify, for the table in options.c. */
#include "conf/base/parser.h"

void alarm_option_set_pause_when(struct parse *parse);
void alarm_option_set_notify(struct parse *parse);
