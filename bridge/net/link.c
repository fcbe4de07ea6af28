/* SPDX-License-Identifier: MIT */
/* The socket of one subscription, and the threads that dial for it (link.h). */
#include "bridge/net/link.h"

#include <nng/protocol/pubsub0/sub.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <time.h>

#include "base/macros.h"
#include "bridge/net/net.h"

enum { STACK_BYTES = 256 * 1024 }; /* of each thread that dials */

/* What one call of link_dial() has asked for. It belongs to its thread. */
struct dialer {
    struct link *link;
    char url[CONF_URL_MAX + 2];
    nng_tls_config *tls;
    nng_dialer handle; /* nng's dialer for one attempt, and for the connection that it makes */
};

struct link {
    nng_socket socket;
    _Atomic uint32_t pipe; /* the accepted connection, once it receives; 0: none */

    pthread_mutex_t lock; /* guards the fields below. Call no function of nng while holding it */
    pthread_cond_t changed;
    unsigned users;              /* the threads, and the owner until link_close() */
    int event_fd;                /* -1: the link is closed */
    const struct dialer *wanted; /* the one that may make connections; NULL: none */
    uint32_t attempt;            /* id of its handle while that may connect; 0: none may */
    uint32_t accepted;           /* id of the connection; 0: none */
    uint32_t accepted_from;      /* id of the handle that has made it */
};

/* ---- the socket ---- */

/* Accept a new connection only if the present attempt has made it, and there is no other. Call it
 * with the lock. */
static bool accept_pipe(struct link *link, uint32_t pipe_id, uint32_t dialer_id) {
    if (dialer_id == 0 || dialer_id != link->attempt || link->accepted != 0) {
        return false;
    }

    link->accepted = pipe_id;
    link->accepted_from = dialer_id;
    return true;
}

/* Tell the owner that the accepted connection has begun to receive, or has ended. Call it with the
 * lock. Relaxed: no other data depends on `pipe`. */
static void announce_pipe_change(struct link *link, nng_pipe_ev event) {
    if (event == NNG_PIPE_EV_REM_POST) {
        link->accepted_from = 0;
        link->accepted = 0;
        (void)pthread_cond_broadcast(&link->changed);
    }

    atomic_store_explicit(&link->pipe, link->accepted, memory_order_relaxed);
    if (link->event_fd >= 0) {
        (void)eventfd_write(link->event_fd, 1); /* readable even if the counter is full */
    }
}

/* Callback on a thread of nng's. The end of a connection can be reported before its ADD_POST. */
static void on_pipe_event(nng_pipe pipe, nng_pipe_ev event, void *arg) {
    struct link *link = arg;
    const uint32_t dialer_id = event == NNG_PIPE_EV_ADD_PRE ? nng_pipe_dialer(pipe).id : 0;
    bool refused = false;

    (void)pthread_mutex_lock(&link->lock);
    if (event == NNG_PIPE_EV_ADD_PRE) {
        refused = !accept_pipe(link, pipe.id, dialer_id);
    } else if (pipe.id == link->accepted) {
        announce_pipe_change(link, event);
    }
    (void)pthread_mutex_unlock(&link->lock);

    if (refused) {
        (void)nng_pipe_close(pipe); /* it receives nothing yet, so that is safe */
    }
}

/* @return 0; an error of nng's */
static int set_socket_options(const nng_socket *socket) {
    int rc = nng_socket_set(*socket, NNG_OPT_SUB_SUBSCRIBE, "", 0);
    if (rc != 0) {
        return rc;
    }
    rc = nng_socket_set_int(*socket, NNG_OPT_RECVBUF, NET_RECEIVE_QUEUE);
    if (rc != 0) {
        return rc;
    }
    rc = nng_socket_set_size(*socket, NNG_OPT_RECVMAXSZ, NET_MESSAGE_MAX);
    if (rc != 0) {
        return rc;
    }

    /* After a connection has ended, nng dials again at a random time within RECONNMINT, which
     * cannot be switched off. The longest time, 24 days, leaves the dialing to us. */
    rc = nng_socket_set_ms(*socket, NNG_OPT_RECONNMINT, INT32_MAX);
    if (rc != 0) {
        return rc;
    }
    return nng_socket_set_ms(*socket, NNG_OPT_RECONNMAXT, 0);
}

/* @return 0; an error of nng's */
static int open_socket(struct link *link) {
    int rc = nng_sub0_open(&link->socket);
    if (rc != 0) {
        return rc;
    }
    rc = set_socket_options(&link->socket);
    if (rc != 0) {
        return rc;
    }

    rc = nng_pipe_notify(link->socket, NNG_PIPE_EV_ADD_PRE, on_pipe_event, link);
    if (rc != 0) {
        return rc;
    }
    rc = nng_pipe_notify(link->socket, NNG_PIPE_EV_ADD_POST, on_pipe_event, link);
    if (rc != 0) {
        return rc;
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
    const int rc = open_socket(link);
    if (rc != 0) {
        release_link_reference(link);
        return rc;
    }

    *out = link;
    return 0;
}

/* Choose the dialer that may make connections, and wake the threads. Call it with the lock. */
static void set_wanted_dialer(struct link *link, const struct dialer *dialer) {
    link->wanted = dialer;
    link->attempt = 0;
    (void)pthread_cond_broadcast(&link->changed);
}

void link_close(struct link *link) {
    if (link == NULL) {
        return;
    }

    (void)pthread_mutex_lock(&link->lock);
    link->event_fd = -1;
    set_wanted_dialer(link, NULL);
    (void)pthread_mutex_unlock(&link->lock);

    release_link_reference(link);
}

nng_socket link_socket(const struct link *link) {
    return link->socket;
}

/* Relaxed: as in announce_pipe_change(). */
uint32_t link_nng_pipe_id(const struct link *link) {
    return link != NULL ? atomic_load_explicit(&link->pipe, memory_order_relaxed) : 0;
}

/* ---- dialing ---- */

static void close_nng_dialer(struct dialer *dialer) {
    if (dialer->handle.id != 0) {
        (void)nng_dialer_close(dialer->handle);
    }
    dialer->handle = (nng_dialer)NNG_DIALER_INITIALIZER;
}

/* @return 0; an error of nng's, and there is no handle */
static int create_nng_dialer(struct dialer *dialer) {
    int rc = nng_dialer_create(&dialer->handle, dialer->link->socket, dialer->url);
    if (rc == 0 && dialer->tls != NULL) {
        rc = nng_dialer_set_ptr(dialer->handle, NNG_OPT_TLS_CONFIG, dialer->tls);
    }
    if (rc == 0) {
        rc = nng_dialer_set_bool(dialer->handle, NNG_OPT_TCP_KEEPALIVE, true);
    }

    if (rc != 0) {
        close_nng_dialer(dialer);
    }
    return rc;
}

static void free_dialer(struct dialer *dialer) {
    close_nng_dialer(dialer);
    if (dialer->tls != NULL) {
        nng_tls_config_free(dialer->tls);
    }
    free(dialer);
}

/* Wait until the connection of an earlier dialer has ended.
 * @return false: this dialer is not wanted any more */
static bool wait_for_turn_to_dial(const struct dialer *dialer) {
    struct link *link = dialer->link;

    (void)pthread_mutex_lock(&link->lock);
    while (link->wanted == dialer && link->accepted != 0) {
        (void)pthread_cond_wait(&link->changed, &link->lock);
    }

    const bool wanted = link->wanted == dialer;
    if (wanted) {
        link->attempt = dialer->handle.id;
    }
    (void)pthread_mutex_unlock(&link->lock);
    return wanted;
}

static bool dialer_owns_open_connection(const struct dialer *dialer) {
    const struct link *link = dialer->link;

    return link->event_fd >= 0 && link->accepted != 0 && link->accepted_from == dialer->handle.id;
}

/* Wait until the connection of this attempt has ended, if it has made one, and then pause. nng
 * 1.5.2 can connect again meanwhile, because half of its random times are negative. */
static void await_disconnect_and_pause(const struct dialer *dialer, nng_duration pause_ms) {
    struct link *link = dialer->link;
    const struct timespec pause = {.tv_sec = pause_ms / 1000,
                                   .tv_nsec = pause_ms % 1000 * 1000000L};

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
        link->attempt = 0;
    }
    (void)pthread_mutex_unlock(&link->lock);
}

/* Dial for as long as this dialer is wanted. The pause doubles after each failed attempt. */
static void *run_dialer_thread(void *arg) {
    struct dialer *dialer = arg;
    struct link *link = dialer->link;
    nng_duration pause_ms = NET_RECONNECT_MIN_MS;

    while (wait_for_turn_to_dial(dialer)) {
        if (dialer->handle.id != 0 && nng_dialer_start(dialer->handle, 0) == 0) {
            pause_ms = NET_RECONNECT_MIN_MS;
        }
        await_disconnect_and_pause(dialer, pause_ms);
        pause_ms = MIN(2 * pause_ms, NET_RECONNECT_MAX_MS);

        close_nng_dialer(dialer);
        (void)create_nng_dialer(dialer); /* if this fails, the next round tries again */
    }

    free_dialer(dialer);
    release_link_reference(link);
    return NULL;
}

/* @return 0; an error of nng's */
static int start_dialer_thread(struct dialer *dialer) {
    struct link *link = dialer->link;
    pthread_attr_t attributes;
    pthread_t thread;

    (void)pthread_attr_init(&attributes);
    (void)pthread_attr_setstacksize(&attributes, STACK_BYTES);
    (void)pthread_attr_setdetachstate(&attributes, PTHREAD_CREATE_DETACHED);

    (void)pthread_mutex_lock(&link->lock);
    const int error = pthread_create(&thread, &attributes, run_dialer_thread, dialer);
    if (error == 0) {
        link->users++;
        set_wanted_dialer(link, dialer);
    }
    (void)pthread_mutex_unlock(&link->lock);

    (void)pthread_attr_destroy(&attributes);
    return error == 0 ? 0 : NNG_ESYSERR + error;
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

    int rc = create_nng_dialer(dialer);
    if (rc == 0) {
        rc = start_dialer_thread(dialer);
    }
    if (rc != 0) {
        free_dialer(dialer);
    }
    return rc;
}

void link_stop_dialing(struct link *link) {
    if (link == NULL) {
        return;
    }

    (void)pthread_mutex_lock(&link->lock);
    set_wanted_dialer(link, NULL);
    (void)pthread_mutex_unlock(&link->lock);
}
