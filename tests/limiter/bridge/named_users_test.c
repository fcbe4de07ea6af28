/* SPDX-License-Identifier: MIT */
/* A stored configuration with uid:NAME opens, whichever users the host has now. */
#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

#include "bridge/daemon/base/config_version.h"
#include "conf/base/parser.h"

#define FILE_WITH(sender)                                                                          \
    "[node]\nname = a\n[limit \"web\"]\nmessage_rate = 3/h\nsenders = " sender "\n"

static struct config_version parse(const char *text) {
    struct config_version version;
    assert_int_equal(config_version_parse(&version, "t", text, strlen(text)), 0);
    return version;
}

/* Does a text open with the digest of another one, and keep that? */
static bool opens_as(const char *text, const char *hashed, const char *release) {
    struct config_version file = parse(hashed);
    struct config_version restored;
    struct state_saved saved = {
        .digest = file.digest, .whole_size = strlen(text), .size = strlen(text)};
    (void)stpcpy(saved.version, release);
    saved.text = saved.whole = strdup(text);

    const bool opens = config_version_restore(&restored, &saved, "t", file.conf, NULL, 0) == 0 &&
                       conf_digest(restored.conf) == file.digest;
    config_version_free(&restored);
    config_version_free(&file);
    return opens;
}

static void a_user_matches_by_name_and_by_number(void **state) {
    struct config_version file = parse(FILE_WITH("uid:root") "first = sender:uid:root\n");
    (void)state;
    assert_true(section_lists_name(file.conf, file.conf->limit, CONF_PART_SENDER, "uid:root"));
    assert_true(section_lists_name(file.conf, file.conf->limit, CONF_PART_SENDER, "uid:0"));
    assert_string_equal(file.conf->first, "\n sender:uid:root sender:uid:0");
    config_version_free(&file);
}

/* Senders ignore case, but there is no user ROOT. */
static void the_digest_is_the_same_without_the_user(void **state) {
    (void)state;
    assert_true(opens_as(FILE_WITH("uid:ROOT"), FILE_WITH("uid:root"), ""));
}

static void a_member_that_hashes_the_number_is_understood(void **state) {
    (void)state;
    assert_true(opens_as(FILE_WITH("uid:root"), FILE_WITH("uid:0"), ""));
}

static void state_with_the_number_of_a_deleted_user_opens(void **state) {
    (void)state;
    assert_true(opens_as(FILE_WITH("uid:no-such-user"), FILE_WITH("uid:4991"), "0.5.0"));
}

static void any_other_wrong_digest_is_refused(void **state) {
    (void)state;
    assert_false(opens_as(FILE_WITH("uid:no-such-user"), FILE_WITH("uid:4991"), "99.0.0"));
    assert_false(opens_as(FILE_WITH("uid:no-such-user"), FILE_WITH("uid:4991"), ""));
    assert_false(opens_as(FILE_WITH("uid:1"), FILE_WITH("uid:4991"), "0.5.0"));
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_user_matches_by_name_and_by_number),
        cmocka_unit_test(the_digest_is_the_same_without_the_user),
        cmocka_unit_test(a_member_that_hashes_the_number_is_understood),
        cmocka_unit_test(state_with_the_number_of_a_deleted_user_opens),
        cmocka_unit_test(any_other_wrong_digest_is_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
