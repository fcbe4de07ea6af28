/* SPDX-License-Identifier: MIT */
#include "shm/monitor/paste.h"

#include "shm/util/text.h"

void paste_write_segment(FILE *out, const char *name, const char *directory) {
    if (name != NULL) {
        fputs(" --name ", out);
        text_quote(out, name);
    }
    if (directory != NULL) {
        fputs(" --directory ", out);
        text_quote(out, directory);
    }
}
