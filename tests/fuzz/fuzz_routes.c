/* SPDX-License-Identifier: MIT */
/* What postconf, postmap and exim4 print about routes. Each program gets the next part of the
 * input, which ends at a zero byte. */
#include <stdlib.h>
#include <string.h>

#include "tests/fuzz/input.h"
#include "tools/slotshare/routes.h"
#include "tools/slotshare/server_query.h"

static const char *rest, *end;

char *server_query(const char *const *arguments, const char *input, bool *has_succeeded) {
    (void)arguments;
    (void)input;
    if (has_succeeded != NULL) {
        *has_succeeded = rest < end;
    }
    if (rest >= end) {
        return NULL;
    }

    const size_t length = strnlen(rest, (size_t)(end - rest));
    char *text = strndup(rest, length);
    rest += length < (size_t)(end - rest) ? length + 1 : length;
    return text;
}

bool server_query_has_given_up(void) {
    return false;
}

static void check_hop(const struct next_hop *hop, void *data) {
    (void)data;
    must(*hop->relay.name != '\0', "a next hop without a name");
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    for (enum route_server server = ROUTES_OF_POSTFIX; size > 0 && server <= ROUTES_OF_EXIM;
         server++) {
        rest = (const char *)data;
        end = rest + size;
        const struct relay relay = routes_find_one(server, "a.example", "bob@b.example");
        must(!relay.is_certain || *relay.name != '\0', "a certain relay without a name");

        rest = (const char *)data;
        (void)routes_visit_next_hops(server, check_hop, /* data = */ NULL);
    }
    return 0;
}
