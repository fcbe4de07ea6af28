/* SPDX-License-Identifier: MIT */
/*
 * Split a configuration into lines, and distinguish section headers, options and comments.
 *
 * The text can have two kinds of sections. Those of the configuration file are typed by an
 * operator, so typographic characters are replaced, and the library inih reads each option, which
 * must fit into its buffer. Those of the runtime changes, from SECTION_CHANGES on, are written by
 * conf_changes_serialize(), as "KEY = VALUE" of any length and without comments. The text can also
 * consist of several files, with markers between them (drop_ins.c).
 */
#include <stdio.h>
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

/* @return the first control character of a line; NULL: there is none */
static const char *find_control_character(const char *text, size_t length) {
    for (size_t i = 0; i < length; i++) {
        const unsigned char byte = (unsigned char)text[i];
        if ((byte < ' ' && byte != '\t') || byte == ASCII_DELETE) {
            return text + i;
        }
    }
    return NULL;
}

/* Return whether a comment begins within the first `length` bytes of a line. */
static bool has_comment_within(const char *line, size_t length) {
    char copy[LINE_READ_MAX + 1];
    (void)snprintf(copy, sizeof copy, "%.*s", (int)length, line);
    unicode_normalize(copy, length, /* also_visible = */ true);

    /* Behind a header, a comment needs no space. */
    const char *text = trim_blanks(copy);
    if (*text == '[' && (strstr(text, "];") != NULL || strstr(text, "]#") != NULL)) {
        return true;
    }
    return find_comment(text, ";#") != NULL;
}

/* Report the first byte of a line that is neither UTF-8 nor in a comment. Also report a line break
 * of Unicode, because an editor shows what follows it as a line, although a comment would hide it.
 * @return false: there is one */
static bool check_utf8(struct parse *parse, const char *line) {
    if (strstr(line, "\u2028") != NULL || strstr(line, "\u2029") != NULL) {
        parse_error(parse, "holds a line break of Unicode (U+2028 or U+2029): type a plain one");
        return false;
    }

    const size_t valid = unicode_valid_length(line);
    if (line[valid] == '\0' || has_comment_within(line, valid)) {
        return true;
    }

    parse_error(parse,
                "the file has another encoding (byte 0x%02x in column %zu): save it as UTF-8",
                (unsigned char)line[valid], valid + 1);
    return false;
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

/* Pass "KEY = VALUE" of the runtime changes to option_parse().
 * @param separator  the '=' in `text`; NULL: there is none
 * @return false: the line has another form */
static bool split_runtime_change(struct parse *parse, char *text, char *separator) {
    if (separator == NULL) {
        return false;
    }

    *separator = '\0';
    option_parse(parse, trim_blanks(text), trim_blanks(separator + 1));
    return true;
}

static void parse_option_line(struct parse *parse, char *text) {
    char *separator = strpbrk(text, "=:");
    const bool is_typed = is_config_file_section(parse);
    if (is_typed && strlen(text) > INIH_LINE_MAX) {
        parse_error(parse,
                    "longer than %d characters: repeat the option for the rest of a list, or put a "
                    "comment on a line of its own",
                    INIH_LINE_MAX);
        return;
    }
    if (separator != NULL && *separator == ':') {
        parse_error(parse, "':' after \"%.*s\": write \"option = value\", with '='",
                    (int)(separator - text), text);
        return;
    }

    const bool is_option = is_typed ? ini_parse_string(text, on_ini_option, parse) == 0
                                    : split_runtime_change(parse, text, separator);
    if (!is_option) {
        parse_error(
            parse, "no \"option = value\": write one on this line, whole (values do not go on over "
                   "several lines), or begin the line with ';' to make it a comment");
    }
}

/* Parse a line, without its newline.
 * @param is_complete  false: the line is too long, and `text` is only its beginning
 * @return false: it is blank, or a comment */
static bool parse_config_line(struct parse *parse, char *text, bool is_complete) {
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
        if (parse->statement != NULL) {
            parse->statement->kind = CONF_STATEMENT_HEADER;
        }
        return true;
    }

    const bool is_blank_or_comment = *text == '\0' || *text == ';' || *text == '#';
    if (!is_blank_or_comment && !parse->errors.quiet) {
        parse_option_line(parse, text);
    }
    return !is_blank_or_comment;
}

/* Check the bytes of a line, parse it, and pass it on if conf_visit_statements() asks for that.
 * @param line  has `length` bytes, and then a NUL
 * @param is_complete  as for parse_config_line() */
static void read_line(struct parse *parse, const char *line, size_t length, bool is_complete) {
    struct conf_statement *statement = parse->statement;
    if (statement != NULL) {
        *statement = (struct conf_statement){
            .line = parse->line, .kind = CONF_STATEMENT_UNKNOWN, .typed = line};
    }

    bool is_utf8 = false;
    bool is_statement = true;
    const char *control = find_control_character(line, length);
    if (control == NULL) {
        char copy[LINE_READ_MAX + 1];
        memcpy(copy, line, length + 1);
        is_utf8 = parse->source > SOURCE_TEXT || check_utf8(parse, line);
        is_statement = parse_config_line(parse, copy, is_complete);
    } else if (strlen(line) == length) {
        parse_error(parse,
                    "holds the control character 0x%02x: save the file as plain text (UTF-8)",
                    (unsigned char)*control);
    } else if (!parse->has_nul) { /* UTF-16 has one in each line */
        parse_error(parse, "the file is UTF-16, or no text (byte 0x00): save it as UTF-8");
        parse->has_nul = true;
    }

    if (statement != NULL && (is_statement || !is_utf8)) {
        statement->is_utf8 = is_utf8;
        section_describe(&parse->section, statement->section, sizeof statement->section);
        parse->visit(statement, parse->visitor_data);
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
        read_line(parse, line, copied, is_complete);

        text = newline != NULL ? newline + 1 : end;
    }
}
