/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Does `slotshare notify` work on this host? While it runs, it locks a report beside the segment
 * (shm/util/report_file.h), whose text says why it cannot send mail. Thread-safe.
 */
#include <stdbool.h>

#include <slotshare/slotshare.h>

#define NOTIFIER_REPORT_ENDING "notifier"

struct notifier_report {
    bool is_needed; /**< the limits in force have notify or pause_when; if not, the rest is 0 */
    bool runs;
    char error[256]; /**< "": none */
};

/** @param segment  its path */
void notifier_report_read(slotshare *handle, const char *segment, struct notifier_report *out);
