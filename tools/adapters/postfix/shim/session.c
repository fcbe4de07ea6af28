/* SPDX-License-Identifier: MIT */
/* Follow the SMTP session of a delivery. Have the watcher count each message before its commands
 * leave, and report how the session has ended, so that the watcher knows when its slot is free.
 * The quoted words, such as "tie" and "left", are requests of protocol.h.
 *
 * With TLS, each write is seen twice: as plain text in SSL_write() (LAYER_TLS), and as records in
 * write() (LAYER_SOCKET). Only the plain text is parsed.
 *
 * A session begins in one of three ways:
 *
 * - with connect();
 * - with EHLO on another socket, after smtp(8) has passed the connection to tlsproxy(8);
 * - with RSET on a socket from the connection cache (see smtp_rset_timeout in postconf(5)). If that
 *   write fails, Postfix drops the socket silently, and connects.
 *
 *   state      event                              request            next state
 *   any        connect() gets a slot              "tie"              limited
 *   no socket  RSET or MAIL FROM                  "reuse"            limited, uncounted or refused
 *   any        EHLO, with a hand-over of a slot   "alias COOKIE"     limited
 *              EHLO, with that of a refusal                          refused
 *              EHLO, without a hand-over                             uncounted
 *   limited    the watcher refuses a message                         refused
 *              close(), perhaps for tlsproxy      "alias 0", "left"  no socket
 *              any other close()                  "left"             no socket
 *   refused    close()                            "left"             no socket
 *   uncounted  close()                                               no socket
 *
 * The *hand-over* lets the session on the socket to tlsproxy inherit the verdict of connect(). */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "base/macros.h"
#include "shm/system/ip.h"
#include "tools/adapters/postfix/shim/dialogue.h"
#include "tools/adapters/postfix/shim/shim.h"

/* A handshake, also with a retry and a close_notify, takes fewer writes than this. */
enum { HANDSHAKE_WRITES = 6 };

static struct session {
    int fd;                      /* the socket to the receiver; -1: none */
    enum verdict verdict;        /* encodes the state; read it through the predicates below */
    bool is_used;                /* Postfix has read or written, so it was established */
    bool offers_hand_over;       /* the next EHLO on another socket inherits `verdict` */
    bool is_encrypted;           /* the socket carries TLS records */
    unsigned tls_writes;         /* writes of TLS records before the shim has seen MAIL FROM */
    bool has_seen_ssl_write;     /* the shim sees the plain text of this TLS session */
    unsigned counted_recipients; /* how many the watcher was asked to count */
    bool must_count_accepted;    /* ask again before the content, with the accepted recipients */
    struct dialogue dialogue;
} session = {.fd = -1};

/* ---- states ---- */

static bool has_socket(void) {
    return session.fd >= 0;
}

/* Does the session have a slot and no refusal, so that the watcher wants to know what happens? */
static bool session_is_limited(void) {
    return session.verdict == VERDICT_GO || session.verdict == VERDICT_GO_RATED;
}

/* Is it limited, and does a rate limit apply to its messages? */
static bool session_is_rated(void) {
    return session.verdict == VERDICT_GO_RATED;
}

/* Must each write fail? The session has a slot if a message was refused, but need not have one if
 * its reuse was. Only the watcher knows which. */
static bool session_is_refused(void) {
    return session.verdict == VERDICT_DEFER;
}

static bool session_is_uncounted(void) {
    return session.verdict == VERDICT_UNCOUNTED;
}

/* ---- transitions ---- */

/* Use up the hand-over, if there is one. */
static void begin_proxied_session(int fd) {
    const enum verdict verdict = session.offers_hand_over ? session.verdict : VERDICT_UNCOUNTED;

    session = (struct session){.fd = fd, .verdict = verdict};
    if (session_is_limited()) {
        (void)watcher_send_request(NO_ATTACHMENT, "alias %llu", socket_cookie(fd));
    }
}

/* The session is no longer followed, so its socket is never kept idle or passed to tlsproxy. A slot
 * that it has stays held. */
static void refuse_session(void) {
    session.verdict = VERDICT_DEFER;
}

static void cancel_hand_over(void) {
    session.offers_hand_over = false;
}

/* smtp(8) passes a connection on only in the middle of a session, before any mail. */
static void restrict_hand_over_at_close(enum ending ending) {
    session.offers_hand_over &= ending == ENDING_OTHER && !session.dialogue.has_mail;
}

/* `verdict` and `offers_hand_over` remain as the hand-over. A new session resets all fields. */
static void forget_socket(void) {
    session.fd = -1;
}

/* ---- the calls of smtp(8) ---- */

/* Report both ends of the connection, so that the watcher can ask the kernel about its state. */
static void report_socket_endpoints(int fd, const struct sockaddr *to) {
    struct sockaddr_storage storage = {0};
    struct sockaddr *from = (struct sockaddr *)&storage;
    char local[INET6_ADDRSTRLEN];
    char remote[INET6_ADDRSTRLEN];

    (void)getsockname(fd, from, &(socklen_t){sizeof storage});
    ip_format_address(to->sa_family, ip_bytes(from), local);
    ip_format_address(to->sa_family, ip_bytes(to), remote);
    (void)watcher_send_request(NO_ATTACHMENT, "tie %s %u %s %u", local, ip_port(from), remote,
                               ip_port(to));
}

int session_connect(int fd, const struct sockaddr *to, socklen_t length) {
    const __CONST_SOCKADDR_ARG address = {.__sockaddr__ = to};
    const enum verdict verdict = delivery_ask_to_connect(fd, to);
    if (verdict == VERDICT_DEFER) {
        errno = EUSERS; /* the shim's strerror() turns this into the reason */
        return -1;
    }

    const int result = NEXT(connect)(fd, address, length);
    const int saved_errno = errno;

    if (verdict != VERDICT_UNCOUNTED) {
        session = (struct session){.fd = fd, .verdict = verdict, .offers_hand_over = true};
        report_socket_endpoints(fd, to);
    } else if (!has_socket()) { /* during a session, this would be the server of a lookup table */
        cancel_hand_over();
    }

    errno = saved_errno;
    return result;
}

static bool starts_with(const char *data, size_t size, const char *text) {
    return size >= strlen(text) && memcmp(data, text, strlen(text)) == 0;
}

static bool is_greeting(const char *data, size_t size) {
    return starts_with(data, size, "EHLO ") || starts_with(data, size, "HELO ");
}

static bool is_first_command_of_reuse(const char *data, size_t size) {
    return starts_with(data, size, "RSET\r\n") || starts_with(data, size, "MAIL FROM:");
}

/* Begin a session if this write to another descriptor is its first command. */
static void detect_session_on_new_fd(int fd, const char *data, size_t size) {
    if (is_greeting(data, size)) {
        begin_proxied_session(fd);
    } else if (!has_socket() && is_first_command_of_reuse(data, size)) {
        session = (struct session){.fd = fd, .verdict = delivery_ask_to_reuse_connection(fd)};
    }
}

/* Is this the plain text of a session that has a slot? */
static bool is_tracked_plaintext(int fd, enum layer layer) {
    return fd == session.fd && session_is_limited() && session.is_encrypted == (layer == LAYER_TLS);
}

/* Have the watcher count the message and the recipients that these commands would add. */
static void count_attempt(const char *commands, size_t size) {
    /* The write may still fail, so follow it on a copy. */
    struct dialogue after = session.dialogue;
    dialogue_on_write(&after, commands, size);
    const unsigned recipients = dialogue_recipients_to_count(&after);
    if (recipients <= session.counted_recipients) { /* a write can be repeated */
        return;
    }

    /* Count all recipients at once. Without PIPELINING they come one by one, and a limit could run
     * out in between. */
    const unsigned announced = delivery_uncounted_recipients();
    session.counted_recipients = MAX(announced, recipients);
    const enum verdict verdict =
        delivery_ask_to_send(session.counted_recipients, STAGE_ATTEMPT, session_is_rated());

    session.must_count_accepted |= verdict == VERDICT_GO_TO_CONTENT;
    if (verdict == VERDICT_DEFER) {
        refuse_session();
    }
}

/* Before the first write of content, have the watcher count the recipients that the receiver has
 * accepted, if it has asked for that. After a refusal, the content does not leave. */
static void count_accepted_recipients(void) {
    const unsigned accepted = dialogue_accepted_recipients(&session.dialogue);
    if (!session.must_count_accepted || accepted == 0) {
        return;
    }

    session.must_count_accepted = false;
    if (delivery_ask_to_send(accepted, STAGE_ACCEPTED, session_is_rated()) == VERDICT_DEFER) {
        refuse_session();
        /* After a failed write of content, Postfix would wait minutes for an early reply. */
        (void)shutdown(session.fd, SHUT_RD);
    }
}

/* Notice the start of TLS in a write to the socket, and count the writes from then on. */
static void track_tls_records(const char *data, size_t size) {
    session.is_encrypted |= starts_with(data, size, "\x16\x03"); /* a ClientHello */
    if (session.is_encrypted) {
        session.tls_writes++;
    }
}

bool session_ask_to_write(int fd, enum layer layer, const char *data, size_t size) {
    if (fd != session.fd && layer == LAYER_SOCKET) {
        delivery_before_write(fd, data, size);
        detect_session_on_new_fd(fd, data, size);
    }
    if (fd != session.fd) {
        return true;
    }

    session.is_used = true;
    session.has_seen_ssl_write |= layer == LAYER_TLS;
    if (layer == LAYER_SOCKET && !session.dialogue.has_mail) {
        track_tls_records(data, size);
    }

    if (is_tracked_plaintext(fd, layer)) {
        if (session.dialogue.in_data) {
            count_accepted_recipients();
        } else {
            count_attempt(data, size);
        }
    }
    return !session_is_refused();
}

void session_after_write(int fd, enum layer layer, const char *data, ssize_t size) {
    if (size > 0 && is_tracked_plaintext(fd, layer)) {
        dialogue_on_write(&session.dialogue, data, (size_t)size);
    }
}

static void report_reply(const char *reply) {
    char acceptance[sizeof "250 4294967295"];

    if (reply[0] == '2') {
        (void)snprintf(acceptance, sizeof acceptance, "250 %u",
                       dialogue_accepted_recipients(&session.dialogue));
        reply = acceptance;
    }
    delivery_report_smtp_reply(reply, session.dialogue.has_mail);
}

void session_after_read(int fd, enum layer layer, const char *data, ssize_t size) {
    session.is_used |= fd == session.fd;
    if (size <= 0) {
        return;
    }

    if (is_tracked_plaintext(fd, layer)) {
        dialogue_on_read(&session.dialogue, data, (size_t)size, report_reply);
    } else if (fd != session.fd) {
        delivery_after_read(fd, data, (size_t)size);
    }
}

static enum ending classify_session_end(bool is_connected) {
    /* More than a handshake has gone over TLS, but not through SSL_write(). */
    if (session.tls_writes >= HANDSHAKE_WRITES && !session.has_seen_ssl_write) {
        return ENDING_OPAQUE;
    }

    /* A near receiver can have closed already, and have answered our close_notify with a reset. */
    if (session.dialogue.has_quit) {
        return ENDING_QUIT;
    }
    if (!is_connected) {
        return session.is_used ? ENDING_OTHER : ENDING_FAILED;
    }

    const bool is_idle =
        session_is_limited() && !session.is_encrypted && dialogue_is_idle(&session.dialogue);
    return is_idle ? ENDING_IDLE : ENDING_OTHER;
}

/* Should the watcher get a copy of the TCP socket, in case tlsproxy takes that over? This is
 * stricter than `offers_hand_over`, and does not affect what the next EHLO inherits. */
static bool may_be_passed_to_proxy(void) {
    if (!session.offers_hand_over || !session_is_limited() || session.is_encrypted) {
        return false;
    }

    /* smtp(8) passes a connection to tlsproxy after the reply to STARTTLS, or at once in wrapper
     * mode. */
    return !session.dialogue.may_begin_mail && session.dialogue.unanswered == 0;
}

static bool is_orderly(enum ending ending) {
    return ending == ENDING_QUIT || ending == ENDING_IDLE;
}

/* After an orderly end, the watcher gets a copy of the socket. Postfix closes without reading the
 * reply to QUIT, so the kernel would reset the connection and forget it, while the receiver still
 * counts it. With the copy, the watcher sees the receiver's FIN, and can end an idle connection. */
static void report_session_end(int fd, enum ending ending) {
    if (may_be_passed_to_proxy()) {
        (void)watcher_send_request(fd, "alias 0"); /* 0: the socket to tlsproxy is not known yet */
    }

    if (!session_is_uncounted()) {
        const int attached = is_orderly(ending) ? fd : NO_ATTACHMENT;
        (void)watcher_send_request(attached, "left %s", session_ending_name(ending));
    }
}

bool session_before_close(int fd) {
    struct sockaddr_storage peer;
    if (fd != session.fd) {
        return false;
    }

    const bool is_connected =
        getpeername(fd, (struct sockaddr *)&peer, &(socklen_t){sizeof peer}) == 0;
    const enum ending ending = classify_session_end(is_connected);

    restrict_hand_over_at_close(ending);
    report_session_end(fd, ending);
    forget_socket();
    return is_orderly(ending) && session_is_limited();
}
