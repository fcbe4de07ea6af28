/* SPDX-License-Identifier: MIT */
/* Make the display name of a sender: see title.h. */
#include "shm/monitor/senders/title.h"

#include <string.h>

#include "conf/base/address_name.h"
#include "conf/base/sender.h"

struct sender_name sender_of_counter(const char *counter) {
    static const char mark[] = ",sender:";
    struct sender_name name = {""};
    const char *part = strstr(counter, mark);

    if (part != NULL) {
        part += strlen(mark);
        const size_t length = strcspn(part, ",");
        memcpy(name.text, part, length < SLOTSHARE_SENDER_MAX ? length : SLOTSHARE_SENDER_MAX);
    }
    return name;
}

struct sender_title sender_title(const char *sender) {
    static const struct {
        const char *prefix, *words;
    } forms[] = {{USER_PREFIX, "local user "},
                 {ENVELOPE_PREFIX, "envelope sender "},
                 {"*@", "senders at "},
                 {"*.", "senders below "},
                 {"", "login "}};
    struct sender_title title;
    size_t i = 0;

    const char *of_host = strstr(sender, USER_OF_HOST);
    if (of_host != NULL && strncmp(sender, USER_PREFIX, strlen(USER_PREFIX)) == 0) {
        const char *number = sender + strlen(USER_PREFIX);
        (void)snprintf(title.text, sizeof title.text, "local user %.*s of %.*s",
                       (int)(of_host - number), number, SOURCE_ADDRESS_SIZE,
                       of_host + strlen(USER_OF_HOST));
        return title;
    }

    while (strncmp(sender, forms[i].prefix, strlen(forms[i].prefix)) != 0) {
        i++;
    }
    (void)snprintf(title.text, sizeof title.text, "%s%.*s", forms[i].words, SLOTSHARE_SENDER_MAX,
                   sender + strlen(forms[i].prefix));
    return title;
}

void sender_write_hosts(FILE *out, const json_t *hosts) {
    enum { NAMED_MAX = 3 };
    const size_t count = json_array_size(hosts);

    for (size_t i = 0; i < count && i < NAMED_MAX; i++) {
        const char *name = json_string_value(json_array_get(hosts, i));
        fprintf(out, "%s%s", i == 0 ? " on " : ", ", name != NULL ? name : "?");
    }
    if (count > NAMED_MAX) {
        fprintf(out, " and %zu more", count - NAMED_MAX);
    }
}
