/* SPDX-License-Identifier: MIT */
/*
 * Texts that show an operator where a limit comes from, and why it differs from the file's. The
 * cause can be an operator's override, a back-off or a pace after a receiver's reply, or the
 * limit's hours. describe.h has an example of each text.
 */
#include "conf/ruleset/describe.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "conf/conf.h"

/* The most bytes that are shown of a member's name, a path and a time. */
enum { MEMBER_SHOWN = 60, PATH_SHOWN = 200, TIME_TEXT = 32 };
enum { UNCONFIRMED_WORDS = 40 }; /* bytes for the fixed text of describe_unconfirmed() */
enum { HOUR_MIN = 60, DAY_MIN = 24 * HOUR_MIN, WEEK_MIN = 7 * DAY_MIN };

static const char *format_utc_time(int64_t seconds, char out[TIME_TEXT]) {
    const time_t when = (time_t)seconds;
    struct tm utc;
    if (gmtime_r(&when, &utc) == NULL ||
        strftime(out, TIME_TEXT, "%Y-%m-%dT%H:%M:%SZ", &utc) == 0) {
        return "?";
    }
    return out;
}

void describe_closed_until(uint32_t opens_at, int32_t utc_offset_min, int64_t now, char *out) {
    /* 1 January 1970 was a Thursday. */
    static const char *const weekday[] = {"Thursday", "Friday",  "Saturday", "Sunday",
                                          "Monday",   "Tuesday", "Wednesday"};
    if (opens_at == 0) {
        *out = '\0';
        return;
    }
    if (MINUTE_S * (int64_t)opens_at <= now) {
        (void)snprintf(out, HOURS_TEXT, "closed " DESCRIBE_OVERDUE);
        return;
    }

    /* Count from Thursday, 00:00 local time. Adding a week keeps the sum positive. */
    const int32_t offset_min = utc_offset_min % DAY_MIN;
    const uint32_t minute_of_week =
        (uint32_t)(((int64_t)opens_at + offset_min + WEEK_MIN) % WEEK_MIN);
    const uint32_t hour = minute_of_week % DAY_MIN / HOUR_MIN;
    const uint32_t minute = minute_of_week % HOUR_MIN;
    const int sign = offset_min < 0 ? '-' : '+';
    const int abs_offset_min = abs(offset_min);

    (void)snprintf(out, HOURS_TEXT, "closed until %s, %02u:%02u (UTC%c%02d:%02d)",
                   weekday[minute_of_week / DAY_MIN], hour, minute, sign, abs_offset_min / HOUR_MIN,
                   abs_offset_min % HOUR_MIN);
}

void describe_pace(unsigned per_minute, int64_t paused_until, const char *until_text,
                   const char *reply, char out[DESCRIBE_CAUSE_TEXT]) {
    char utc[TIME_TEXT];
    if (paused_until != 0) {
        const char *when = until_text != NULL ? until_text : format_utc_time(paused_until, utc);
        (void)snprintf(out, DESCRIBE_CAUSE_TEXT, "paused until %.*s after the reply \"%.*s\"",
                       TIME_TEXT, when, CONF_REPLY_MAX, reply);
    } else {
        (void)snprintf(out, DESCRIBE_CAUSE_TEXT,
                       "slowed to at most %u messages a minute after the reply \"%.*s\"",
                       per_minute, CONF_REPLY_MAX, reply);
    }
}

/* Write which members have not yet confirmed an override. */
static void describe_unconfirmed(const struct slotshare_detail *detail, char *out, size_t size) {
    const char *members = detail->unconfirmed > 0 ? detail->unconfirmed_by : "all members";
    const char *others = detail->unconfirmed > 1 ? " and others" : "";
    (void)snprintf(out, size, ", not yet confirmed by %.*s%s", MEMBER_SHOWN, members, others);
}

void describe_why_limit_differs(const struct slotshare_detail *detail, const char *until_text,
                                char out[DESCRIBE_CAUSE_TEXT]) {
    char utc[TIME_TEXT];
    char unconfirmed[MEMBER_SHOWN + UNCONFIRMED_WORDS] = "";
    const bool by_reply = detail->cause == SLOTSHARE_CAUSE_REPLY;
    if ((detail->flags & SLOTSHARE_DETAIL_PACE) != 0) {
        describe_pace((unsigned)detail->limit, detail->until, until_text, detail->reply, out);
        return;
    }

    out[0] = '\0';
    if (detail->cause == SLOTSHARE_CAUSE_HOURS) {
        describe_closed_until((uint32_t)(detail->until / MINUTE_S), detail->utc_offset_s / MINUTE_S,
                              time(NULL), out);
    }
    if (!by_reply && detail->cause != SLOTSHARE_CAUSE_OVERRIDE) {
        return;
    }

    if ((detail->flags & SLOTSHARE_DETAIL_UNCONFIRMED) != 0) {
        describe_unconfirmed(detail, unconfirmed, sizeof unconfirmed);
    }

    char end[sizeof "until " + TIME_TEXT] = DESCRIBE_OVERDUE;
    if (detail->until > time(NULL)) {
        const char *when = until_text != NULL ? until_text : format_utc_time(detail->until, utc);
        (void)snprintf(end, sizeof end, "until %.*s", TIME_TEXT, when);
    }

    const char *cause = by_reply ? "lowered" : "override";
    const char *before_reply = by_reply ? " by reply \"" : "";
    const char *after_reply = by_reply ? "\"" : "";
    (void)snprintf(out, DESCRIBE_CAUSE_TEXT, "%s %s%s%.*s%s%s", cause, end, before_reply,
                   CONF_REPLY_MAX, detail->reply, after_reply, unconfirmed);
}

const char *describe_cause_name(enum slotshare_cause cause) {
    static const char *const names[] = {
        [SLOTSHARE_CAUSE_NONE] = "none",         [SLOTSHARE_CAUSE_FILE] = "file",
        [SLOTSHARE_CAUSE_OVERRIDE] = "override", [SLOTSHARE_CAUSE_REPLY] = "reply",
        [SLOTSHARE_CAUSE_HOURS] = "hours",
    };
    return (size_t)cause < ARRAY_SIZE(names) ? names[cause] : "other";
}

const char *describe_refusal_name(enum slotshare_refusal refusal) {
    static const char *const names[] = {
        [SLOTSHARE_REFUSAL_NONE] = "none",
        [SLOTSHARE_REFUSAL_DRAINED] = "drained",
        [SLOTSHARE_REFUSAL_PAUSED] = "paused",
        [SLOTSHARE_REFUSAL_HOURS] = "hours",
        [SLOTSHARE_REFUSAL_CLOSED] = "closed",
        [SLOTSHARE_REFUSAL_RECIPIENTS] = "recipients",
        [SLOTSHARE_REFUSAL_FULL] = "full",
        [SLOTSHARE_REFUSAL_SHARE] = "share",
        [SLOTSHARE_REFUSAL_NO_SESSION] = "no-session",
        [SLOTSHARE_REFUSAL_NOT_STORED] = "not-stored",
        [SLOTSHARE_REFUSAL_AFTER_START] = "after-start",
        [SLOTSHARE_REFUSAL_CLAIMED] = "claimed",
        [SLOTSHARE_REFUSAL_PACE] = "pace",
        [SLOTSHARE_REFUSAL_TABLE_FULL] = "table-full",
    };
    return (size_t)refusal < ARRAY_SIZE(names) ? names[refusal] : "other";
}

void describe_limit_source(const struct slotshare_detail *detail, char *out, size_t size) {
    char position[sizeof detail->file + 16]; /* also a colon and a line number */

    describe_why_limit_differs(detail, NULL, out);
    size_t used = strlen(out);
    if (used > 0) { /* the text of a cause always leaves space for this */
        const char *link = detail->line != 0 ? ", then " : ", then none";
        used = (size_t)(stpcpy(out + used, link) - out);
    }
    if (detail->line == 0) {
        return;
    }

    /* Shorten a long path at its beginning, because the end is more useful. */
    const size_t length =
        (size_t)snprintf(position, sizeof position, "%s:%u", detail->file, detail->line);
    const size_t shown = MIN(size - used - sizeof "...", PATH_SHOWN);
    const bool is_cut = length > shown;
    const char *start = is_cut ? position + length - shown : position;
    (void)snprintf(out + used, size - used, "%s%.*s", is_cut ? "..." : "", (int)shown, start);
}
