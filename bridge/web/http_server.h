/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * An HTTP server for GET and HEAD whose clients can take only a bounded part of the process: one
 * thread, and HTTP_CONNECTIONS_MAX descriptors. nng's server bounds neither, and shares its threads
 * with the messages of the members. libmicrohttpd stops accepting at its bound, and limits only the
 * silence of a client, so slow ones can keep a health check out for ever. Debian's also needs
 * GnuTLS, which cannot be linked statically into a release.
 *
 * A connection carries one request. If all are taken, a new one replaces the one that is closest to
 * its time limit, so idle clients cannot keep others out.
 */
#include <stddef.h>

#include "bridge/web/http_head.h"

enum { HTTP_CONNECTIONS_MAX = 256 };

enum http_status {
    HTTP_OK = 200,
    HTTP_BAD_REQUEST = 400,
    HTTP_NOT_FOUND = 404,
    HTTP_METHOD_NOT_ALLOWED = 405,
    HTTP_INTERNAL_ERROR = 500,
    HTTP_UNAVAILABLE = 503,
};

#define HTTP_PLAIN_TEXT "text/plain; charset=utf-8"

struct http_request;

/** Take a request, on the server's thread, which must not wait. See that http_respond() follows. */
typedef void http_handler(struct http_request *request, void *arg);

/** Serve until the process ends.
 * @param address  HOST:PORT
 * @return NULL; or why it does not serve */
const char *http_server_start(const char *address, http_handler *handler, void *arg);

/** It lasts until http_respond(). */
const struct http_head *http_request_head(const struct http_request *request);

/** Answer a request once, on any thread. This copies the body, and does not wait for the client. */
void http_respond(struct http_request *request, enum http_status status, const char *content_type,
                  const char *body, size_t size);
