/* SPDX-License-Identifier: MIT */
/*
 * The socket of one subscription, and the threads that dial for it. link.h explains why nng's own
 * reconnection is not used.
 *
 * nng calls a connection a *pipe*. Each call of link_dial() creates a *dialer* with a thread of its
 * own, which repeats these steps until another dialer, or none, is the *wanted* one:
 * 1. Wait until the link has no connection, and register the next attempt.
 * 2. Make that attempt, with a blocking call on a fresh nng_dialer, the *handle*.
 * 3. Wait until its connection has ended, pause, and close the handle.
 *
 * The link has at most one connection: on_pipe_event() refuses every pipe that does not come from
 * the registered attempt. The owner and each thread hold a reference to the link, and the last one
 * frees it.
 */
#include "bridge/net/link.h"

#include <nng/protocol/pubsub0/sub.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <time.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "bridge/net/net.h"

enum {
    STACK_BYTES = 256 * 1024, /* of each thread that dials */
    NO_HANDLE = 0,            /* no nng_dialer has this id */
    LINK_CLOSED = -1,         /* in place of link.event_fd */
    MILLISECOND_NS = 1000000,
};

/* What one call of link_dial() has asked for. It belongs to its thread. */
struct dialer {
    struct link *link;
    char url[CONF_URL_MAX + 2]; /* its scheme may have one more character, as in tcp4:// */
    nng_tls_config *tls;
    nng_dialer handle; /* nng's dialer for one attempt, and for the connection that it makes */
};

struct link {
    nng_socket socket;
    _Atomic uint32_t receiving_pipe; /* `accepted_pipe` once it receives, or LINK_NO_PIPE */

    pthread_mutex_t lock;   /* guards the fields below. Call no function of nng while holding it */
    pthread_cond_t changed; /* `wanted` has changed, or the connection has ended */
    unsigned users;         /* the threads, and the owner until link_close() */
    int event_fd;           /* wakes the owner; LINK_CLOSED after link_close() */
    const struct dialer *wanted; /* the one that may make connections; NULL: none */
    uint32_t attempt_handle;     /* id of its handle while that may connect, or NO_HANDLE */
    uint32_t accepted_pipe;      /* id of the connection, or LINK_NO_PIPE */
    uint32_t accepted_handle;    /* id of the handle that has made that connection */
};

/* ---- the socket ---- */

/* Accept a new connection only if the present attempt has made it, and there is no other. Call it
 * with the lock. */
static bool try_accept_pipe(struct link *link, uint32_t pipe_id, uint32_t handle_id) {
    if (handle_id == NO_HANDLE || handle_id != link->attempt_handle ||
        link->accepted_pipe != LINK_NO_PIPE) {
        return false;
    }

    link->accepted_pipe = pipe_id;
    link->accepted_handle = handle_id;
    return true;
}

/* Notify the owner that the accepted connection has begun to receive, or has ended. Call it with
 * the lock. Relaxed: no other data depends on `receiving_pipe`. */
static void announce_pipe_change(struct link *link, nng_pipe_ev event) {
    if (event == NNG_PIPE_EV_REM_POST) {
        link->accepted_handle = NO_HANDLE;
        link->accepted_pipe = LINK_NO_PIPE;
        (void)pthread_cond_broadcast(&link->changed);
    }

    atomic_store_explicit(&link->receiving_pipe, link->accepted_pipe, memory_order_relaxed);
    if (link->event_fd >= 0) {
        (void)eventfd_write(link->event_fd, 1); /* readable even if the counter is full */
    }
}

/* nng calls this on one of its threads: before it adds a pipe to the socket (ADD_PRE), after that
 * (ADD_POST), and when the pipe has ended (REM_POST). REM_POST can come before ADD_POST. */
static void on_pipe_event(nng_pipe pipe, nng_pipe_ev event, void *arg) {
    struct link *link = arg;
    const uint32_t handle_id = event == NNG_PIPE_EV_ADD_PRE ? nng_pipe_dialer(pipe).id : NO_HANDLE;
    bool refused = false;

    (void)pthread_mutex_lock(&link->lock);
    if (event == NNG_PIPE_EV_ADD_PRE) {
        refused = !try_accept_pipe(link, pipe.id, handle_id);
    } else if (pipe.id == link->accepted_pipe) {
        announce_pipe_change(link, event);
    }
    (void)pthread_mutex_unlock(&link->lock);

    if (refused) {
        (void)nng_pipe_close(pipe); /* it receives nothing yet, so that is safe */
    }
}

/* @return 0; an error of nng's */
static int set_socket_options(const nng_socket *socket) {
    int error = nng_socket_set(*socket, NNG_OPT_SUB_SUBSCRIBE, "", 0); /* to all messages */
    if (error != 0) {
        return error;
    }
    error = nng_socket_set_int(*socket, NNG_OPT_RECVBUF, NET_RECEIVE_QUEUE);
    if (error != 0) {
        return error;
    }
    error = nng_socket_set_size(*socket, NNG_OPT_RECVMAXSZ, NET_MESSAGE_MAX);
    if (error != 0) {
        return error;
    }

    /* After a connection has ended, nng dials again at a random time within RECONNMINT, which
     * cannot be switched off. The longest time, 24 days, leaves the dialing to us. */
    error = nng_socket_set_ms(*socket, NNG_OPT_RECONNMINT, INT32_MAX);
    if (error != 0) {
        return error;
    }
    return nng_socket_set_ms(*socket, NNG_OPT_RECONNMAXT, 0);
}

/* @return 0; an error of nng's */
static int open_socket(struct link *link) {
    int error = nng_sub0_open(&link->socket);
    if (error != 0) {
        return error;
    }
    error = set_socket_options(&link->socket);
    if (error != 0) {
        return error;
    }

    error = nng_pipe_notify(link->socket, NNG_PIPE_EV_ADD_PRE, on_pipe_event, link);
    if (error != 0) {
        return error;
    }
    error = nng_pipe_notify(link->socket, NNG_PIPE_EV_ADD_POST, on_pipe_event, link);
    if (error != 0) {
        return error;
    }
    return nng_pipe_notify(link->socket, NNG_PIPE_EV_REM_POST, on_pipe_event, link);
}

static void release_link_reference(struct link *link) {
    (void)pthread_mutex_lock(&link->lock);
    link->users--;
    const bool is_last = link->users == 0;
    (void)pthread_mutex_unlock(&link->lock);
    if (!is_last) {
        return;
    }

    if (link->socket.id != 0) {
        (void)nng_close(link->socket); /* waits for the callbacks */
    }
    (void)pthread_cond_destroy(&link->changed);
    (void)pthread_mutex_destroy(&link->lock);
    free(link);
}

int link_open(struct link **out, int event_fd) {
    struct link *link = malloc(sizeof *link);

    *out = NULL;
    if (link == NULL) {
        return NNG_ENOMEM;
    }

    *link = (struct link){.lock = PTHREAD_MUTEX_INITIALIZER,
                          .changed = PTHREAD_COND_INITIALIZER,
                          .users = 1,
                          .event_fd = event_fd};
    const int error = open_socket(link);
    if (error != 0) {
        release_link_reference(link);
        return error;
    }

    *out = link;
    return 0;
}

/* Choose the dialer that may make connections, and wake the threads. Call it with the lock. */
static void set_wanted_dialer(struct link *link, const struct dialer *dialer) {
    link->wanted = dialer;
    link->attempt_handle = NO_HANDLE;
    (void)pthread_cond_broadcast(&link->changed);
}

void link_close(struct link *link) {
    if (link == NULL) {
        return;
    }

    (void)pthread_mutex_lock(&link->lock);
    link->event_fd = LINK_CLOSED;
    set_wanted_dialer(link, NULL);
    (void)pthread_mutex_unlock(&link->lock);

    release_link_reference(link);
}

nng_socket link_socket(const struct link *link) {
    return link->socket;
}

/* Relaxed: as in announce_pipe_change(). */
uint32_t link_nng_pipe_id(const struct link *link) {
    return link != NULL ? atomic_load_explicit(&link->receiving_pipe, memory_order_relaxed)
                        : LINK_NO_PIPE;
}

/* ---- dialing ---- */

static void close_nng_dialer(struct dialer *dialer) {
    if (dialer->handle.id != NO_HANDLE) {
        (void)nng_dialer_close(dialer->handle);
    }
    dialer->handle = (nng_dialer)NNG_DIALER_INITIALIZER;
}

/* Create the handle for the next attempt. @return 0; an error of nng's, and there is no handle */
static int create_nng_dialer(struct dialer *dialer) {
    int error = nng_dialer_create(&dialer->handle, dialer->link->socket, dialer->url);
    if (error == 0 && dialer->tls != NULL) {
        error = nng_dialer_set_ptr(dialer->handle, NNG_OPT_TLS_CONFIG, dialer->tls);
    }
    if (error == 0) {
        error = nng_dialer_set_bool(dialer->handle, NNG_OPT_TCP_KEEPALIVE, true);
    }

    if (error != 0) {
        close_nng_dialer(dialer);
    }
    return error;
}

static void free_dialer(struct dialer *dialer) {
    close_nng_dialer(dialer);
    if (dialer->tls != NULL) {
        nng_tls_config_free(dialer->tls);
    }
    free(dialer);
}

/* Wait until the connection of an earlier dialer has ended, and then register the handle of this
 * one as the attempt that may connect.
 * @return false: this dialer is not wanted any more */
static bool begin_attempt(const struct dialer *dialer) {
    struct link *link = dialer->link;

    (void)pthread_mutex_lock(&link->lock);
    while (link->wanted == dialer && link->accepted_pipe != LINK_NO_PIPE) {
        (void)pthread_cond_wait(&link->changed, &link->lock);
    }

    const bool wanted = link->wanted == dialer;
    if (wanted) {
        link->attempt_handle = dialer->handle.id;
    }
    (void)pthread_mutex_unlock(&link->lock);
    return wanted;
}

/* Return true if the link is not closed, and its connection is this dialer's. Call it with the
 * lock. */
static bool dialer_owns_open_connection(const struct dialer *dialer) {
    const struct link *link = dialer->link;

    return link->event_fd >= 0 && link->accepted_pipe != LINK_NO_PIPE &&
           link->accepted_handle == dialer->handle.id;
}

/* Wait until the connection of this attempt has ended, if it has made one. Then pause, and withdraw
 * the attempt. During the pause nng 1.5.2 can connect again by itself, because half of its random
 * times are negative (see set_socket_options()). In that case, wait for that connection too. */
static void finish_attempt(const struct dialer *dialer, nng_duration pause_ms) {
    struct link *link = dialer->link;
    const struct timespec pause = {.tv_sec = pause_ms / MS_PER_S,
                                   .tv_nsec = pause_ms % MS_PER_S * (long)MILLISECOND_NS};

    (void)pthread_mutex_lock(&link->lock);
    do {
        while (dialer_owns_open_connection(dialer)) {
            (void)pthread_cond_wait(&link->changed, &link->lock);
        }

        if (link->wanted == dialer) {
            (void)pthread_mutex_unlock(&link->lock);
            (void)nanosleep(&pause, NULL);
            (void)pthread_mutex_lock(&link->lock);
        }
    } while (dialer_owns_open_connection(dialer));

    if (link->wanted == dialer) {
        link->attempt_handle = NO_HANDLE;
    }
    (void)pthread_mutex_unlock(&link->lock);
}

/* Dial for as long as this dialer is wanted. The pause doubles after each failed attempt. */
static void *run_dialer_thread(void *arg) {
    struct dialer *dialer = arg;
    struct link *link = dialer->link;
    nng_duration pause_ms = NET_RECONNECT_MIN_MS;

    while (begin_attempt(dialer)) {
        /* Without flags, the call blocks until the attempt has succeeded or failed. */
        const bool connected = dialer->handle.id != NO_HANDLE &&
                               nng_dialer_start(dialer->handle, /* flags = */ 0) == 0;
        if (connected) {
            pause_ms = NET_RECONNECT_MIN_MS;
        }
        finish_attempt(dialer, pause_ms);
        pause_ms = MIN(2 * pause_ms, NET_RECONNECT_MAX_MS);

        close_nng_dialer(dialer);
        (void)create_nng_dialer(dialer); /* if this fails, the next round tries again */
    }

    free_dialer(dialer);
    release_link_reference(link);
    return NULL;
}

/* Start the dialer's thread, which then owns it, and make it the wanted one.
 * @return 0; an error of nng's */
static int start_dialer_thread(struct dialer *dialer) {
    struct link *link = dialer->link;
    pthread_attr_t attributes;
    pthread_t thread;

    (void)pthread_attr_init(&attributes);
    (void)pthread_attr_setstacksize(&attributes, STACK_BYTES);
    (void)pthread_attr_setdetachstate(&attributes, PTHREAD_CREATE_DETACHED);

    (void)pthread_mutex_lock(&link->lock);
    const int system_error = pthread_create(&thread, &attributes, run_dialer_thread, dialer);
    if (system_error == 0) {
        link->users++;
        set_wanted_dialer(link, dialer);
    }
    (void)pthread_mutex_unlock(&link->lock);

    (void)pthread_attr_destroy(&attributes);
    return system_error == 0 ? 0 : NNG_ESYSERR + system_error;
}

int link_dial(struct link *link, const char *url, nng_tls_config *tls) {
    struct dialer *dialer = malloc(sizeof *dialer);
    if (dialer == NULL) {
        if (tls != NULL) {
            nng_tls_config_free(tls);
        }
        return NNG_ENOMEM;
    }

    *dialer = (struct dialer){.link = link, .tls = tls};
    (void)snprintf(dialer->url, sizeof dialer->url, "%s", url);

    int error = create_nng_dialer(dialer);
    if (error == 0) {
        error = start_dialer_thread(dialer);
    }
    if (error != 0) {
        free_dialer(dialer);
    }
    return error;
}

void link_stop_dialing(struct link *link) {
    if (link == NULL) {
        return;
    }

    (void)pthread_mutex_lock(&link->lock);
    set_wanted_dialer(link, NULL);
    (void)pthread_mutex_unlock(&link->lock);
}
