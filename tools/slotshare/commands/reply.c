/* SPDX-License-Identifier: MIT */
/*
 * slotshare reply: show how slotshare classifies an SMTP reply, such as "too many connections", and
 * by which rule.
 */
#include <ctype.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>

#include "conf/backoff/classify_reply.h"
#include "tools/slotshare/commands.h"

struct settings {
    const char *config;
    bool list;
};

static const struct option_row option_rows[] = {
    {'c', OPTION_TEXT, "config", "FILE", AT(config), 0, 0,
     "also use the lines in [defaults] of this configuration file"},
    {'l', OPTION_FLAG, "list", NULL, AT(list), 0, 0, "print the built-in lines, and end"},
    OPTION_ROW_HELP,
};

/* Return where the reply begins in a line of a log or of a delivery report: "host H said: 421 ...".
 */
static const char *find_reply_in_log_line(const char *line) {
    for (const char *at = line; *at != '\0'; at++) {
        const char *before = at - (at > line + 1 && at[-1] == ' ' ? 2 : 1);
        if ((*at == '4' || *at == '5') && isdigit((unsigned char)at[1]) &&
            isdigit((unsigned char)at[2]) && (at[3] == ' ' || at[3] == '-') &&
            (at == line || strchr(":;(", *before) != NULL)) {
            return at;
        }
    }
    return line;
}

static enum reply_meaning print_classified_reply(const struct ruleset *rules, const char *line,
                                                 struct reply_rule *rule) {
    const char *reply = find_reply_in_log_line(line);
    const enum reply_meaning meaning = reply_classify(rules, reply, rule);
    const char *option = reply_option[meaning];
    print_line(stdout, "%-9s %s", option != NULL ? option : "other", reply);
    return meaning;
}

static void print_matching_rule(enum reply_meaning meaning, const struct reply_rule *rule) {
    if (meaning != REPLY_UNKNOWN) {
        printf("          by \"%s = %.*s\"", reply_option[meaning], (int)rule->length, rule->text);
        printf(rule->source != NULL ? ", which is built in (%s)\n" : " of the configuration file\n",
               rule->source);
    }
}

static void classify_standard_input(const struct ruleset *rules) {
    struct reply_rule rule;
    char *line = NULL;
    size_t size = 0;
    while (getline(&line, &size, stdin) >= 0) {
        line[strcspn(line, "\r\n")] = '\0';
        if (*line != '\0') {
            (void)print_classified_reply(rules, line, &rule);
        }
    }
    free(line);
}

static int run_reply(const struct command *self, int argc, char **argv) {
    struct settings settings = {0};
    struct ruleset rules = {0};
    struct reply_rule rule;
    const int first = command_parse_or_exit(self, argc, argv, &settings);
    if (settings.list) {
        for (size_t i = 0; reply_get_built_in_rule(i, &rule) != REPLY_UNKNOWN; i++) {
            printf("%s = %s ; %s\n", reply_option[reply_get_built_in_rule(i, &rule)], rule.text,
                   rule.source);
        }
        return command_flush_stdout(self->program, EX_OK);
    }
    int status =
        settings.config != NULL ? load_rules(self->program, settings.config, &rules) : EX_OK;
    const struct ruleset *used = settings.config != NULL ? &rules : NULL;
    for (int i = first; status == EX_OK && i < argc; i++) {
        print_matching_rule(print_classified_reply(used, argv[i], &rule), &rule);
    }
    if (status == EX_OK && first == argc) {
        classify_standard_input(used);
    }
    unload_rules(&rules);
    return status == EX_OK ? command_flush_stdout(self->program, EX_OK) : status;
}

const struct command command_reply = {
    .program = "slotshare reply",
    .synopsis = "[OPTION]... [REPLY]...",
    .summary = "print what receivers' replies mean for limits",
    .details =
        "Without REPLY, reads one reply from each line of standard input. The line can be one\n"
        "of a mail server's log. Prints a meaning before each reply:\n"
        "\n"
        "  too_many   too many connections are open: back_off lowers their limit\n"
        "  too_fast   connections or messages come too fast: back_off lowers their rate\n"
        "  blocked    the receiver refuses all mail of this sender: lowers nothing\n"
        "  ignored    about one recipient, message or connection: lowers nothing\n"
        "  other      anything else: lowers nothing\n"
        "\n"
        "To change a meaning, add a line to [defaults] in slotshare.ini: see slotshare.ini(5).",
    .options = option_rows,
    .exits = "  0      done\n"
             "  64     wrong usage\n"
             "  71     an error of the operating system\n"
             "  78     the configuration file has errors, or cannot be read",
    .run = run_reply,
};
