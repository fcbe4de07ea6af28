/* SPDX-License-Identifier: MIT */
/* Find a sender's recipients in the table of mail, and put them into words: see results.h. */
#include "shm/monitor/senders/results.h"

#include <inttypes.h>

#include "conf/base/local_user.h"
#include "shm/monitor/sentence.h"
#include "shm/util/json_fields.h"

struct results {
    int64_t accepted, rejected, unknown;
    bool is_complete;
};

/* A host forgets its figures when the service of its mail server restarts. */
static void write_results(FILE *out, const struct results *results) {
    if (results->accepted + results->rejected == 0) {
        fputs(results->is_complete
                  ? "in the last hour, or since a restart, no recipient was accepted or rejected"
                  : "not known: mail servers report only their busiest senders, or none",
              out);
        return;
    }

    fprintf(out,
            "in the last hour, or since a restart, %" PRId64 " recipient%s accepted, and %" PRId64
            " rejected",
            results->accepted, results->accepted == 1 ? " was" : "s were", results->rejected);
    if (results->unknown > 0) {
        fprintf(out, "; at least %" PRId64 " of those %s not exist", results->unknown,
                results->unknown == 1 ? "does" : "do");
    }
    if (!results->is_complete) {
        fputs("; some mail can be missing from these figures", out);
    }
}

json_t *sender_results_json(const json_t *table, const char *sender) {
    const json_t *senders = json_object_get(table, "senders");
    struct results results = {.is_complete = field_is_true(table, "senders_complete")};
    size_t i;
    const json_t *each;
    if (!results.is_complete && json_array_size(senders) == 0) {
        return NULL;
    }

    json_array_foreach(senders, i, each) {
        if (sender_is_listed_as(field_text(each, "name"), sender)) {
            results.accepted += (uint32_t)field_number(each, "accepted");
            results.rejected += (uint32_t)field_number(each, "rejected");
            results.unknown += (uint32_t)field_number(each, "unknown");
        }
    }

    struct sentence text;
    if (sentence_begin(&text)) {
        write_results(text.out, &results);
    }

    /* clang-format off */
    return json_pack("{s:I, s:I, s:I, s:b, s:o}",
                     "accepted", (json_int_t)results.accepted,
                     "rejected", (json_int_t)results.rejected,
                     "unknown", (json_int_t)results.unknown,
                     "is_complete", results.is_complete,
                     "text", sentence_end(&text));
    /* clang-format on */
}
