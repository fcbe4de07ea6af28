/* SPDX-License-Identifier: MIT */
/*
 * The private command `slotshare __statements`, by which enrollment/config.py edits a configuration
 * without parsing it. It reads the text of one file on standard input. The text can have errors.
 *
 * For each struct conf_statement it prints a line of six fields: the number of the line; "header",
 * "option" or "unknown"; 1 if the line is UTF-8, else 0; the section; the option; the value. A NUL
 * separates them, because a value can have any other byte.
 */
#include <stdio.h>
#include <stdlib.h>
#include <sysexits.h>

#include "conf/conf.h"
#include "tools/slotshare/base/commands.h"

static void print_statement(const struct conf_statement *statement, void *unused) {
    static const char *const kinds[] = {[CONF_STATEMENT_HEADER] = "header",
                                        [CONF_STATEMENT_OPTION] = "option",
                                        [CONF_STATEMENT_UNKNOWN] = "unknown"};
    (void)unused;
    printf("%u%c%s%c%d%c%s%c%s%c%s\n", statement->line, '\0', kinds[statement->kind], '\0',
           statement->is_utf8, '\0', statement->section, '\0', statement->option, '\0',
           statement->value);
}

int list_statements(void) {
    char *text = malloc(CONF_TEXT_MAX + 1);
    if (text == NULL) {
        return EX_OSERR;
    }

    const size_t size = fread(text, 1, CONF_TEXT_MAX + 1, stdin);
    const bool is_listed = !ferror(stdin) && size <= CONF_TEXT_MAX &&
                           conf_visit_statements(text, size, print_statement, NULL) == 0;
    free(text);
    return command_flush_stdout("slotshare", is_listed ? EX_OK : EX_OSERR);
}
