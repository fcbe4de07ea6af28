/* SPDX-License-Identifier: MIT */
#pragma once
/** Check a sender that an operator has written against the names that mail servers pass. */
#include <stdbool.h>

#include <slotshare/slotshare.h>

/** Return the number of a user of this host; -1: there is none. */
long sender_find_user(const char *name);

/** Has a sender the form uid:NAME, and not uid:NUMBER? */
bool sender_names_user(const char *sender);

/** Is this uid:NUMBER, and has no user of this host that number? */
bool sender_is_unused_number(const char *sender);

/** Convert uid:NAME to uid:NUMBER, which is how mail servers name a local user.
 * @return `buffer`, or `sender` if that has another form; NULL: this host has no such user */
const char *sender_resolve_user(const char *sender, char buffer[SLOTSHARE_SENDER_MAX + 1]);

/** Return why this name probably matches no mail, and what to write; NULL: it looks right. */
const char *sender_find_mistake(const char *sender);

/* ---- a sender on the command line ---- */

enum sender_kind { SENDER_LOGIN, SENDER_ADDRESS, SENDER_USER, SENDER_DOMAIN };

/** @param sender  as limits list it */
enum sender_kind sender_kind_of(const char *sender);

#define TYPED_LOGIN "login:"
#define TYPED_ADDRESS "address:"

/**
 * The senders that a typed name can mean, as limits list them; "": none. All commands read it here.
 *
 *     typed                   login           other
 *     web1                    web1            uid:web1, if this host has that user
 *     bob@a.example           bob@a.example   from:bob@a.example
 *     address:bob@a.example   the same
 *     login:web1              web1
 *     uid:web1, uid:1000                      that
 *     from:bob+x@a.example                    from:bob@a.example
 *     *@a.example                             that
 */
struct typed_sender {
    const char *text; /**< as it was typed, but without TYPED_ADDRESS */
    char login[SLOTSHARE_SENDER_MAX + 1];
    char other[SLOTSHARE_SENDER_MAX + 1];
    char envelope[SLOTSHARE_SENDER_MAX + 1]; /**< an address or pattern, as by address_name() */
    char number[SLOTSHARE_SENDER_MAX + 1];   /**< uid:NUMBER here, if a user was typed by name */
    bool is_bare_name;                       /**< as web1, so it can be a user of another host */
    bool is_by_address;                      /**< it had TYPED_ADDRESS */
    bool is_unknown_user;                    /**< it is uid:NAME, and this host has no such user */
};

/** @return false: it is not the name of a sender */
bool typed_sender_parse(const char *text, struct typed_sender *out);

/** Write `other` as slotshare_with_sender() names it on this host. */
void typed_sender_name_other(const struct typed_sender *typed, char out[SLOTSHARE_SENDER_MAX + 1]);
