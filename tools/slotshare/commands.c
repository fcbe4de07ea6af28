/* SPDX-License-Identifier: MIT */
/* Small helpers that several commands use. */
#include <pwd.h>
#include <stdlib.h>
#include <unistd.h>

#include "tools/slotshare/commands.h"

static bool is_nonempty(const char *name) {
    return name != NULL && *name != '\0';
}

bool connection_has_any_name(const struct slotshare_connection *connection) {
    return is_nonempty(connection->binding) || is_nonempty(connection->domain) ||
           is_nonempty(connection->host);
}

const char *user_name(void) {
    static char uid_text[24]; /* the user ID in decimal, for a user without a name */

    /* The login name stays the same after su and sudo. */
    const char *name = getlogin();
    if (name == NULL && getuid() == 0) {
        name = getenv("SUDO_USER");
    }

    const struct passwd *entry = NULL;
    if (!is_nonempty(name)) {
        entry = getpwuid(getuid());
    }
    (void)snprintf(uid_text, sizeof uid_text, "%u", (unsigned)getuid());

    if (is_nonempty(name)) {
        return name;
    }
    return entry != NULL ? entry->pw_name : uid_text;
}
