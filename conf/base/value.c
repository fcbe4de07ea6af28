/* SPDX-License-Identifier: MIT */
/*
 * Parse the values of options: numbers, durations, back_off, warm_up, URLs and networks. value.h
 * has an example of each syntax. These functions know nothing of the parser, and report nothing:
 * the caller writes the error. Numbers are decimal, and all bounds are inclusive.
 */
#include "conf/base/value.h"

#include <arpa/inet.h>
#include <ctype.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "conf/base/name.h"

#define DIGITS "0123456789"

enum {
    DIGITS_MAX = 18, /* so many always fit into an int64_t */
    MONTH_S = 31 * DAY_S,
    BACK_OFF_PERCENT_MAX = 99,
    BACK_OFF_SECONDS_MIN = 10,
    WARM_UP_PERCENT_MAX = 1000,
    IPV6_BITS = 128,
    IPV4_MAPPED_PREFIX_BITS = 96, /* of ::ffff:A.B.C.D */
};

bool value_parse_next_number(const char **text, int64_t min, int64_t max, int64_t *out) {
    const size_t length = strspn(*text, DIGITS);
    if (length == 0 || length > DIGITS_MAX) {
        return false;
    }

    const int64_t value = strtoll(*text, NULL, 10);
    if (value < min || value > max) {
        return false;
    }

    *out = value;
    *text += length;
    return true;
}

bool value_parse_number(const char *text, int64_t min, int64_t max, int64_t *out) {
    int64_t magnitude = 0;
    int sign = 1;
    if (*text == '-') {
        sign = -1;
        text++;
    }
    if (!value_parse_next_number(&text, 0, INT64_MAX, &magnitude) || *text != '\0') {
        return false;
    }

    const int64_t value = sign * magnitude;
    if (value < min || value > max) {
        return false;
    }
    *out = value;
    return true;
}

bool value_parse_seconds(const char *text, uint32_t min_ms, uint32_t max_ms, uint32_t *out) {
    int64_t ms = 0;
    if (!value_parse_next_number(&text, 0, UINT32_MAX, &ms)) {
        return false;
    }
    ms *= 1000;

    /* Read up to three decimals. A fourth one stays in the text, which makes it invalid. */
    if (*text == '.' && isdigit((unsigned char)text[1])) {
        text++;
        for (int64_t digit_ms = 100; digit_ms > 0 && isdigit((unsigned char)*text);
             digit_ms /= 10) {
            const int digit = *text++ - '0';
            ms += digit_ms * digit;
        }
    }

    *out = (uint32_t)ms;
    return *text == '\0' && ms >= min_ms && ms <= max_ms;
}

int64_t value_parse_unit(const char *text) {
    static const struct {
        const char *name[5]; /* the spellings, and then NULL */
        int seconds;
    } units[] = {
        {{"s", "sec", "second", "seconds"}, 1},
        {{"m", "min", "minute", "minutes"}, MINUTE_S},
        {{"h", "hr", "hour", "hours"}, HOUR_S},
        {{"d", "day", "days"}, DAY_S},
        {{"week", "weeks"}, WEEK_S},
        {{"month", "months"}, MONTH_S},
    };

    /* "M" means months to systemd and others. Read as minutes, a monthly quota would not hold. */
    if (strcmp(text, "M") == 0) {
        return 0;
    }

    for (size_t i = 0; i < ARRAY_SIZE(units); i++) {
        for (const char *const *name = units[i].name; *name != NULL; name++) {
            if (strcasecmp(text, *name) == 0) {
                return units[i].seconds;
            }
        }
    }
    return 0;
}

struct window_text value_format_window(uint32_t seconds) {
    static const struct {
        const char *name;
        uint32_t seconds;
    } units[] = {{"day", DAY_S}, {"hour", HOUR_S}, {"minute", MINUTE_S}, {"second", 1}};
    struct window_text out;

    /* Use the largest unit that gives a whole number. */
    size_t i = 0;
    while (seconds % units[i].seconds != 0) {
        i++;
    }

    if (seconds == units[i].seconds) {
        (void)snprintf(out.text, sizeof out.text, "%.6s", units[i].name);
    } else {
        (void)snprintf(out.text, sizeof out.text, "%u %.6ss", seconds / units[i].seconds,
                       units[i].name);
    }
    return out;
}

bool value_parse_duration(const char *text, int64_t min, int64_t max, int64_t *out) {
    int64_t number = 0;
    if (!value_parse_next_number(&text, 1, max, &number)) {
        return false;
    }

    const int64_t unit = value_parse_unit(text + strspn(text, " \t"));
    if (unit == 0 || number > max / unit) {
        return false;
    }

    *out = number * unit;
    return *out >= min;
}

bool value_parse_back_off(const char *text, struct conf_back_off *out) {
    static const char separator[] = "% for ";
    int64_t percent = 0;
    int64_t seconds = 0;

    *out = (struct conf_back_off){0};
    if (strcasecmp(text, "no") == 0) {
        return true;
    }

    if (!value_parse_next_number(&text, 0, BACK_OFF_PERCENT_MAX, &percent)) {
        return false;
    }
    if (strncmp(text, separator, strlen(separator)) != 0) {
        return false;
    }
    if (!value_parse_duration(text + strlen(separator), BACK_OFF_SECONDS_MIN, WEEK_S, &seconds)) {
        return false;
    }

    *out = (struct conf_back_off){.percent = (uint32_t)percent, .seconds = (uint32_t)seconds};
    return true;
}

bool value_parse_warm_up(const char *text, struct conf_warm_up *out, uint32_t *schedule) {
    struct tm date = {0};
    uint16_t days = 0;
    int64_t limit = 1;
    int64_t percent = 0;

    /* Read the limits of single days. Each is the minimum for the next one. */
    while (days < VALUE_DAYS_MAX && value_parse_next_number(&text, limit, CONF_LIMIT_MAX, &limit)) {
        schedule[days] = (uint32_t)limit;
        text += strspn(text, " \t");
        days++;
    }

    /* Read the daily growth, as in "+ 50%". */
    if (*text == '+') {
        text += 1 + strspn(text + 1, " \t");
        if (!value_parse_next_number(&text, 1, WARM_UP_PERCENT_MAX, &percent) || *text != '%') {
            return false;
        }
        text += 1 + strspn(text + 1, " \t");
    }

    const char *rest = strptime(text, "daily from %Y-%m-%d", &date);
    const int written_day = date.tm_mday;
    const time_t start = timegm(&date);

    /* A warm-up needs a first limit, and a second one or a percentage. */
    if (days == 0 || (days == 1 && percent == 0)) {
        return false;
    }
    if (rest == NULL || *rest != '\0') {
        return false;
    }
    /* timegm() moves a date that does not exist, such as February 30, into the next month. */
    if (start < 0 || date.tm_mday != written_day) {
        return false;
    }

    /* A single limit needs no schedule, which `days` says by being 0. */
    *out = (struct conf_warm_up){.first = schedule[0],
                                 .percent = (uint16_t)percent,
                                 .days = days > 1 ? days : 0,
                                 .day = (uint32_t)(start / DAY_S)};
    return true;
}

/* Write the host of a URL in the form that value_parse_url() returns.
 * @return NULL; else what is wrong */
static const char *normalize_url_host(const char *text, size_t length, char *host, size_t size) {
    unsigned char address[sizeof(struct in6_addr)];
    char copy[CONF_URL_MAX + 1];
    char name[CONF_URL_MAX + 1];

    const bool has_brackets = length >= 2 && text[0] == '[' && text[length - 1] == ']';
    const size_t empty_length = has_brackets ? 2 : 0;
    if (length <= empty_length || length >= sizeof copy) {
        return "there is no host before the port, or it is too long";
    }
    memcpy(copy, text, length);
    copy[length] = '\0';
    const bool is_valid = name_normalize_domain(copy, name, sizeof name - 1) > 0;

    if (has_brackets) {
        (void)snprintf(host, size, "[%s]", name);
        if (!is_valid || inet_pton(AF_INET6, name, address) != 1) {
            return "the text in brackets is not an IPv6 address";
        }
        return NULL;
    }

    if (strchr(copy, ':') != NULL) {
        return "an IPv6 address needs brackets: [2001:db8::1]";
    }
    const bool is_numeric = strspn(copy, DIGITS ".") == length;
    if (is_numeric && inet_pton(AF_INET, copy, address) != 1) {
        return "the host is not an IPv4 address";
    }
    if (!is_valid || strspn(name, "abcdefghijklmnopqrstuvwxyz" DIGITS ".-_") != strlen(name)) {
        return "the host contains a character that host names cannot have";
    }

    (void)snprintf(host, size, "%s", name);
    return NULL;
}

const char *value_parse_url(const char *text, char *out) {
    const size_t tls_length = strlen("tls+tcp://");
    const size_t tcp_length = strlen("tcp://");
    const bool uses_tls = strncasecmp(text, "tls+tcp://", tls_length) == 0;
    if (!uses_tls && strncasecmp(text, "tcp://", tcp_length) != 0) {
        return "it does not begin with tcp:// or tls+tcp://";
    }

    const char *address = text + (uses_tls ? tls_length : tcp_length);
    const char *colon = strrchr(address, ':');
    int64_t port = 0;
    if (colon == NULL || strchr(colon, ']') != NULL) {
        return "it has no port";
    }
    if (!value_parse_number(colon + 1, 1, UINT16_MAX, &port)) {
        return "its port is not a number from 1 to 65535";
    }

    char host[CONF_URL_MAX + 4]; /* also holds brackets around the longest name */
    const char *problem = normalize_url_host(address, (size_t)(colon - address), host, sizeof host);
    if (problem != NULL) {
        return problem;
    }

    const char *scheme = uses_tls ? "tls+tcp" : "tcp";
    const int length = snprintf(out, CONF_URL_MAX + 1, "%s://%s:%d", scheme, host, (int)port);
    return length <= CONF_URL_MAX ? NULL : "it is too long";
}

bool value_url_uses_tls(const char *url) {
    return strncmp(url, "tls", strlen("tls")) == 0;
}

const char *value_url_address(const char *url) {
    return strstr(url, "//") + strlen("//");
}

bool value_parse_network(const char *text, struct conf_network *out) {
    char address[INET6_ADDRSTRLEN];
    const size_t length = strcspn(text, "/");
    const bool is_ipv6 = memchr(text, ':', length) != NULL;
    const int family = is_ipv6 ? AF_INET6 : AF_INET;
    const int mapped_bits = is_ipv6 ? 0 : IPV4_MAPPED_PREFIX_BITS;
    int64_t bits = IPV6_BITS - mapped_bits;

    /* Begin with ::ffff:0.0.0.0. An IPv6 address overwrites all of it. */
    *out = (struct conf_network){.address = {[10] = 0xff, [11] = 0xff}};
    (void)snprintf(address, sizeof address, "%.*s", (int)length, text);
    if (length >= sizeof address ||
        inet_pton(family, address, out->address + mapped_bits / 8) != 1) {
        return false;
    }
    if (text[length] == '/' && !value_parse_number(text + length + 1, 0, bits, &bits)) {
        return false;
    }

    /* Clear the bits after the prefix. */
    out->bits = (uint8_t)(mapped_bits + bits);
    for (int bit = out->bits; bit < IPV6_BITS; bit++) {
        out->address[bit / 8] &= (uint8_t) ~(0x80u >> bit % 8);
    }
    return true;
}
