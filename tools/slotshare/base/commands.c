/* SPDX-License-Identifier: MIT */
/* Small helpers that several commands use. */
#include <pwd.h>
#include <stdlib.h>
#include <unistd.h>

#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/bridge_client.h"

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

void report_change_author_to_bridge(const struct bridge_client *client, const char *kind,
                                    const struct conf_override *override) {
    char section[CONF_SECTION_TEXT];
    json_t *target =
        text_to_json_string(override != NULL ? conf_override_format_target(override, section) : "");
    json_t *user = text_to_json_string(client->user != NULL ? client->user : user_name());
    json_t *reason = text_to_json_string(client->reason != NULL ? client->reason : "");
    /* clang-format off */
    json_t *request = json_pack("{s:s, s:s, s:o, s:o, s:o}",
                                "command", "sign",
                                "kind", kind,
                                "of", target,
                                "user", user,
                                "reason", reason);
    /* clang-format on */

    /* A single host need not have a bridge, so it is no error if none answers. */
    json_decref(bridge_ask_quietly(client->path, request));
}
