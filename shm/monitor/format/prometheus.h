/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Write the state of a segment as Prometheus metrics, in the classic text format or as OpenMetrics.
 * One table defines all metrics, and yields both their samples and their documentation. Thread-safe
 * like <slotshare/stat.h>.
 */
#include <stdio.h>

#include "shm/monitor/snapshot.h"

enum { METRICS_COUNTERS = 1000 /**< to read: those that are most used */ };

enum metrics_format {
    METRICS_TEXT, /**< the classic format, which promtool and node_exporter read:
                     https://prometheus.io/docs/instrumenting/exposition_formats/ */
    METRICS_OPEN  /**< https://prometheus.io/docs/specs/om/open_metrics_spec/ */
};

/** Return the media type of a format. */
const char *metrics_content_type(enum metrics_format format);

/** Choose the format for the value of an HTTP request's Accept header: the one that it names first.
 * NULL: there is none. */
enum metrics_format metrics_format_from_accept_header(const char *accept);

/** Write all metrics. The caller can add its own. For METRICS_OPEN, the caller must then write
 * the closing line "# EOF". */
void metrics_write(FILE *out, enum metrics_format format, const struct snapshot *snapshot);

/** Write the lines before the samples of a metric. name: as samples have it, after "slotshare_" */
void metrics_write_head(FILE *out, enum metrics_format format, const char *name, const char *help);

/** Print the name and meaning of each metric. */
void metrics_print_descriptions(FILE *out);

/** Write the value of a label, in quotes. */
void metrics_write_quoted_label_value(FILE *out, const char *text);
