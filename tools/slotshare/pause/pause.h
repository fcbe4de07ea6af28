/* SPDX-License-Identifier: MIT */
#pragma once
/** `slotshare pause`, and `slotshare resume` with the same options (conf/overrides/pause.h). */
#include "tools/slotshare/host/bridge_client.h"

/** The options that both commands have. */
struct pause_options {
    const char *from, *to;
    bool all, json;
};

/** Their rows, for `struct pause_options pause` in the settings. */
/* clang-format off */
#define OPTION_ROWS_PAUSE                                                                          \
    {0, OPTION_TEXT, "from", "WHO", AT(pause.from), 0, 0,                                          \
     "the mail of a login, an address, a local user, or *@DOMAIN"},                                \
    {0, OPTION_TEXT, "to", "WHERE", AT(pause.to), 0, 0,                                            \
     "the mail to a domain, an MX host, a relay, or a provider such as google"},                   \
    {0, OPTION_FLAG, "all-mail", NULL, AT(pause.all), 0, 0, "all outgoing mail"},                  \
    {'j', OPTION_FLAG, "json", NULL, AT(pause.json), 0, 0, "print one JSON object about the pause"}
/* clang-format on */

/** The default of --wait. A member confirms a pause in its next report of health. */
enum { PAUSE_WAIT_MS = 10000 };

static inline bool pause_options_are_given(const struct pause_options *options) {
    return options->from != NULL || options->to != NULL || options->all;
}

/** Set a pause as `pause --from WHO` does, but print only errors. @return whether it is set */
bool pause_sender_quietly(const struct bridge_client *client, const char *who);

/** End a pause, and print the result. @return the exit status */
int pause_end(const struct command *self, const struct bridge_client *client,
              const struct pause_options *options);
