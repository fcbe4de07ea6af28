/* SPDX-License-Identifier: MIT */
/* Find rules of header_checks that can remove a Received header, and record the period in which
 * they exist, so that the login of mail from that period is not believed. This runs as root.
 *
 * - A *check list* is the value of a parameter such as header_checks:
 *   "regexp:/etc/postfix/checks".
 * - A *table* is one entry of a check list: the path of a file, or rules in braces.
 * - A *rule* is one entry of a table: "/^Received:/ IGNORE".
 * - The *note* is HEADER_RULE_FILE. It has the line "1 SINCE UNTIL", where 1 is the version of
 *   the format and the times are seconds since 1970, and then a line with the table that has
 *   the rule. UNTIL is 0 while the rule exists.
 *
 * All patterns here are for checks_next_match(), which returns the second group of a match. */
#include "tools/adapters/postfix/watcher/header_checks.h"

#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <syslog.h>
#include <unistd.h>

#include "base/macros.h"
#include "tools/adapters/postfix/lib/checks_text.h"
#include "tools/adapters/postfix/lib/header_rule.h"
#include "tools/adapters/postfix/watcher/base/child.h"
#include "tools/adapters/postfix/watcher/base/settings.h"
#include "tools/adapters/postfix/watcher/watcher.h"

enum {
    /* The note's SINCE for a rule of unknown age, which the first search finds, or the first after
     * a failed one. It is the earliest possible time, because 0 means that there has been no rule.
     */
    SINCE_EVER = 1,

    NOTE_MODE = 0644,
    PATTERN_BYTES = 3 * PATH_MAX /* two names of up to PATH_MAX, and the text around them */
};

/* Patterns for the output of postconf, in which a parameter of master.cf is SERVICE/TYPE/NAME. */
#define CLEANUP_CHECKS "(^|/)header_checks =(.*)"
#define FILTER_TRANSPORT "(^|/)content_filter = ([[:alnum:]_.-]+)"

/* A setting trust= that names a hop on this host, by a user, a port or a loopback address. */
#define TRUSTED_LOCAL_HOP "trust=([^,]*[+])?(uid:|port:|127[.]|[[]?::1)"

/* ---- the tables ---- */

/* Print the check list with which a transport sends mail, such as its smtp_header_checks.
 * @param parameters  from read_parameters()
 * @param services    the lines of master.cf */
static void print_check_list_of_transport(FILE *out, const char *parameters, const char *services,
                                          const char *transport) {
    char pattern[PATTERN_BYTES], program[PATH_MAX], check_list[PATH_MAX];

    /* The parameter is named after the program, smtp or lmtp. Find that in a line such as
     * "amavis unix - - n - 2 lmtp". */
    (void)snprintf(pattern, sizeof pattern, "^%s +unix( +[^ ]+){5} +([sl]mtp)", transport);
    if (!checks_next_match(&services, pattern, program)) {
        return;
    }

    /* The first match applies, so a value of master.cf overrides that of main.cf. */
    (void)snprintf(pattern, sizeof pattern, "^(%s/unix/)?%s_header_checks =(.*)", transport,
                   program);
    if (checks_next_match(&parameters, pattern, check_list)) {
        (void)fprintf(out, "%s\n", check_list);
    }
}

/* Return the lines "NAME = VALUE" of all parameters that are set, those of master.cf first. The
 * caller frees the text. NULL means that main.cf could not be read, or that there is no memory. */
static char *read_parameters(void) {
    char *master_cf = child_run_and_capture_output((const char *const[]){"postconf", "-Px", NULL});
    char *main_cf = child_run_and_capture_output((const char *const[]){"postconf", "-nx", NULL});

    char *all = NULL;
    if (main_cf != NULL &&
        asprintf(&all, "%s%s", master_cf != NULL ? master_cf : "", main_cf) < 0) {
        all = NULL;
    }

    free(master_cf);
    free(main_cf);
    return all;
}

/* Return the check lists that a message can pass until a content filter has returned it, one on
 * each line. The caller frees the text. NULL means that postconf has failed, or that there is
 * no memory. */
static char *read_check_lists(void) {
    char *parameters = read_parameters();
    char *services = child_run_and_capture_output((const char *const[]){"postconf", "-Mx", NULL});
    char *check_lists = NULL;
    char value[PATH_MAX];
    size_t size = 0;

    FILE *out = NULL;
    if (parameters != NULL && services != NULL) {
        out = open_memstream(&check_lists, &size);
    }
    if (out != NULL) {
        /* The checks of cleanup(8), in main.cf and in master.cf. */
        for (const char *rest = parameters; checks_next_match(&rest, CLEANUP_CHECKS, value);) {
            (void)fprintf(out, "%s\n", value);
        }

        /* The checks of each transport that leads to a content filter. */
        for (const char *rest = parameters; checks_next_match(&rest, FILTER_TRANSPORT, value);) {
            print_check_list_of_transport(out, parameters, services, value);
        }
        (void)fclose(out);
    }

    free(parameters);
    free(services);
    return check_lists;
}

/* Return when a file of these tables was last changed; 0: there is none. check_lists can be NULL.
 */
static time_t last_change_of_tables(const char *check_lists) {
    time_t last = 0;
    struct stat file;
    char table[PATH_MAX];

    while (check_lists != NULL && checks_next_table(&check_lists, table)) {
        if (stat(table, &file) == 0) {
            last = MAX(last, file.st_ctime);
        }
    }
    return last;
}

/* ---- their rules ---- */

/* Can a rule of this table remove or replace the Received header? */
static bool table_changes_header(const char *table) {
    const bool is_path = *table == '/';
    FILE *file = is_path ? fopen(table, "re") : NULL;
    if (file == NULL) {
        return checks_change_header(table); /* search its own text, for rules in braces */
    }

    char *rules = NULL;
    size_t size = 0;
    const bool changes = getdelim(&rules, &size, '\0', file) > 0 && checks_change_header(rules);
    free(rules);
    (void)fclose(file);
    return changes;
}

/* ---- the note ---- */

/* Replace the note in one step, and log a failure. The directory belongs to another user, so
 * root opens only a new file there. */
static void write_note(int directory, struct header_rule period, const char *table) {
    static const char draft[] = "header-rule.new";

    (void)unlinkat(directory, draft, 0);
    const int fd = openat(directory, draft, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, NOTE_MODE);
    const bool is_written = fd >= 0 && fchmod(fd, NOTE_MODE) == 0 &&
                            dprintf(fd, "1 %lld %lld\n%s\n", (long long)period.since,
                                    (long long)period.until, table) >= 0;

    if (!is_written || renameat(directory, draft, directory, basename(HEADER_RULE_FILE)) != 0) {
        log_outside_watcher(LOG_WARNING, "warning: cannot write " HEADER_RULE_FILE
                                         " in the queue directory, so mail can count for the "
                                         "wrong login. Make room there, and restart Postfix");
    }
    (void)close(fd);
}

/* Has the operator named a local filter with trust=? The rules are then ignored, because the
 * operator knows better than a search for patterns. */
static bool operator_trusts_local_filter(void) {
    char hop[PATH_MAX];
    const char *given = settings->given;
    return checks_next_match(&given, TRUSTED_LOCAL_HOP, hop);
}

void header_checks_update(int directory) {
    /* The state at the last search. */
    static char *check_lists; /* NULL: there has been no search, or it has failed */
    static time_t searched_at;
    static bool trusts_filter;

    const time_t changed_at = MAX(settings_last_change(), last_change_of_tables(check_lists));
    const bool files_are_unchanged = check_lists != NULL && changed_at < searched_at;
    if (files_are_unchanged && trusts_filter == operator_trusts_local_filter()) {
        return;
    }

    const bool is_first_search = check_lists == NULL;
    searched_at = time(NULL);
    trusts_filter = operator_trusts_local_filter();
    free(check_lists);
    check_lists = read_check_lists();
    if (check_lists == NULL) {
        return;
    }

    const struct header_rule noted = header_rule_read();

    /* Work out since when a rule exists, in case one is found. A noted beginning stays, because
     * mail of an earlier period can still be queued. A new rule dates from the last change of a
     * file. */
    time_t since = noted.since;
    if (since == 0) {
        since = is_first_search ? SINCE_EVER : MAX(changed_at, last_change_of_tables(check_lists));
    }

    /* Note the first table that has such a rule. With a trusted filter, no table counts. */
    char table[PATH_MAX];
    for (const char *rest = check_lists; !trusts_filter && checks_next_table(&rest, table);) {
        if (table_changes_header(table)) {
            write_note(directory, (struct header_rule){.since = since}, table);
            return;
        }
    }

    /* No such rule is left, so end the period in the note. */
    const bool period_is_open = noted.since != 0 && noted.until == 0;
    if (period_is_open) {
        write_note(directory, (struct header_rule){.since = noted.since, .until = searched_at},
                   /* table = */ "");
    }
}
