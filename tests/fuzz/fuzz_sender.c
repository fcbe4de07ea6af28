/* SPDX-License-Identifier: MIT */
/* A queue file of Postfix. */
#include <ctype.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "conf/base/sender.h"
#include "tests/fuzz/input.h"
#include "tools/adapters/postfix/lib/lifetime.h"
#include "tools/adapters/postfix/lib/sender.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    static int file = -1;
    if (file < 0) {
        file = memfd_create("queue file", 0);
    }
    must(ftruncate(file, 0) == 0 && pwrite(file, data, size, 0) == (ssize_t)size, "no file");

    char normal[SLOTSHARE_SENDER_MAX + 1];
    const struct own_hops own = {
        geteuid(), "port:10025+uid:120+192.0.2.0/25+2001:db8::/32", {1, 5}};
    const struct postfix_sender sender = postfix_find_sender(file, "active/1", &own);
    sender_normalize(sender.name, normal);
    must(strcmp(sender.name, normal) == 0, "a sender would break the route tag");
    must(strpbrk(sender.host, "\t\n") == NULL && strpbrk(sender.address, "\t\n") == NULL,
         "an origin would break its line");

    lifetime_renew(file, /* age_s = */ 0);
    must(lseek(file, 0, SEEK_END) == (off_t)size, "a renewal has changed the file's size");
    for (size_t i = 0; i < size; i++) {
        uint8_t byte = 0;
        must(pread(file, &byte, 1, (off_t)i) == 1, "no file");
        must(byte == data[i] || (isdigit(byte) && isdigit(data[i])), "a renewal has damaged it");
    }
    return 0;
}
