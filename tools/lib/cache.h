/* SPDX-License-Identifier: MIT */
#pragma once
#include "shm/util/cache.h"
