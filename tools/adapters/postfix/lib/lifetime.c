/* SPDX-License-Identifier: MIT */
/* Change the times in the envelope of a queue file: see lifetime.h. Postfix's delivery agents also
 * write to that file in place, to mark recipients as done. */
#include "tools/adapters/postfix/lib/lifetime.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "tools/adapters/postfix/lib/records.h"

enum { TIME_DIGITS = 10 }; /* in the years 2001 to 2286 */

/* A time at the end of a record. */
struct stored_time {
    int64_t value; /* 0: there is none */
    off_t offset;  /* of its first digit */
};

/* @param text  the rest of the current record, which can begin with blanks */
static struct stored_time parse_time(const struct reader *in, const char *text) {
    const char *digits = text + strspn(text, " ");
    const off_t offset = in->next - TIME_DIGITS;
    char stored[TIME_DIGITS];

    /* The text ends early if the record is too long, or has a NUL. */
    if (strlen(digits) != TIME_DIGITS || strspn(digits, "0123456789") != TIME_DIGITS ||
        pread(in->fd, stored, TIME_DIGITS, offset) != TIME_DIGITS ||
        memcmp(stored, digits, TIME_DIGITS) != 0) {
        return (struct stored_time){0};
    }
    return (struct stored_time){.value = strtoll(digits, NULL, 10), .offset = offset};
}

static void postpone(int queue_file, struct stored_time stored, int64_t seconds) {
    char digits[sizeof "-9223372036854775808"];
    const int length = snprintf(digits, sizeof digits, "%" PRId64, stored.value + seconds);

    if (stored.value != 0 && length == TIME_DIGITS) {
        (void)!pwrite(queue_file, digits, TIME_DIGITS, stored.offset);
    }
}

void lifetime_renew(int queue_file, int32_t age_s) {
    static const char prefix[] = CREATE_TIME "=";
    const int64_t began_at = (int64_t)time(NULL) - age_s;
    struct reader in = {.fd = queue_file};
    struct stored_time creation = {0};
    struct stored_time warning = {0};

    while (records_read_next(&in) && in.type != RECORD_MESSAGE) {
        const bool is_creation =
            in.type == RECORD_ATTRIBUTE && strncmp(in.text, prefix, strlen(prefix)) == 0;
        if (is_creation && creation.value == 0) {
            creation = parse_time(&in, in.text + strlen(prefix));
        } else if (in.type == RECORD_WARNING && warning.value == 0) {
            warning = parse_time(&in, in.text);
        }
    }

    if (creation.value != 0 && creation.value < began_at) {
        postpone(queue_file, creation, began_at - creation.value);
        postpone(queue_file, warning, began_at - creation.value);
    }
}
