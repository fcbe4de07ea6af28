/* SPDX-License-Identifier: MIT */
/* Read the head of a request: see http_head.h. A line can also end without its CR. */
#include "bridge/web/http_head.h"

#include <stdbool.h>
#include <string.h>
#include <strings.h>

#define ACCEPT_HEADER "Accept:"

static bool has_prefix(const char *text, const char *prefix) {
    return strncasecmp(text, prefix, strlen(prefix)) == 0;
}

/* Cut off the next line. The text must have a newline. */
static char *next_line(char **rest) {
    char *line = strsep(rest, "\n");
    line[strcspn(line, "\r")] = '\0';
    return line;
}

/* A proxy can send the whole URL. */
static const char *path_of_target(const char *target) {
    if (!has_prefix(target, "http://")) {
        return target;
    }

    const char *path = strchr(target + strlen("http://"), '/');
    return path != NULL ? path : "/";
}

enum http_parse_result http_head_parse(char *text, struct http_head *out) {
    if (strstr(text, "\n\r\n") == NULL && strstr(text, "\n\n") == NULL) {
        return HTTP_HEAD_PARTIAL;
    }

    char *words = next_line(&text);
    const char *method = strsep(&words, " ");
    const char *target = strsep(&words, " ");
    if (words == NULL || !has_prefix(words, "HTTP/1.") || *path_of_target(target) != '/') {
        return HTTP_HEAD_INVALID;
    }

    *out = (struct http_head){.method = method, .target = path_of_target(target)};
    for (const char *line = next_line(&text); *line != '\0'; line = next_line(&text)) {
        if (has_prefix(line, ACCEPT_HEADER)) {
            const char *value = line + strlen(ACCEPT_HEADER);
            out->accept = value + strspn(value, " \t");
        }
    }
    return HTTP_HEAD_COMPLETE;
}
