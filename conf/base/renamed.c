/* SPDX-License-Identifier: MIT */
/* Read and write the list of renamed quotas: see renamed.h. */
#include "conf/base/renamed.h"

#include <stdio.h>
#include <stdlib.h>

#include "conf/base/name.h"
#include "conf/base/parser.h"

/* ---- the names of a limit ---- */

static struct name_parts parts_of_header(const struct conf_limit *limit) {
    if (limit->scope == SLOTSHARE_SCOPE_LIMIT) {
        return (struct name_parts){.limit = limit->binding, .option = limit->option};
    }

    const struct slotshare_connection names = conf_limit_names(limit);
    return (struct name_parts){.option = limit->option,
                               .connection = {.binding = null_if_empty(names.binding),
                                              .domain = null_if_empty(names.domain),
                                              .host = null_if_empty(names.host)}};
}

void renamed_name_section(const struct conf_limit *limit, char out[SLOTSHARE_COUNTER_MAX + 1]) {
    const struct name_parts parts = parts_of_header(limit);
    (void)name_join_counter(&parts, out);
}

/* The reverse of renamed_name_section(). @return NULL: the file has no such limit */
static const struct conf_limit *find_section(const struct conf *conf, const char *section) {
    struct name_parts parts;
    if (!name_split_counter(section, &parts)) {
        return NULL;
    }

    const struct slotshare_connection *names = &parts.connection;
    const char *binding = parts.limit != NULL ? parts.limit : names->binding;
    const char *receiver = names->host != NULL ? names->host : names->domain;
    struct conf_limit wanted = {.scope = SLOTSHARE_SCOPE_LIMIT, .option = parts.option};

    if (parts.limit == NULL) {
        wanted.scope =
            section_scope_with_names(binding != NULL, names->domain != NULL, names->host != NULL);
    }
    (void)snprintf(wanted.binding, sizeof wanted.binding, "%s", binding != NULL ? binding : "");
    (void)snprintf(wanted.name, sizeof wanted.name, "%s", receiver != NULL ? receiver : "");
    return section_find(conf, conf->limits, &wanted);
}

void renamed_name_stem(const struct conf_limit *limit, char out[SLOTSHARE_COUNTER_MAX + 1]) {
    struct name_parts parts = parts_of_header(limit);
    if (limit->each) {
        parts.connection.domain = NULL;
        parts.connection.host = NULL;
    }
    (void)name_join_counter(&parts, out);
}

bool renamed_move_counter(const char *counter, const struct conf_limit *from,
                          const struct conf_limit *to, char out[SLOTSHARE_COUNTER_MAX + 1]) {
    char stem_from[SLOTSHARE_COUNTER_MAX + 1];
    char stem_to[SLOTSHARE_COUNTER_MAX + 1];

    renamed_name_stem(from, stem_from);
    renamed_name_stem(to, stem_to);
    return name_replace_stem(counter, stem_from, stem_to, out);
}

unsigned renamed_dividing_parts(const struct conf_limit *limit) {
    unsigned in_header = section_default_count_per(limit->scope);
    if (limit->scope == SLOTSHARE_SCOPE_GLOBAL || limit->each) {
        in_header &= CONF_PART_BINDING;
    }
    return limit->parts & ~in_header;
}

/* ---- the list ---- */

struct line {
    char section[SLOTSHARE_COUNTER_MAX + 1];
    char stem[SLOTSHARE_COUNTER_MAX + 1];
};

/* renamed_add() has written the list, so each line has both words, and its newline. */
static bool next_line(const char **cursor, struct line *out) {
    if (*cursor == NULL || **cursor == '\0') {
        return false;
    }

    const char *space = strchr(*cursor, ' ');
    const char *end = strchr(space, '\n');
    (void)snprintf(out->section, sizeof out->section, "%.*s", (int)(space - *cursor), *cursor);
    (void)snprintf(out->stem, sizeof out->stem, "%.*s", (int)(end - space - 1), space + 1);
    *cursor = end + 1;
    return true;
}

bool renamed_next(const struct conf *conf, const char **cursor, struct renamed_limit *out) {
    struct line line;

    while (next_line(cursor, &line)) {
        out->limit = find_section(conf, line.section);
        if (out->limit != NULL && conf_is_rate_of_file(out->limit)) {
            memcpy(out->stem, line.stem, sizeof out->stem);
            return true;
        }
    }
    return false;
}

bool renamed_add(struct conf_changes *changes, const char *section, const char *stem) {
    const size_t length = changes->renamed_length + strlen(section) + strlen(stem) + strlen(" \n");
    char *list = length <= RENAMED_TEXT_MAX ? realloc(changes->renamed, length + 1) : NULL;
    if (list == NULL) {
        return false;
    }

    (void)snprintf(list + changes->renamed_length, length + 1 - changes->renamed_length, "%s %s\n",
                   section, stem);
    changes->renamed = list;
    changes->renamed_length = length;
    return true;
}

bool renamed_set(struct conf_changes *changes, const char *list) {
    char *copy = list != NULL ? strdup(list) : NULL;
    if (list != NULL && copy == NULL) {
        return false;
    }

    free(changes->renamed);
    changes->renamed = copy;
    changes->renamed_length = copy != NULL ? strlen(copy) : 0;
    if (copy != NULL && changes->version == 0) {
        changes->version = 1; /* version 0 says that there are no changes */
    }
    return true;
}

static bool add_lines(struct conf_changes *changes, const char *list, bool per_node) {
    struct name_parts parts;
    struct line line;

    while (next_line(&list, &line)) {
        const bool is_wanted =
            name_split_counter(line.section, &parts) && conf_is_per_node(parts.option) == per_node;
        if (is_wanted && !renamed_add(changes, line.section, line.stem)) {
            return false;
        }
    }
    return true;
}

bool renamed_adopt_shared(struct conf_changes *changes, const char *theirs) {
    char *own = changes->renamed;
    changes->renamed = NULL;
    changes->renamed_length = 0;

    const bool is_done = add_lines(changes, own, /* per_node = */ true) &&
                         add_lines(changes, theirs, /* per_node = */ false);
    free(own);
    return is_done;
}
