/* SPDX-License-Identifier: MIT */
/* The head of a request for the status page. */
#include <stdlib.h>
#include <string.h>

#include "bridge/web/http_head.h"
#include "tests/fuzz/input.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    char *text = strndup(size > 0 ? (const char *)data : "", size);
    struct http_head head;

    if (text != NULL && http_head_parse(text, &head) == HTTP_HEAD_COMPLETE) {
        must(*head.target == '/' && strpbrk(head.target, " \r\n") == NULL, "a target is no path");
        must(head.accept == NULL || strpbrk(head.accept, "\r\n") == NULL, "a header has two lines");
    }
    free(text);
    return 0;
}
