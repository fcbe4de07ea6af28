/* SPDX-License-Identifier: MIT */
/* A line of a checkpoint or of a hand-over. What is accepted must be the same when written again.
 */
#include <stdlib.h>
#include <string.h>

#include "bridge/daemon/quota/usage_line.h"
#include "tests/fuzz/input.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    char *text = strndup((const char *)data, size);
    char *written = NULL;
    size_t length = 0;
    struct usage_line line;
    struct usage_line again;
    if (text != NULL && usage_line_parse(text, &line)) {
        FILE *out = open_memstream(&written, &length);
        must(out != NULL && line.usage.count <= CONF_LIMIT_MAX &&
                 line.usage.ages <= RATE_TIMESTAMPS,
             "out of range");
        usage_line_write(out, &line);
        must(fclose(out) == 0 && length > 0, "not written");
        written[length - 1] = '\0';
        must(usage_line_parse(written, &again) && again.usage.count == line.usage.count &&
                 again.usage.ages == line.usage.ages && again.later == line.later &&
                 again.usage.assumptions == line.usage.assumptions &&
                 strcmp(again.usage.name, line.usage.name) == 0,
             "another line");
    }
    free(written);
    free(text);
    return 0;
}
