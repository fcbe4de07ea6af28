/* SPDX-License-Identifier: MIT */
/* Postfix's header_checks, and the starter's note about them. */
#include <stdlib.h>
#include <string.h>

#include "tests/fuzz/input.h"
#include "tools/adapters/postfix/lib/checks_text.h"
#include "tools/adapters/postfix/lib/header_rule.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    char *text = strndup(size > 0 ? (const char *)data : "", size);
    must(text != NULL, "no memory");
    (void)header_rule_parse(text);
    (void)checks_change_header(text);

    char table[PATH_MAX];
    for (const char *at = text; checks_next_table(&at, table);) {
        must(*table != '\0' && strstr(text, table) != NULL, "a table that the text does not name");
    }
    free(text);
    return 0;
}
