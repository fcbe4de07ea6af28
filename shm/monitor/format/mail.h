/* SPDX-License-Identifier: MIT */
#pragma once
/** Write the table of mail (shm/monitor/mail/table.h) as text, and as metrics. It can come from
 * the status file, so it is not trusted. */
#include <jansson.h>
#include <stdio.h>

#include "shm/monitor/format/prometheus.h"

/** Print the table, and below it what it does not count. */
void mail_table_print(FILE *out, const json_t *table);

/** @param anonymous  as in struct snapshot_choice */
void mail_table_write_metrics(FILE *out, enum metrics_format format, const json_t *table,
                              bool anonymous);

/** Describe the metrics, and the JSON, for --help. */
void mail_table_describe_metrics(FILE *out);
void mail_table_describe_json(FILE *out);
