/* SPDX-License-Identifier: MIT */
#pragma once
#include "tools/lib/events.h"
