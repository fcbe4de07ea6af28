/* SPDX-License-Identifier: MIT */
#pragma once
/** Say the limits of a file in words, so that its author sees whether they are what was meant. */
#include "conf/conf.h"

/** Print a line for each limit, in the order of the file. */
void print_limits_in_words(const struct conf *conf);

/** Print the line of one limit. It begins with `before`. */
void print_limit_in_words(const char *before, const struct conf *conf,
                          const struct conf_limit *limit);
