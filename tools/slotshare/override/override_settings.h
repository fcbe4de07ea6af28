/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The command line of `slotshare override`, and the kinds of target that it can name. Only the
 * files of that command include this.
 *
 * After --sender or --address, section.binding is an identity (conf/base/sender.h) that contains
 * the sender or the address, and is no name of a binding.
 */
#include "conf/conf.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/bridge_client.h"
#include "tools/slotshare/names/sender_option.h"
#include "tools/slotshare/override/override_sender_limit.h"
#include "tools/slotshare/override/override_senders.h"

/* What the names of a command select. With 'clear --all', the names are validated in the same
 * way, but the change ignores them: see names_to_change(). */
enum target_kind {
    /* A whole section, such as [limit "google"] or [domain "gmail.com"]. In a cluster, the bridge
     * proposes the override, and all members commit it. */
    TARGET_SECTION,
    /* One counter of a [limit] with count_per, named by --limit and a binding, domain or host. This
     * needs no commit, so it is written straight into the segment, as is everything on a single
     * host. */
    TARGET_COUNTER,
    /* A counter that a receiver's reply has throttled, and that no section can name. It can only be
     * cleared. */
    TARGET_THROTTLE,
};

struct settings {
    struct bridge_client client;
    const char *scope, *duration, *server, *address;
    const char *sender;              /* as the operator writes it */
    const char *spelling;            /* the name of one of `senders`; NULL: `sender` says it all */
    const char *name;                /* the operand NAME; NULL: the options name the section */
    struct conf_limit named_section; /* the section of that name */
    struct sender_counter sender_names;               /* the names that --sender stands for */
    char address_identity[SLOTSHARE_BINDING_MAX + 1]; /* the identity that --address stands for */
    struct slotshare_section section; /* what to override; can point into the three fields above */
    struct sender_list senders;       /* all that --sender fits */
    bool is_also_host; /* NAME stands for the [host] of that name, besides named_section */
    bool is_answered;  /* the command has printed its success for another override of `sender` */
    bool connections, all, json;
};

/* Return whether the target is TARGET_COUNTER, which the names alone decide. */
static inline bool names_select_one_counter(const struct settings *settings) {
    const struct slotshare_section *section = &settings->section;
    return section->limit != NULL &&
           (section->binding != NULL || section->domain != NULL || section->host != NULL);
}

static inline bool binding_is_identity(const struct settings *settings) {
    return settings->sender != NULL || settings->address != NULL;
}

/* Return the names in the form that the library takes, in which NULL stands for 'clear --all'. */
static inline const struct slotshare_section *names_to_change(const struct settings *settings) {
    return settings->all ? NULL : &settings->section;
}

static inline bool is_to_be_cleared(const struct conf_override *override) {
    return override->over;
}

/* The override of a TARGET_THROTTLE has no section. These two functions encode that. */
static inline void set_target_to_throttle(struct conf_override *override) {
    override->scope = SLOTSHARE_SCOPE_NONE;
}

static inline bool target_is_throttle(const struct conf_override *override) {
    return override->scope == SLOTSHARE_SCOPE_NONE;
}

/* Return the kind of the target, after override_resolve_target() has succeeded. */
static inline enum target_kind kind_of_target(const struct settings *settings,
                                              const struct conf_override *override) {
    if (names_select_one_counter(settings)) {
        return TARGET_COUNTER;
    }
    return target_is_throttle(override) ? TARGET_THROTTLE : TARGET_SECTION;
}
