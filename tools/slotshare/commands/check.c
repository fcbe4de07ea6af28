/* SPDX-License-Identifier: MIT */
/*
 * slotshare check: print all errors of a configuration file. If it has none, print warnings
 * about what is valid but probably a mistake, a summary, and each limit in words.
 *
 * A terminal gets a short summary, and a pipe gets a longer one that scripts read. With --bridge
 * or --cluster, the exit status also says what kind of file it is.
 *
 * conf->first has the names that go first at a full limit (the option `first`). It is never NULL
 * in a file that has loaded. Each section's list begins with a newline, and each name with a space:
 *   "\n urgent sender:bob\n vip"
 * A name is a binding, unless it begins with SENDER_PREFIX.
 */
#include <errno.h>
#include <stddef.h>
#include <sysexits.h>
#include <unistd.h>

#include "base/macros.h"
#include "conf/base/name.h"
#include "conf/base/parser.h"
#include "conf/base/value.h"
#include "conf/check/closed_hours.h"
#include "conf/check/truncation.h"
#include "conf/cluster/member_url.h"
#include "shm/util/text.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/config_file.h"
#include "tools/slotshare/limits/edit_effects.h"
#include "tools/slotshare/limits/ineffective.h"
#include "tools/slotshare/limits/limit_words.h"

enum { EXIT_INVALID = 1, EXIT_NO_BRIDGE = 3, EXIT_NO_CLUSTER = 4 };
enum { SECTIONS_NAMED = 5 }; /* in a warning; the others are only counted */

struct settings {
    bool bridge, cluster;
};

static const struct option_row option_rows[] = {
    {0, OPTION_FLAG, "bridge", NULL, offsetof(struct settings, bridge), 0, 0,
     "also exit with 3 if the file needs no slotshare-bridge"},
    {0, OPTION_FLAG, "cluster", NULL, offsetof(struct settings, cluster), 0, 0,
     "also exit with 4 if the file has no [cluster] section"},
    OPTION_ROW_HELP,
};

static void print_limit_subtotal(size_t count, const char *what) {
    if (count > 0) {
        printf(", %zu of them %s", count, what);
    }
}

/* Print the lists of conf->first, such as ", first: urgent; vip". */
static void print_priority_names(const struct conf *conf) {
    for (const char *next = conf->first; next != NULL && *next != '\0'; next++) {
        if (*next == '\n') {
            fputs(next == conf->first ? ", first:" : ";", stdout);
        } else {
            putchar(*next);
        }
    }
}

/* Print e.g. "3 limits (1 host, 2 domain)". */
static void print_limit_counts(const struct conf *conf) {
    size_t by_scope[SLOTSHARE_SCOPE_LIMIT + 1] = {0};
    size_t observed = 0;
    size_t of_messages = 0;
    size_t of_recipients = 0;
    size_t with_hours = 0;

    for (size_t i = 0; i < conf->limits; i++) {
        by_scope[conf->limit[i].scope]++;
        if (conf->limit[i].hours != 0) {
            with_hours++;
        }
        if (conf_is_observe_only(&conf->limit[i])) {
            observed++;
        }
        const enum conf_option option = conf->limit[i].option;
        if (conf_counts_recipients(option)) {
            of_recipients++;
        } else if (conf_counts_messages(option)) {
            of_messages++;
        }
    }

    printf("%zu limit%s", conf->limits, conf->limits == 1 ? "" : "s");
    if (by_scope[SLOTSHARE_SCOPE_LIMIT] < conf->limits) {
        const char *separator = " (";
        for (int scope = SLOTSHARE_SCOPE_BINDING_HOST; scope <= SLOTSHARE_SCOPE_LIMIT; scope++) {
            if (by_scope[scope] > 0) {
                printf("%s%zu %s", separator, by_scope[scope],
                       slotshare_scope_name((enum slotshare_scope)scope));
                separator = ", ";
            }
        }
        putchar(')');
    }

    print_limit_subtotal(of_messages, "for messages");
    print_limit_subtotal(of_recipients, "for recipients");
    print_limit_subtotal(observed, "only observed");
    print_limit_subtotal(with_hours, "with hours");
    print_priority_names(conf);
}

static void print_brief_summary(const struct conf *conf) {
    printf("OK: %zu limit%s, ", conf->limits, conf->limits == 1 ? "" : "s");
    if (conf->clustered) {
        printf("%s in a cluster of %u host%s%s\n", conf->node, conf->members,
               conf->members != 1 ? "s" : "", conf->joins > 0 ? " and those that join" : "");
    } else {
        puts("single host");
    }
}

/* Scripts read this line. */
static void print_config_summary(const struct conf *conf) {
    printf("%s: good: ", conf->file);
    print_limit_counts(conf);
    if (conf->clustered) {
        printf(", cluster %s of %u member%s%s, this node is %s", conf->cluster, conf->members,
               conf->members != 1 ? "s" : "", conf->joins > 0 ? " and those that join" : "",
               conf->node);
    } else {
        printf(", no cluster, this node is %s", conf->node);
    }
    printf(", segment %s\n", conf->segment);
}

/* Warn if /etc/hosts maps this member's name to a loopback address, which only this host can know.
 */
static void warn_of_loopback_alias(const struct conf *conf) {
    char name[CONF_URL_MAX + 1];
    char address[ADDRESS_TEXT];
    if (!address_is_loopback_alias(conf, name, sizeof name, address)) {
        return;
    }

    fprintf(stderr,
            "warning: %s: members on other hosts must reach this host, %s, but in /etc/hosts "
            "here it is %s. So the bridge %s. Correct /etc/hosts, or set listen in [node]\n",
            conf->file, name, address,
            value_url_uses_tls(conf_own_url(conf)) ? "listens on all addresses of this host"
                                                   : "does not start");
}

/* Warn of an empty configuration, and of missing files for TLS. Only ENOENT counts as missing,
 * because those files may be visible only to root. */
static void warn_of_empty_or_missing_files(const struct conf *conf, const char *path) {
    const char *const tls[] = {conf->certificate, conf->key, conf->ca};
    if (conf_is_empty(conf, path)) {
        fprintf(stderr, "warning: %s: the file is empty, so it limits nothing\n", conf->file);
    }

    for (size_t i = 0; i < ARRAY_SIZE(tls); i++) {
        if (*tls[i] != '\0' && access(tls[i], F_OK) != 0 && errno == ENOENT) {
            fprintf(stderr,
                    "warning: %s: %s does not exist on this host, and the bridge needs it. Copy it "
                    "here, or create it with slotshare pki\n",
                    conf->file, tls[i]);
        }
    }
}

/* Does the limit give each binding a count of its own at some receiver? */
static bool limit_counts_per_binding_at_receiver(const struct conf_limit *limit) {
    const unsigned count_per = limit->parts & ~section_default_count_per(limit->scope);
    if ((count_per & CONF_PART_BINDING) == 0) {
        return false;
    }

    const bool has_receiver = ((limit->parts | limit->listed) & CONF_PART_RECEIVER) != 0;
    return has_receiver && limit->limit > 0;
}

/* Does the limit list bindings, or count each binding's mail to all receivers? */
static bool limit_singles_out_bindings(const struct conf_limit *limit) {
    const unsigned parts = limit->parts | limit->listed;
    if ((parts & CONF_PART_BINDING) != 0 && (parts & CONF_PART_RECEIVER) == 0) {
        return true;
    }
    return (limit->listed & (CONF_PART_BINDING | CONF_PART_PREFIX)) != 0;
}

/* Is one of the names that go first a binding, and not a sender? */
static bool some_binding_goes_first(const struct conf *conf) {
    bool found = false;
    const char *name = conf->first;
    while ((name = strchr(name, ' ')) != NULL) {
        name++;
        if (!found && strncmp(name, SENDER_PREFIX, strlen(SENDER_PREFIX)) != 0) {
            found = true;
        }
    }
    return found;
}

/* Does the file use bindings for something else than source addresses: priority, or customers? */
static bool has_bindings_for_other_purpose(const struct conf *conf) {
    bool found = some_binding_goes_first(conf);
    for (size_t i = 0; i < conf->limits; i++) {
        if (!found && limit_singles_out_bindings(&conf->limit[i])) {
            found = true;
        }
    }
    return found;
}

static void begin_warning_of_shared_address(const struct conf *conf) {
    fprintf(stderr,
            "warning: %s: this file treats some bindings differently. If they send from one "
            "address, count_per = binding multiplies what the receiver sees. Write "
            "count_per = address in ",
            conf->file);
}

/* End that warning, which `count` sections have caused. With 0, it was not begun. */
static void end_warning_of_shared_address(unsigned count) {
    if (count > SECTIONS_NAMED) {
        fprintf(stderr, " and %u more", count - SECTIONS_NAMED);
    }
    fputs(count > 0 ? "\n" : "", stderr);
}

/* Warn of count_per = binding if the bindings may send from one address, so that a receiver sees
 * the sum of their counters. Only the mail server knows the addresses of its bindings. So this
 * warning is a guess, which only `check` prints, and not each reload. */
static void warn_if_bindings_share_address(const struct conf *conf) {
    if (!has_bindings_for_other_purpose(conf)) {
        return;
    }

    unsigned count = 0;
    for (size_t i = 0; i < conf->limits; i++) {
        char header[CONF_SECTION_TEXT];
        if (!limit_counts_per_binding_at_receiver(&conf->limit[i])) {
            continue;
        }

        if (count == 0) {
            begin_warning_of_shared_address(conf);
        }
        count++;
        if (count <= SECTIONS_NAMED) {
            (void)conf_format_section_and_option(&conf->limit[i], header);
            fprintf(stderr, "%s%s", count > 1 ? ", " : "", text_make_printable(header));
        }
    }
    end_warning_of_shared_address(count);
}

static int run_check(const struct command *self, int argc, char **argv) {
    struct settings settings = {0};
    struct conf_errors errors = {0};
    struct conf *conf = NULL;

    const int first = command_parse_or_exit(self, argc, argv, &settings);
    if (argc - first > 1) {
        return command_print_usage_error(self, "name one configuration file");
    }
    const char *path = first < argc ? argv[first] : conf_find_usual_file();
    if (path == NULL) {
        return command_print_usage_error(self,
                                         "there is no /etc/slotshare/slotshare.ini: name a file");
    }

    int status = EXIT_INVALID;
    if (conf_load(path, &conf, &errors) == 0 && conf_lost_cluster_section(conf)) {
        print_line(stderr, "%s: %s", conf->file, CONF_LOSES_CLUSTER);
        goto done;
    }
    if (conf == NULL) { /* the file has errors */
        goto done;
    }

    /* A host starts with such a file, so --bridge and --cluster must still say what kind it is. */
    if (conf_hours_close_mail(conf, &errors) && !settings.bridge && !settings.cluster) {
        goto done;
    }

    /* The file is valid. Warnings go to standard error, and do not change the exit status. */
    print_conf_warnings(conf);
    warn_of_loopback_alias(conf);
    if (!settings.bridge) { /* the bridge reports these itself */
        warn_of_empty_or_missing_files(conf, path);
    }
    warn_if_bindings_share_address(conf);

    if (text_terminal_width(stdout) > 0) {
        print_brief_summary(conf);
    } else {
        print_config_summary(conf);
    }
    print_limits_in_words(conf);
    status = command_flush_stdout(self->program, EX_OK);

    /* Only a plain check asks the mail server whether it defeats a limit. */
    if (!settings.bridge && !settings.cluster) {
        warn_of_ineffective_limits(conf);
        warn_of_delaying_settings();
        warn_if_reload_would_refuse(self, conf);
    }
    if (status != EX_OK) {
        goto done;
    }

    /* --bridge and --cluster ask what kind of file this is. */
    if (settings.bridge && !conf_needs_bridge(conf) && !conf_is_empty(conf, path)) {
        status = EXIT_NO_BRIDGE;
    } else if (settings.cluster && !conf->clustered) {
        status = EXIT_NO_CLUSTER;
    }

done:
    print_conf_errors(&errors);
    conf_free(conf);
    return status;
}

const struct command command_check = {
    .program = "slotshare check",
    .synopsis = "[OPTION]... [FILE]",
    .summary = "check a configuration file",
    .examples = "slotshare check\n"
                "slotshare check draft.ini",
    .details =
        "Prints all errors on standard error, as 'file:line: message'. If there are none,\n"
        "prints a summary on standard output, and then each limit in words. Prints a warning for\n"
        "each valid line that looks like a mistake, for a warm-up that has ended, and for a\n"
        "relayhost or _rate_delay of Postfix that defeats a limit. It also warns if the host's\n"
        "own file cannot follow what is in force. The default FILE is\n"
        "/etc/slotshare/slotshare.ini, or else the same below /usr/local.\n"
        "\n"
        "With --bridge or --cluster, hours that close some mail for good are printed, but do not\n"
        "change the exit status, because a host still starts with such a file.",
    .options = option_rows,
    .exits = "  0      the file is good\n"
             "  1      the file has errors, or cannot be read\n"
             "  3      with --bridge: the file is good, not empty, and needs no bridge\n"
             "  4      with --cluster: the file is good, and is that of a single host\n"
             "  64     wrong usage\n"
             "  71     an error of the operating system",
    .run = run_check,
};
