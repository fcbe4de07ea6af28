/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The SMTP ports. Connections to those of `mail_ports` always need a slot. A program that limits
 * a further port creates the empty file PORT.port next to the segment. Then monitors look for
 * connections without a slot on that port, too.
 */
#include <stdbool.h>
#include <stdint.h>

enum {
    PORT_SMTP = 25,
    PORT_SUBMISSIONS = 465, /**< TLS begins at once */
    PORT_SUBMISSION = 587,
    PORT_RELAY = 2525 /**< relays offer it, because providers block the others */
};

static const uint16_t mail_ports[] = {PORT_SMTP, PORT_SUBMISSIONS, PORT_SUBMISSION, PORT_RELAY};
enum { MAIL_PORTS = sizeof mail_ports / sizeof mail_ports[0], PORTS_MAX = 64 };

#define PORT_FILE_ENDING ".port"

/** Ports in host order. */
struct ports {
    uint16_t port[PORTS_MAX];
    uint32_t count;
};

/** Return whether a port, in host order, is one of `mail_ports`. */
static inline bool port_is_for_mail(uint16_t port) {
    for (int i = 0; i < MAIL_PORTS; i++) {
        if (port == mail_ports[i]) {
            return true;
        }
    }
    return false;
}

/** Return one of `mail_ports`, or from index MAIL_PORTS on, one of the further ones. */
static inline uint16_t smtp_ports_get(const struct ports *further, uint32_t index) {
    return index < MAIL_PORTS ? mail_ports[index] : further->port[index - MAIL_PORTS];
}

/** Add a port, unless it is one of `mail_ports`. @return false: it is no port, or the list is full
 */
static inline bool smtp_ports_add(struct ports *further, unsigned long port) {
    if (port == 0 || port > UINT16_MAX || further->count == PORTS_MAX) {
        return false;
    }
    further->port[further->count] = (uint16_t)port;
    further->count += !port_is_for_mail((uint16_t)port);
    return true;
}
