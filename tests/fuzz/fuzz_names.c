/* SPDX-License-Identifier: MIT */
/* DNS answers, for the preload library and the gate. The first byte is the length of the
 * first answer. The rest is the second one. */
#include <netinet/in.h>
#include <string.h>

#include "tests/fuzz/input.h"
#include "tools/adapters/lib/dns_cache.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    static struct dns_cache facts;
    struct input input = {data, size};
    const size_t asked = input_byte(&input);
    const size_t first = asked < input.left ? asked : input.left;
    struct sockaddr_in v4 = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(0xc6120101)};
    struct names names;

    dns_cache_store_answer(&facts, input.at, (int)first);
    (first % 2 == 0 ? dns_cache_store_answer : dns_cache_store_sniffed_answer)(
        &facts, input.at + first, (int)(input.left - first));
    dns_cache_find(&facts, (const struct sockaddr *)&v4, &names, 1);
    must(names.host[0] != '\0' && memchr(names.host, '\0', NAME_BYTES) != NULL, "no host");
    must(memchr(names.domain, '\0', NAME_BYTES) != NULL, "a domain without an end");
    return 0;
}
