/* SPDX-License-Identifier: MIT */
/*
 * The hidden command `slotshare __complete WORD...`, which the completion scripts of bash, zsh and
 * fish call. It prints the possible completions of the last word, each with a tab and a
 * description. They come from the same tables as the help, so the scripts need not know any option.
 * If it prints nothing, the shell completes a file name.
 */
#include <string.h>
#include <sysexits.h>
#include <unistd.h>

#include "tools/slotshare/commands.h"
#include "tools/slotshare/subprocess.h"

static void offer_completion(const char *typed, const char *word, const char *meaning) {
    if (*word != '\0' && strncmp(word, typed, strlen(typed)) == 0) {
        printf("%s\t%.*s\n", word, (int)strcspn(meaning, "\n"), meaning);
    }
}

/* ---- names, from the configuration in force ---- */

static void complete_member_names(const struct conf *conf, const char *typed) {
    for (uint32_t i = 0; i < conf->members; i++) {
        offer_completion(typed, conf->member[i].name,
                         conf->member[i].witness ? "witness" : "member");
    }
}

/* Offer a name if it is of this kind. <name>: any kind */
static void complete_name_of_kind(const char *typed, const char *kind, const char *own,
                                  const char *name, const char *meaning) {
    if (strcmp(kind, own) == 0 || strcmp(kind, "<name>") == 0) {
        offer_completion(typed, name, meaning);
    }
}

/* Names appear once for each option that sets a limit; the list is sorted. */
static void complete_configured_names(const struct conf *conf, const char *typed,
                                      const char *kind) {
    for (size_t i = 0; i < conf->limits; i++) {
        const struct conf_limit *limit = &conf->limit[i];
        const bool named = limit->scope == SLOTSHARE_SCOPE_LIMIT;
        complete_name_of_kind(typed, kind, named ? "<limit>" : "<binding>", limit->binding,
                              named ? "limit" : "binding");
        const struct slotshare_connection names = conf_limit_names(limit);
        complete_name_of_kind(typed, kind, "<domain>", names.domain, "domain");
        complete_name_of_kind(typed, kind, "<host>", names.host, "MX host");
    }
}

/* ---- words ---- */

static void complete_commands(const char *typed) {
    for (size_t i = 0; all_commands[i] != NULL; i++) {
        offer_completion(typed, command_name(all_commands[i]), all_commands[i]->summary);
    }
}

/* Offer what a description lists: words, and kinds of names in angle brackets. */
static void complete_from_description(const struct ask *ask, const char *list, const char *typed) {
    struct conf *conf = strchr(list, '<') != NULL ? load_active_config_file(ask) : NULL;
    char word[64];
    for (size_t length; *list != '\0'; list += length + (list[length] == ' ')) {
        length = strcspn(list, " ");
        (void)snprintf(word, sizeof word, "%.*s", (int)length, list);
        if (strcmp(word, "<command>") == 0) {
            complete_commands(typed);
        } else if (strcmp(word, "<member>") == 0 && conf != NULL) {
            complete_member_names(conf, typed);
        } else if (*word == '<' && conf != NULL) {
            complete_configured_names(conf, typed, word);
        } else if (*word != '<') {
            offer_completion(typed, word, "");
        }
    }
    conf_free(conf);
}

/* What the value of an option can be; others are files. */
static const struct {
    const char *option, *list;
} values[] = {{"binding", "<binding>"},
              {"domain", "<domain>"},
              {"host", "<host>"},
              {"limit", "<limit>"},
              {"node", "<member>"},
              {"rate", "connections messages recipients"},
              {"scope", "global binding::host host binding::domain binding domain"}};

static const struct option_row *find_option(const struct command *command, const char *word) {
    for (const struct option_row *row = command->options; row->name != NULL; row++) {
        const bool is_long = strncmp(word, "--", 2) == 0 && strcmp(word + 2, row->name) == 0;
        const bool is_short = word[0] == '-' && word[1] == row->letter && word[2] == '\0';
        if (is_long || (is_short && row->letter != 0)) {
            return row;
        }
    }
    return NULL;
}

static void complete_options(const struct command *command, const char *typed) {
    char word[64];
    for (const struct option_row *row = command->options; row->name != NULL; row++) {
        (void)snprintf(word, sizeof word, "--%s", row->name);
        offer_completion(typed, word, row->help);
    }
}

static int print_script_help(const void *data) {
    const struct command *command = data;
    char help[] = "--help";
    return command->run(command, 2, (char *[]){help, help, NULL});
}

/* Offer the options that the help of a script has. */
static void complete_script_options(const struct command *command, const char *typed) {
    char line[1024];
    char word[64];
    pid_t child;
    FILE *in = subprocess_fork(print_script_help, command, &child);
    if (in == NULL) {
        return;
    }
    while (fgets(line, sizeof line, in) != NULL) {
        const char *at = line + strspn(line, " ");
        at = strncmp(at, "-", 1) == 0 ? strstr(at, "--") : NULL;
        if (at != NULL) {
            (void)snprintf(word, sizeof word, "%.*s",
                           (int)strspn(at, "-abcdefghijklmnopqrstuvwxyz"), at);
            offer_completion(typed, word, "");
        }
    }
    (void)subprocess_close(in, child);
}

static void complete_option_value(const struct ask *ask, const char *option, const char *typed) {
    for (size_t i = 0; i < sizeof values / sizeof *values; i++) {
        if (strcmp(values[i].option, option) == 0) {
            complete_from_description(ask, values[i].list, typed);
        }
    }
}

int complete(int words, char **word) {
    const char *typed = words > 0 ? word[words - 1] : "";
    const struct command *given = words > 1 ? find_command(word[0]) : NULL;

    if (words <= 1) {
        complete_commands(typed);
    } else if (given != NULL && given->options == NULL) {
        if (*typed == '-') {
            complete_script_options(given, typed);
        }
    } else if (given != NULL) {
        const struct option_row *before = find_option(given, word[words - 2]);
        struct ask ask = {0};
        init_bridge_client(&ask, given);
        if (words > 2 && before != NULL && before->argument != NULL) {
            complete_option_value(&ask, before->name, typed);
        } else if (*typed == '-') {
            complete_options(given, typed);
        } else if (given->operands != NULL) {
            complete_from_description(&ask, given->operands, typed);
        }
    }
    return command_flush_stdout("slotshare", EX_OK);
}
