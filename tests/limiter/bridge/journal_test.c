/* SPDX-License-Identifier: MIT */
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "bridge/daemon/audit/audit_log.h"
#include "shm/monitor/bridge_reply.h"

static bool add(struct audit_log *audit_log, const char *kind, int at_ms) {
    json_t *entry = json_pack("{s:o, s:s, s:i}", "id", json_sprintf("%s %d", kind, at_ms), "kind",
                              kind, "at_ms", at_ms);
    const bool added = audit_log_add(audit_log, entry);
    json_decref(entry);
    return added;
}

static void receive(struct audit_log *audit_log, const char *text) {
    audit_log_receive(audit_log, text, strlen(text));
}

static void pass(char *text, struct audit_log *to) {
    receive(to, text);
    free(text);
}

static void replies_do_not_displace_operators(void **state) {
    struct audit_log audit_log = {.count = 0};
    (void)state;
    assert_true(add(&audit_log, "override", 1));
    assert_false(add(&audit_log, "override", 1));
    for (int i = 10; i < 10 + 3 * AUDIT_LOG_KEPT; i++) {
        assert_true(add(&audit_log, "reply", i));
    }
    assert_int_equal(audit_log.count, AUDIT_LOG_KEPT + 1);
    assert_string_equal(field_text(audit_log.entry[AUDIT_LOG_KEPT], "kind"), "override");
    audit_log.unstored = false;
    assert_false(add(&audit_log, "reply", 5));
    assert_false(audit_log.unstored);
    audit_log_free(&audit_log);
}

/* Both are full, and have no entry in common. Some messages are lost. */
static void members_agree(void **state) {
    struct audit_log audit_log[3] = {{.count = 0}};
    (void)state;
    for (int i = 1; i <= 4 * AUDIT_LOG_KEPT; i++) {
        assert_true(add(&audit_log[i % 2], i % 4 < 2 ? "reply" : "file", i));
    }
    for (int i = 0; i < 600; i++) {
        char *text = audit_log_next_gossip_message(&audit_log[i % 2]);
        receive(&audit_log[1 - i % 2], i % 11 > 1 ? text : "");
        free(text);
    }
    pass(audit_log_serialize(&audit_log[0]), &audit_log[2]);
    for (size_t i = 0; i < 3; i++) {
        assert_int_equal(audit_log[i].count, 2 * AUDIT_LOG_KEPT);
        assert_int_equal(audit_log[i].sum, audit_log[2].sum);
        assert_int_equal(field_number(audit_log[i].entry[2 * AUDIT_LOG_KEPT - 1], "at_ms"),
                         2 * AUDIT_LOG_KEPT + 1);
    }
    char *quiet = audit_log_next_gossip_message(&audit_log[0]);
    assert_non_null(strstr(quiet, "\"entries\":[]"));
    free(quiet);
    for (size_t i = 0; i < 3; i++) {
        audit_log_free(&audit_log[i]);
    }
}

static void invalid_entries_are_ignored(void **state) {
    struct audit_log audit_log = {.count = 0};
    char large[2 * AUDIT_LOG_ENTRY_MAX];
    (void)state;
    receive(&audit_log, "[");
    receive(&audit_log, "{\"entries\": 1, \"sum\": \"x\"}");
    (void)snprintf(large, sizeof large,
                   "{\"entries\": [1, null, {}, {\"id\": 1, \"kind\": \"a\", \"at_ms\": 1},"
                   "{\"id\": \"a\", \"kind\": \"a\", \"at_ms\": -1},"
                   "{\"id\": \"b\", \"kind\": \"a\", \"at_ms\": 9223372036854775807},"
                   "{\"id\": \"c\", \"kind\": \"a\", \"at_ms\": 1, \"of\": \"%*s\"},"
                   "{\"id\": \"d\", \"kind\": \"later\", \"at_ms\": 1, \"new\": 7}]}",
                   AUDIT_LOG_ENTRY_MAX, "");
    receive(&audit_log, large);
    assert_int_equal(audit_log.count, 1);
    assert_int_equal(field_number(audit_log.entry[0], "new"), 7);
    audit_log_free(&audit_log);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(replies_do_not_displace_operators),
        cmocka_unit_test(members_agree),
        cmocka_unit_test(invalid_entries_are_ignored),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
