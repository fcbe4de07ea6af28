/* SPDX-License-Identifier: MIT */
/* Replies of receivers, with the built-in lines and some of an operator. */
#include <stdlib.h>
#include <string.h>

#include "conf/backoff/classify_reply.h"
#include "tests/fuzz/input.h"

static const char lines[] =
    "[defaults]\ntoo_many = 421 a * b * c\ntoo_fast = 4xx 4.7.x later\n"
    "blocked = {no||@} * {a|}\nblocked = no\nignored = x.x.1\nignored = 5xx * *\n";

static struct ruleset compile(void) {
    struct conf *conf = NULL;
    struct conf_errors errors = {0};
    struct ruleset rules = {NULL, 0};
    void *base = NULL;
    must(conf_load_text("f", lines, sizeof lines - 1, "a", &conf, &errors) == 0 &&
             ruleset_compile(conf, &base, &rules.size) == 0,
         "no rule set");
    conf_free(conf);
    rules.base = base;
    return rules;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    static struct ruleset rules;
    struct reply_rule rule = {0};
    rules = rules.base == NULL ? compile() : rules;
    char *reply = malloc(size + 1); /* of this size, so that a read behind the end is noticed */
    must(reply != NULL, "no memory");
    if (size > 0) {
        memcpy(reply, data, size);
    }
    reply[size] = '\0';
    for (int i = 0; i < 2; i++) {
        const enum reply_meaning meaning = reply_classify(i == 0 ? NULL : &rules, reply, &rule);
        must(meaning == REPLY_UNKNOWN || (reply_option[meaning] != NULL && rule.length > 0),
             "a meaning without a line");
    }
    free(reply);
    return 0;
}
