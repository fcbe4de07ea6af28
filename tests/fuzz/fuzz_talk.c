/* SPDX-License-Identifier: MIT */
/* Both sides of a conversation, for the gate. The receiver begins, and '|' changes the side.
 * With a '~' at the beginning, the gate joins in the middle. */
#include <string.h>

#include "tests/fuzz/input.h"
#include "tools/adapters/gate/flows/smtp_tracker.h"

static void report(void *arg, const char *line) {
    const struct smtp_tracker *talk = arg;
    must(!talk->in_tls && strlen(line) < sizeof talk->reply.text, "a report of no reply");
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct smtp_tracker talk = {0};
    bool receives = true;
    (size > 0 && data[0] == '~' ? smtp_tracker_begin_mid_session : smtp_tracker_begin)(&talk);
    for (const char *at = (const char *)data, *end = at + size; at < end;) {
        const char *bar = memchr(at, '|', (size_t)(end - at));
        size_t part = (size_t)((bar != NULL ? bar : end) - at);
        if (part == 0) {
            receives = !receives;
            part = 1;
        } else if (receives) {
            smtp_tracker_on_reply(&talk, at, part, report, &talk);
        } else {
            const size_t followed = smtp_tracker_on_command(&talk, at, part);
            must(followed > 0 && followed <= part, "no progress");
            part = followed;
        }
        at += part;
        must(!smtp_tracker_can_reconnect(&talk) || talk.hello.length == 0 ||
                 talk.hello.text[talk.hello.length - 1] == '\n',
             "half a hello would be repeated");
    }
    return 0;
}
