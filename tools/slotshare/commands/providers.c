/* SPDX-License-Identifier: MIT */
/*
 * slotshare providers: install, compare or remove the limits for large receivers that come with
 * slotshare.
 *
 * This "list" is written to a drop-in, a file in slotshare.ini.d/ that is read after the main
 * file. It omits the entries that would conflict with the operator's own sections. The command
 * first makes a plan: it loads the old and the new configuration in memory, so a failure leaves
 * the files as they were. Then it prints the differences, writes the drop-in, and becomes
 * `slotshare reload`.
 *
 * A configuration with its drop-ins is one text, in which a line of FILES_MARK and a path begins
 * each further file:
 *   ;; file /etc/slotshare/slotshare.ini.d/providers.ini
 */
#include <errno.h>
#include <limits.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sysexits.h>
#include <unistd.h>

#include "conf/base/parser.h"
#include "conf/providers/providers.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/bridge_client.h"
#include "tools/slotshare/host/config_file.h"
#include "tools/slotshare/limits/ineffective.h"
#include "tools/slotshare/limits/limit_words.h"

struct settings {
    const char *config;
    bool dry_run;
};

static const struct option_row option_rows[] = {
    {'c', OPTION_TEXT, "config", "FILE", AT(config), 0, 0,
     "the configuration (default: /etc/slotshare/slotshare.ini)"},
    {0, OPTION_FLAG, "dry-run", NULL, AT(dry_run), 0, 0,
     "print what would change, and change nothing"},
    OPTION_ROW_HELP,
};

/* The configuration before and after the command. */
struct plan {
    const char *path;          /* the main file */
    const char *drop_in;       /* the path of the file with the providers' limits */
    bool has_file;             /* `path` exists */
    char *operator_text;       /* the text of all files but the drop-in */
    char *old_list, *new_list; /* the text of the drop-in, before and after; NULL: none */
    char *omitted;             /* a line for each entry that `new_list` lacks */
    struct conf *old, *new;    /* the whole configuration; old: NULL if its drop-in has errors */
};

static void plan_free(struct plan *plan) {
    free(plan->operator_text);
    free(plan->old_list);
    free(plan->new_list);
    free(plan->omitted);
    conf_free(plan->old);
    conf_free(plan->new);
}

/* ---- planning ---- */

/* Move the drop-in, which begins with this mark, from plan->operator_text to plan->old_list. */
static int cut_out_drop_in(struct plan *plan, const char *mark) {
    char *begin = strstr(plan->operator_text, mark);
    if (begin == NULL) {
        return EX_OK;
    }

    /* Search from the mark's own newline, because the drop-in can be empty. */
    const char *list = begin + strlen(mark);
    const char *next_mark = strstr(list - 1, "\n" FILES_MARK);
    const char *end = next_mark != NULL ? next_mark + 1 : list + strlen(list);

    plan->old_list = strndup(list, (size_t)(end - list));
    memmove(begin, end, strlen(end) + 1);
    return plan->operator_text == NULL || plan->old_list == NULL ? EX_OSERR : EX_OK;
}

/* Read the files, and cut the drop-in out of their text. */
static int read_files(struct plan *plan, struct conf_errors *errors) {
    char mark[PATH_MAX + sizeof FILES_MARK];
    char *text = NULL;
    size_t size = 0;

    plan->has_file = access(plan->path, F_OK) == 0 || errno != ENOENT;
    if (plan->has_file && conf_read_with_drop_ins(plan->path, &text, &size, errors) != 0) {
        free(text);
        return EX_CONFIG;
    }
    if (text != NULL && memchr(text, '\0', size) != NULL) { /* the copy below would end there */
        struct conf *refused = NULL;
        (void)conf_load_text(plan->path, text, size, NULL, &refused, errors);
        free(text);
        return EX_CONFIG;
    }
    plan->operator_text = strndup(text != NULL ? text : "", size);
    free(text);

    (void)snprintf(mark, sizeof mark, FILES_MARK "%s\n", plan->drop_in);
    if (plan->operator_text == NULL) {
        return EX_OSERR;
    }
    return cut_out_drop_in(plan, mark);
}

/* Load the operator's files with `list` as the text of the drop-in, or without one if it is
 * NULL. Return NULL if there are errors. */
static struct conf *load_config_with_provider_list(const struct plan *plan, const char *list,
                                                   struct conf_errors *errors) {
    struct conf *conf = NULL;
    char *text = NULL;

    const int size = asprintf(&text, "%s\n" FILES_MARK "%s\n%s", plan->operator_text, plan->drop_in,
                              list != NULL ? list : "");
    if (size >= 0) {
        (void)conf_load_text(plan->path, text, (size_t)size, NULL, &conf, errors);
        free(text);
    }
    return conf;
}

/* Set plan->new_list and plan->omitted. @return false: out of memory */
static bool build_provider_list(struct plan *plan, const struct conf *operator_conf) {
    size_t sizes[2]; /* open_memstream() needs them; the texts end with a NUL */
    FILE *list = open_memstream(&plan->new_list, &sizes[0]);
    FILE *omitted = open_memstream(&plan->omitted, &sizes[1]);

    bool is_built =
        list != NULL && omitted != NULL && providers_write_list(operator_conf, list, omitted);
    if (list != NULL && fclose(list) != 0) {
        is_built = false;
    }
    if (omitted != NULL && fclose(omitted) != 0) {
        is_built = false;
    }
    return is_built;
}

/* Fill in the plan for switching the list on or off, and return the exit status. */
static int plan_provider_list_change(struct plan *plan, bool on, struct conf_errors *errors) {
    const int status = read_files(plan, errors);
    if (status != EX_OK) {
        return status;
    }

    plan->old = load_config_with_provider_list(plan, plan->old_list, NULL);

    /* The list depends on the operator's own sections, so load those alone first. */
    plan->new = load_config_with_provider_list(plan, NULL, errors);
    if (plan->new != NULL && on) {
        if (!build_provider_list(plan, plan->new)) {
            return EX_OSERR;
        }
        conf_free(plan->new);
        conf_errors_free(errors);
        plan->new = load_config_with_provider_list(plan, plan->new_list, errors);
    }
    return plan->new != NULL ? EX_OK : EX_CONFIG;
}

/* Print the limits of the drop-in that `other` does not have in the same form. @return how many */
static unsigned print_limits_missing_from_other(const char *sign, const struct conf *conf,
                                                const struct conf *other) {
    if (conf == NULL) {
        return 0;
    }

    unsigned count = 0;
    for (size_t i = 0; i < conf->limits; i++) {
        const struct conf_limit *limit = &conf->limit[i];
        const struct conf_limit *counterpart = NULL;
        if (other != NULL) {
            counterpart = section_find(other, other->limits, limit);
        }

        if (!conf_line_is_in_provider_list(conf, limit->line)) {
            continue;
        }
        if (counterpart == NULL || !conf_limits_are_equal(conf, limit, other, counterpart)) {
            print_limit_in_words(sign, conf, limit);
            count++;
        }
    }
    return count;
}

/* Print the drop-in's numbers of connections as one sentence. */
static void print_connections_briefly(const struct conf *conf) {
    char text[2048] = "";
    for (size_t i = 0; i < conf->limits; i++) {
        const struct conf_limit *limit = &conf->limit[i];
        const size_t used = strlen(text);
        if (conf_line_is_in_provider_list(conf, limit->line) && limit->option == CONF_OPEN &&
            limit->limit >= 0) {
            const char *separator = used > 0 ? "," : "";
            const char *receiver =
                limit->scope == SLOTSHARE_SCOPE_LIMIT ? limit->binding : "any one domain";
            (void)snprintf(text + used, sizeof text - used, "%s %s %d", separator, receiver,
                           (int)limit->limit);
        }
    }
    print_wrapped(/* indent = */ 4, "connections at once:%s", text);
}

/* ---- changing the files ---- */

/* Carry out the plan, and keep the former drop-in at the path `backup`. Create the main file if
 * there is none. Return NULL if all is done, or else the path that could not be written, with
 * errno. */
static const char *write_or_remove_drop_in(const struct plan *plan, const char *backup) {
    (void)umask(022);
    if (!plan->has_file && !config_file_create(plan->path)) {
        return plan->path;
    }
    if (plan->old_list != NULL && !write_public_file(backup, plan->old_list)) {
        return backup;
    }

    if (plan->new_list == NULL) {
        return unlink(plan->drop_in) == 0 ? NULL : plan->drop_in;
    }
    return write_public_file(plan->drop_in, plan->new_list) ? NULL : plan->drop_in;
}

/* Become `slotshare reload`, if this file is in force. */
static int exec_reload_if_config_is_active(const struct command *self, const struct plan *plan) {
    struct bridge_client client = {.name = plan->new->segment, .directory = plan->new->directory};
    enum { IN_FORCE, PLANNED, PATHS };
    char in_force[PATH_MAX];
    char real[PATHS][PATH_MAX];

    bridge_client_init(&client, self);
    config_file_find_active(&client, in_force, sizeof in_force);
    const bool both_exist =
        realpath(in_force, real[IN_FORCE]) != NULL && realpath(plan->path, real[PLANNED]) != NULL;
    if (!both_exist || strcmp(real[IN_FORCE], real[PLANNED]) != 0) {
        print_line(stdout,
                   "no mail server uses %s yet. Next: sudo slotshare postfix on (or exim on)",
                   plan->path);
        warn_of_ineffective_limits(plan->new);
        return EX_OK;
    }

    if (plan->new->clustered) {
        puts("run the same command on each member");
    }
    (void)fflush(stdout);

    /* Without the list, the file may have no limit left, which a plain reload refuses. */
    const char *option = plan->new_list == NULL ? "--no-limits" : NULL;
    (void)execl("/proc/self/exe", "slotshare", "reload", in_force, option, (char *)NULL);
    print_line(stderr, "%s: cannot run 'slotshare reload': %s", self->program, strerror(errno));
    return EX_OSERR;
}

/* Return whether the configuration that another member has sent has the providers' list. That
 * file has the text of all its drop-ins, each behind its mark. */
static bool sent_file_has_list(const char *path) {
    FILE *file = fopen(path, "re");
    if (file == NULL) {
        return false;
    }

    char line[PATH_MAX + sizeof FILES_MARK];
    bool has_list = false;
    while (fgets(line, sizeof line, file) != NULL) {
        if (strncmp(line, FILES_MARK, strlen(FILES_MARK)) == 0 &&
            strstr(line, PROVIDERS_FILE "\n") != NULL) {
            has_list = true;
            break;
        }
    }
    (void)fclose(file);
    return has_list;
}

/* Return whether this host uses a file from `reload --all` of another member instead of its own.
 * @param is_on  set to whether that file has the providers' limits */
static bool uses_file_of_other_member(const struct command *self, const struct plan *plan,
                                      bool *is_on) {
    struct bridge_client client = {.name = plan->new->segment, .directory = plan->new->directory};
    char path[PATH_MAX];
    if (!plan->new->clustered || realpath(plan->path, path) == NULL) {
        return false;
    }

    bridge_client_init(&client, self);
    json_t *status = ask_bridge_status_quietly(&client);
    const bool adopted =
        field_equals(status, "file", path) && *field_text(status, "adopted") != '\0';
    *is_on = sent_file_has_list(field_text(status, "adopted"));
    json_decref(status);
    return adopted;
}

/* Print the limits that go and come, and the omitted entries. Return the number of those limits.
 * If the list is being switched on, a terminal only gets a summary, and the result is 0. */
static unsigned print_plan(const struct plan *plan, bool switches_on) {
    unsigned changes = 0;
    if (switches_on && text_terminal_width(stdout) > 0) {
        print_connections_briefly(plan->new);
    } else {
        changes += print_limits_missing_from_other("- ", plan->old, plan->new);
        changes += print_limits_missing_from_other("+ ", plan->new, plan->old);
    }

    char *rest = plan->omitted;
    for (;;) {
        const char *line = strsep(&rest, "\n");
        if (line == NULL || *line == '\0') {
            break;
        }
        print_wrapped(/* indent = */ 4, "%s", line);
    }
    return changes;
}

static const char *on_or_off(bool is_on) {
    return is_on ? "on" : "off";
}

/* Print the plan, and if `applies` is set, carry it out and reload. Return the exit status,
 * unless this process becomes `slotshare reload`. */
static int print_diff_and_apply_plan(const struct command *self, const struct plan *plan,
                                     bool applies) {
    char backup[PATH_MAX + sizeof ".old"];
    const bool on = plan->new_list != NULL;
    const bool was_on = plan->old_list != NULL;

    const unsigned changes = print_plan(plan, applies && on && !was_on);
    const bool is_same = on == was_on && (!on || strcmp(plan->new_list, plan->old_list) == 0);
    if (!applies && !is_same) {
        const char *effect = changes > 0 ? "makes these changes" : "changes no limit";
        print_line(stdout, "the providers' limits are %s; 'slotshare providers %s' %s",
                   on_or_off(was_on), on_or_off(on), effect);
        return EX_OK;
    }

    (void)snprintf(backup, sizeof backup, "%s.old", plan->drop_in);
    const char *failed_path = NULL;
    if (!is_same) {
        failed_path = write_or_remove_drop_in(plan, backup);
    }
    if (failed_path != NULL) {
        print_line(stderr, "%s: cannot write %s: %s%s", self->program, failed_path, strerror(errno),
                   errno == EACCES ? "; use sudo" : "");
        return EX_CANTCREAT;
    }

    print_line(stdout, "the providers' limits are %s%s", on ? "on, and up to date: " : "off",
               on ? plan->drop_in : "");
    if (was_on && !is_same) {
        print_line(stdout, "the former file is now %s", backup);
    }

    if (applies && (on || was_on)) {
        return exec_reload_if_config_is_active(self, plan);
    }
    return EX_OK;
}

static int run_providers(const struct command *self, int argc, char **argv) {
    struct settings settings = {0};
    struct conf_errors errors = {0};
    const int first = command_parse_or_exit(self, argc, argv, &settings);
    const char *action = first < argc ? argv[first] : "on";
    const bool on = strcmp(action, "on") == 0;
    if (argc - first > 1 || (!on && strcmp(action, "off") != 0)) {
        return command_print_usage_error(self,
                                         "the action is on or off; without one, it only shows");
    }

    struct plan plan = {.path = settings.config != NULL ? settings.config : conf_find_usual_file()};
    if (plan.path == NULL) {
        plan.path = conf_usual_file[0];
    }
    char drop_in[PATH_MAX];
    plan.drop_in = drop_in;
    if (snprintf(drop_in, sizeof drop_in, "%s" PROVIDERS_FILE, plan.path) >= PATH_MAX) {
        return command_print_usage_error(self, "the name of the file is too long");
    }

    int status = plan_provider_list_change(&plan, on, &errors);
    print_conf_errors(&errors);

    /* Without an action, the command only shows what "on" would do. */
    const bool applies = first < argc && !settings.dry_run;
    bool is_on_in_adopted = false;
    const bool is_adopted =
        status == EX_OK && uses_file_of_other_member(self, &plan, &is_on_in_adopted);
    if (is_adopted && on && is_on_in_adopted) {
        puts("the providers' limits are on, in the file that another member has sent");
    } else if (is_adopted) {
        print_line(stderr,
                   "%s: this host uses the limits that another member has sent, not %s. Run this "
                   "command on that member, and then: slotshare reload --all",
                   self->program, plan.path);
        status = applies ? EX_CONFIG : EX_OK;
    } else if (status == EX_OK) {
        status = print_diff_and_apply_plan(self, &plan, applies);
    } else {
        print_line(stderr, "%s: nothing was changed%s", self->program,
                   status == EX_OSERR ? ": out of memory" : "");
    }

    plan_free(&plan);
    return command_flush_stdout(self->program, status);
}

const struct command command_providers = {
    .program = "slotshare providers",
    .synopsis = "[OPTION]... [on|off]",
    .summary = "use cautious limits for Google, Microsoft and other large receivers",
    .examples = "slotshare providers on\n"
                "slotshare providers",
    .details =
        "'on' writes the list that comes with slotshare to slotshare.ini.d/providers.ini, and\n"
        "reloads the configuration if it is in force. It creates slotshare.ini if there is none.\n"
        "Each entry has its source and date. An entry is left out if you have a section of the\n"
        "same name, or a limit of connections for one of its MX hosts. 'off' removes the file.\n"
        "Both keep the former file as providers.ini.old. In a cluster, run them on each member.\n"
        "\n"
        "An upgrade does not change the file. Without an action, the command prints what 'on'\n"
        "would change: '-' before each limit that goes, and '+' before each that comes.",
    .options = option_rows,
    .operands = "on off",
    .exits =
        "  0      done\n"
        "  64     wrong usage\n"
        "  69     the file is written, but the reload has failed\n"
        "  71     an error of the operating system\n"
        "  73     a file cannot be written\n"
        "  75     in a cluster: other members do not have the same limits yet\n"
        "  78     the configuration has errors, or would have; or that of another member applies",
    .run = run_providers,
};
