/* SPDX-License-Identifier: MIT */
/** @file
 * MIN, MAX and ARRAY_SIZE. The first two evaluate an argument twice. This header is not installed.
 */
#ifndef SLOTSHARE_BASE_MACROS_H
#define SLOTSHARE_BASE_MACROS_H

#include <sys/param.h>

#define ARRAY_SIZE(array) (sizeof(array) / sizeof(array)[0])

#endif
