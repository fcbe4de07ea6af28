/* SPDX-License-Identifier: MIT */
/* Find out whether Postfix's header_checks can remove the Received header that names a message's
 * login. Its parameters name tables, as in "pcre:/etc/postfix/header_checks", and a table has rules
 * such as this one:
 *
 *     /^Received:.*Authenticated/ IGNORE
 *
 * Both are searched with regular expressions. The rules are only matched as text, and are never
 * evaluated. */
#include "tools/adapters/postfix/lib/checks_text.h"

#include <regex.h>
#include <stdio.h>

bool checks_next_match(const char **text, const char *pattern, char out[PATH_MAX]) {
    enum { WHOLE = 0, WANTED = 2, GROUPS }; /* indexes of the groups in a match */
    regex_t compiled;
    regmatch_t group[GROUPS];

    if (regcomp(&compiled, pattern, REG_EXTENDED | REG_ICASE | REG_NEWLINE) != 0) {
        return false;
    }

    const bool is_found = regexec(&compiled, *text, GROUPS, group, 0) == 0;
    regfree(&compiled);
    if (!is_found) {
        return false;
    }

    const int length = (int)(group[WANTED].rm_eo - group[WANTED].rm_so);
    (void)snprintf(out, PATH_MAX, "%.*s", length, *text + group[WANTED].rm_so);
    *text += group[WHOLE].rm_eo;
    return true;
}

bool checks_next_table(const char **checks, char table[PATH_MAX]) {
    return checks_next_match(checks, "(regexp|pcre):(/[^[:space:],]+|[{].*[}])", table);
}

/* Words by which a rule finds the Received header, but not X-Received or Received-SPF. */
#define HEADER "[^#-](Received[^-]|Authenticated|ESMTP)"

/* The actions that remove or replace a header. */
#define CHANGE "[[:space:]]+(IGNORE|STRIP|REPLACE)\\b"

bool checks_change_header(const char *rules) {
    /* A rule continues on lines that begin with a blank. This matches "/^Received: from/ IGNORE",
     * but neither "/^X-Received: from/ IGNORE" nor "/^Received: from/ WARN". */
    static const char in_one_rule[] = "^[^#]*" HEADER "((.|\n[[:blank:]])*)" CHANGE;
    /* An "if" names the header, and the action comes before the next line that begins with
     * an "e" or "E", which is taken for the "endif". */
    static const char before_endif[] = "^if [^#]*" HEADER "((.|\n+[^e])*)" CHANGE;

    char unused[PATH_MAX];
    return checks_next_match(&rules, in_one_rule, unused) ||
           checks_next_match(&rules, before_endif, unused);
}
