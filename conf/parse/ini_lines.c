/* SPDX-License-Identifier: MIT */
/* Read the lines of a configuration: section headers, options and comments. */
#include <string.h>
#include <strings.h>

#include <ini.h>

#include "conf/base/parser.h"

#define BYTE_ORDER_MARK "\xef\xbb\xbf"

/* Begins an option that a version that does not know it takes for a comment. */
#define HIDDEN ";+"

enum {
    HEADER_MAX = 1023,
    OPTION_MAX = 198, /* longest line that inih reads */
};

static bool has_no_control_characters(struct parse *parse, const char *text, size_t length) {
    for (size_t i = 0; i < length; i++) {
        const unsigned char byte = (unsigned char)text[i];
        if ((byte < 0x20 && byte != '\t') || byte == 0x7f) {
            parse_error(parse,
                        "holds the control character 0x%02x: save the file as plain text (UTF-8)",
                        byte);
            return false;
        }
    }
    return true;
}

/* Return whether people wrote this section. Otherwise it is the text of changes. */
static bool is_config_file_section(const struct parse *parse) {
    return parse->section.kind < SECTION_CHANGES;
}

static int on_ini_option(void *user, const char *section, const char *name, const char *value) {
    struct parse *parse = user;
    (void)section;
    if (name == NULL || value == NULL) {
        return 0; /* some builds of inih report a name without a value like this */
    }
    option_parse(parse, name, value);
    return 1;
}

static void parse_option_line(struct parse *parse, char *text) {
    char *separator = strpbrk(text, "=:");
    const bool fits = strlen(text) <= OPTION_MAX;
    if (!fits && is_config_file_section(parse)) {
        parse_error(parse,
                    "longer than %d characters: shorten it, or put a comment on a line of its own",
                    OPTION_MAX);
        return;
    }
    if (separator != NULL && *separator == ':') {
        parse_error(parse, "':' after \"%.*s\": write \"option = value\", with '='",
                    (int)(separator - text), text);
        return;
    }
    bool good = separator != NULL;
    if (fits) {
        good = ini_parse_string(text, on_ini_option, parse) == 0;
    } else if (good) {
        *separator = '\0';
        (void)on_ini_option(parse, "", trim_blanks(text), trim_blanks(separator + 1));
    }
    if (!good) {
        parse_error(
            parse, "no \"option = value\": write one on this line, whole (values do not go on over "
                   "several lines), or begin the line with ';' to make it a comment");
    }
}

/* @param whole  `text` is not only the beginning of the line */
static void parse_config_line(struct parse *parse, char *text, bool whole) {
    if (is_config_file_section(parse)) { /* up to a value or name, which can have any character */
        const size_t length = strcspn(text, "=\"");
        unicode_normalize(text, length, text[length] == '\0');
    }
    text = trim_blanks(text);
    if (parse->section.kind >= SECTION_CHANGES && strncmp(text, HIDDEN, strlen(HIDDEN)) == 0) {
        text = trim_blanks(text + strlen(HIDDEN));
    }
    if (*text == '[') {
        if (!whole) {
            parse_error(parse,
                        "a section header of more than %d characters: names are never that long",
                        HEADER_MAX);
        }
        parser_begin_section(parse, whole ? text : NULL);
    } else if (*text != '\0' && *text != ';' && *text != '#' && !parse->errors.quiet) {
        parse_option_line(parse, text);
    }
}

/* Return whether a line says where the segment is: see conf_load_location(). */
static bool sets_segment_location(const struct parse *parse, const char *line) {
    line += strspn(line, " \t");
    const size_t length = strcspn(line, " \t=");
    return parse->section.kind == SECTION_NODE &&
           line[length + strspn(line + length, " \t")] == '=' &&
           ((length == 7 && strncasecmp(line, "segment", length) == 0) ||
            (length == 9 && strncasecmp(line, "directory", length) == 0));
}

void read_lines(struct parse *parse, const char *text, size_t size) {
    const char *const end = text + size;
    for (parse->line = 1; text < end; parse->line++) {
        if (parse->source == SOURCE_LOCATION && parse->once[SECTION_NODE] != 0 &&
            parse->section.kind != SECTION_NODE) {
            return;
        }
        const char *newline = memchr(text, '\n', (size_t)(end - text));
        size_t length = (size_t)((newline != NULL ? newline : end) - text);
        char copy[HEADER_MAX + 1];
        if (length >= 3 && memcmp(text, BYTE_ORDER_MARK, 3) == 0) { /* also inside joined files */
            text += 3;
            length -= 3;
        }
        length -= length > 0 && text[length - 1] == '\r' ? 1 : 0;
        const bool whole = length <= HEADER_MAX;
        const size_t copied = whole ? length : HEADER_MAX;
        memcpy(copy, text, copied);
        copy[copied] = '\0';
        if (copied > strlen(FILES_MARK) && memcmp(copy, FILES_MARK, strlen(FILES_MARK)) == 0) {
            parser_begin_drop_in_file(parse, copy + strlen(FILES_MARK));
        }
        parse->errors.quiet =
            parse->source == SOURCE_LOCATION && !sets_segment_location(parse, copy);
        if (has_no_control_characters(parse, copy, copied)) {
            parse_config_line(parse, copy, whole);
        }
        text = newline != NULL ? newline + 1 : end;
    }
}
