/* SPDX-License-Identifier: MIT */
/*
 * Print the list of differences that a change makes.
 *
 * The bridge sends what a change does as one text from conf_describe_differences(), such as
 *   limit of [host "a"] 5 -> -1, member mta4 added
 * For a terminal, the functions below lay that text out, and depend on its wording in
 * conf/compare/differences.c in two ways:
 *   - ", " separates two differences, unless "or " or "so " follows;
 *   - "-1" as a word of its own is a limit, and means unlimited.
 * Only the layout depends on this. A pipe gets the text as it is.
 */
#include "tools/slotshare/host/differences_layout.h"

#include <stdio.h>
#include <string.h>

#include "tools/slotshare/base/commands.h"

#define DIFFERENCE_SEPARATOR ", "
enum { DIFFERENCE_SIZE = 4096 };

/* Return whether a comma is part of the sentence about one difference, and so is no separator. */
static bool comma_continues_difference(const char *comma) {
    return strncmp(comma, ", or ", sizeof ", or " - 1) == 0 ||
           strncmp(comma, ", so ", sizeof ", so " - 1) == 0;
}

/* Return the comma that ends the first difference of a list; NULL: it is the last one. */
static const char *find_end_of_difference(const char *list) {
    const char *comma = strstr(list, DIFFERENCE_SEPARATOR);
    while (comma != NULL && comma_continues_difference(comma)) {
        comma = strstr(comma + 1, DIFFERENCE_SEPARATOR);
    }
    return comma;
}

/* Print one difference, with "unlimited" in place of the limit -1.
 * @param minus_one  the " -1" in `line`, at which this cuts the line; NULL: it has none */
static void print_difference(const char *line, char *minus_one) {
    enum { CONTINUATION_INDENT = 4 };
    const char *word = "";
    const char *rest = "";

    if (minus_one != NULL) {
        *minus_one = '\0';
        word = " unlimited";
        rest = minus_one + strlen(" -1");
    }
    print_wrapped(CONTINUATION_INDENT, "  %s%s%s", line, word, rest);
}

void print_differences(const char *list) {
    char line[DIFFERENCE_SIZE];
    if (text_terminal_width(stdout) == 0) {
        print_line(stdout, "%s", list);
        return;
    }

    while (*list != '\0') {
        const char *comma = find_end_of_difference(list);
        const char *next =
            comma != NULL ? comma + (sizeof DIFFERENCE_SEPARATOR - 1) : strchr(list, '\0');
        const char *end = comma != NULL ? comma : next;

        /* Copy the difference, and look for the word "-1". A space is appended during the search,
         * so that a last word is found, too. */
        (void)snprintf(line, sizeof line, "%.*s ", (int)(end - list), list);
        char *minus_one = strstr(line, " -1 ");
        line[strlen(line) - 1] = '\0';

        print_difference(line, minus_one);
        list = next;
    }
}
