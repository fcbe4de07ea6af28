/* SPDX-License-Identifier: MIT */
/*
 * slotshare member: add a member to the cluster, or remove one.
 *
 * The member list is in two places. The bridges commit and remember the change as a runtime
 * change, and that is what counts. This host's configuration file is edited, too, because people
 * read it; a member is one line there:
 *   member mta4 = tls+tcp://mta4.example.com:7946
 * The edit is made and validated in memory first, then the cluster is changed, and the file is
 * written last. With --config, only the file is changed.
 */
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
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/bridge_change.h"
#include "tools/slotshare/host/bridge_client.h"
#include "tools/slotshare/host/config_file.h"

enum {
    DEAD_WAIT_MS = 60000, /* the default of --wait with --dead, on a terminal */
    WAIT_NOT_GIVEN = -1,  /* in client.wait_ms, until the default is known */
};

struct settings {
    struct bridge_client client;
    const char *config;
    bool witness, dead;
    bool adding;            /* the action is not "remove" */
    const char *name, *url; /* the operands; url: only of a member to add */
    /* The action is "__move", which is private to init and join. It is like "add", but the URL
     * replaces the one that any file has for this member. */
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

/* A configuration file that is being edited in memory. */
struct config_edit {
    char *path; /* the path of the file itself, not of a symbolic link */
    char *text;
    size_t size;
    struct conf *conf; /* parsed text */
};

/* Print that the action `what` has failed with errno, and return the exit status. */
static int report_file_error(const char *program, const char *path, const char *what) {
    int file_errno = errno;
    fprintf(stderr, "%s: %s: cannot %s: %s\n", program, path, what, strerror(file_errno));
    return file_errno == EACCES || file_errno == EPERM ? EX_NOPERM : EX_OSERR;
}

/* Return the text of a file, which the caller frees. Return NULL with errno if it cannot be
 * read, or is empty. */
static char *read_config_text(const char *path, size_t *out_size) {
    FILE *file = fopen(path, "re");
    char *text = NULL;
    size_t capacity = 0;
    if (file == NULL) {
        return NULL;
    }

    /* A text has no NUL, so this reads all of it. If there is one, the parser refuses it. */
    const ssize_t size = getdelim(&text, &capacity, '\0', file);
    if (size <= 0) {
        errno = ferror(file) ? errno : EINVAL;
        free(text);
        text = NULL;
    } else {
        *out_size = (size_t)size;
    }

    (void)fclose(file);
    return text;
}

/* Parse edit->text into edit->conf, print its errors, and return the exit status. */
static int config_edit_parse(struct config_edit *edit) {
    struct conf_errors errors = {0};
    conf_free(edit->conf);
    edit->conf = NULL;

    int result = conf_load_text(edit->path, edit->text, edit->size, NULL, &edit->conf, &errors);
    print_conf_errors(&errors);
    return result == 0 ? EX_OK : EX_CONFIG;
}

static void config_edit_close(struct config_edit *edit) {
    conf_free(edit->conf);
    free(edit->path);
    free(edit->text);
    *edit = (struct config_edit){0};
}

/* Refuse the file of a single host, and return the exit status. */
static int require_cluster(const struct conf *conf, const char *program, const char *path) {
    if (!conf->clustered) {
        fprintf(stderr, "%s: %s: has no [cluster] section, so there are no members\n", program,
                path);
        return EX_CONFIG;
    }
    return EX_OK;
}

/* Read and parse the file of a cluster, and return the exit status. After an error, there is
 * nothing to close. */
static int config_edit_open(struct config_edit *edit, const char *program, const char *path) {
    *edit = (struct config_edit){.path = realpath(path, NULL)};
    if (edit->path != NULL) {
        edit->text = read_config_text(edit->path, &edit->size);
    }

    int status;
    if (edit->text != NULL) {
        status = config_edit_parse(edit);
    } else {
        status = report_file_error(program, path, "read it"); /* errno is from either call above */
    }
    if (status == EX_OK) {
        status = require_cluster(edit->conf, program, path);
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
        if (*text == '\n') {
            text++;
        }
    }
    return text;
}

/* Replace the lines from `from` up to, but not including, `to`, and parse the result.
 * @return the exit status; EX_OSERR: no memory, for which no message is printed */
static int config_edit_replace_lines(struct config_edit *edit, uint32_t from, uint32_t to,
                                     const char *replacement) {
    const char *start = find_line(edit->text, from);
    const bool lacks_final_newline = start > edit->text && start[-1] != '\n';
    const char *newline = lacks_final_newline ? "\n" : "";

    char *text = NULL;
    if (asprintf(&text, "%.*s%s%s%s", (int)(start - edit->text), edit->text, newline, replacement,
                 find_line(edit->text, to)) < 0) {
        return EX_OSERR;
    }

    free(edit->text);
    edit->text = text;
    edit->size = strlen(text);
    return config_edit_parse(edit);
}

static int config_edit_save(const struct config_edit *edit, const char *program) {
    struct stat old;
    if (stat(edit->path, &old) != 0 || !replace_file(edit->path, edit->text, &old)) {
        return report_file_error(program, edit->path, "write it");
    }
    return EX_OK;
}

/* ---- the member list ---- */

static uint32_t last_member_line(const struct config_edit *edit) {
    uint32_t last = 0;
    for (uint32_t i = 0; i < edit->conf->members; i++) {
        if (edit->conf->member[i].line > last) {
            last = edit->conf->member[i].line;
        }
    }
    return last;
}

static int add_member_line(struct config_edit *edit, const struct command *self,
                           const struct settings *settings) {
    const char *name = settings->name;
    if (conf_member_find(edit->conf, name) != NULL) {
        fprintf(stderr, "%s: %s: already has a member %s\n", self->program, edit->path, name);
        return EX_CONFIG;
    }

    const uint32_t last = last_member_line(edit);
    const char *role = settings->witness ? "witness" : "member";
    char line[1024];
    const int length = snprintf(line, sizeof line, "%s %s = %s\n", role, name, settings->url);
    if (length >= (int)sizeof line || strcspn(line, "\r\n") + 1 != (size_t)length) {
        return command_print_usage_error(self, "NAME or URL is too long, or contains a newline");
    }
    return config_edit_replace_lines(edit, last + 1, last + 1, line);
}

static int remove_member_line(struct config_edit *edit, const struct command *self,
                              const char *name) {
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

/* In a cluster that 'slotshare init' has set up, say what the removal of the CA host needs. Only
 * that host knows that it is the one, by its ca.key. Such a cluster has the directory
 * "enrollment" beside the certificate of its CA. */
static void print_ca_host_removal_hint(const struct config_edit *edit, const char *name) {
    char path[PATH_MAX];
    const char *slash = strrchr(edit->conf->ca, '/');
    const int directory_length = slash != NULL ? (int)(slash - edit->conf->ca) : 0;

    (void)snprintf(path, sizeof path, "%.*s/enrollment", directory_length, edit->conf->ca);
    const bool is_enrolled = access(path, F_OK) == 0;
    (void)snprintf(path, sizeof path, "%.*s/enrollment/ca.key", directory_length, edit->conf->ca);
    if (!is_enrolled) {
        return;
    }

    const bool this_is_ca_host = access(path, F_OK) == 0;
    if (!this_is_ca_host || strcmp(name, edit->conf->node) == 0) {
        printf("If %s is the CA host, the others need a new one before their certificates expire.\n"
               "Then run on one of them: slotshare init --new-ca\n",
               name);
    }
}

static int declare_member_dead(const struct bridge_client *client, const char *name) {
    json_t *answer = NULL;
    const int status = ask_bridge(
        client, json_pack("{s:s, s:s}", "command", "member-dead", "member", name), &answer);
    json_decref(answer);
    return status;
}

static enum conf_listed wanted_membership(const struct settings *settings) {
    if (!settings->adding) {
        return CONF_LISTED_REMOVED;
    }
    return settings->witness ? CONF_LISTED_WITNESS : CONF_LISTED_MEMBER;
}

/* Change the member list of all members. */
static int change_cluster_membership(const struct settings *settings) {
    struct conf_changes change = {.nodes = 1};
    struct conf_node *node = change.node;

    const char *problem = NULL;
    if (settings->adding) {
        problem = value_parse_url(settings->url, node->url);
    }
    node->moved = settings->moves;
    node->listed = wanted_membership(settings);
    if (name_normalize_binding(settings->name, node->name, SLOTSHARE_BINDING_MAX) <= 0) {
        problem = "not the name of a host";
    }
    if (problem != NULL) {
        print_line(stderr, "%s: %s", settings->name, problem);
        return EX_CONFIG;
    }

    return ask_bridge_to_apply_change(&settings->client, &change, /* all = */ false);
}

/* The bridges remember the change, but a person reads the file. So change the file, too, if its
 * directory is writable. */
static void save_config_file_if_writable(const struct config_edit *edit, const char *program) {
    char directory[4096];
    const int length = (int)(strrchr(edit->path, '/') - edit->path + 1);
    (void)snprintf(directory, sizeof directory, "%.*s", length, edit->path);

    if (access(directory, W_OK) != 0) {
        printf("%s: not changed (%s), and need not be\n", edit->path, strerror(errno));
    } else if (config_edit_save(edit, program) == EX_OK) {
        printf("%s: changed, too\n", edit->path);
    }
}

/* Add or remove the line of the member in the text. With `replaces`, a member that is added may
 * have a line already, which is removed first. */
static int edit_member_list(struct config_edit *edit, const struct command *self,
                            const struct settings *settings, bool replaces) {
    const bool removes_line =
        !settings->adding || (replaces && conf_member_find(edit->conf, settings->name) != NULL);
    if (removes_line) {
        const int status = remove_member_line(edit, self, settings->name);
        if (status != EX_OK) {
            return status;
        }
    }

    if (!settings->adding) {
        return EX_OK;
    }
    return add_member_line(edit, self, settings);
}

/* Carry out the command, and return the exit status. The file is edited and validated in memory
 * before anything changes, so that an error in it leaves both the cluster and the file alone.
 * `status` is that of the last step, and the first failure skips the remaining changes.
 *
 *                              the cluster    the file
 *   --config                   not changed    always edited and written
 *   the file is outdated       changed        not edited
 *   the file has the change    changed        not edited
 *   otherwise                  changed        edited; written if the cluster accepts the change
 *
 * The file has the change of "add" if it has the member with this URL, in either role. An edit for
 * "add" refuses a file that has a line for the member, unless the cluster lacks that member. Then,
 * and always for "__move", the line is replaced. --dead is passed on to the bridge after the edit
 * in memory, and before the cluster is changed.
 */
static int change_members(const struct command *self, const struct settings *settings) {
    /* 1. Find the file, and read it. */
    struct config_edit edit; /* valid once config_edit_open() has succeeded */
    json_t *bridge_status = NULL;
    const char *path = settings->config;
    int status = EX_OK;
    if (path == NULL) { /* change the file that the bridge reads */
        status = ask_bridge_status(&settings->client, &bridge_status);
        path = field_text(bridge_status, "file");
    }

    /* The file is outdated if the bridge has adopted one from another member instead. It must not
     * be edited then, because a changed file would replace the adopted one. With --config,
     * bridge_status is NULL, for which field_text() returns "". */
    const bool is_outdated = *field_text(bridge_status, "adopted") != '\0';
    /* If the cluster lacks the member, a line for it in the file is stale, and may be replaced. */
    const bool cluster_lacks_member =
        bridge_status != NULL &&
        field_find_by_name(json_object_get(bridge_status, "members"), settings->name) == NULL;
    if (status == EX_OK) {
        status = config_edit_open(&edit, self->program, path);
    }
    json_decref(bridge_status);
    if (status != EX_OK) {
        return status;
    }

    /* 2. Edit the text. The file may have the new list already, and may lack members that were
     * added before. */
    const struct conf_member *member = conf_member_find(edit.conf, settings->name);
    const bool file_has_change = settings->adding
                                     ? member != NULL && strcmp(member->url, settings->url) == 0
                                     : member == NULL;
    const bool needs_edit = settings->config != NULL || (!file_has_change && !is_outdated);
    if (needs_edit) {
        status = edit_member_list(&edit, self, settings, settings->moves || cluster_lacks_member);
    }
    if (status == EX_OK && settings->dead) {
        status = declare_member_dead(&settings->client, settings->name);
    }

    /* 3. With --config, write only the file. Otherwise change the cluster, and then the file.
     * Why a file was not edited is printed even if the change of the cluster has failed. */
    if (status == EX_OK && settings->config != NULL) {
        status = config_edit_save(&edit, self->program);
        if (status == EX_OK) {
            printf("%s: changed\n", edit.path);
        }
    } else if (status == EX_OK) {
        status = change_cluster_membership(settings);
        if (is_outdated) {
            printf("%s: not changed, because a file of 'reload --all' replaces it\n", edit.path);
        } else if (!needs_edit) {
            printf("%s: has %s member, so the file needs no change\n", edit.path,
                   settings->adding ? "this" : "no such");
        } else if (status == EX_OK || status == EX_TEMPFAIL) {
            save_config_file_if_writable(&edit, self->program);
        }
    }

    /* 4. Print what is left to do. EX_TEMPFAIL means accepted, but not committed yet. */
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
    struct settings settings = {.client.wait_ms = WAIT_NOT_GIVEN};
    const int first = command_parse_or_exit(self, argc, argv, &settings);
    char **operands = argv + first;
    const int operand_count = argc - first;

    settings.moves = operand_count > 0 && strcmp(operands[0], "__move") == 0;
    settings.adding = settings.moves || (operand_count > 0 && strcmp(operands[0], "add") == 0);
    if (operand_count == 0 || (!settings.adding && strcmp(operands[0], "remove") != 0)) {
        return command_print_usage_error(self, "say add or remove");
    }
    if (settings.adding && operand_count != 3) {
        return command_print_usage_error(self, "add needs NAME and URL");
    }
    if (!settings.adding && operand_count != 2) {
        return command_print_usage_error(self, "remove needs NAME");
    }

    const bool has_option_of_other_action = settings.adding ? settings.dead : settings.witness;
    if (has_option_of_other_action) {
        return command_print_usage_error(self, "--witness is for add, --dead for remove");
    }
    if (settings.dead && settings.config != NULL) {
        return command_print_usage_error(self, "--dead needs the bridge, so it excludes --config");
    }

    if (settings.client.wait_ms < 0) { /* still WAIT_NOT_GIVEN */
        const bool waits_long = settings.dead && isatty(STDOUT_FILENO);
        settings.client.wait_ms = waits_long ? DEAD_WAIT_MS : DEFAULT_WAIT_MS;
    }
    settings.name = operands[1];
    settings.url = operands[2];

    bridge_client_init(&settings.client, self);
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
