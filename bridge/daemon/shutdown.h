/* SPDX-License-Identifier: MIT */
#pragma once
/** The phases between a termination signal and the end of the main loop. */
#include <sys/signalfd.h>

#include "bridge/daemon/internal.h"

/** Begin the shutdown, on SIGTERM or SIGINT. */
void shutdown_on_signal(struct daemon *daemon, const struct signalfd_siginfo *info);
/** In a cluster, go on to the next phase if the present one is over. */
void shutdown_advance(struct daemon *daemon);
/** Return whether the last phase has begun. */
bool shutdown_is_returning_shares(const struct daemon *daemon);
/** Return whether the main loop may end. */
bool shutdown_is_complete(const struct daemon *daemon, bool clustered);
