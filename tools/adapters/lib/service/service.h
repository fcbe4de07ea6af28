/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Helpers that slotshare-socket and slotshare-gate share: logging, and raising the limit on open
 * files. Thread-safe.
 */
#include <stdint.h>

/** The program defines its name. */
extern const char service_program[];

/** Write a line to the log. Control characters are replaced. */
void service_log(const char *format, ...) __attribute__((format(printf, 1, 2)));

enum { SERVICE_WARNING_BYTES = 400 };

/** Log a fault that an operator must fix, and keep it for the service's report. */
void service_warn(const char *format, ...) __attribute__((format(printf, 1, 2)));

/** End the last warning, if it begins with this text. */
void service_end_warning(const char *prefix);

/** Copy the last warning. It is "" after ten minutes, because for most warnings, no caller
 * reports that the cause is gone. */
void service_recent_warning(char out[SERVICE_WARNING_BYTES]);

/** Allow as many descriptors as possible, because the usual limit is 1024.
 * @return the hard limit, even if raising the soft one has failed; 0: it is unknown */
uint64_t service_raise_fd_limit(void);
