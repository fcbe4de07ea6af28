/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Refused connections between bridges: counted by reason, and logged once a minute for each reason
 * and address.
 */
#include <arpa/inet.h>
#include <stdint.h>

#include "bridge/log/log.h"

enum refusal {
    REFUSAL_PLAIN,           /**< plain TCP to a TLS port */
    REFUSAL_NO_CERTIFICATE,  /**< TLS without a certificate */
    REFUSAL_WRONG_CA,        /**< its certificate was not signed by our CA */
    REFUSAL_EXPIRED,         /**< its certificate is no longer valid */
    REFUSAL_NOT_YET_VALID,   /**< its certificate is not valid yet */
    REFUSAL_WRONG_NAME,      /**< its certificate names no member, or not the dialed one */
    REFUSAL_BAD_CERTIFICATE, /**< its certificate is invalid for another reason */
    REFUSAL_REFUSES_US,      /**< it refused our certificate, or our TLS */
    REFUSAL_TLS,             /**< its TLS failed for another reason */
    REFUSAL_NOT_A_BRIDGE,    /**< what it sent is not from a bridge */
    REFUSAL_LEFT,            /**< it disconnected before its greeting was complete */
    REFUSAL_SILENT,          /**< it did not greet in time, or its place was needed */
    REFUSAL_TOO_MANY,        /**< more connections than members need */
    REFUSAL_REVOKED,         /**< its certificate is in a revocation list of our ca */
    REFUSALS,                /**< the number of reasons */
    REFUSAL_NONE = REFUSALS, /**< nothing was refused; not valid for the functions below */
};

/** @return the reason as a word for programs, e.g. "wrong-ca", or as a text. Static strings. */
const char *refusal_code(enum refusal why);
const char *refusal_reason(enum refusal why);

enum {
    REFUSAL_EVERY_MS = 60000, /**< minimum interval of log lines with the same reason and address */
    REFUSAL_LOG_ENTRIES = 64, /**< reasons and addresses that are remembered for it */
    REFUSAL_NAME_MAX = 128,   /**< length of a name from a certificate */
};

/** Set `log`, and initialise the rest with zeros. */
struct refusal_stats {
    const struct log *log;
    _Atomic uint64_t count[REFUSALS]; /**< the refusals, by reason; other threads read them */
    struct refusal_log_entry {
        enum refusal why;
        char address[INET6_ADDRSTRLEN];
        struct log_rate rate;
    } log_entry[REFUSAL_LOG_ENTRIES];
};

/**
 * Count and log a refusal.
 * @param address  of the other side
 * @param name     the first one in its certificate; "": unknown
 */
void refusal_count_and_log(struct refusal_stats *stats, enum refusal why, const char *address,
                           const char *name, uint64_t now_ms);
