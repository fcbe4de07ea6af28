/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Table-driven parsing of options. options.c has the table for configuration files, and serialize.c
 * the table for the text of runtime changes (conf_changes_serialize()).
 */
#include "conf/base/parser.h"

/* The options that set limits, one for each enum conf_option. */
#define OPTION_OPEN "cluster_max_outbound_connections"
#define OPTION_NODE_OPEN "max_outbound_connections"
#define OPTION_CONNECTIONS "cluster_outbound_throttle_connections"
#define OPTION_MESSAGES "cluster_outbound_throttle_messages"
#define OPTION_NODE_CONNECTIONS "outbound_throttle_connections"
#define OPTION_NODE_MESSAGES "outbound_throttle_messages"
#define OPTION_RECIPIENTS "cluster_outbound_throttle_recipients"
#define OPTION_NODE_RECIPIENTS "outbound_throttle_recipients"

enum { OPTION_WORDS = 5 };

/** Which characters of a value in the file reach its setter. A ';' after a blank always begins a
 * comment, and typographic spaces always become plain ones. */
enum option_syntax {
    /** Numbers, keywords, host names. Typographic quotes and dashes, and the apostrophe, become
     * ASCII '"' and '-'. Quotes around the value go, and a word with '#' begins a comment. */
    OPTION_ASCII,
    OPTION_NAMES,    /**< paths and bindings: the same, but typographic quotes and dashes stay */
    OPTION_FREE_TEXT /**< dashes, '#' and quotes stay, except those around it all */
};

struct option {
    const char *name;
    unsigned sections; /**< bits 1 << enum section_kind: the sections that can have it */
    void (*set)(struct parse *parse); /**< stores the value, or reports an error */
    enum option_syntax syntax;        /**< only for the configuration file */
    bool argument;                    /**< for options such as "member NAME = ..." */
    bool repeats;                     /**< can appear more than once in its section */
    bool alias;                       /**< a short name for the option in the row before */
    size_t line; /**< where parse.object stores the option's line; 0: nowhere */

    /* For functions that set several options: */
    int which;                      /**< the option */
    size_t offset;                  /**< where parse.object stores the value */
    int64_t min, max;               /**< range of a number */
    const char *word[OPTION_WORDS]; /**< the possible values */
    const char *what_to_do;         /**< the advice for an invalid value */
};

/** Report an invalid value. */
__attribute__((format(printf, 2, 3))) void option_report_bad_value(struct parse *parse,
                                                                   const char *format, ...);

/** Return the address at which the value of the current option is to be stored. */
void *option_value_address(struct parse *parse);

/** Store a number: as uint64_t if the range needs that, otherwise as uint32_t or int32_t. */
void option_set_number(struct parse *parse);

/** Parse a value that must be one of option.word, and store its index as uint8_t or bool. */
void option_set_keyword(struct parse *parse);

/** Read the next name of a list, and truncate it to fit `out`. @return false: there is none */
bool option_next_list_item(const char **cursor, char *out, size_t size);

/** Return the options of the sections that conf_changes_serialize() writes. */
const struct option *changes_option_table(size_t *count);
