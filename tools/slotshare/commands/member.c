/* SPDX-License-Identifier: MIT */
/* slotshare member: add a member to the cluster, or remove one. */
#include <errno.h>
#include <limits.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sysexits.h>
#include <unistd.h>

#include "conf/base/name.h"
#include "conf/base/value.h"
#include "tools/slotshare/commands.h"

struct settings {
    struct ask ask;
    const char *config;
    bool witness, dead;
    bool adding;            /* the action is not "remove" */
    const char *name, *url; /* the operands; url: only of a member to add */
    /* "__move" instead of "add", private to init and join: URL replaces those in all files */
    bool moves;
};

static const struct option_row option_rows[] = {
    OPTION_ROWS_SEGMENT,
    {'c', OPTION_TEXT, "config", "FILE", AT(config), 0, 0, "change this file, and do not load it"},
    OPTION_ROWS_CHANGE,
    {0, OPTION_FLAG, "witness", NULL, AT(witness), 0, 0, "add: votes, but holds no slots"},
    {0, OPTION_FLAG, "dead", NULL, AT(dead), 0, 0,
     "remove: do not wait for this dead member; see above"},
    OPTION_ROW_HELP,
};

/* ---- the file: edited line by line, to keep comments and order ---- */

struct edit {
    char *path; /* the path of the file itself, not of a symbolic link */
    char *text;
    struct conf *conf; /* parsed text */
};

static int report_file_error(const char *program, const char *path, const char *what) {
    int why = errno;
    fprintf(stderr, "%s: %s: cannot %s: %s\n", program, path, what, strerror(why));
    return why == EACCES || why == EPERM ? EX_NOPERM : EX_OSERR;
}

/* @return NULL: errno says why. */
static char *read_config_text(const char *path) {
    FILE *file = fopen(path, "re");
    char *text = NULL;
    size_t room = 0;
    if (file == NULL) {
        return NULL;
    }
    const ssize_t size = getdelim(&text, &room, '\0', file);
    if (size <= 0 || text[size - 1] == '\0') { /* empty, or not a text */
        errno = ferror(file) ? errno : EINVAL;
        free(text);
        text = NULL;
    }
    (void)fclose(file);
    return text;
}

/* Parse the text, and print its errors. */
static int validate_config_text(struct edit *edit) {
    struct conf_errors errors = {0};
    conf_free(edit->conf);
    edit->conf = NULL;
    int result =
        conf_load_text(edit->path, edit->text, strlen(edit->text), NULL, &edit->conf, &errors);
    print_conf_errors(&errors);
    return result == 0 ? EX_OK : EX_CONFIG;
}

static void config_edit_close(struct edit *edit) {
    conf_free(edit->conf);
    free(edit->path);
    free(edit->text);
    *edit = (struct edit){0};
}

static int config_edit_open(struct edit *edit, const char *program, const char *path) {
    *edit = (struct edit){.path = realpath(path, NULL)};
    if (edit->path != NULL) {
        edit->text = read_config_text(edit->path);
    }
    int status = edit->text != NULL ? validate_config_text(edit)
                                    : report_file_error(program, path, "read it");
    if (status == EX_OK && !edit->conf->clustered) {
        fprintf(stderr, "%s: %s: has no [cluster] section, so there are no members\n", program,
                path);
        status = EX_CONFIG;
    }
    if (status != EX_OK) {
        config_edit_close(edit);
    }
    return status;
}

/* Return line number `line`, from 1; the end of the text if there are fewer. */
static const char *find_line(const char *text, uint32_t line) {
    for (; line > 1 && *text != '\0'; line--) {
        text = strchrnul(text, '\n');
        text += *text == '\n' ? 1 : 0;
    }
    return text;
}

/* Put a text in place of the lines from `from` to before `to`, and parse the result.
 * @return the exit status */
static int config_edit_replace_lines(struct edit *edit, uint32_t from, uint32_t to,
                                     const char *by) {
    const char *at = find_line(edit->text, from);
    const bool open = at > edit->text && at[-1] != '\n'; /* the last line has no newline */
    char *text = NULL;
    if (asprintf(&text, "%.*s%s%s%s", (int)(at - edit->text), edit->text, open ? "\n" : "", by,
                 find_line(edit->text, to)) < 0) {
        return EX_OSERR;
    }
    free(edit->text);
    edit->text = text;
    return validate_config_text(edit);
}

static int config_edit_save(const struct edit *edit, const char *program) {
    struct stat old;
    const bool done = stat(edit->path, &old) == 0 && replace_file(edit->path, edit->text, &old);
    return done ? EX_OK : report_file_error(program, edit->path, "write it");
}

/* ---- the member list ---- */

static int add_member_line(struct edit *edit, const struct command *self,
                           const struct settings *settings) {
    const char *name = settings->name;
    char line[1024];
    uint32_t last = 0;
    if (conf_member_find(edit->conf, name) != NULL) {
        fprintf(stderr, "%s: %s: already has a member %s\n", self->program, edit->path, name);
        return EX_CONFIG;
    }
    for (uint32_t i = 0; i < edit->conf->members; i++) {
        last = edit->conf->member[i].line > last ? edit->conf->member[i].line : last;
    }
    const int length = snprintf(line, sizeof line, "%s %s = %s\n",
                                settings->witness ? "witness" : "member", name, settings->url);
    if (length >= (int)sizeof line || strcspn(line, "\r\n") + 1 != (size_t)length) {
        return command_print_usage_error(self, "NAME or URL is too long, or contains a newline");
    }
    return config_edit_replace_lines(edit, last + 1, last + 1, line);
}

static int remove_member_line(struct edit *edit, const struct command *self, const char *name) {
    const struct conf_member *member = conf_member_find(edit->conf, name);
    if (member == NULL) {
        fprintf(stderr, "%s: %s: has no member %s\n", self->program, edit->path, name);
        return EX_CONFIG;
    }
    return config_edit_replace_lines(edit, member->line, member->line + 1, "");
}

static void print_next_steps(const struct settings *settings) {
    if (settings->adding) {
        printf("On %s: copy the file, except [node], with the line \"%s %s = %s\".\n"
               "Take it from a host whose file is in force. With TLS, install a key and a "
               "certificate there.\nThen start its bridge, and put its mail server under the "
               "limits: slotshare postfix on.\n"
               "Until that bridge runs, mail under an hourly or daily limit can wait on the other "
               "hosts.\nIf it will not run soon: slotshare member remove %s\n",
               settings->name, settings->witness ? "witness" : "member", settings->name,
               settings->url, settings->name);
    } else if (!settings->dead) {
        printf("%s holds no slots once this is committed, so its mail under limits waits.\n"
               "To make it a single host, run there: slotshare leave\n",
               settings->name);
    }
}

/* After 'slotshare init' or 'join', say what the removal of the CA host needs. Only that host knows
 * that it is the one. */
static void print_ca_host_removal_hint(const struct edit *edit, const char *name) {
    char path[PATH_MAX];
    const char *slash = strrchr(edit->conf->ca, '/');
    const int length = slash != NULL ? (int)(slash - edit->conf->ca) : 0;
    (void)snprintf(path, sizeof path, "%.*s/enrollment", length, edit->conf->ca);
    const bool enrolled = access(path, F_OK) == 0;
    (void)snprintf(path, sizeof path, "%.*s/enrollment/ca.key", length, edit->conf->ca);
    if (enrolled && (access(path, F_OK) != 0 || strcmp(name, edit->conf->node) == 0)) {
        printf("If %s is the CA host, the others need a new one before their certificates expire.\n"
               "Then run on one of them: slotshare init --new-ca\n",
               name);
    }
}

static int declare_member_dead(const struct ask *ask, const char *name) {
    json_t *answer = NULL;
    const int status =
        ask_bridge(ask, json_pack("{s:s, s:s}", "command", "member-dead", "member", name), &answer);
    json_decref(answer);
    return status;
}

/* Change the member list of all members. */
static int change_cluster_membership(const struct settings *settings) {
    struct conf_changes new = {.nodes = 1};
    struct conf_node *node = new.node;
    const char *problem = settings->adding ? value_parse_url(settings->url, node->url) : NULL;
    node->moved = settings->moves;
    node->listed = !settings->adding   ? CONF_LISTED_REMOVED
                   : settings->witness ? CONF_LISTED_WITNESS
                                       : CONF_LISTED_MEMBER;
    if (name_normalize_binding(settings->name, node->name, SLOTSHARE_BINDING_MAX) <= 0) {
        problem = "not the name of a host";
    }
    if (problem != NULL) {
        print_line(stderr, "%s: %s", settings->name, problem);
        return EX_CONFIG;
    }
    return ask_bridge_to_apply_change(&settings->ask, &new, false);
}

/* Members remember the change, but a person reads the file. So change it, too, if it can be. */
static void save_config_file_if_writable(const struct edit *edit, const char *program) {
    char directory[4096];
    (void)snprintf(directory, sizeof directory, "%.*s",
                   (int)(strrchr(edit->path, '/') - edit->path + 1), edit->path);
    if (access(directory, W_OK) != 0) {
        printf("%s: not changed (%s), and need not be\n", edit->path, strerror(errno));
    } else if (config_edit_save(edit, program) == EX_OK) {
        printf("%s: changed, too\n", edit->path);
    }
}

/* Make the change in the text. replaces: an added member may have a line with another URL */
static int edit_member_list(struct edit *edit, const struct command *self,
                            const struct settings *settings, bool replaces) {
    int status = EX_OK;
    if (!settings->adding || (replaces && conf_member_find(edit->conf, settings->name) != NULL)) {
        status = remove_member_line(edit, self, settings->name);
    }
    return status == EX_OK && settings->adding ? add_member_line(edit, self, settings) : status;
}

static int change_members(const struct command *self, const struct settings *settings) {
    struct edit edit;
    json_t *answer = NULL;
    const char *path = settings->config;
    int status = EX_OK;
    if (path == NULL) { /* change the file that the bridge reads */
        status = ask_bridge_status(&settings->ask, &answer);
        path = field_text(answer, "file");
    }
    /* An edit would let an outdated file replace the one that another member has pushed. */
    const bool outdated = *field_text(answer, "adopted") != '\0';
    const bool was_removed =
        answer != NULL &&
        find_entry_by_name(json_object_get(answer, "members"), settings->name) == NULL;
    if (status == EX_OK) {
        status = config_edit_open(&edit, self->program, path);
    }
    json_decref(answer);
    if (status != EX_OK) {
        return status;
    }
    /* The file may have the new list already, and may not have members that were added before. */
    const struct conf_member *member = conf_member_find(edit.conf, settings->name);
    const bool done = settings->adding ? member != NULL && strcmp(member->url, settings->url) == 0
                                       : member == NULL;
    const bool edits = settings->config != NULL || (!done && !outdated);
    if (edits) {
        status = edit_member_list(&edit, self, settings, settings->moves || was_removed);
    }
    if (status == EX_OK && settings->dead) {
        status = declare_member_dead(&settings->ask, settings->name);
    }
    if (status == EX_OK && settings->config != NULL) {
        status = config_edit_save(&edit, self->program);
        if (status == EX_OK) {
            printf("%s: changed\n", edit.path);
        }
    } else if (status == EX_OK) {
        status = change_cluster_membership(settings);
        if (outdated) {
            printf("%s: not changed, because a file of 'reload --all' replaces it\n", edit.path);
        } else if (!edits) {
            printf("%s: has %s member, so the file needs no change\n", edit.path,
                   settings->adding ? "this" : "no such");
        } else if (status == EX_OK || status == EX_TEMPFAIL) {
            save_config_file_if_writable(&edit, self->program);
        }
    }
    if (status == EX_OK || status == EX_TEMPFAIL) {
        if (status == EX_TEMPFAIL && !settings->adding) {
            printf("%s is NOT removed yet.%s\n", settings->name,
                   settings->dead
                       ? ""
                       : " Keep it running until 'slotshare status' shows no pending change.");
        } else if (!settings->adding && settings->config == NULL) {
            printf("%s is removed.\n", settings->name);
        }
        print_next_steps(settings);
        if (!settings->adding) {
            print_ca_host_removal_hint(&edit, settings->name);
        }
    }
    config_edit_close(&edit);
    return status;
}

static int run_member(const struct command *self, int argc, char **argv) {
    struct settings settings = {.ask.wait_ms = -1};
    const int first = command_parse_or_exit(self, argc, argv, &settings);
    char **operand = argv + first;
    int operands = argc - first;
    settings.moves = operands > 0 && strcmp(operand[0], "__move") == 0;
    settings.adding = settings.moves || (operands > 0 && strcmp(operand[0], "add") == 0);
    if (operands == 0 || (!settings.adding && strcmp(operand[0], "remove") != 0)) {
        return command_print_usage_error(self, "say add or remove");
    }
    if (operands != (settings.adding ? 3 : 2)) {
        return command_print_usage_error(self, settings.adding ? "add needs NAME and URL"
                                                               : "remove needs NAME");
    }
    if (settings.adding ? settings.dead : settings.witness) {
        return command_print_usage_error(self, "--witness is for add, --dead for remove");
    }
    if (settings.dead && settings.config != NULL) {
        return command_print_usage_error(self, "--dead needs the bridge, so it excludes --config");
    }
    if (settings.ask.wait_ms < 0) {
        settings.ask.wait_ms = settings.dead && isatty(STDOUT_FILENO) ? 60000 : 2000;
    }
    settings.name = operand[1];
    settings.url = operand[2];
    init_bridge_client(&settings.ask, self);
    return command_flush_stdout(self->program, change_members(self, &settings));
}

const struct command command_member = {
    .program = "slotshare member",
    .synopsis = "[OPTION]... add NAME URL\nslotshare member [OPTION]... remove NAME",
    .summary = "add a member to the cluster, or remove one",
    .examples = "slotshare member add mta4 tls+tcp://mta4.example.com:7946\n"
                "slotshare member remove mta4",
    .details =
        "Changes the member list of the whole cluster, so run it once, on any host. The bridges\n"
        "remember the change, and pass it on. If the configuration file of this host can be\n"
        "written, it is changed, too; comments and order stay. The change is committed when all\n"
        "old and new members have it.\n"
        "\n"
        "A live member that you remove takes part in the change, and holds no slots after the\n"
        "commit. For a dead member, use --dead, on one host. This is your promise that no\n"
        "process on that host has a connection open, and that its bridge will not start with\n"
        "its old state. Otherwise the cluster can exceed limits. After the commit, the host can\n"
        "join again as a new host. On a terminal, --dead waits up to a minute for the commit.",
    .options = option_rows,
    .operands = "add remove <member>",
    .exits = "  0      all members have committed the change; with --config: the file is changed\n"
             "  64     wrong usage\n"
             "  69     no bridge answers; nothing is changed\n"
             "  71     an error of the operating system\n"
             "  73     lost: another operator changed the same member at the same time\n"
             "  75     not committed yet, but it will be; the members that are missing are\n"
             "         printed\n"
             "  77     with --config: no permission to change the file\n"
             "  78     refused, or the file has errors or would have: nothing is changed",
    .run = run_member,
};
