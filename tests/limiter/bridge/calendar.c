/* SPDX-License-Identifier: MIT */
/* A bridge whose calendar a test can set: the file $CALENDAR has the days to add. If there is a
 * file "boot" next to it, the bridge stores that as the id of this boot. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "shm/control/control.h"

/* The linker defines these names, by --wrap. The segment keeps the real id.
 * NOLINTBEGIN(bugprone-reserved-identifier) */
void __real_control_boot_id(char out[CONTROL_BOOT_ID]);
void __wrap_control_boot_id(char out[CONTROL_BOOT_ID]);

void __wrap_control_boot_id(char out[CONTROL_BOOT_ID]) {
    const char *calendar = getenv("CALENDAR");
    char boot[4096];
    if (calendar == NULL) {
        abort();
    }
    (void)snprintf(boot, sizeof boot, "%.*s/boot", (int)(strrchr(calendar, '/') - calendar),
                   calendar);
    __real_control_boot_id(out);
    FILE *file = fopen(boot, "re");
    if (file != NULL && (fgets(out, CONTROL_BOOT_ID, file) == NULL || fclose(file) != 0)) {
        abort();
    }
}
/* NOLINTEND(bugprone-reserved-identifier) */

/* Replaces the function of the C library. */
time_t time(time_t *out) {
    char days[16] = "";
    struct timespec now = {0};
    FILE *file = fopen(getenv("CALENDAR"), "re");
    if (file == NULL || fgets(days, sizeof days, file) == NULL || fclose(file) != 0) {
        abort();
    }
    (void)clock_gettime(CLOCK_REALTIME, &now);
    now.tv_sec += 86400 * strtol(days, NULL, 10);
    if (out != NULL) {
        *out = now.tv_sec;
    }
    return now.tv_sec;
}
