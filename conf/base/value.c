/* SPDX-License-Identifier: MIT */
#include "conf/base/value.h"

#include <arpa/inet.h>
#include <ctype.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#include "conf/base/name.h"

#define DIGITS "0123456789"

bool value_parse_next_number(const char **text, int64_t min, int64_t max, int64_t *out) {
    const size_t length = strspn(*text, DIGITS);
    if (length == 0 || length > 18) {
        return false;
    }
    const int64_t value = strtoll(*text, NULL, 10); /* 18 digits always fit */
    if (value < min || value > max) {
        return false;
    }
    *out = value;
    *text += length;
    return true;
}

bool value_parse_number(const char *text, int64_t min, int64_t max, int64_t *out) {
    int64_t value = 0;
    const int sign = *text == '-' ? -1 : 1;
    text += *text == '-' ? 1 : 0;
    if (!value_parse_next_number(&text, 0, INT64_MAX, &value) || *text != '\0' ||
        sign * value < min || sign * value > max) {
        return false;
    }
    *out = sign * value;
    return true;
}

bool value_parse_seconds(const char *text, uint32_t min_ms, uint32_t max_ms, uint32_t *out) {
    int64_t value = 0;
    if (!value_parse_next_number(&text, 0, UINT32_MAX, &value)) {
        return false;
    }
    value *= 1000;
    if (*text == '.' && isdigit((unsigned char)text[1])) {
        text++;
        for (int64_t unit = 100; unit > 0 && isdigit((unsigned char)*text); unit /= 10) {
            value += unit * (*text++ - '0');
        }
    }
    *out = (uint32_t)value;
    return *text == '\0' && value >= min_ms && value <= max_ms;
}

int64_t value_parse_unit(const char *text) {
    static const struct {
        const char *name[5];
        int seconds;
    } units[] = {{{"s", "sec", "second", "seconds"}, 1}, {{"m", "min", "minute", "minutes"}, 60},
                 {{"h", "hr", "hour", "hours"}, 3600},   {{"d", "day", "days"}, 86400},
                 {{"week", "weeks"}, 7 * 86400},         {{"month", "months"}, 31 * 86400}};
    if (strcmp(text, "M") == 0) {
        return 0; /* months to systemd and others: as minutes, a monthly quota would not hold */
    }

    for (size_t i = 0; i < sizeof units / sizeof *units; i++) {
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
    } units[] = {{"day", 86400}, {"hour", 3600}, {"minute", 60}, {"second", 1}};
    struct window_text out;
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
    static const char between[] = "% for ";
    int64_t percent = 0;
    int64_t seconds = 0;
    *out = (struct conf_back_off){0};
    if (strcasecmp(text, "no") == 0) {
        return true;
    }
    if (!value_parse_next_number(&text, 0, 99, &percent) ||
        strncmp(text, between, strlen(between)) != 0 ||
        !value_parse_duration(text + strlen(between), 10, INT64_C(7) * 86400, &seconds)) {
        return false;
    }
    *out = (struct conf_back_off){(uint32_t)percent, (uint32_t)seconds};
    return true;
}

bool value_parse_warm_up(const char *text, struct conf_warm_up *out, uint32_t *schedule) {
    struct tm from = {0};
    uint16_t days = 0;
    int64_t number = 1;
    int64_t percent = 0;
    for (; days < VALUE_DAYS_MAX && value_parse_next_number(&text, number, CONF_LIMIT_MAX, &number);
         days++) { /* the numbers rise */
        schedule[days] = (uint32_t)number;
        text += strspn(text, " \t");
    }
    if (*text == '+') {
        text += 1 + strspn(text + 1, " \t");
        if (!value_parse_next_number(&text, 1, 1000, &percent) || *text != '%') {
            return false;
        }
        text += 1 + strspn(text + 1, " \t");
    }
    const char *rest = strptime(text, "daily from %Y-%m-%d", &from);
    const int day = from.tm_mday;
    const time_t time = timegm(&from);
    if (days == 0 || (days == 1 && percent == 0) || rest == NULL || *rest != '\0' || time < 0 ||
        from.tm_mday != day) {
        return false; /* such as February 30 */
    }
    *out = (struct conf_warm_up){.first = schedule[0],
                                 .percent = (uint16_t)percent,
                                 .days = days > 1 ? days : 0,
                                 .day = (uint32_t)(time / 86400)};
    return true;
}

/* Write the host of a URL in the form that value_parse_url() returns. @return NULL; else what is
 * wrong */
static const char *normalize_url_host(const char *text, size_t length, char *host, size_t size) {
    unsigned char address[16];
    char copy[CONF_URL_MAX + 1];
    char name[CONF_URL_MAX + 1];
    const bool bracketed = length >= 2 && text[0] == '[' && text[length - 1] == ']';
    if (length <= (bracketed ? 2 : 0) || length >= sizeof copy) {
        return "there is no host before the port, or it is too long";
    }
    memcpy(copy, text, length);
    copy[length] = '\0';
    const bool valid = name_normalize_domain(copy, name, sizeof name - 1) > 0;
    if (bracketed) {
        (void)snprintf(host, size, "[%s]", name);
        return valid && inet_pton(AF_INET6, name, address) == 1
                   ? NULL
                   : "the text in brackets is not an IPv6 address";
    }
    if (strchr(copy, ':') != NULL) {
        return "an IPv6 address needs brackets: [2001:db8::1]";
    }
    if (strspn(copy, DIGITS ".") == length && inet_pton(AF_INET, copy, address) != 1) {
        return "the host is not an IPv4 address";
    }
    if (!valid || strspn(name, "abcdefghijklmnopqrstuvwxyz" DIGITS ".-_") != strlen(name)) {
        return "the host contains a character that host names cannot have";
    }
    (void)snprintf(host, size, "%s", name);
    return NULL;
}

const char *value_parse_url(const char *text, char *out) {
    const bool tls = strncasecmp(text, "tls+tcp://", 10) == 0;
    if (!tls && strncasecmp(text, "tcp://", 6) != 0) {
        return "it does not begin with tcp:// or tls+tcp://";
    }
    const char *address = text + (tls ? 10 : 6);
    const char *colon = strrchr(address, ':');
    int64_t port = 0;
    if (colon == NULL || strchr(colon, ']') != NULL) {
        return "it has no port";
    }
    if (!value_parse_number(colon + 1, 1, 65535, &port)) {
        return "its port is not a number from 1 to 65535";
    }
    char host[CONF_URL_MAX + 4];
    const char *wrong = normalize_url_host(address, (size_t)(colon - address), host, sizeof host);
    if (wrong != NULL) {
        return wrong;
    }
    const int length =
        snprintf(out, CONF_URL_MAX + 1, "%s://%s:%d", tls ? "tls+tcp" : "tcp", host, (int)port);
    return length <= CONF_URL_MAX ? NULL : "it is too long";
}

bool value_url_uses_tls(const char *url) {
    return strncmp(url, "tls", 3) == 0;
}

const char *value_url_address(const char *url) {
    return strstr(url, "//") + 2;
}

bool value_parse_network(const char *text, struct conf_network *out) {
    char address[INET6_ADDRSTRLEN];
    const size_t length = strcspn(text, "/");
    const bool ipv6 = memchr(text, ':', length) != NULL;
    const int before = ipv6 ? 0 : 96; /* bits of ::ffff: */
    int64_t bits = 128 - before;
    *out = (struct conf_network){.address = {[10] = 0xff, [11] = 0xff}};
    (void)snprintf(address, sizeof address, "%.*s", (int)length, text);
    if (length >= sizeof address ||
        inet_pton(ipv6 ? AF_INET6 : AF_INET, address, out->address + before / 8) != 1 ||
        (text[length] == '/' && !value_parse_number(text + length + 1, 0, bits, &bits))) {
        return false;
    }
    out->bits = (uint8_t)(before + bits);
    for (int i = out->bits; i < 128; i++) {
        out->address[i / 8] &= (uint8_t) ~(0x80u >> i % 8);
    }
    return true;
}
