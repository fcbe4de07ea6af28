/* SPDX-License-Identifier: MIT */
/*
 * Add a note to the list of problems (list.h) for an override of a section, so that `status` shows
 * which limits differ from the file. This is separate from detect.c because it needs conf/, which
 * shmstat must not link.
 */
#include <stdio.h>

#include "conf/base/name.h"
#include "shm/monitor/health/list.h"
#include "shm/util/text.h"

void problem_add_section_override_note(struct problem_list *out,
                                       const struct conf_override *override) {
    char counter[SLOTSHARE_COUNTER_MAX + 1];
    char limit_text[16] = "lifted"; /* stays for an override without a limit */
    char cost[PROBLEM_PART_MAX];

    name_of_section_counter(override->scope, override->binding, override->name, override->option,
                            counter);
    if (override->is_raise) {
        memcpy(counter, override->counter, sizeof counter);
    } else if (override->scope == SLOTSHARE_SCOPE_GLOBAL) {
        (void)name_join_counter(&(struct name_parts){.option = override->option}, counter);
    }
    if (override->limit >= 0) {
        (void)snprintf(limit_text, sizeof limit_text, "%d", override->limit);
    }

    const struct short_text until = text_day_and_time((int64_t) override->until);
    const char *before_reason = override->note.reason[0] != '\0' ? ": " : "";
    (void)snprintf(cost, sizeof cost, "the limit is %s, override until %s%s%s", limit_text,
                   until.text, before_reason, override->note.reason);
    problem_add_counter_override_note(out, counter, cost);
}
