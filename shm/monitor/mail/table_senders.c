/* SPDX-License-Identifier: MIT */
/* Add up what became of each sender's recipients (sender_figures.h) over the reports of all hosts,
 * for the table of mail. Sorting the figures by name brings those of one sender together. */
#include <stdlib.h>
#include <string.h>

#include "shm/monitor/mail/table.h"
#include "shm/util/text.h"

enum { SENDERS_LISTED_MAX = 2 * MAIL_REPORT_SENDERS };

struct merged_sender {
    struct sender_figures figures;
    uint64_t hosts; /* bit i: host[i] has reported it; a cluster has at most 64 */
};

static int compare_by_name(const void *one, const void *other) {
    return strcmp(((const struct merged_sender *)one)->figures.name,
                  ((const struct merged_sender *)other)->figures.name);
}

/* Alarms come first, and then the senders with the most mail. */
static int compare_by_urgency(const void *one, const void *other) {
    const struct sender_figures *a = &((const struct merged_sender *)one)->figures;
    const struct sender_figures *b = &((const struct merged_sender *)other)->figures;

    if (sender_figures_mostly_unknown(a) != sender_figures_mostly_unknown(b)) {
        return sender_figures_mostly_unknown(a) ? -1 : 1;
    }
    if (sender_figures_settled(a) != sender_figures_settled(b)) {
        return sender_figures_settled(a) > sender_figures_settled(b) ? -1 : 1;
    }
    return strcmp(a->name, b->name);
}

static size_t count_figures(const struct mail_host *host, size_t hosts) {
    size_t count = 0;

    for (const struct mail_host *each = host; each < host + hosts; each++) {
        for (size_t i = 0; i < each->reports->count; i++) {
            count += each->reports->report[i]->senders;
        }
    }
    return count;
}

/* Append the figures of one host to `all`. @return whether it has reported all its senders */
static bool append_figures(const struct mail_reports *reports, uint64_t host_bit,
                           struct merged_sender *all, size_t *count) {
    bool is_complete = reports->count > 0;

    for (size_t i = 0; i < reports->count; i++) {
        const struct mail_report *report = reports->report[i];
        is_complete &= report->tallies_senders && !report->omits_senders && !report->is_silent;
        for (size_t k = 0; k < report->senders && !report->is_silent; k++) {
            all[(*count)++] = (struct merged_sender){report->sender[k], host_bit};
        }
    }
    return is_complete;
}

/* Leave one element for each name. @return their number */
static size_t add_up_by_name(struct merged_sender *all, size_t count) {
    size_t merged = 0;

    qsort(all, count, sizeof *all, compare_by_name);
    for (size_t i = 0; i < count; i++) {
        if (merged > 0 && compare_by_name(&all[merged - 1], &all[i]) == 0) {
            sender_figures_add(&all[merged - 1].figures, &all[i].figures);
            all[merged - 1].hosts |= all[i].hosts;
        } else {
            all[merged++] = all[i];
        }
    }
    return merged;
}

static json_t *sender_json(const struct merged_sender *sender, const struct mail_host *host,
                           size_t hosts) {
    const struct sender_figures *figures = &sender->figures;
    json_t *names = json_array();

    for (size_t i = 0; i < hosts; i++) {
        if ((sender->hosts >> i % 64 & 1) != 0 && *host[i].name != '\0') {
            (void)json_array_append_new(names, text_to_json_string(host[i].name));
        }
    }

    /* clang-format off */
    return json_pack("{s:o, s:I, s:I, s:I, s:b, s:o}",
                     "name", text_to_json_string(figures->name),
                     "accepted", (json_int_t)sender_figures_accepted(figures),
                     "rejected", (json_int_t)sender_figures_bounced(figures),
                     "unknown", (json_int_t)sender_figures_unknown(figures),
                     "mostly_unknown", sender_figures_mostly_unknown(figures),
                     "hosts", names);
    /* clang-format on */
}

void mail_table_add_senders(json_t *table, const struct mail_host *host, size_t hosts) {
    struct merged_sender *all = calloc(count_figures(host, hosts) + 1, sizeof *all);
    size_t count = 0;
    bool is_complete = true;
    if (all == NULL) {
        return;
    }

    for (size_t i = 0; i < hosts; i++) {
        is_complete &= append_figures(host[i].reports, UINT64_C(1) << i % 64, all, &count);
    }
    count = add_up_by_name(all, count);
    qsort(all, count, sizeof *all, compare_by_urgency);

    json_t *senders = json_array();
    for (size_t i = 0; i < count && i < SENDERS_LISTED_MAX; i++) {
        (void)json_array_append_new(senders, sender_json(&all[i], host, hosts));
    }
    free(all);

    (void)json_object_set_new(table, "senders", senders);
    (void)json_object_set_new(table, "senders_complete",
                              json_boolean(is_complete && count <= SENDERS_LISTED_MAX));
}
