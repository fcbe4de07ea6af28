/* SPDX-License-Identifier: MIT */
/* The report of a holder, which any user of the segment and any member can write. */
#include <stdlib.h>

#include "shm/monitor/format/mail.h"
#include "shm/monitor/health/mail_problems.h"
#include "shm/monitor/mail/reports.h"
#include "shm/monitor/mail/table.h"
#include "tests/fuzz/input.h"

static void write_table(const json_t *table) {
    char *text = NULL;
    size_t size = 0;
    FILE *out = open_memstream(&text, &size);
    must(out != NULL, "no memory");
    mail_table_print(out, table);
    mail_table_write_metrics(out, METRICS_OPEN, table, false);
    (void)fclose(out);
    free(text);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    static struct problem_list problems;
    json_t *report = mail_report_parse(size > 0 ? (const char *)data : "", size);
    if (report == NULL) {
        return 0;
    }
    json_t *hosts = json_pack("{s:[O, O], s:[o]}", "mta1", report, report, "mta2", report);
    json_t *table = mail_table_merge(hosts);
    must(json_is_array(json_object_get(table, "limits")), "no table");
    write_table(table);
    write_table(report); /* the table in a status file is not trusted either */
    problem_list_init(&problems, "mta1");
    problems_detect_in_mail_reports(json_object_get(hosts, "mta1"), &problems);
    problems_detect_in_mail_table(table, &problems);
    problems_detect_in_mail_table(report, &problems);
    json_decref(table);
    json_decref(hosts);
    return 0;
}
