/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Admin commands from operators on this host: a socket next to the segment, NAME.admin, which the
 * segment's group may use. A client sends one line and receives one line, each a JSON object; then
 * the connection is closed:
 *
 * {"slotshare": 1, "command": "status"}  ->  {"slotshare": 1, "ok": true, ...}
 * {"slotshare": 1, "ok": false, "errors": ["..."]}
 *
 * Nothing here blocks. A client is disconnected when ADMIN_CLIENTS_MAX others have connected after
 * it. A request without JSON, version or command gets an error. Not thread-safe.
 */
#include <stdbool.h>
#include <stddef.h>

#include <jansson.h>

enum {
    ADMIN_VERSION = 1,
    /** Bytes; more is refused. A pause can list as many names as there can be overrides. */
    ADMIN_REQUEST_MAX = 4 * 1024 * 1024,
    ADMIN_CLIENTS_MAX = 16,
};

struct admin;

/** Listen. segment_path: of the segment, which need not exist.
 * @return 0; -1: *out is NULL, error says what is wrong, where, and what to do. */
int admin_open(struct admin **out, const char *segment_path, char *error, size_t error_size);

/** Remove the socket's name. The kernel releases the rest at the end of the process. */
void admin_close(struct admin *admin);

/** @return a descriptor that is readable when requests are there; -1 if admin is NULL. */
int admin_fd(const struct admin *admin);

/** Receive the next request: its command, and the whole object (json_decref() it). Answer each one
 * with admin_reply(). Invalid ones are answered here. @return false: none is there. */
bool admin_receive(struct admin *admin, json_t **request, const char **command);

/** Parse a line from a client. A pure function, because the line may be hostile. @return the
 * request; NULL: *why says what is wrong. */
json_t *admin_parse_request(const char *line, size_t size, const char **command, const char **why);

/** Return whether the last request is from root, or from the user of the bridge. */
bool admin_client_is_privileged(const struct admin *admin);

/** Answer the last request. Takes ownership of the reply, an object. */
void admin_reply(struct admin *admin, json_t *reply);

/** Refuse a command: add a message to the errors of its reply. */
void admin_add_error_to_reply(json_t *reply, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
