/* SPDX-License-Identifier: MIT */
/* Find rules of header_checks that can remove a Received header, and note since when they exist
 * (tools/adapters/postfix/lib/header_rule.h). The starter runs this as root. */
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

/* The beginning of a rule that exists at the first check, and so may be of any age. */
enum { SINCE_EVER = 1 };

/* Patterns for the output of postconf, in which a parameter of master.cf is SERVICE/TYPE/NAME. */
#define CLEANUP_CHECKS "(^|/)header_checks =(.*)"
#define FILTER_TRANSPORT "(^|/)content_filter = ([[:alnum:]_.-]+)"

/* ---- the tables ---- */

/* Print the checks of a filter's transport, such as its smtp_header_checks. */
static void print_checks_of_transport(FILE *out, const char *parameters, const char *services,
                                      const char *transport) {
    char pattern[3 * PATH_MAX], program[PATH_MAX], value[PATH_MAX];

    /* Find whether master.cf runs smtp or lmtp for it, which begins the parameter's name. */
    (void)snprintf(pattern, sizeof pattern, "^%s +unix( +[^ ]+){5} +([sl]mtp)", transport);
    if (!checks_next_match(&services, pattern, program)) {
        return;
    }

    (void)snprintf(pattern, sizeof pattern, "^(%s/unix/)?%s_header_checks =(.*)", transport,
                   program);
    if (checks_next_match(&parameters, pattern, value)) {
        (void)fprintf(out, "%s\n", value);
    }
}

/* Return the parameters that are set, those of master.cf first, to be freed; NULL: unknown. */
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

/* Return the checks that mail passes until a filter has returned it, to be freed; NULL: unknown. */
static char *list_checks(void) {
    char *parameters = read_parameters();
    char *services = child_run_and_capture_output((const char *const[]){"postconf", "-Mx", NULL});
    char *checks = NULL;
    char value[PATH_MAX];
    size_t size = 0;

    FILE *out = NULL;
    if (parameters != NULL && services != NULL) {
        out = open_memstream(&checks, &size);
    }
    if (out != NULL) {
        /* The checks of cleanup(8), in main.cf and in master.cf. */
        for (const char *rest = parameters; checks_next_match(&rest, CLEANUP_CHECKS, value);) {
            (void)fprintf(out, "%s\n", value);
        }

        /* The checks of each transport that leads to a content filter. */
        for (const char *rest = parameters; checks_next_match(&rest, FILTER_TRANSPORT, value);) {
            print_checks_of_transport(out, parameters, services, value);
        }
        (void)fclose(out);
    }

    free(parameters);
    free(services);
    return checks;
}

static time_t last_change_of_tables(const char *checks) {
    time_t last = 0;
    struct stat file;
    char table[PATH_MAX];

    while (checks != NULL && checks_next_table(&checks, table)) {
        if (stat(table, &file) == 0) {
            last = MAX(last, file.st_ctime);
        }
    }
    return last;
}

/* ---- their rules ---- */

/* table: the path of a file, or the rules themselves in braces */
static bool table_changes_header(const char *table) {
    FILE *file = *table == '/' ? fopen(table, "re") : NULL;
    if (file == NULL) {
        return checks_change_header(table);
    }

    char *rules = NULL;
    size_t size = 0;
    const bool changes = getdelim(&rules, &size, '\0', file) > 0 && checks_change_header(rules);
    free(rules);
    (void)fclose(file);
    return changes;
}

/* ---- the note ---- */

/* The directory belongs to another user, so root opens only a new file there. */
static void write_note(int directory, struct header_rule rule, const char *table) {
    static const char draft[] = "header-rule.new";

    (void)unlinkat(directory, draft, 0);
    const int fd = openat(directory, draft, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0644);
    const bool is_written =
        fd >= 0 && fchmod(fd, 0644) == 0 &&
        dprintf(fd, "1 %lld %lld\n%s\n", (long long)rule.since, (long long)rule.until, table) >= 0;

    if (!is_written || renameat(directory, draft, directory, basename(HEADER_RULE_FILE)) != 0) {
        log_outside_watcher(LOG_WARNING, "warning: cannot write " HEADER_RULE_FILE
                                         " in the queue directory, so mail can count for the "
                                         "wrong login. Make room there, and restart Postfix");
    }
    (void)close(fd);
}

/* An operator who names the filter with trust= knows better than a pattern. */
static bool is_filter_named(void) {
    char hop[PATH_MAX];
    const char *given = settings->given;
    return checks_next_match(&given, "trust=([^,]*[+])?(uid:|port:|127[.]|[[]?::1)", hop);
}

void header_checks_update(int directory) {
    /* What the last check has found. */
    static char *checks;
    static time_t checked_at;
    static bool was_named;

    const time_t changed_at = MAX(settings_last_change(), last_change_of_tables(checks));

    if (checks != NULL && changed_at < checked_at && was_named == is_filter_named()) {
        return;
    }

    const bool is_first = checks == NULL;
    checked_at = time(NULL);
    was_named = is_filter_named();
    free(checks);
    checks = list_checks();
    if (checks == NULL) {
        return;
    }

    const struct header_rule noted = header_rule_read();
    time_t since = noted.since; /* mail of an earlier period can still be queued */
    if (since == 0) {
        since = is_first ? SINCE_EVER : MAX(changed_at, last_change_of_tables(checks));
    }

    char table[PATH_MAX];
    for (const char *rest = checks; !was_named && checks_next_table(&rest, table);) {
        if (table_changes_header(table)) {
            write_note(directory, (struct header_rule){.since = since}, table);
            return;
        }
    }

    /* No such rule is left, so end the period in the note. */
    if (noted.since != 0 && noted.until == 0) {
        write_note(directory, (struct header_rule){noted.since, checked_at}, "");
    }
}
