/* SPDX-License-Identifier: MIT */
/* A bridge whose calendar a test can set: the file $CALENDAR has the days to add. If there is a
 * file "boot" next to it, the bridge stores that as the id of this boot. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

/* The linker defines these names, by --wrap=fopen. The segment reads the real id with open().
 * NOLINTBEGIN(bugprone-reserved-identifier) */
FILE *__real_fopen(const char *path, const char *mode);
FILE *__wrap_fopen(const char *path, const char *mode);

FILE *__wrap_fopen(const char *path, const char *mode) {
    const char *calendar = getenv("CALENDAR");
    char boot[4096];
    if (calendar == NULL) {
        abort();
    }
    (void)snprintf(boot, sizeof boot, "%.*s/boot", (int)(strrchr(calendar, '/') - calendar),
                   calendar);
    return __real_fopen(strstr(path, "boot_id") != NULL && access(boot, F_OK) == 0 ? boot : path,
                        mode);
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
