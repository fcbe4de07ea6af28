/* SPDX-License-Identifier: MIT */
/* A stored configuration opens with each row of defaults that a release can have stored. */
#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

#include "base/macros.h"
#include "bridge/daemon/base/config_version.h"

/* Each row reads this differently: the reserve of two members, the pattern, and the user. */
static const char text[] = "[node]\nname = a\n[cluster]\ntls = off\nreplicate = outbound_domains\n"
                           "member a = tcp://127.0.0.1:1\nmember b = tcp://127.0.0.1:2\n"
                           "[limit \"web\"]\nbindings = pool-*\nsenders = uid:root\n"
                           "message_rate = 30/h\n";

/* As 0.10.0 has computed them. */
static const uint64_t digest_of_row[] = {
    0x46d8192380048f4e, 0xc9b6e094713de711, 0x4a43b325f1cbacc1,
    0x59a6ea3ed12dfdd3, 0x9bdb9adec68350be, 0xda141b114d367354,
};

static void each_row_is_found_by_its_digest(void **state) {
    struct config_version file;
    (void)state;
    assert_int_equal(config_version_parse(&file, "t", text, strlen(text)), 0);

    for (size_t row = 0; row < ARRAY_SIZE(digest_of_row); row++) {
        struct config_version restored;
        struct state_saved saved = {
            .digest = digest_of_row[row], .whole_size = strlen(text), .size = strlen(text)};
        saved.text = saved.whole = strdup(text);

        assert_int_equal(config_version_restore(&restored, &saved, "t", file.conf, NULL, 0), 0);
        assert_int_equal(restored.conf->defaults, row);
        config_version_free(&restored);
    }
    config_version_free(&file);
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(each_row_is_found_by_its_digest)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
