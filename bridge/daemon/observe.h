/* SPDX-License-Identifier: MIT */
#pragma once
/** Periodic checks that log changes of state and lasting problems. */
#include "bridge/daemon/internal.h"

/** Show a new coordinator in the segment, and log it. */
void observe_coordinator(struct daemon *daemon);
/** Log when a session begins or ends. */
void observe_session(struct daemon *daemon);
/** Log counters of the core that should always be 0. */
void observe_accounting_errors(struct daemon *daemon);
/** Log connections that have no slot. */
void observe_bypassing_connections(struct daemon *daemon);
/** Log why the tables of the segment cannot grow. */
void observe_table_growth(struct daemon *daemon);
/** Warn before a certificate expires. */
void observe_certificate_expiry(struct daemon *daemon);
