/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Parse the values of options: numbers, durations, URLs, networks, and the syntax of back_off and
 * warm_up. All functions are thread-safe.
 */
#include <stdbool.h>
#include <stdint.h>

#include "conf/conf.h"

/** Parse a whole decimal number, with an optional '-'.
 * @return false: not a number, or out of range. Do not use *out after any parser here has failed,
 *         because some have written to it by then */
bool value_parse_number(const char *text, int64_t min, int64_t max, int64_t *out);

/** Parse a number without a sign, and go to the text after it. @return as above */
bool value_parse_next_number(const char **text, int64_t min, int64_t max, int64_t *out);

/** Parse seconds such as 6 or 0.5, with at most three decimals. @return as above */
bool value_parse_seconds(const char *text, uint32_t min_ms, uint32_t max_ms, uint32_t *out);

/** Return the seconds of a unit such as h, min or day; 0: it is none. */
int64_t value_parse_unit(const char *text);

struct window_text {
    char text[24];
};

/** Return "hour" or "15 minutes". */
struct window_text value_format_window(uint32_t seconds);

/** Parse a time such as 10s, 15min or 1h. @param out  seconds. @return as above */
bool value_parse_duration(const char *text, int64_t min, int64_t max, int64_t *out);

/** Parse "no", or a text such as "50% for 1h". @return as above */
bool value_parse_back_off(const char *text, struct conf_back_off *out);

enum { VALUE_DAYS_MAX = 128 };

/** Parse a text such as "20 + 50% daily from 2027-01-04" or "50 100 200 daily from 2027-01-04".
 * @param out   `last` is not set, and `first` is the first number
 * @param schedule  VALUE_DAYS_MAX limits of single days
 * @return as above */
bool value_parse_warm_up(const char *text, struct conf_warm_up *out, uint32_t *schedule);

/** Parse ADDRESS or ADDRESS/BITS, for IPv4 or IPv6. @return false: invalid */
bool value_parse_network(const char *text, struct conf_network *out);

/**
 * Parse tcp://host:port or tls+tcp://host:port, with an IPv6 address in brackets. Equal addresses
 * give equal texts: scheme and host are in lower case, addresses as inet_ntop() writes them.
 *
 * @param out  CONF_URL_MAX + 1 bytes
 * @return NULL; else what is wrong with it
 */
const char *value_parse_url(const char *text, char *out);

/** Return whether a URL from value_parse_url() uses TLS, and its part after "//". */
bool value_url_uses_tls(const char *url);
const char *value_url_address(const char *url);
