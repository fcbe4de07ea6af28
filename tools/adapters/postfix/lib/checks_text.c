/* SPDX-License-Identifier: MIT */
#include "tools/adapters/postfix/lib/checks_text.h"

#include <regex.h>
#include <stdio.h>

bool checks_next_match(const char **text, const char *pattern, char out[PATH_MAX]) {
    regex_t compiled;
    regmatch_t group[3];
    if (regcomp(&compiled, pattern, REG_EXTENDED | REG_ICASE | REG_NEWLINE) != 0) {
        return false;
    }

    const bool is_found = regexec(&compiled, *text, 3, group, 0) == 0;
    regfree(&compiled);
    if (is_found) {
        (void)snprintf(out, PATH_MAX, "%.*s", (int)(group[2].rm_eo - group[2].rm_so),
                       *text + group[2].rm_so);
        *text += group[0].rm_eo;
    }
    return is_found;
}

bool checks_next_table(const char **checks, char table[PATH_MAX]) {
    return checks_next_match(checks, "(regexp|pcre):(/[^[:space:],]+|[{].*[}])", table);
}

#define HEADER "[^#-](Received[^-]|Authenticated|ESMTP)"
#define CHANGE "[[:space:]]+(IGNORE|STRIP|REPLACE)\\b"

bool checks_change_header(const char *rules) {
    static const char in_one_rule[] = "^[^#]*" HEADER "((.|\n[[:blank:]])*)" CHANGE;
    static const char before_endif[] = "^if [^#]*" HEADER "((.|\n+[^e])*)" CHANGE;
    char rest[PATH_MAX];
    return checks_next_match(&rules, in_one_rule, rest) ||
           checks_next_match(&rules, before_endif, rest);
}
