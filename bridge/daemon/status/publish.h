/* SPDX-License-Identifier: MIT */
#pragma once
/** Publish the status model to the members, the history and the status file. */
#include "bridge/daemon/internal.h"

/** Update the whole status model, this node's health report, and the status file. */
void status_publish(struct daemon *daemon);
