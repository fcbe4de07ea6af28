/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Parse the command line of a program, or of one of its commands. A table defines the options and
 * --help. Exit statuses are those of <sysexits.h>. Not thread-safe, because of getopt_long().
 */
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <jansson.h>

/** What an option takes, and the type at `offset` in the settings. */
enum option_kind {
    OPTION_FLAG,    /**< nothing; bool */
    OPTION_TEXT,    /**< a string; const char * */
    OPTION_NUMBER,  /**< a whole number; int64_t */
    OPTION_SECONDS, /**< seconds, fractions allowed; int64_t milliseconds */
    OPTION_FOREVER, /**< like OPTION_SECONDS, or "forever": -1 */
    OPTION_HELP     /**< nothing */
};

struct option_row {
    int letter; /**< its short form; 0: none */
    enum option_kind kind;
    const char *name;     /**< its long form, without the dashes */
    const char *argument; /**< as --help names it; NULL: takes none */
    size_t offset;
    /** The range of the stored value. For a text, `high` limits its length, unless 0. */
    int64_t low, high;
    const char *help; /**< its description, which may have several lines */
};

/** The end of every table: --help, and a row without a name. */
#define OPTION_ROW_HELP                                                                            \
    {'h', OPTION_HELP, "help", NULL, 0, 0, 0, "print this and exit"}, {                            \
        0                                                                                          \
    }

/** Rows that several tables have; `at` is the offset in the settings. */
#define OPTION_ROW_NAME(at)                                                                        \
    { 'n', OPTION_TEXT, "name", "NAME", (at), 0, 0, "the segment (default: slotshare)" }
#define OPTION_ROW_DIRECTORY(at)                                                                   \
    {                                                                                              \
        0, OPTION_TEXT, "directory", "DIR", (at), 0, 0,                                            \
            "where segments are (default: $SLOTSHARE_DIR, else /run/slotshare)"                    \
    }
#define OPTION_ROW_BINDING(at)                                                                     \
    { 0, OPTION_TEXT, "binding", "B", (at), 0, 0, "the sending identity" }
#define OPTION_ROW_DOMAIN(at)                                                                      \
    { 0, OPTION_TEXT, "domain", "D", (at), 0, 0, "the recipients' domain" }
#define OPTION_ROW_HOST(at)                                                                        \
    { 0, OPTION_TEXT, "host", "H", (at), 0, 0, "the MX host, as the MX record names it" }

struct command {
    const char *program;  /**< name in messages, e.g. "slotshare run" */
    const char *synopsis; /**< arguments after the name; one form per line */
    const char *summary;  /**< a short sentence, which must begin with a lower-case letter */
    const char *examples; /**< lines to type, with which --help begins; NULL: none */
    const char *details;  /**< paragraphs for --help, each line as it is printed; NULL: none */
    const struct option_row *options; /**< ends with OPTION_ROW_HELP */
    const char *operands; /**< for completion: what an operand can be, as words, or kinds of names
                             such as <member>; NULL: a file */
    void (*more_help)(void); /**< prints sections after the options; NULL: none */
    const char *exits;       /**< exit statuses, each line as it is printed */
    bool stop;               /**< options end at the first operand */
    /** Run the command. argv[0] is its name. @return the exit status. */
    int (*run)(const struct command *self, int argc, char **argv);
};

/** The result of command_parse() that is no exit status. */
enum { COMMAND_PROCEED = -1 };

/**
 * Parse argv[1..] into settings. Handles --help and errors.
 *
 * @param first_operand  gets its index (argc: there is none); NULL: the command takes none
 * @return COMMAND_PROCEED; otherwise the exit status, EX_OK or EX_USAGE
 */
int command_parse(const struct command *self, int argc, char **argv, void *settings,
                  int *first_operand);

/** As command_parse(), but exit after --help and after an error.
 * @return the index of the first operand; argc: none */
int command_parse_or_exit(const struct command *self, int argc, char **argv, void *settings);

/** Print --help. @return the exit status */
int command_help(const struct command *self);

/** Print "program: message; see 'program --help'" on stderr. @return EX_USAGE */
int command_print_usage_error(const struct command *self, const char *message);

/**
 * Print why a call of libslotshare has failed on stderr.
 *
 * @param what  the library's message; "": slotshare_strerror(result)
 * @return the exit status for this result
 */
int command_print_library_error(const char *program, int result, const char *what);

/**
 * Flush stdout, so that a program whose output was lost does not exit with status 0.
 * @return status; EX_OSERR, after a message: something could not be written
 */
int command_flush_stdout(const char *program, int status);

/** Print an object on stdout, and release it. @return the exit status */
int command_print_json(const char *program, json_t *root);
