/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * An nng socket that subscribes to one member, and connects again whenever its connection ends.
 *
 * nng can do that by itself, but then nobody knows when its dialer is busy. If a busy dialer is
 * closed, nng 1.9 to 1.11 frees an operation that another thread is completing, and the process
 * dies (nng's issue 2110). So a thread of ours makes each attempt with a blocking call, and only
 * that thread closes the dialer, after the call has returned. An attempt that is no longer wanted
 * is never interrupted: it runs to its end, and its connection is refused.
 *
 * No function waits for the network. Only link_close() can wait, for callbacks that nng is running.
 * Call them from one thread at a time.
 */
#include <stdint.h>

#include <nng/nng.h>
#include <nng/supplemental/tls/tls.h>

struct link;

/** nng calls a connection a *pipe*. No pipe has this id. */
enum { LINK_NO_PIPE = 0 };

/**
 * Open the socket, without dialing.
 * @param event_fd  an eventfd, which is written to when a connection was opened or has ended
 * @return 0; an error of nng's, and *out is NULL
 */
int link_open(struct link **out, int event_fd);
/** End the connection, and free the link when its last attempt has ended. NULL is ignored. */
void link_close(struct link *link);

/**
 * Make all further connections to this URL. An open connection stays.
 * @param tls  NULL: plain TCP. The link frees it, also after an error
 * @return 0; an error of nng's, and nothing has changed
 */
int link_dial(struct link *link, const char *url, nng_tls_config *tls);
/** Make no further connection until link_dial(). An open connection stays. NULL is ignored. */
void link_stop_dialing(struct link *link);

/** @return the socket, to receive from it. */
nng_socket link_socket(const struct link *link);
/** @return the id of nng's pipe for the open connection; LINK_NO_PIPE: there is none, or `link` is
 * NULL. */
uint32_t link_nng_pipe_id(const struct link *link);
