/* SPDX-License-Identifier: MIT */
/* Name the sender of a message of Exim: see exim_sender.h. */
#include "tools/adapters/lib/exim_sender.h"

#include "conf/base/address_name.h"

void exim_sender_name(const char *author, char out[SLOTSHARE_SENDER_MAX + 1]) {
    if (sender_is_address(author)) {
        const char *address = author + strlen(ENVELOPE_PREFIX);
        address_name_as_sender(address, SRS_UNREAD, /* is_forwarded = */ false, out);
    } else {
        sender_normalize(author, out);
    }
}
