/* SPDX-License-Identifier: MIT */
/* Make the display name of a counter: see limit_title.h. */
#include "conf/base/limit_title.h"

#include <stdio.h>
#include <string.h>

#include "conf/base/name.h"
#include "conf/base/sender.h"
#include "conf/overrides/pause_name.h"

#define ANY_SENDER "*" /* in the name of a total of the history */

/* Append a name with the words that lead to it. NULL and "" append nothing. */
static void append_name(struct limit_title *title, const char *words, const char *name) {
    const size_t used = strlen(title->text);

    if (name != NULL && *name != '\0') {
        (void)snprintf(title->text + used, sizeof title->text - used, "%s%s", words, name);
    }
}

/* Its entries, and the [limit] that it has made, are no names of the operator. */
static struct limit_title title_of_pause(const struct pause_name *pause) {
    struct limit_title title = {""};

    if (strcmp(pause->value, ANY_SENDER) == 0) {
        append_name(&title, "", "the pauses of senders");
    } else {
        append_name(&title, "the pause ", pause_words(pause).text);
    }
    return title;
}

struct limit_title limit_title(const char *counter) {
    return limit_title_with_sender(counter, /* sender = */ NULL);
}

struct limit_title limit_title_with_sender(const char *counter, const char *sender) {
    const struct pause_name pause = pause_name_of_counter(counter);
    struct limit_title title = {""};
    struct name_parts parts;

    if (pause.kind != PAUSE_NONE) {
        return title_of_pause(&pause);
    }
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
    if (strcmp(from.sender, ANY_SENDER) == 0) {
        append_name(&title, "", " of each sender");
    } else {
        append_name(&title, " of sender ", sender != NULL ? sender : from.sender);
    }
    append_name(&title, " to ", rest.domain);
    append_name(&title, " to ", rest.host);
    return title;
}
