/* SPDX-License-Identifier: MIT */
#pragma once
/** Facts that last a minute at most, unless they say otherwise. */
#include <stdbool.h>

enum recent_fact {
    /** No connection to this host, or on this path, was established. */
    RECENT_DEAD,
    /** This host has answered a transaction with 4xx, or has not taken mail that was sent on to it,
     * and has completed none since. Mail that is sent on to it would wait for Postfix's next retry,
     * and not only for a slot. */
    RECENT_PUT_OFF,
    /** Postfix has needed long between the turn of a message for this domain and its connection,
     * for example because the name of a backup MX host gets no answer. */
    RECENT_SLOW_LOOKUPS,
    /** The watcher has just retried the message with this queue ID, for any of its next hops. This
     * lasts 10 seconds. */
    RECENT_RETRIED,
    /** A receiver has deferred the message with this queue ID. This lasts until it is evicted. */
    RECENT_DEFERRED
};

/** Remember a fact about a name from now on, or forget it if `is_true` is false. */
void recent_facts_set(enum recent_fact fact, const char *name, bool is_true);

/** Was the fact set for this name, and has it neither expired nor been evicted? */
bool recent_facts_contain(enum recent_fact fact, const char *name);
