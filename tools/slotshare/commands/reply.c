/* SPDX-License-Identifier: MIT */
/*
 * slotshare reply: show how slotshare classifies an SMTP reply, such as "too many connections",
 * and by which rule; or find and count the replies in logs.
 *
 * A reply has a meaning, such as too_many, which decides how back-off reacts to it. A rule gives
 * a meaning to the replies that match its text. Rules are built in, or are lines in
 * [defaults].
 *
 * A log is plain text or the JSON of journalctl. A compressed log passes through two child
 * processes: one feeds it to the other, which is the unpacker, such as gzip.
 */
#include <ctype.h>
#include <errno.h>
#include <fcntl.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <sysexits.h>
#include <unistd.h>

#include "base/macros.h"
#include "conf/backoff/classify_reply.h"
#include "conf/base/name.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/base/subprocess.h"
#include "tools/slotshare/commands/log_line.h"
#include "tools/slotshare/limits/limit_source.h"

struct settings {
    const char *config;
    bool list, summary;
};

static const struct option_row option_rows[] = {
    {'c', OPTION_TEXT, "config", "FILE", AT(config), 0, 0,
     "also use the lines in [defaults] of this configuration file"},
    {'l', OPTION_FLAG, "list", NULL, AT(list), 0, 0, "print the built-in lines, and end"},
    {'s', OPTION_FLAG, "summary", NULL, AT(summary), 0, 0,
     "count the replies in logs by receiver and meaning"},
    OPTION_ROW_HELP,
};

static const char *meaning_name(enum reply_meaning meaning) {
    return reply_option[meaning] != NULL ? reply_option[meaning] : "other";
}

/* ---- a typed reply ---- */

static void explain_reply(const struct ruleset *rules, const char *text) {
    struct log_line line;
    struct reply_rule rule;
    log_line_parse(text, &line);

    /* If the parser has extracted nothing, take all of the text for the reply. */
    const bool is_bare_text = line.reply[0] == '\0' && line.text == text;
    const enum reply_meaning meaning =
        reply_classify(rules, is_bare_text ? text : line.reply, &rule);
    print_line(stdout, "%-9s %s", meaning_name(meaning), line.text);
    if (meaning == REPLY_UNKNOWN) {
        return;
    }

    printf("          by \"%s = %.*s\"", reply_option[meaning], (int)rule.length, rule.text);
    /* Only a built-in rule has a source. */
    printf(rule.source != NULL ? ", which is built in (%s)\n" : " of the configuration file\n",
           rule.source);
}

/* ---- logs ---- */

/* What to do with the lines of a log. */
struct reader {
    const char *program;
    const struct ruleset *rules;
    bool every_line; /* print a meaning for each line, even one without a reply, and no receiver */
    json_t *counts;  /* for --summary: "MEANING RECEIVER" -> a number; NULL: print each reply */
};

static void count_reply(json_t *counts, enum reply_meaning meaning, const char *host) {
    char receiver[NAME_RECEIVER_SIZE];
    char key[NAME_RECEIVER_SIZE + 16];
    name_of_receiver(host, NULL, receiver);
    (void)snprintf(key, sizeof key, "%-9s %s", meaning_name(meaning),
                   receiver[0] != '\0' ? receiver : "-");

    const json_int_t count = json_integer_value(json_object_get(counts, key));
    (void)json_object_set_new_nocheck(counts, key, json_integer(count + 1));
}

/* Find the reply in a line, and print or count it. */
static void classify_log_line(const struct reader *reader, const char *text) {
    struct log_line line;
    json_t *entry = text[0] == '{' ? json_loads(text, 0, NULL) : NULL; /* journalctl -o json */
    const char *message = json_string_value(json_object_get(entry, "MESSAGE"));

    log_line_parse(message != NULL ? message : text, &line);
    const enum reply_meaning meaning = reply_classify(reader->rules, line.reply, NULL);

    if (reader->every_line) {
        print_line(stdout, "%-9s %s", meaning_name(meaning), line.text);
    } else if (line.reply[0] != '\0' && reader->counts != NULL) {
        count_reply(reader->counts, meaning, line.host);
    } else if (line.reply[0] != '\0') {
        print_line(stdout, "%-9s %s %s", meaning_name(meaning),
                   line.host[0] != '\0' ? line.host : "-", line.text);
    }

    json_decref(entry);
}

/* Classify each line of a log. Of a very long line, only the beginning is used. */
static void read_lines(const struct reader *reader, FILE *log) {
    static char line[64 * 1024];
    for (int c = 0; c != EOF;) {
        size_t length = 0;
        while ((c = getc_unlocked(log)) != EOF && c != '\n') {
            if (length < sizeof line - 1) {
                line[length] = (char)c;
                length++;
            }
        }
        line[length] = '\0';

        line[strcspn(line, "\r")] = '\0';
        if (*line != '\0') {
            classify_log_line(reader, line);
        }
    }
}

/* A compressed log, and the program that unpacks it. */
struct packed_log {
    FILE *log;
    const char *unpacker;
};

static int peek_byte(FILE *log) {
    return ungetc(getc(log), log);
}

/* Return whether the next bytes of the log are `magic`, and leave them unread. glibc can push
 * back any number of bytes. */
static bool log_begins_with(FILE *log, const char *magic) {
    size_t count = 0;
    while (magic[count] != '\0') {
        if (peek_byte(log) != (unsigned char)magic[count]) {
            break;
        }
        (void)getc(log);
        count++;
    }

    for (size_t i = count; i > 0; i--) {
        (void)ungetc((unsigned char)magic[i - 1], log);
    }
    return magic[count] == '\0';
}

/* Return the program that unpacks the log, judging by its first bytes, or NULL for plain text. */
static const char *find_unpacker(FILE *log) {
    static const struct {
        const char *program, *magic;
    } formats[] = {{"gzip", "\x1f"}, {"xz", "\xfd"}, {"zstd", "\x28\xb5"}, {"bzip2", "BZh"}};

    for (size_t i = 0; i < ARRAY_SIZE(formats); i++) {
        if (log_begins_with(log, formats[i].magic)) {
            return formats[i].program;
        }
    }
    return NULL;
}

/* In a child process: start the unpacker, and feed it the struct packed_log in `data`. The
 * unpacker cannot read the log itself, because the beginning is in the buffer of stdio already.
 * Return the exit status of this process. */
static int pipe_log_into_unpacker(const void *data) {
    const struct packed_log *packed = data;
    char block[BUFSIZ];
    int pipe_fds[2];
    int status = EXIT_FAILURE;

    const pid_t child = pipe2(pipe_fds, O_CLOEXEC) == 0 ? fork() : -1;
    if (child == 0 && dup2(pipe_fds[0], STDIN_FILENO) >= 0) {
        (void)execlp(packed->unpacker, packed->unpacker, "-dc", (char *)NULL);
        fprintf(stderr, "cannot run %s: %s\n", packed->unpacker, strerror(errno));
    }
    if (child <= 0) {
        return EXIT_FAILURE;
    }

    (void)close(pipe_fds[0]);
    size_t size;
    do {
        size = fread(block, 1, sizeof block, packed->log);
    } while (size > 0 && write(pipe_fds[1], block, size) == (ssize_t)size);
    (void)close(pipe_fds[1]);

    return waitpid(child, &status, 0) == child && status == 0 ? EXIT_SUCCESS : EXIT_FAILURE;
}

/* Classify the lines of a compressed log. Return false if the unpacker has failed. `reader` is a
 * copy, because every_line does not apply to such a log. */
static bool read_compressed(struct reader reader, const struct packed_log *packed) {
    pid_t child;
    FILE *plain = subprocess_fork(pipe_log_into_unpacker, packed, &child);
    if (plain == NULL) {
        return false;
    }

    reader.every_line = false;
    read_lines(&reader, plain);
    return subprocess_close(plain, child);
}

static int read_log(const struct reader *reader, FILE *log, const char *name) {
    const struct packed_log packed = {log, find_unpacker(log)};
    if (packed.unpacker == NULL) {
        read_lines(reader, log);
    } else if (!read_compressed(*reader, &packed)) {
        print_line(stderr, "%s: %s: %s cannot unpack all of it", reader->program, name,
                   packed.unpacker);
        return EX_NOINPUT;
    }

    if (ferror(log) != 0) {
        print_line(stderr, "%s: %s: %s", reader->program, name, strerror(errno));
        return EX_NOINPUT;
    }
    return EX_OK;
}

static int read_file(const struct reader *reader, const char *path) {
    FILE *log = fopen(path, "re");
    if (log == NULL) {
        print_line(stderr, "%s: %s: %s", reader->program, path, strerror(errno));
        return EX_NOINPUT;
    }

    const int status = read_log(reader, log, path);
    (void)fclose(log);
    return status;
}

struct total {
    const char *key;
    json_int_t count;
};

/* Put the highest count first. */
static int compare_totals(const void *left, const void *right) {
    const struct total *a = left;
    const struct total *b = right;
    if (a->count == b->count) {
        return strcmp(a->key, b->key);
    }
    return (a->count < b->count) - (a->count > b->count);
}

static int print_summary(const char *program, json_t *counts) {
    struct total *totals = calloc(json_object_size(counts) + 1, sizeof *totals);
    if (totals == NULL) {
        return command_print_library_error(program, SLOTSHARE_ESYSTEM, "out of memory");
    }

    size_t total_count = 0;
    const char *key;
    json_t *count;
    json_object_foreach(counts, key, count) {
        struct total *total = &totals[total_count];
        total_count++;
        *total = (struct total){key, json_integer_value(count)};
    }
    qsort(totals, total_count, sizeof *totals, compare_totals);

    puts("REPLIES MEANING   RECEIVER");
    for (size_t i = 0; i < total_count; i++) {
        print_line(stdout, "%7lld %s", (long long)totals[i].count, totals[i].key);
    }
    free(totals);
    return EX_OK;
}

/* ---- the command ---- */

/* Return whether an operand is a file, or looks like the name of one rather than like a reply. */
static bool is_file_name(const char *operand) {
    if (access(operand, F_OK) == 0) {
        return true;
    }

    const bool looks_like_reply =
        isdigit((unsigned char)operand[0]) || strchr(operand, ' ') != NULL;
    return !looks_like_reply && strpbrk(operand, "./") != NULL;
}

static int run_reply(const struct command *self, int argc, char **argv) {
    struct settings settings = {0};
    struct ruleset rules = {0};
    struct reply_rule rule;

    const int first = command_parse_or_exit(self, argc, argv, &settings);
    if (settings.list) {
        for (size_t i = 0; reply_get_built_in_rule(i, &rule) != REPLY_UNKNOWN; i++) {
            const enum reply_meaning meaning = reply_get_built_in_rule(i, &rule);
            printf("%s = %s ; %s\n", reply_option[meaning], rule.text, rule.source);
        }
        return command_flush_stdout(self->program, EX_OK);
    }

    int status = EX_OK;
    if (settings.config != NULL) {
        status = limits_load_rules(self->program, settings.config, &rules);
    }
    struct reader reader = {.program = self->program,
                            .rules = settings.config != NULL ? &rules : NULL,
                            .counts = settings.summary ? json_object() : NULL};

    for (int i = first; status == EX_OK && i < argc; i++) {
        if (settings.summary || is_file_name(argv[i])) {
            status = read_file(&reader, argv[i]);
        } else {
            explain_reply(reader.rules, argv[i]);
        }
    }
    if (status == EX_OK && first == argc) {
        /* Answer each line for a script that reads the output, or a person who types the input. */
        reader.every_line = !settings.summary && (!isatty(STDOUT_FILENO) || isatty(STDIN_FILENO));
        status = read_log(&reader, stdin, "standard input");
    }
    if (status == EX_OK && settings.summary) {
        status = print_summary(self->program, reader.counts);
    }

    json_decref(reader.counts);
    limits_unload_rules(&rules);
    if (status != EX_OK) {
        return status;
    }
    return command_flush_stdout(self->program, EX_OK);
}

const struct command command_reply = {
    .program = "slotshare reply",
    .synopsis = "[OPTION]... [REPLY | FILE]...",
    .summary = "print what receivers' replies mean for limits",
    .examples = "slotshare reply --summary /var/log/mail.log\n"
                "slotshare reply '421 too many connections'",
    .details =
        "A FILE is a log of Postfix or Exim, or the output of journalctl, also as JSON.\n"
        "It can be compressed by gzip, xz, zstd or bzip2.\n"
        "Prints the meaning, the receiver and the text of each 4xx and 5xx reply in it, except\n"
        "those of this host's own server. Without operands, reads standard input. If that is "
        "plain\n"
        "text and the output is no terminal, prints a meaning and a text for every line instead.\n"
        "The meanings are:\n"
        "\n"
        "  too_many   too many connections are open: back_off lowers their limit\n"
        "  too_fast   connections or messages come too fast: back_off slows them down\n"
        "  blocked    the receiver refuses all mail of this sender: lowers nothing\n"
        "  ignored    about one recipient, message, connection or sender's domain: lowers nothing\n"
        "  other      anything else: lowers nothing\n"
        "\n"
        "To change a meaning, add a line to [defaults] in slotshare.ini: see slotshare.ini(5).",
    .options = option_rows,
    .exits = "  0      done\n"
             "  64     wrong usage\n"
             "  66     a FILE cannot be read\n"
             "  71     an error of the operating system\n"
             "  78     the configuration file has errors, or cannot be read",
    .run = run_reply,
};
