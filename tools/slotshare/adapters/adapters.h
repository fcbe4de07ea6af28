/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The installed adapters. A command knows no mail server: it reads the *description* that each
 * adapter installs, and runs the programs which that names. tools/adapters/README.md has the fields
 * and the questions.
 *
 * A description has only what is true of the adapter everywhere. So it also serves for the mail
 * server of another member, which reports just its name.
 */
#include <jansson.h>
#include <limits.h>
#include <stdbool.h>

#include "tools/slotshare/host/bridge_client.h"

/** Return all descriptions, as an array that lasts until the process ends. */
const json_t *adapters_all(void);

/** @param server  as in reports and ways of sending, such as "Postfix"
 * @return NULL, which has no fields: it is a program that uses a library or the socket protocol */
const json_t *adapter_named(const char *server);

/** Return whether this host has the adapter's mail server. */
bool adapter_is_present(const json_t *adapter);

/** Return whether the adapter has a command of slotshare, whose mail server is on this host and
 * uses this directory of segments. @param directory  NULL or "": the usual one */
bool adapter_serves_directory(const json_t *adapter, const char *directory);

/** Write the path of a file that an adapter has installed. */
void adapters_find_file(const char *name, char path[PATH_MAX]);

enum adapter_patience {
    ADAPTER_IN_TIME,   /**< within the limit of server_query.h */
    ADAPTER_TO_ITS_END /**< for work that changes files, or takes as long as the queue is */
};

/** Run a private verb of the adapter's command. That calls no command in turn, so the question has
 * all that it needs to know of slotshare.
 * @param question  can be NULL
 * @return a new value; NULL: there is no answer */
json_t *adapter_ask(const json_t *adapter, const char *verb, const json_t *question,
                    enum adapter_patience patience);

/** Return a new question with the problems of the cluster, in which lost logins can show. */
json_t *adapters_question_on_logins(const struct bridge_client *client);

/** For `reload`: let the mail servers split the messages that the new limits would never admit
 * whole, and print what has changed, or what the operator must set. */
void adapters_follow_limits(const struct bridge_client *client);

/** For the stop of a sender: warn of mail that loses its login or local user in a mail server. */
void adapters_warn_of_lost_logins(const struct bridge_client *client);
