/* SPDX-License-Identifier: MIT */
#pragma once
/** Split and classify the URLs of members. These functions send nothing over the network. */
#include <stdbool.h>
#include <stddef.h>

#include "conf/conf.h"

/** Split a URL that conf_load() has accepted. Leave out brackets around an IPv6 address.
 * @param port  part of url; a service name or a number */
void address_split_host_and_port(const char *url, char *host, size_t size, const char **port);

enum address_kind {
    ADDRESS_NAME,     /**< a host name other than "localhost" */
    ADDRESS_LOOPBACK, /**< only this host can reach it */
    ADDRESS_PRIVATE,  /**< of a private network */
    ADDRESS_PUBLIC,   /**< the others, and 0.0.0.0 and [::], which are all addresses of a host */
};
/** Return what kind of address the host of such a URL is. */
enum address_kind address_kind(const char *url);
/** The same for a name or an address without brackets. */
enum address_kind address_kind_of_host(const char *host);

enum { ADDRESS_TEXT = 16 }; /**< bytes of an IPv4 address as text, with its NUL */

/**
 * Find out whether /etc/hosts maps the name at which other hosts must reach this node to a loopback
 * address, as Debian's installer does with "127.0.1.1 HOST". Not thread-safe, because of
 * gethostent().
 * @param name  gets the host name of this node's URL, in at most `size` bytes
 * @param address  gets the loopback address of that name; ADDRESS_TEXT bytes
 * @return false: it does not, or the URL has an address or "localhost", or all members are on this
 *         host. A sole member with TLS counts as having others. Both buffers are undefined then.
 */
bool address_is_loopback_alias(const struct conf *conf, char *name, size_t size, char *address);
