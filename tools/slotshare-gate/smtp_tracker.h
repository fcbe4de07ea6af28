/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A passive SMTP state tracker. It follows a session from outside, to find refusals, new messages,
 * and the moments at which the session can safely be interrupted. Both sides can send any bytes.
 */
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/** The beginning of a line. */
struct line {
    size_t length;
    char text[512];
};

struct smtp_tracker {
    uint32_t awaited;    /**< replies that the receiver owes */
    uint32_t messages;   /**< that have begun */
    uint32_t recipients; /**< that the program has named since MAIL */
    int code;            /**< of the last reply */
    bool in_mail;        /**< after MAIL, until the message is sent or given up */
    bool in_data;        /**< the program sends the text of a message */
    bool asks_tls;       /**< the program has sent STARTTLS */
    bool in_tls;         /**< neither side can be followed any more */
    bool is_lost;        /**< the program's side cannot be followed any more */
    bool is_unique;      /**< `hello` does not restore the state of the receiver, as after AUTH */
    bool is_answered;    /**< the receiver has sent last */
    bool uses_bare_lf;   /**< the DATA command had no CR */
    bool may_have_ended; /**< the last line of the text was a dot with a bare LF */
    bool only_counts;    /**< go on after an unexpected reply; then the phase is not reliable */
    struct line hello;   /**< the last EHLO or HELO, with its line end */
    struct line command, reply;
};

/** What the SMTP session is doing. */
enum smtp_phase {
    SMTP_BUSY,    /**< the receiver owes a reply, or a message is being sent */
    SMTP_IN_MAIL, /**< the program has begun a message, and must continue */
    SMTP_UNKNOWN, /**< the receiver has sent last; nothing more is known */
    SMTP_IDLE     /**< no message has begun */
};

/** Begin a connection, which waits for its greeting. This keeps `hello`. */
void smtp_tracker_begin(struct smtp_tracker *smtp);

/** The points of a session at which a message can be counted. */
enum smtp_step {
    STEP_NONE,
    STEP_MAIL, /**< a message begins */
    STEP_TEXT  /**< its text or TLS begins, so no further recipient of it can be seen */
};

/** Return the step that begins with this data of the program. */
enum smtp_step smtp_tracker_classify_command(const struct smtp_tracker *smtp, const char *data,
                                             size_t size);

/** Follow data of the program, but stop before a step that begins later in it.
 * @return the bytes that were followed; at least one of any */
size_t smtp_tracker_on_command(struct smtp_tracker *smtp, const char *data, size_t size);

/** Follow data of the receiver. report: called for each line that begins with 4 or 5 */
void smtp_tracker_on_reply(struct smtp_tracker *smtp, const char *data, size_t size,
                           void (*report)(void *arg, const char *line), void *arg);

enum smtp_phase smtp_phase(const struct smtp_tracker *smtp);

/** Can the session continue on a new connection, after replaying `hello`? */
bool smtp_tracker_can_reconnect(const struct smtp_tracker *smtp);
