/* SPDX-License-Identifier: MIT */
/*
 * The hidden command `slotshare __complete WORD...`, which the completion scripts of bash, zsh and
 * fish call. It prints the possible completions of the last word, each with a tab and a
 * description. They come from the same tables as the help, so the scripts need not know any option.
 * If it prints nothing, the shell completes a file name.
 *
 * What an operand or the value of an option can be is given as a description, a list of words such
 * as "add remove <member>". A plain word stands for itself. A word in angle brackets is a kind of
 * name, and stands for all commands, or for all such names in the configuration in force.
 */
#include <string.h>
#include <sysexits.h>
#include <unistd.h>

#include "base/macros.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/base/subprocess.h"
#include "tools/slotshare/host/bridge_client.h"
#include "tools/slotshare/host/config_file.h"

enum { WORD_SIZE = 64 }; /* bytes for an option, or for a word of a description */

/* Print a word and the first line of its meaning, if the word begins with what was typed. */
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

/* Offer a name if it is of the wanted kind. The kind "<name>" stands for any. */
static void complete_name_of_kind(const char *typed, const char *wanted_kind, const char *kind,
                                  const char *name, const char *meaning) {
    if (strcmp(wanted_kind, kind) == 0 || strcmp(wanted_kind, "<name>") == 0) {
        offer_completion(typed, name, meaning);
    }
}

/* Offer the names of one kind from the headers of the sections. A section with several limits is
 * offered once for each of them. */
static void complete_configured_names(const struct conf *conf, const char *typed,
                                      const char *kind) {
    for (size_t i = 0; i < conf->limits; i++) {
        const struct conf_limit *limit = &conf->limit[i];
        if (limit->scope == SLOTSHARE_SCOPE_LIMIT) {
            complete_name_of_kind(typed, kind, "<limit>", limit->binding, "limit");
        } else {
            complete_name_of_kind(typed, kind, "<binding>", limit->binding, "binding");
        }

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

/* Offer what one word of a description stands for. `conf` is NULL if the configuration is
 * unknown. */
static void complete_word(const struct conf *conf, const char *word, const char *typed) {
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

/* Offer each word of a description such as "add remove <member>". */
static void complete_from_description(const struct bridge_client *client, const char *description,
                                      const char *typed) {
    struct conf *conf = NULL;
    if (strchr(description, '<') != NULL) {
        conf = config_file_load_active(client);
    }

    char word[WORD_SIZE];
    while (*description != '\0') {
        const size_t length = strcspn(description, " ");
        (void)snprintf(word, sizeof word, "%.*s", (int)length, description);
        complete_word(conf, word, typed);

        const size_t skipped = description[length] == ' ' ? length + 1 : length;
        description += skipped;
    }
    conf_free(conf);
}

/* What the value of an option can be; others are files. */
static const struct {
    const char *option, *description;
} option_values[] = {{"binding", "<binding>"},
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
    char word[WORD_SIZE];
    for (const struct option_row *row = command->options; row->name != NULL; row++) {
        (void)snprintf(word, sizeof word, "--%s", row->name);
        offer_completion(typed, word, row->help);
    }
}

/* In a child process: execute the script of the command `data` with --help. The first argument
 * only stands in for the name of the script. */
static int print_script_help(const void *data) {
    const struct command *command = data;
    char help[] = "--help";
    return command->run(command, /* argc = */ 2, (char *[]){help, help, NULL});
}

/* Offer the long options in the help of a script, from the lines that begin with an option. */
static void complete_script_options(const struct command *command, const char *typed) {
    char line[1024];
    char word[WORD_SIZE];
    pid_t child;
    FILE *help = subprocess_fork(print_script_help, command, &child);
    if (help == NULL) {
        return;
    }

    while (fgets(line, sizeof line, help) != NULL) {
        const char *text = line + strspn(line, " ");
        if (strncmp(text, "-", 1) != 0) {
            continue;
        }

        const char *option = strstr(text, "--");
        if (option != NULL) {
            const int length = (int)strspn(option, "-abcdefghijklmnopqrstuvwxyz");
            (void)snprintf(word, sizeof word, "%.*s", length, option);
            offer_completion(typed, word, "");
        }
    }
    (void)subprocess_close(help, child);
}

static void complete_option_value(const struct bridge_client *client, const char *option,
                                  const char *typed) {
    for (size_t i = 0; i < ARRAY_SIZE(option_values); i++) {
        if (strcmp(option_values[i].option, option) == 0) {
            complete_from_description(client, option_values[i].description, typed);
        }
    }
}

/* Complete an option, its value or an operand of a command that is no script. words[0] is the
 * command's name, and the last word is `typed`. */
static void complete_argument(const struct command *command, int word_count, char **words,
                              const char *typed) {
    const struct option_row *previous = find_option(command, words[word_count - 2]);
    struct bridge_client client = {0};
    bridge_client_init(&client, command);

    const bool is_value = word_count > 2 && previous != NULL && previous->argument != NULL;
    if (is_value) {
        complete_option_value(&client, previous->name, typed);
    } else if (*typed == '-') {
        complete_options(command, typed);
    } else if (command->operands != NULL) {
        complete_from_description(&client, command->operands, typed);
    }
}

int complete(int word_count, char **words) {
    const char *typed = word_count > 0 ? words[word_count - 1] : "";
    const struct command *command = word_count > 1 ? find_command(words[0]) : NULL;

    if (word_count <= 1) {
        complete_commands(typed);
    } else if (command != NULL && command->options != NULL) { /* a script has no table */
        complete_argument(command, word_count, words, typed);
    } else if (command != NULL && *typed == '-') {
        complete_script_options(command, typed);
    }
    return command_flush_stdout("slotshare", EX_OK);
}
