/* SPDX-License-Identifier: MIT */
/* Make the display name of a counter: see limit_title.h. */
#include "conf/base/limit_title.h"

#include <stdio.h>
#include <string.h>

#include "conf/base/name.h"
#include "conf/base/sender.h"

/* Append a name with the words that lead to it. NULL and "" append nothing. */
static void append_name(struct limit_title *title, const char *words, const char *name) {
    const size_t used = strlen(title->text);

    if (name != NULL && *name != '\0') {
        (void)snprintf(title->text + used, sizeof title->text - used, "%s%s", words, name);
    }
}

struct limit_title limit_title(const char *counter) {
    struct limit_title title = {""};
    struct name_parts parts;

    if (!name_split_counter(counter, &parts)) {
        append_name(&title, "", counter);
        return title;
    }

    /* The first name is the subject, and is left out of the rest. */
    struct slotshare_connection rest = parts.connection;
    struct identity from = identity_split(rest.binding);
    if (parts.limit != NULL) {
        (void)snprintf(title.text, sizeof title.text, "[limit \"%s\"]", parts.limit);
    } else if (rest.host != NULL) {
        append_name(&title, "host ", rest.host);
        rest.host = NULL;
    } else if (rest.domain != NULL) {
        append_name(&title, "domain ", rest.domain);
        rest.domain = NULL;
    } else if (*from.binding != '\0') {
        append_name(&title, "binding ", from.binding);
        *from.binding = '\0';
    } else {
        append_name(&title, "", "[global]");
    }

    append_name(&title, "", name_option[parts.option].text);
    append_name(&title, " from ", from.binding);
    append_name(&title, " from ", from.address);
    append_name(&title, " of sender ", from.sender);
    append_name(&title, " to ", rest.domain);
    append_name(&title, " to ", rest.host);
    return title;
}
