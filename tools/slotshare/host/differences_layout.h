/* SPDX-License-Identifier: MIT */
#pragma once
/** Lay out what a change does to the configuration. */

/** Print a list from conf_describe_differences(). A terminal gets a line for each difference. */
void print_differences(const char *list);
