/* SPDX-License-Identifier: MIT */
/* The names of a local user, and the index of /etc/passwd. That file is replaced by wrapping the
 * two calls that reach it, so the test needs no privilege. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>

#include "conf/base/local_user.h"
#include "conf/check/senders.h"

static const char *passwd; /* its text; NULL: it cannot be opened */
static unsigned version, readings;

/* NOLINTBEGIN(bugprone-reserved-identifier) */
FILE *__wrap_fopen(const char *path, const char *mode);
int __wrap_stat(const char *path, struct stat *out);

FILE *__wrap_fopen(const char *path, const char *mode) {
    (void)mode;
    assert_string_equal(path, "/etc/passwd");
    readings++;
    return passwd != NULL ? fmemopen((void *)passwd, strlen(passwd), "r") : NULL;
}

int __wrap_stat(const char *path, struct stat *out) {
    assert_string_equal(path, "/etc/passwd");
    *out = (struct stat){.st_ino = version};
    return 0;
}
/* NOLINTEND(bugprone-reserved-identifier) */

/* The index looks at the file once in each tick of the coarse clock. */
static void replace_passwd(const char *text) {
    struct timespec before, now;

    passwd = text;
    version++;
    (void)clock_gettime(CLOCK_MONOTONIC_COARSE, &before);
    do {
        (void)usleep(1000);
        (void)clock_gettime(CLOCK_MONOTONIC_COARSE, &now);
    } while (now.tv_nsec == before.tv_nsec);
}

static void expect_name(const char *number, const char *expected) {
    char sender[SLOTSHARE_SENDER_MAX + 1];
    (void)snprintf(sender, sizeof sender, "%s", number);
    local_user_add_name(sender);
    assert_string_equal(sender, expected);
}

#define USER(name, number) name ":x:" #number ":100::/:/bin/sh\n"

static void a_number_gets_its_first_plain_name(void **state) {
    (void)state;
    replace_passwd(USER("Web1", 1) USER("alias", 1) USER("77", 2) USER("a@b.example", 3)
                       USER("machine$", 4) USER("+nis", 5) "damaged\n" USER("last", 6));
    expect_name("uid:1", "uid:1/web1");
    expect_name("uid:6", "uid:6/last");

    const char *const unchanged[] = {
        "uid:2", "uid:3",      "uid:4",          "uid:5",
        "uid:7", "uid:1/web1", "uid:4294967297", "uid:1/host:192.0.2.1",
        "uid:",  "web1"};
    for (size_t i = 0; i < sizeof unchanged / sizeof *unchanged; i++) {
        expect_name(unchanged[i], unchanged[i]);
    }
}

static void a_name_stays_until_its_number_is_reused(void **state) {
    (void)state;
    replace_passwd(USER("web2", 20));
    expect_name("uid:20", "uid:20/web2");
    replace_passwd(NULL);
    expect_name("uid:20", "uid:20/web2");
    replace_passwd(USER("other", 21));
    expect_name("uid:20", "uid:20/web2");
    assert_int_equal(sender_find_user("web2"), -1);
    replace_passwd(USER("newcomer", 20));
    expect_name("uid:20", "uid:20/newcomer");
}

static void many_users_take_one_reading(void **state) {
    enum { USERS = 10000, FIRST = 50000 };
    char *text = NULL;
    size_t size = 0;
    (void)state;

    FILE *out = open_memstream(&text, &size);
    for (int i = 0; i < USERS; i++) {
        fprintf(out, "site%d:x:%d:100::/:/bin/sh\n", i, FIRST + i);
    }
    (void)fclose(out);
    replace_passwd(text);

    readings = 0;
    for (int i = 0; i < USERS; i++) {
        char name[32];
        (void)snprintf(name, sizeof name, "site%d", i);
        assert_int_equal(sender_find_user(name), FIRST + i);
    }
    assert_int_equal(readings, 1);
    replace_passwd(NULL);
    free(text);
}

static void a_user_of_another_host_is_listed_only_by_number(void **state) {
    const char *sender = "uid:1000/host:192.0.2.1";
    (void)state;
    assert_string_equal(sender_forms(sender).counted, sender);
    assert_true(sender_is_listed_as(sender, "uid:1000"));
    assert_false(sender_is_listed_as(sender, "uid:1000/"));
    assert_false(sender_is_listed_as(sender, "uid:100"));
    assert_false(sender_is_listed_as(sender, "*.2.1"));
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_number_gets_its_first_plain_name),
        cmocka_unit_test(a_name_stays_until_its_number_is_reused),
        cmocka_unit_test(many_users_take_one_reading),
        cmocka_unit_test(a_user_of_another_host_is_listed_only_by_number),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
