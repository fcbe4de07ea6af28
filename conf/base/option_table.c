/* SPDX-License-Identifier: MIT */
/*
 * The setters and helpers that both tables of options share: that of the configuration file
 * (parse/options.c) and that of the runtime changes (overrides/serialize.c). When a setter is
 * called, parse->option is the row of the option, parse->value is its text, and parse->object is
 * the structure that the current section fills in.
 */
#include "conf/base/option_table.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "conf/base/value.h"

void option_report_bad_value(struct parse *parse, const char *format, ...) {
    char what_to_do[256];

    va_list arguments;
    va_start(arguments, format);
    /* NOLINTNEXTLINE(clang-analyzer-valist.Uninitialized): va_start() is above */
    (void)vsnprintf(what_to_do, sizeof what_to_do, format, arguments);
    va_end(arguments);

    parse_error(parse, "%s = %s: %s", parse->option->name, parse->value, what_to_do);
}

bool option_next_list_item(const char **cursor, char *out, size_t size) {
    static const char separators[] = " \t,\"";
    *cursor += strspn(*cursor, separators);

    const size_t length = strcspn(*cursor, separators);
    (void)snprintf(out, size, "%.*s", (int)length, *cursor);
    *cursor += length;
    return length > 0;
}

void *option_value_address(struct parse *parse) {
    return (char *)parse->object + parse->option->offset;
}

void option_set_number(struct parse *parse) {
    const struct option *option = parse->option;
    int64_t value = 0;
    if (!value_parse_number(parse->value, option->min, option->max, &value)) {
        option_report_bad_value(parse, "write a number from %lld to %lld", (long long)option->min,
                                (long long)option->max);
        return;
    }

    if (option->max > UINT32_MAX) {
        *(uint64_t *)option_value_address(parse) = (uint64_t)value;
    } else {
        *(uint32_t *)option_value_address(parse) = (uint32_t)value;
    }
}

void option_set_keyword(struct parse *parse) {
    const struct option *option = parse->option;
    for (uint8_t i = 0; i < OPTION_WORDS && option->word[i] != NULL; i++) {
        if (strcasecmp(parse->value, option->word[i]) == 0) {
            *(uint8_t *)option_value_address(parse) = i;
            return;
        }
    }
    option_report_bad_value(parse, "%s", option->what_to_do);
}

const char *conf_option_name(enum conf_option option) {
    static const char *const names[CONF_OPTIONS] = {
        [CONF_OPEN] = OPTION_OPEN,
        [CONF_NODE_OPEN] = OPTION_NODE_OPEN,
        [CONF_CONNECTIONS] = OPTION_CONNECTIONS,
        [CONF_MESSAGES] = OPTION_MESSAGES,
        [CONF_NODE_CONNECTIONS] = OPTION_NODE_CONNECTIONS,
        [CONF_NODE_MESSAGES] = OPTION_NODE_MESSAGES,
        [CONF_RECIPIENTS] = OPTION_RECIPIENTS,
        [CONF_NODE_RECIPIENTS] = OPTION_NODE_RECIPIENTS,
    };
    return names[option];
}
