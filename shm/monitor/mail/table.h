/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The table of mail: for each limit, how much mail waits on all hosts, how fast it leaves, and when
 * it will be gone. A receiver has one row, that of its tightest limit, with the sum of all source
 * addresses. It is a JSON object, which snapshot_json_help() describes. A figure that nobody has
 * reported is null, never 0. Thread-safe.
 */
#include "shm/monitor/mail/reports.h"

/** The values of a row's `state`. Programs compare them, so they never change. */
#define MAIL_STUCK "stuck"
#define MAIL_CLOSED "closed"
#define MAIL_QUEUED "queued"
#define MAIL_EMPTY "empty"
#define MAIL_UNKNOWN "unknown"

struct mail_host {
    const char *name;
    const struct mail_reports *reports;
};

/** Add up the reports of all hosts. This function is pure. @return a new table; NULL: no memory */
json_t *mail_table_merge(const struct mail_host *host, size_t hosts);

/** Add "senders" and "senders_complete": what became of each sender's recipients on all hosts. */
void mail_table_add_senders(json_t *table, const struct mail_host *host, size_t hosts);

/** Return the part of a row's name that begins with its sender; NULL: it has none. */
const char *mail_row_sender(const char *name);

/** Write the name of a counter's row, without a source address. */
void mail_table_row_name(const char *counter, char out[SLOTSHARE_COUNTER_MAX + 1]);

/** Return whether two counters or rows are of one limit, apart from their source addresses. */
bool mail_table_joins(const char *counter, const char *other);

/** Return the row to which a counter belongs; NULL: it has none. */
const json_t *mail_table_find_row(const json_t *table, const char *counter);

/** Add a row for a counter that delays mail, unless the reports cover it or the table is full. */
void mail_table_add_row_if_missing(json_t *table, slotshare *handle, const char *counter);
