/* SPDX-License-Identifier: MIT */
/* The report of a holder, which any user of the segment and any member can write. The input is
 * also a receiver's reply. */
#include <stdlib.h>
#include <string.h>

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
    char *reply = strndup(size > 0 ? (const char *)data : "", size);
    must(reply != NULL, "no memory");
    must(!mail_reply_knows_no_mailbox(reply) || strchr(reply, '5') != NULL, "no rejection");
    free(reply);

    json_t *report =
        json_loadb(size > 0 ? (const char *)data : "", size, JSON_DISABLE_EOF_CHECK, NULL);
    if (report == NULL) {
        return 0;
    }

    struct mail_reports own = {0}, received = {0};
    json_t *files = json_pack("[O, o]", report, report);
    mail_reports_decode(&own, files);
    json_t *sent = mail_reports_encode(&own);
    mail_reports_decode(&received, sent);
    must(received.count == own.count, "a report is lost between bridges");

    json_t *table = mail_table_merge((struct mail_host[]){{"mta1", &own}, {"mta2", &received}}, 2);
    must(json_is_array(json_object_get(table, "limits")), "no table");
    write_table(table);
    write_table(report); /* the table in a status file is not trusted either */
    problem_list_init(&problems, "mta1");
    problems_detect_in_mail_reports(&own, &problems);
    problems_detect_in_mail_table(table, &problems);
    problems_detect_in_mail_table(report, &problems);
    json_decref(table);
    json_decref(files);
    json_decref(sent);
    mail_reports_clear(&own);
    mail_reports_clear(&received);
    return 0;
}
