/* SPDX-License-Identifier: MIT */
/* A line of a mail server's log, much of which strangers chose. */
#include <stdlib.h>
#include <string.h>

#include "tests/fuzz/input.h"
#include "tools/slotshare/commands/log_line.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct log_line line;
    char *text = strndup(size > 0 ? (const char *)data : "", size);
    must(text != NULL, "no memory");
    log_line_parse(text, &line);
    must(line.text >= text && line.text <= text + strlen(text), "a text outside the line");
    must(strlen(line.reply) <= strlen(line.text) && strlen(line.host) <= size,
         "more than was read");
    free(text);
    return 0;
}
