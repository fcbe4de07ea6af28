/* SPDX-License-Identifier: MIT */
#pragma once
/** What the wording of a failure shows about the content of a message. */
#include "tools/adapters/exim/service/delivery.h"

/** Has the receiver certainly not kept the content? If the wording of the failure is unknown, it
 * may have. */
bool has_failed_for_certain(const struct facts *facts);
