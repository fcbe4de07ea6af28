/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The reports of one host. Each is a file NAME.report-* beside the segment, which its holder locks
 * (shm/util/report_file.h). While no mail waits or leaves, the text changes only to show that
 * its holder does not hang. A reader parses only a text that has changed.
 */
#include "shm/monitor/mail/report.h"

enum { MAIL_REPORTS_MAX = 16 };

/** All 0: there are none. */
struct mail_reports {
    struct mail_report *report[MAIL_REPORTS_MAX];
    size_t count;
    uint32_t digest; /**< by which mail_reports_refresh() detects changes; 0 in a copy */
};

/** Replace the one report of this process, and free it. Not thread-safe.
 * @param handle  of the segment; can be NULL
 * @param report  NULL: withdraw it */
void mail_report_publish(slotshare *handle, struct mail_report *report);

/** Bring the reports up to date with the files of the holders that run.
 * @param segment  path of the segment
 * @return they have changed */
bool mail_reports_refresh(struct mail_reports *reports, const char *segment);

/** @return a new array; NULL: no memory */
json_t *mail_reports_encode(const struct mail_reports *reports);

/** Replace the reports by those of an array that is not trusted. */
void mail_reports_decode(struct mail_reports *reports, const json_t *array);

/** Replace the reports by copies of others. */
void mail_reports_copy(struct mail_reports *reports, const struct mail_reports *from);

void mail_reports_clear(struct mail_reports *reports);

/** Return whether the reports have the host's whole queue, and nothing in it for a counter. */
bool mail_reports_show_no_backlog(const struct mail_reports *reports, const char *counter);
