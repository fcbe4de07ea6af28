/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * All that a name can mean which an operator has typed. Each command and the search of the status
 * page read a name here, and then take the meanings that they have a use for.
 *
 *     typed                   login           other sender           also
 *     web1                    web1            uid:web1               a section, a provider, a host
 *     shop.example            shop.example    uid:shop.example       the same, and a domain
 *     bob@a.example           bob@a.example   from:bob@a.example
 *     Bob <bob@a.example>     the same
 *     address:bob@a.example   the same
 *     login:web1              web1
 *     uid:web1, uid:1000                      that
 *     from:bob+x@a.example                    from:bob@a.example
 *     *@a.example                             that
 *     @a.example                              *@a.example            the domain a.example
 *     [relay.example]:587                                            the host relay.example
 *     limit:each,sender:web1  as web1                                a counter
 *
 * Case matters only between sections whose names differ in nothing else. A sender is meant in each
 * of its spellings (spelling.h). Nothing here looks at mail: sender_view.h knows who is in use.
 */
#include "conf/base/name.h"
#include "conf/base/spelling.h"
#include "conf/check/senders.h"

#define TYPED_LOGIN "login:"
#define TYPED_ADDRESS "address:"

enum { TYPED_SENDERS_MAX = 2 * SPELLINGS + 2 };

/** One of the senders that a name can mean. */
struct typed_sender {
    enum sender_kind kind;
    char name[SLOTSHARE_SENDER_MAX + 1]; /**< as limits list it */
    char here[SLOTSHARE_SENDER_MAX + 1]; /**< as slotshare_with_sender() names it on this host */
    /** Mail has this name only in rare cases, as that of a user whom only another host has. */
    bool is_unlikely;
};

/** It points into itself, so it cannot be copied. A text is "" if the name has no such meaning. */
struct typed_name {
    const char *text; /**< the sender as typed, but without blanks, brackets or TYPED_ADDRESS */
    const char *bare; /**< the same without any prefix */

    /* As a sender, in the spelling that was typed. */
    char login[SLOTSHARE_SENDER_MAX + 1];
    char other[SLOTSHARE_SENDER_MAX + 1];     /**< of local users, only one that this host has */
    char envelope[SLOTSHARE_SENDER_MAX + 1];  /**< an address or pattern, as by address_name() */
    char number[SLOTSHARE_SENDER_MAX + 1];    /**< uid:NUMBER here, if a user was typed by name */
    char displayed[SLOTSHARE_SENDER_MAX + 1]; /**< all of "Bob <bob@a.example>" as a login */
    bool is_by_address;                       /**< it had TYPED_ADDRESS */
    bool is_unknown_user;                     /**< it is uid:NAME, and this host has no such user */

    /** `login`, `other`, and then the rest. With none, it is not the name of a sender. */
    struct typed_sender sender[TYPED_SENDERS_MAX];
    size_t senders;

    char receiver[SLOTSHARE_DOMAIN_MAX + 1]; /**< a domain, an MX host or a pattern, normalized */
    bool is_host;                      /**< that was in brackets, so its MX records do not matter */
    const char *section;               /**< a [limit] or a [binding], as the file spells its name */
    bool fits_several_sections;        /**< they differ in case, and none is spelled as typed */
    const struct conf_limit *limit;    /**< an option of `section`; NULL: that is no [limit] */
    const struct conf_limit *provider; /**< in `providers`; NULL: none */

    bool is_counter;
    struct name_parts counter; /**< with `section` and `receiver` in place of what was typed */

    const char *whole; /**< all that was typed, without blanks, or a relay's brackets and port */
    const struct conf *conf, *providers;
    char trimmed[SPELLING_BYTES], rewritten[SPELLING_BYTES], relay[SPELLING_BYTES];
};

/**
 * Read a name. The arguments must last as long as `out`.
 * @param conf       the limits; NULL: no section is wanted
 * @param providers  from providers_load_list(); NULL: no provider is wanted
 */
void typed_name_read(const char *text, const struct conf *conf, const struct conf *providers,
                     struct typed_name *out);

/** As typed_name_read(), for only a sender. @return false: it is not the name of one */
bool typed_name_read_sender(const char *text, struct typed_name *out);

/** Return the host of a relay that is written as in Postfix: [HOST], [HOST]:PORT or DOMAIN:PORT. A
 * host without a dot gets one at its end, so that it is not taken for a section.
 * @param text  can be NULL
 * @return `buffer`; or `text`, if that has no such form */
const char *typed_name_strip_relay(const char *text, char buffer[SPELLING_BYTES]);

/** Read only the `receiver` of a name. @return false: it is not the name of one */
bool typed_name_read_receiver(const char *text, char out[SLOTSHARE_DOMAIN_MAX + 1]);

/** Return whether the name has the form of a sender and of nothing else, as an address has. */
bool typed_name_is_only_sender(const struct typed_name *typed);
