/* SPDX-License-Identifier: MIT */
/* For limits_test.py: print the counters of each connection on standard input, BINDING|DOMAIN|HOST,
 * as COUNTER=LIMIT or COUNTER=LIMIT/SECONDS, in the order of acquiring, and after a ';' those of a
 * message. Also find each one by its name, which other nodes must accept unless only this node has
 * it. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "conf/base/name.h"
#include "conf/ruleset/ruleset.h"

static int print_all(const struct ruleset *rules, const struct ruleset_matches *all) {
    for (uint32_t i = 0; i < all->count; i++) {
        const struct ruleset_match *match = &all->match[i];
        struct ruleset_match again;
        if (ruleset_resolve_counter(rules, match->counter, &again) != SLOTSHARE_OK ||
            again.limit != match->limit || again.line != match->line ||
            again.seconds != match->seconds) {
            fprintf(stderr, "%s is not found by its name\n", match->counter);
            return 2;
        }
        const bool here = conf_is_per_node(match->option);
        if (here == name_is_shared_counter(match->counter)) {
            fprintf(stderr, "%s is %s for other nodes\n", match->counter,
                    here ? "a name" : "no name");
            return 2;
        }
        printf("%s%s=%d", i > 0 ? " " : "", match->counter, (int)match->limit);
        if (match->seconds > 0) {
            printf("/%u", match->seconds);
        }
    }
    return 0;
}

static int resolve_all(const struct ruleset *rules) {
    char line[1024];
    int result = 0;
    while (result == 0 && fgets(line, sizeof line, stdin) != NULL) {
        char *rest = line;
        line[strcspn(line, "\n")] = '\0';
        struct slotshare_connection connection = {0};
        connection.binding = strsep(&rest, "|");
        connection.domain = strsep(&rest, "|");
        connection.host = strsep(&rest, "|");
        struct ruleset_matches all;
        struct ruleset_matches of_message;
        if (ruleset_resolve(rules, &connection, false, &all) != SLOTSHARE_OK ||
            ruleset_resolve(rules, &connection, true, &of_message) != SLOTSHARE_OK) {
            return 2;
        }
        result = print_all(rules, &all);
        fputs("; ", stdout);
        result = result == 0 ? print_all(rules, &of_message) : result;
        putchar('\n');
    }
    return result;
}

int main(int argc, char **argv) {
    struct conf *conf = NULL;
    struct conf_errors errors = {0};
    void *compiled = NULL;
    struct ruleset rules = {NULL, 0};
    if (argc != 2 || conf_load(argv[1], &conf, &errors) != 0) {
        for (size_t i = 0; i < errors.count; i++) {
            fprintf(stderr, "%s\n", errors.line[i]);
        }
        conf_errors_free(&errors);
        return 1;
    }
    int result = ruleset_compile(conf, &compiled, &rules.size) == 0 ? 0 : 2;
    conf_free(conf);
    rules.base = compiled;
    if (result == 0) {
        result = ruleset_check(&rules) ? resolve_all(&rules) : 3;
    }
    free(compiled);
    return result;
}
