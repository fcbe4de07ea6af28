/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The private state of the network layer (net.h): the listening side with its connections
 * (listener.c and publisher.c), and one subscription to each other member (subscriber.c).
 */
#include <arpa/inet.h>
#include <stdatomic.h>

#include <nng/nng.h>

#include "bridge/net/link.h"
#include "bridge/net/net.h"
#include "bridge/net/probe.h"
#include "bridge/net/publisher_conn.h"
#include "bridge/net/reject.h"
#include "bridge/net/tls.h"

enum {
    /** Accepted connections: more than all members and unauthenticated peers can have. */
    NET_CONNECTIONS_MAX = 1024,
    NET_NAMES_MAX = 1024, /**< of members, and of former ones */
    LISTEN_BACKLOG = 128, /**< for listen(), and the most that one publisher_serve() accepts */
};

/** Our subscription to one member. */
struct subscriber {
    bool used;    /**< false: this is the entry of this node itself, or of no member */
    bool leaving; /**< the member was removed, but its connection may still be there */
    struct conf_member member;
    struct link *link;
    int fd; /**< readable when messages are there; belongs to nng */
    /** The link does not dial, because the certificates were replaced or the member was removed. */
    bool stopped_dialing;
    nng_msg *message; /**< the last one that net_receive() returned */

    uint32_t logged_pipe;    /**< the connection that was logged last, or LINK_NO_PIPE */
    uint64_t since_ms;       /**< when a connection was made or lost */
    uint64_t received_ms;    /**< when a message last arrived */
    uint64_t next_probe_ms;  /**< 0: no probe was planned yet */
    struct net_probe *probe; /**< NULL: none is under way */
    int family; /**< address family to dial, as a probe has found; AF_UNSPEC: the first address */
    /** The last reason for a failure that was logged. */
    char reason[sizeof((struct net_probe_result *)0)->reason];
    uint64_t next_log_ms; /**< when to log `reason` again */
    uint32_t closed_pipe; /**< the connection that was closed last */
    /** Failures of nng in a row: a probe has reached the member although nng has not, or a closed
     * connection did not end. */
    unsigned nng_failures;
};

/** Notices when the files of the certificates change. */
struct net_watch {
    uint64_t next_ms;
    uint64_t loaded_stamp; /**< a hash of the state of the files when they were read */
    uint64_t polled_stamp; /**< the same at the last check */
};

struct net {
    const struct conf *conf;
    const struct log *log;
    int event_fd; /**< readable when a connection to a member was opened or closed */
    struct refusal_stats refusals;
    struct tls_file_set files; /**< the certificates in use now; all NULL without TLS */
    /** tls_context_certificate_expiry() of these files. Other threads read it. */
    _Atomic int64_t certificates_expiry;
    struct net_watch watch;
    uint64_t maintained_ms; /**< when net_maintain_connections() was last called */
    struct subscriber subscriber[NET_MEMBERS_MAX];

    /* The publisher. */
    struct net_listen_url {
        char url[CONF_URL_MAX + 1]; /**< the URL to listen on */
        bool changed; /**< the URL has changed, but the publisher still listens on an earlier one */
        struct net_probe *probe; /**< finds the addresses of that URL */
        uint64_t next_ms;        /**< when to look these addresses up again */
        struct log_rate rate;    /**< of the warning that none of them can be used */
    } listen_url;
    int listener;
    int epoll;     /**< edge-triggered: each connection is served until its socket blocks */
    uint16_t port; /**< of the listener */
    char address[INET6_ADDRSTRLEN]; /**< of the listener */
    struct message *greeting;       /**< sent to all connections */
    struct tls_context *tls;        /**< for new connections; NULL: plain TCP */
    struct connection *connection[NET_CONNECTIONS_MAX];
    size_t connections;
    /** The names that may connect. connection.member is an index into this table. */
    struct known {
        char name[SLOTSHARE_BINDING_MAX + 1]; /**< "": never used, like all after it */
        bool is_member;                       /**< it is a member now; false: it was one */
    } known[NET_NAMES_MAX];
    size_t next_known;                     /**< the entry to use next, unless it has a member */
    struct conf_join join[CONF_JOINS_MAX]; /**< patterns for nodes that may join by themselves */
    uint32_t joins;
};

/** @return true: this node has certificates. */
static inline bool net_has_tls(const struct net *net) {
    return net->files.text[TLS_CERTIFICATE] != NULL;
}

/** Return false if `i` is past the last name in net->known. */
static inline bool net_has_known_name_at(const struct net *net, size_t i) {
    return i < NET_NAMES_MAX && net->known[i].name[0] != '\0';
}

/**
 * Listen. Connections wait until publisher_serve().
 * @param url  tcp://HOST:PORT or tls+tcp://HOST:PORT; port 0: any
 * @return 0; else error says why: NET_LATER when the address or the port may come free by itself;
 * -1.
 */
int publisher_open(struct net *net, const char *url, char *error, size_t error_size);
void publisher_close(struct net *net);
/** Rebind the listener if this node's URL has changed, or its name resolves to another address. */
void publisher_rebind_if_moved(struct net *net, uint64_t now_ms);
/** Accept connections, continue their greetings, and send what waits. */
void publisher_serve(struct net *net, uint64_t now_ms);
/** Make net_event_fd() readable at these events of epoll.
 * @param conn  NULL if the descriptor is no connection */
bool publisher_watch_fd(const struct net *net, int fd, uint32_t events, struct connection *conn);
/** Write an address as text. It may be of either family, because sockaddr_in6 is the larger one.
 * @param out  INET6_ADDRSTRLEN bytes */
void publisher_format_address(const struct sockaddr_in6 *from, char *out);
/** Allow connections of a member, also long after its removal, because it must be able to learn
 * that. Without TLS every name is allowed. */
void publisher_allow_member(struct net *net, const char *name);
/** End the connections whose certificates are revoked now. */
void publisher_drop_revoked_peers(struct net *net);
/** Note that a node is no longer a member, so that its open connections do not count as requests to
 * join. */
void publisher_note_member_removed(struct net *net, const char *name);

/** Make no further connection with the present certificates. An open one stays. */
void subscriber_stop_dialing(struct subscriber *subscriber);
/** Free the last message that net_receive() returned. */
void subscriber_free_last_message(struct subscriber *subscriber);
/** Close the socket, and free everything and its entry. */
void subscriber_close(struct subscriber *subscriber);

/** Read certificates, and use them if they are valid. `path` may be that of those in use.
 * @return NET_RENEWAL_BAD: error says why, and errno is EAGAIN if only the time is wrong */
enum net_renewal net_load_certificates(struct net *net, const char *const path[TLS_FILES],
                                       char *error, size_t error_size);
/** Read the certificates again if their files have changed. */
void net_reload_changed_certificates(struct net *net, uint64_t now_ms);
