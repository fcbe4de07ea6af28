/* SPDX-License-Identifier: MIT */
/* slotshare providers: install, compare or remove the limits for large receivers. The new
 * configuration is checked in memory, so a failure leaves the files as they were. */
#include <errno.h>
#include <libgen.h>
#include <limits.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sysexits.h>
#include <unistd.h>

#include "conf/base/parser.h"
#include "conf/providers/providers.h"
#include "tools/slotshare/commands.h"
#include "tools/slotshare/ineffective.h"
#include "tools/slotshare/limit_words.h"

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
    const char *path;
    const char *drop_in;
    bool has_file;          /* `path` exists */
    char *own;              /* the text of all files but the drop-in */
    char *old_list, *list;  /* the drop-in; NULL: none */
    char *omitted;          /* a line for each entry that `list` lacks */
    struct conf *old, *new; /* old: NULL if its drop-in has errors */
};

static void plan_free(struct plan *plan) {
    free(plan->own);
    free(plan->old_list);
    free(plan->list);
    free(plan->omitted);
    conf_free(plan->old);
    conf_free(plan->new);
}

/* ---- planning ---- */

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
    plan->own = strndup(text != NULL ? text : "", size);
    free(text);
    (void)snprintf(mark, sizeof mark, FILES_MARK "%s\n", plan->drop_in);
    char *begin = plan->own != NULL ? strstr(plan->own, mark) : NULL;
    if (begin != NULL) {
        const char *list = begin + strlen(mark);
        const char *end = strstr(list - 1, "\n" FILES_MARK);
        end = end != NULL ? end + 1 : list + strlen(list);
        plan->old_list = strndup(list, (size_t)(end - list));
        memmove(begin, end, strlen(end) + 1);
    }
    return plan->own == NULL || (begin != NULL && plan->old_list == NULL) ? EX_OSERR : EX_OK;
}

/* Load the operator's files with this drop-in. list: NULL: none @return NULL: there are errors */
static struct conf *load_config_with_provider_list(const struct plan *plan, const char *list,
                                                   struct conf_errors *errors) {
    struct conf *conf = NULL;
    char *text = NULL;
    const int size = asprintf(&text, "%s\n" FILES_MARK "%s\n%s", plan->own, plan->drop_in,
                              list != NULL ? list : "");
    if (size >= 0) {
        (void)conf_load_text(plan->path, text, (size_t)size, NULL, &conf, errors);
        free(text);
    }
    return conf;
}

static bool build_provider_list(struct plan *plan, const struct conf *own) {
    size_t size[2];
    FILE *list = open_memstream(&plan->list, &size[0]);
    FILE *omitted = open_memstream(&plan->omitted, &size[1]);
    bool good = list != NULL && omitted != NULL && providers_write_list(own, list, omitted);
    if (list != NULL && fclose(list) != 0) {
        good = false;
    }
    if (omitted != NULL && fclose(omitted) != 0) {
        good = false;
    }
    return good;
}

static int plan_provider_list_change(struct plan *plan, bool on, struct conf_errors *errors) {
    const int status = read_files(plan, errors);
    if (status != EX_OK) {
        return status;
    }
    plan->old = load_config_with_provider_list(plan, plan->old_list, NULL);
    plan->new = load_config_with_provider_list(plan, NULL, errors);
    if (plan->new != NULL && on) {
        if (!build_provider_list(plan, plan->new)) {
            return EX_OSERR;
        }
        conf_free(plan->new);
        conf_errors_free(errors);
        plan->new = load_config_with_provider_list(plan, plan->list, errors);
    }
    return plan->new != NULL ? EX_OK : EX_CONFIG;
}

/* Print the limits of the drop-in that `other` does not have in the same form. @return how many */
static unsigned print_limits_missing_from_other(const char *sign, const struct conf *conf,
                                                const struct conf *other) {
    unsigned count = 0;
    for (size_t i = 0; conf != NULL && i < conf->limits; i++) {
        const struct conf_limit *limit = &conf->limit[i];
        const struct conf_limit *same =
            other != NULL ? section_find(other, other->limits, limit) : NULL;
        if (conf_line_is_in_provider_list(conf, limit->line) &&
            (same == NULL || !conf_limits_are_equal(conf, limit, other, same))) {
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
            (void)snprintf(text + used, sizeof text - used, "%s %s %d", used > 0 ? "," : "",
                           limit->scope == SLOTSHARE_SCOPE_LIMIT ? limit->binding
                                                                 : "any one domain",
                           (int)limit->limit);
        }
    }
    print_wrapped(4, "connections at once:%s", text);
}

/* ---- changing the files ---- */

/* Write a file that everybody can read, and create its directory unless that exists. */
static bool write_public_file(const char *path, const char *text) {
    char copy[PATH_MAX];
    (void)snprintf(copy, sizeof copy, "%s", path);
    return (mkdir(dirname(copy), 0755) == 0 || errno == EEXIST) && replace_file(path, text, NULL);
}

/* @return the file that could not be written, with errno; NULL: done */
static const char *write_or_remove_drop_in(const struct plan *plan, const char *copy) {
    (void)umask(022);
    if (!plan->has_file &&
        !write_public_file(plan->path, "; Your own limits go here: see slotshare.ini(5).\n")) {
        return plan->path;
    }
    if (plan->old_list != NULL && !write_public_file(copy, plan->old_list)) {
        return copy;
    }
    const bool done = plan->list != NULL ? write_public_file(plan->drop_in, plan->list)
                                         : unlink(plan->drop_in) == 0;
    return done ? NULL : plan->drop_in;
}

/* Become `slotshare reload`, if this file is in force. */
static int exec_reload_if_config_is_active(const struct command *self, const struct plan *plan) {
    struct ask ask = {.name = plan->new->segment, .directory = plan->new->directory};
    char in_force[PATH_MAX], real[2][PATH_MAX];
    init_bridge_client(&ask, self);
    find_active_config_path(&ask, in_force, sizeof in_force);
    if (realpath(in_force, real[0]) == NULL || realpath(plan->path, real[1]) == NULL ||
        strcmp(real[0], real[1]) != 0) {
        print_line(stdout, "%s is not in force yet. Next: sudo slotshare postfix on (or exim on)",
                   plan->path);
        warn_of_ineffective_limits(plan->new);
        return EX_OK;
    }
    if (plan->new->clustered) {
        puts("run the same command on each member");
    }
    (void)fflush(stdout);
    (void)execl("/proc/self/exe", "slotshare", "reload", in_force,
                plan->list == NULL ? "--no-limits" : NULL, (char *)NULL);
    print_line(stderr, "%s: cannot run 'slotshare reload': %s", self->program, strerror(errno));
    return EX_OSERR;
}

/* A file that was sent has the text of its drop-ins, each behind a mark with its name. */
static bool sent_file_has_list(const char *path) {
    FILE *file = fopen(path, "re");
    if (file == NULL) {
        return false;
    }

    char line[PATH_MAX + sizeof FILES_MARK];
    bool has_list = false;
    while (!has_list && fgets(line, sizeof line, file) != NULL) {
        has_list = strncmp(line, FILES_MARK, strlen(FILES_MARK)) == 0 &&
                   strstr(line, PROVIDERS_FILE "\n") != NULL;
    }
    (void)fclose(file);
    return has_list;
}

/* Return whether this host uses a file from `reload --all` of another member instead of its own.
 * @param is_on  set to whether that file has the providers' limits */
static bool uses_file_of_other_member(const struct command *self, const struct plan *plan,
                                      bool *is_on) {
    struct ask ask = {.name = plan->new->segment, .directory = plan->new->directory};
    char path[PATH_MAX];
    if (!plan->new->clustered || realpath(plan->path, path) == NULL) {
        return false;
    }

    init_bridge_client(&ask, self);
    json_t *status = ask_bridge_status_quietly(&ask);
    const bool adopted =
        field_equals(status, "file", path) && *field_text(status, "adopted") != '\0';
    *is_on = sent_file_has_list(field_text(status, "adopted"));
    json_decref(status);
    return adopted;
}

static int print_diff_and_apply_plan(const struct command *self, const struct plan *plan,
                                     bool applies) {
    char copy[PATH_MAX + sizeof ".old"];
    const bool on = plan->list != NULL;
    const bool was_on = plan->old_list != NULL;
    unsigned changes = 0;
    if (applies && on && !was_on && terminal_width(stdout) > 0) {
        print_connections_briefly(plan->new);
    } else {
        changes += print_limits_missing_from_other("- ", plan->old, plan->new);
        changes += print_limits_missing_from_other("+ ", plan->new, plan->old);
    }
    for (char *lines = plan->omitted, *line;
         (line = strsep(&lines, "\n")) != NULL && *line != '\0';) {
        print_wrapped(4, "%s", line);
    }
    const bool is_same = on == was_on && (!on || strcmp(plan->list, plan->old_list) == 0);
    if (!applies && !is_same) {
        print_line(stdout, "the providers' limits are %s; 'slotshare providers %s' %s",
                   was_on ? "on" : "off", on ? "on" : "off",
                   changes > 0 ? "makes these changes" : "changes no limit");
        return EX_OK;
    }
    (void)snprintf(copy, sizeof copy, "%s.old", plan->drop_in);
    const char *failed = is_same ? NULL : write_or_remove_drop_in(plan, copy);
    if (failed != NULL) {
        print_line(stderr, "%s: cannot write %s: %s%s", self->program, failed, strerror(errno),
                   errno == EACCES ? "; use sudo" : "");
        return EX_CANTCREAT;
    }
    print_line(stdout, "the providers' limits are %s%s", on ? "on, and up to date: " : "off",
               on ? plan->drop_in : "");
    if (was_on && !is_same) {
        print_line(stdout, "the former file is now %s", copy);
    }
    return applies && (on || was_on) ? exec_reload_if_config_is_active(self, plan) : EX_OK;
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
    plan.path = plan.path != NULL ? plan.path : conf_usual_file[0];
    char drop_in[PATH_MAX];
    plan.drop_in = drop_in;
    if (snprintf(drop_in, sizeof drop_in, "%s" PROVIDERS_FILE, plan.path) >= PATH_MAX) {
        return command_print_usage_error(self, "the name of the file is too long");
    }
    int status = plan_provider_list_change(&plan, on, &errors);
    print_conf_errors(&errors);
    const bool applies = first < argc && !settings.dry_run;
    bool is_on = false;
    const bool is_adopted = status == EX_OK && uses_file_of_other_member(self, &plan, &is_on);
    if (is_adopted && on && is_on) {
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
