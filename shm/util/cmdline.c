/* SPDX-License-Identifier: MIT */
/*
 * Parse a command line by a command's table of options, print its --help from the same table,
 * and turn errors into messages and the exit statuses of <sysexits.h>.
 *
 * getopt_long() does the parsing, with tables that are built from the rows. Each row has the
 * offset of a field in the caller's settings, and its kind says what type that field has. Times
 * are typed in seconds, but stored in milliseconds, as are the bounds of their rows.
 */
#include "shm/util/cmdline.h"

#include <errno.h>
#include <getopt.h>
#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>

#include <slotshare/slotshare.h>

#include "base/time_units.h"

enum {
    OPTIONS_MAX = 24,       /* further rows of a table are not parsed */
    LONG_OPTION_BASE = 256, /* getopt_long() returns this plus the row's index for a long option */
    HELP_COLUMN = 26,       /* where --help begins the description of an option */
    HELP_GAP = 2,           /* the fewest spaces between an option and its description */
    EXAMPLE_INDENT = 2,
    FOREVER_MS = -1, /* what is stored for "forever" */
};

/* ---- parsing ---- */

static void print_valid_range(FILE *out, const struct option_row *row) {
    if (row->kind == OPTION_NUMBER) {
        fprintf(out, "a whole number from %" PRId64 " to %" PRId64, row->low, row->high);
        return;
    }

    fprintf(out, "seconds from %.10g to %.10g", (double)(row->low < 0 ? 0 : row->low) / MS_PER_S,
            (double)row->high / MS_PER_S);
    if (row->kind == OPTION_FOREVER) {
        fputs(", or 'forever'", out);
    }
}

/* Parse the value of a number or a time, and check it against the row's range. A time is never
 * negative, unless it is "forever". */
static bool parse_value(const struct option_row *row, const char *text, int64_t *out) {
    const bool is_number = row->kind == OPTION_NUMBER;
    const double low = is_number || row->low > 0 ? (double)row->low : 0;
    char *end = NULL;

    if (row->kind == OPTION_FOREVER && strcmp(text, "forever") == 0) {
        *out = FOREVER_MS;
        return true;
    }

    /* Seconds are stored as milliseconds. The test of the range also refuses NaN. */
    const double value = strtod(text, &end) * (is_number ? 1 : MS_PER_S);
    if (end == text || *end != '\0') {
        return false;
    }
    if (!(value >= low && value <= (double)row->high)) {
        return false;
    }

    *out = llround(value);
    return !is_number || (double)*out == value; /* a number must be whole */
}

/* Store the value of an option in its field of `settings`. @return false: it is invalid, and a
 * message was printed */
static bool store_option_value(const char *program, const struct option_row *row, const char *text,
                               void *settings) {
    void *field = (char *)settings + row->offset;

    if (row->kind == OPTION_FLAG) {
        *(bool *)field = true;
    } else if (row->kind == OPTION_TEXT && row->high > 0 && strlen(text) > (size_t)row->high) {
        fprintf(stderr, "%s: --%s: write at most %" PRId64 " bytes\n", program, row->name,
                row->high);
        return false;
    } else if (row->kind == OPTION_TEXT) {
        *(const char **)field = text;
    } else if (!parse_value(row, text, field)) {
        fprintf(stderr, "%s: --%s: '%s' is not ", program, row->name, text);
        print_valid_range(stderr, row);
        fputc('\n', stderr);
        return false;
    }
    return true;
}

/* Options as getopt_long() needs them, made from the table. */
struct getopt_tables {
    struct option longs[OPTIONS_MAX + 1];
    char shorts[sizeof "+:" + (size_t)2 * OPTIONS_MAX]; /* such as "+:hn:" */
};

static void build_getopt_tables(const struct command *self, struct getopt_tables *out) {
    char *next = out->shorts;
    const struct option_row *rows = self->options;

    memset(out, 0, sizeof *out);
    if (self->stop) {
        *next++ = '+'; /* stop at the first operand */
    }
    *next++ = ':'; /* return ':' for a missing value, and '?' only for other errors */

    for (int i = 0; i < OPTIONS_MAX && rows[i].name != NULL; i++) {
        const bool takes_value = rows[i].argument != NULL;
        const int has_arg = takes_value ? required_argument : no_argument;
        out->longs[i] =
            (struct option){.name = rows[i].name, .has_arg = has_arg, .val = LONG_OPTION_BASE + i};
        if (rows[i].letter != 0) {
            *next++ = (char)rows[i].letter;
        }
        if (rows[i].letter != 0 && takes_value) {
            *next++ = ':';
        }
    }
}

/* Return the row for a result of getopt_long(); NULL: the result is an error. */
static const struct option_row *find_option_row(const struct option_row *options, int code) {
    for (int i = 0; options[i].name != NULL; i++) {
        if (code == options[i].letter || code == LONG_OPTION_BASE + i) {
            return &options[i];
        }
    }
    return NULL;
}

static int print_option_error(const char *program, int code, const char *word) {
    if (code == ':') {
        fprintf(stderr, "%s: %s needs a value", program, word);
    } else {
        fprintf(stderr, "%s: no such option: %s", program, word);
    }
    fprintf(stderr, "; see '%s --help'\n", program);
    return EX_USAGE;
}

int command_parse(const struct command *self, int argc, char **argv, void *settings,
                  int *first_operand) {
    struct getopt_tables tables;

    build_getopt_tables(self, &tables);
    opterr = 0;
    optind = 0; /* GNU: reset getopt_long(), because each command has its own command line */
    for (;;) {
        const int code = getopt_long(argc, argv, tables.shorts, tables.longs, NULL);
        if (code == -1) {
            break;
        }

        const struct option_row *row = find_option_row(self->options, code);

        if (row == NULL) {
            /* Name an unknown letter alone, because a word such as -abc has several. Otherwise name
             * the word that getopt_long() has just passed. */
            char letter[3] = {'-', (char)optopt, '\0'};
            const bool is_letter = optopt > 0 && optopt < LONG_OPTION_BASE &&
                                   find_option_row(self->options, optopt) == NULL;
            if (is_letter && code == '?') {
                return print_option_error(self->program, code, letter);
            }
            return print_option_error(self->program, code, argv[optind > 1 ? optind - 1 : 1]);
        }
        if (row->kind == OPTION_HELP) {
            return command_help(self);
        }
        if (!store_option_value(self->program, row, optarg, settings)) {
            return EX_USAGE;
        }
    }

    if (first_operand != NULL) {
        *first_operand = optind;
    } else if (optind < argc) {
        fprintf(stderr, "%s: takes no operand: '%s'; see '%s --help'\n", self->program,
                argv[optind], self->program);
        return EX_USAGE;
    }
    return COMMAND_PROCEED;
}

int command_parse_or_exit(const struct command *self, int argc, char **argv, void *settings) {
    int first_operand = 0;
    const int status = command_parse(self, argc, argv, settings, &first_operand);
    if (status >= 0) {
        exit(status);
    }
    return first_operand;
}

/* ---- --help ---- */

/* Print text whose lines after the first one begin at this column, and a newline. */
static void print_indented(const char *text, int indent) {
    for (const char *c = text; *c != '\0'; c++) {
        putchar(*c);
        if (*c == '\n') {
            printf("%*s", indent, "");
        }
    }
    putchar('\n');
}

static void print_options(const struct option_row *row) {
    puts("\nOptions:");
    for (; row->name != NULL; row++) {
        int width;
        if (row->letter != 0) {
            width = printf("  -%c, --%s", row->letter, row->name);
        } else {
            width = printf("      --%s", row->name);
        }
        if (row->argument != NULL) {
            width += printf(" %s", row->argument);
        }

        if (width > HELP_COLUMN - HELP_GAP) {
            printf("\n%*s", HELP_COLUMN, "");
        } else {
            printf("%*s", HELP_COLUMN - width, "");
        }
        print_indented(row->help, HELP_COLUMN);
    }
}

int command_help(const struct command *self) {
    printf("Usage: %s ", self->program);
    print_indented(self->synopsis, sizeof "Usage: " - 1);

    /* The summary begins with a lower-case letter. Print it as a sentence. */
    printf("\n%c%s.\n", self->summary[0] - 'a' + 'A', self->summary + 1);

    if (self->examples != NULL) {
        fputs("\nFor example,\n  ", stdout);
        print_indented(self->examples, EXAMPLE_INDENT);
    }
    if (self->details != NULL) {
        printf("\n%s\n", self->details);
    }

    print_options(self->options);
    if (self->more_help != NULL) {
        self->more_help();
    }
    printf("\nExit status:\n%s\n", self->exits);
    return command_flush_stdout(self->program, EX_OK);
}

/* ---- messages and exit statuses ---- */

int command_print_usage_error(const struct command *self, const char *message) {
    fprintf(stderr, "%s: %s; see '%s --help'\n", self->program, message, self->program);
    return EX_USAGE;
}

/* Return the exit status for a result of libslotshare. EX_TEMPFAIL: a limit or a table is full. */
static int exit_status_for_result(int result) {
    switch (result) {
    case SLOTSHARE_OK:
        return EX_OK;
    case SLOTSHARE_FULL:
    case SLOTSHARE_ECOUNTERS:
    case SLOTSHARE_EOWNERS:
    case SLOTSHARE_ESLOTS:
        return EX_TEMPFAIL;
    case SLOTSHARE_EINVAL:
    case SLOTSHARE_ENAME:
        return EX_USAGE;
    case SLOTSHARE_ECONFIG:
        return EX_CONFIG;
    case SLOTSHARE_ESYSTEM:
        return EX_OSERR;
    default:
        return EX_UNAVAILABLE;
    }
}

int command_print_library_error(const char *program, int result, const char *what) {
    int saved_errno = errno;

    if (result == SLOTSHARE_ECONFIG && what[0] != '\0') {
        /* The text already has one "file:line: message" per line, as editors expect. */
        fprintf(stderr, "%s\n", what);
    } else if (what[0] != '\0') {
        fprintf(stderr, "%s: %s\n", program, what);
    } else if (result == SLOTSHARE_ESYSTEM && saved_errno != 0) {
        fprintf(stderr, "%s: %s: %s\n", program, slotshare_strerror(result), strerror(saved_errno));
    } else {
        fprintf(stderr, "%s: %s\n", program, slotshare_strerror(result));
    }
    return exit_status_for_result(result);
}

int command_flush_stdout(const char *program, int status) {
    if (fflush(stdout) != 0 || ferror(stdout)) {
        fprintf(stderr, "%s: cannot write to standard output: %s\n", program, strerror(errno));
        return status == EX_OK ? EX_OSERR : status;
    }
    return status;
}

int command_print_json(const char *program, json_t *root) {
    const int failed = json_dumpf(root, stdout, JSON_INDENT(2));

    json_decref(root);
    if (failed != 0) {
        fprintf(stderr,
                "%s: cannot print JSON: out of memory, or standard output cannot be written\n",
                program);
        return EX_OSERR;
    }
    putchar('\n');
    return command_flush_stdout(program, EX_OK);
}
