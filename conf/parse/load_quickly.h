/* SPDX-License-Identifier: MIT */
#pragma once
/** A bridge parses each stored text many times, in its main loop, and shows no warning of it. */
#include "conf/conf.h"

/** As conf_load_stored(), without the warnings that compare limits with each other. Those can take
 * longer than all the rest. */
int conf_load_stored_quickly(const char *file, const char *text, size_t size, const char *node,
                             uint32_t defaults, struct conf **out, struct conf_errors *errors);
