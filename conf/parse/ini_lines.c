/* SPDX-License-Identifier: MIT */
/*
 * Split a configuration into lines, and distinguish section headers, options and comments. Only the
 * lines of options go to the library inih, one at a time.
 *
 * The text can have two kinds of sections. Those of the configuration file are typed by an
 * operator, so typographic characters are replaced, and an option must fit into inih's buffer.
 * Those of the runtime changes, from SECTION_CHANGES on, are written by conf_changes_serialize(),
 * and can have longer lines. The text can also consist of several files, with markers between them
 * (drop_ins.c).
 */
#include <string.h>
#include <strings.h>

#include <ini.h>

#include "conf/base/parser.h"

#define BYTE_ORDER_MARK "\xef\xbb\xbf"

/* In the runtime changes, this precedes an option that earlier versions must read as a comment. */
#define HIDDEN_OPTION ";+"

enum {
    BYTE_ORDER_MARK_LENGTH = sizeof BYTE_ORDER_MARK - 1,
    ASCII_DELETE = 0x7f,
    LINE_READ_MAX = 1023, /* of a longer line, only so many bytes are read */
    INIH_LINE_MAX = 198,  /* longest line that inih reads */
};

/* Report the first control character of a line. @return false: there is one */
static bool check_plain_text(struct parse *parse, const char *text, size_t length) {
    for (size_t i = 0; i < length; i++) {
        const unsigned char byte = (unsigned char)text[i];
        if ((byte < ' ' && byte != '\t') || byte == ASCII_DELETE) {
            parse_error(parse,
                        "holds the control character 0x%02x: save the file as plain text (UTF-8)",
                        byte);
            return false;
        }
    }
    return true;
}

/* Return whether the current section is one of the file, and not one of the runtime changes. */
static bool is_config_file_section(const struct parse *parse) {
    return parse->section.kind < SECTION_CHANGES;
}

/* The callback of inih. @return 1: the option was passed on; 0: the line is invalid */
static int on_ini_option(void *user, const char *section, const char *name, const char *value) {
    struct parse *parse = user;
    (void)section;
    if (name == NULL || value == NULL) {
        return 0; /* some builds of inih report a name without a value like this */
    }

    option_parse(parse, name, value);
    return 1;
}

/* Pass "NAME = VALUE" to option_parse(). A line that is too long for inih is split here.
 * @param separator  the '=' in `text`; NULL: there is none
 * @return false: the line has another form */
static bool split_option(struct parse *parse, char *text, char *separator, bool fits_inih) {
    if (fits_inih) {
        return ini_parse_string(text, on_ini_option, parse) == 0;
    }
    if (separator == NULL) {
        return false;
    }

    *separator = '\0';
    (void)on_ini_option(parse, "", trim_blanks(text), trim_blanks(separator + 1));
    return true;
}

static void parse_option_line(struct parse *parse, char *text) {
    char *separator = strpbrk(text, "=:");
    const bool fits_inih = strlen(text) <= INIH_LINE_MAX;
    if (!fits_inih && is_config_file_section(parse)) {
        parse_error(parse,
                    "longer than %d characters: shorten it, or put a comment on a line of its own",
                    INIH_LINE_MAX);
        return;
    }
    if (separator != NULL && *separator == ':') {
        parse_error(parse, "':' after \"%.*s\": write \"option = value\", with '='",
                    (int)(separator - text), text);
        return;
    }

    if (!split_option(parse, text, separator, fits_inih)) {
        parse_error(
            parse, "no \"option = value\": write one on this line, whole (values do not go on over "
                   "several lines), or begin the line with ';' to make it a comment");
    }
}

/* Parse a line, without its newline.
 * @param is_complete  false: the line is too long, and `text` is only its beginning */
static void parse_config_line(struct parse *parse, char *text, bool is_complete) {
    /* Stop before a value or a quoted name, because those can have any character. */
    if (is_config_file_section(parse)) {
        const size_t length = strcspn(text, "=\"");
        const bool is_whole_line = text[length] == '\0';
        unicode_normalize(text, length, /* also_visible = */ is_whole_line);
    }

    text = trim_blanks(text);
    if (parse->section.kind >= SECTION_CHANGES &&
        strncmp(text, HIDDEN_OPTION, strlen(HIDDEN_OPTION)) == 0) {
        text = trim_blanks(text + strlen(HIDDEN_OPTION));
    }

    if (*text == '[') {
        if (!is_complete) {
            parse_error(parse,
                        "a section header of more than %d characters: names are never that long",
                        LINE_READ_MAX);
        }
        parser_begin_section(parse, is_complete ? text : NULL);
        return;
    }

    const bool is_blank_or_comment = *text == '\0' || *text == ';' || *text == '#';
    if (!is_blank_or_comment && !parse->errors.quiet) {
        parse_option_line(parse, text);
    }
}

/* Return whether a line says where the segment is: see conf_load_location(). */
static bool sets_segment_location(const struct parse *parse, const char *line) {
    if (parse->section.kind != SECTION_NODE) {
        return false;
    }

    const char *name = line + strspn(line, " \t");
    const size_t length = strcspn(name, " \t=");
    if (name[length + strspn(name + length, " \t")] != '=') {
        return false;
    }

    if (length == strlen("segment")) {
        return strncasecmp(name, "segment", length) == 0;
    }
    return length == strlen("directory") && strncasecmp(name, "directory", length) == 0;
}

/* conf_load_location() needs nothing that follows [node]. */
static bool has_read_location(const struct parse *parse) {
    return parse->source == SOURCE_LOCATION && parse->once[SECTION_NODE] != 0 &&
           parse->section.kind != SECTION_NODE;
}

static bool starts_with_byte_order_mark(const char *text, size_t length) {
    return length >= BYTE_ORDER_MARK_LENGTH &&
           memcmp(text, BYTE_ORDER_MARK, BYTE_ORDER_MARK_LENGTH) == 0;
}

void read_lines(struct parse *parse, const char *text, size_t size) {
    const char *const end = text + size;

    for (parse->line = 1; text < end; parse->line++) {
        if (has_read_location(parse)) {
            return;
        }

        const char *newline = memchr(text, '\n', (size_t)(end - text));
        const char *line_end = newline != NULL ? newline : end;
        size_t length = (size_t)(line_end - text);

        /* Each of the joined files can begin with a byte order mark. */
        if (starts_with_byte_order_mark(text, length)) {
            text += BYTE_ORDER_MARK_LENGTH;
            length -= BYTE_ORDER_MARK_LENGTH;
        }
        if (length > 0 && text[length - 1] == '\r') {
            length -= 1;
        }

        char line[LINE_READ_MAX + 1];
        const bool is_complete = length <= LINE_READ_MAX;
        const size_t copied = is_complete ? length : LINE_READ_MAX;
        memcpy(line, text, copied);
        line[copied] = '\0';

        if (copied > strlen(FILES_MARK) && memcmp(line, FILES_MARK, strlen(FILES_MARK)) == 0) {
            parser_begin_drop_in_file(parse, line + strlen(FILES_MARK));
        }

        /* conf_load_location() reads only two options, and ignores errors in all other lines. */
        parse->errors.quiet =
            parse->source == SOURCE_LOCATION && !sets_segment_location(parse, line);
        if (check_plain_text(parse, line, copied)) {
            parse_config_line(parse, line, is_complete);
        }

        text = newline != NULL ? newline + 1 : end;
    }
}
