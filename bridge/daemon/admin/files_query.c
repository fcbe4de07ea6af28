/* SPDX-License-Identifier: MIT */
/*
 * The admin command "files", which returns the committed configuration so that a joining host can
 * start with it. The bridge stores the main file and its drop-ins as one text, in which a line that
 * begins with FILES_MARK precedes each drop-in:
 *
 *     ...the main file...
 *     ;; file /etc/slotshare/slotshare.ini.d/gmail.ini
 *     ...that drop-in...
 *
 * This file splits the text again. files_query.h has the format of the reply.
 */
#include "bridge/daemon/admin/files_query.h"

#include <stdlib.h>
#include <string.h>

#include "conf/base/parser.h"

/* Return the bytes from `begin` up to `end` as a new string of hex digits; NULL: out of memory. */
static json_t *to_hex_json(const char *begin, const char *end) {
    static const char digits[] = "0123456789abcdef";
    const size_t size = (size_t)(end - begin);
    char *text = malloc(2 * size + 1);
    json_t *out = NULL;

    if (text != NULL) {
        for (size_t i = 0; i < size; i++) {
            text[2 * i] = digits[(unsigned char)begin[i] >> 4];
            text[2 * i + 1] = digits[begin[i] & 0xf];
        }
        out = json_stringn(text, 2 * size);
    }
    free(text);
    return out;
}

/* Undo conf_read_with_drop_ins(). @return a new array of {"name", "text"}; NULL: out of memory */
static json_t *split_config_into_files(const char *text, const char *end) {
    static const char mark[] = "\n" FILES_MARK;
    json_t *files = json_array();
    const char *name = text; /* the main file comes first, and its name is empty */
    const char *name_end = text;

    for (;;) {
        /* A file ends with the newline before the next mark. */
        const char *next_mark = memmem(name_end, (size_t)(end - name_end), mark, strlen(mark));
        const char *text_end = next_mark != NULL ? next_mark + 1 : end;
        json_t *file = json_pack("{s:o, s:o}", "name", to_hex_json(name, name_end), "text",
                                 to_hex_json(text, text_end));
        if (json_array_append_new(files, file) != 0) {
            json_decref(files);
            return NULL;
        }
        if (next_mark == NULL) {
            return files;
        }

        /* The rest of the mark's line is the path of the next file. Keep its last component. */
        name_end = memchr(next_mark + 1, '\n', (size_t)(end - next_mark - 1));
        if (name_end == NULL) {
            return files;
        }
        const char *slash = memrchr(next_mark, '/', (size_t)(name_end - next_mark));
        name = slash != NULL ? slash + 1 : next_mark + strlen(mark);
        text = name_end + 1;
    }
}

void admin_answer_files(struct daemon *daemon, const json_t *request, json_t *reply) {
    const struct config_version *committed = &daemon->configs.committed;
    (void)request;

    if (!admin_client_is_privileged(daemon->admin)) {
        admin_add_error_to_reply(reply, "only root and the user of the bridge may read its files");
        return;
    }
    if (committed->conf == NULL) {
        admin_add_error_to_reply(reply, "this new host has no committed configuration yet");
        return;
    }

    json_t *files =
        split_config_into_files(committed->text, committed->text + committed->file_size);
    if (json_object_set_new(reply, "files", files) != 0) {
        admin_add_error_to_reply(reply, "the files cannot be sent: out of memory");
    }
}
