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

/** The points of a session at which a message can be counted. */
enum smtp_step {
    STEP_NONE,
    STEP_MAIL, /**< a message begins */
    STEP_TEXT  /**< its text or TLS begins, so no further recipient of it can be seen */
};

/** Lines that were commands, unless they were part of a message's text. */
struct doubtful_commands {
    bool mail, data, bdat;
};

/**
 * The state is in `in_tls`, `is_lost`, `is_joining` and `in_data`; smtp_tracker.c lists the
 * transitions. `awaited_for_data`, `uses_bare_lf`, `has_doubtful_dot` and `has_sent_final_dot` only
 * serve to find the beginning and the end of a text, and `has_sent_starttls` the beginning of TLS.
 * `in_mail`, `has_seen_mail`, `cannot_replay` and `is_answered` describe the session in any state.
 * `only_counts` is an option.
 */
struct smtp_tracker {
    uint32_t awaited;    /**< replies that the receiver owes */
    uint32_t messages;   /**< the number of messages that have begun */
    uint32_t recipients; /**< the recipients that the program has named since MAIL */
    /** Replies still awaited up to and including the reply to DATA; 0: that has come. */
    uint32_t awaited_for_data;
    int code;     /**< the code of the last reply; 0 before the greeting */
    bool in_mail; /**< a message is under way: after MAIL, until it is sent or given up */
    /** MAIL was seen; else `in_mail` is only what smtp_tracker_begin_mid_session() assumes. */
    bool has_seen_mail;
    bool in_data;           /**< the program sends the text of a message */
    bool has_sent_starttls; /**< the program has sent STARTTLS, which may have been refused */
    bool in_tls;            /**< TLS has begun, so neither side can be followed any more */
    bool is_lost;           /**< the program's side cannot be followed any more */
    /** Repeating `hello` would not restore the receiver's state, for example after AUTH. */
    bool cannot_replay;
    bool is_answered;        /**< the last data came from the receiver, not from the program */
    bool uses_bare_lf;       /**< the DATA command had no CR */
    bool has_doubtful_dot;   /**< a dot with a bare LF may have ended the text */
    bool only_counts;        /**< go on after an unexpected reply; then the phase is not reliable */
    bool has_sent_final_dot; /**< the text has ended since the last DATA */
    bool is_joining;         /**< no reply has come since smtp_tracker_begin_mid_session() */
    /** The commands that have passed since smtp_tracker_begin_mid_session(). */
    struct doubtful_commands doubtful;
    struct line hello; /**< the last EHLO or HELO, with its line end */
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

/** Begin at an unknown point of a connection, only to count its messages. No step is reported until
 * a reply shows whether the program was sending commands or a text. */
void smtp_tracker_begin_mid_session(struct smtp_tracker *smtp);

/** Return the first step that has turned out to have passed while joining. */
enum smtp_step smtp_tracker_missed_step(const struct smtp_tracker *smtp);
void smtp_tracker_forget_missed_step(struct smtp_tracker *smtp);

/** Return the step that begins with this data of the program. */
enum smtp_step smtp_tracker_classify_command(const struct smtp_tracker *smtp, const char *data,
                                             size_t size);

/** Follow data of the program, but stop before a step that begins later in it.
 * @return the bytes that were followed; at least one of any */
size_t smtp_tracker_on_command(struct smtp_tracker *smtp, const char *data, size_t size);

/** Follow data of the receiver. report: gets each line that begins with 4 or 5; can be NULL */
void smtp_tracker_on_reply(struct smtp_tracker *smtp, const char *data, size_t size,
                           void (*report)(void *arg, const char *line), void *arg);

enum smtp_phase smtp_phase(const struct smtp_tracker *smtp);

/** Is the session within a message of which the tracker has seen a MAIL or RCPT command? */
bool smtp_tracker_is_in_transaction(const struct smtp_tracker *smtp);

/** Can the session continue on a new connection, after replaying `hello`? */
bool smtp_tracker_can_reconnect(const struct smtp_tracker *smtp);
