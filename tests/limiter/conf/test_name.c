/* SPDX-License-Identifier: MIT */
/* Names in the form in which they are compared, against a plain version of the same rules. */
#include "tests/limiter/conf/support.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#include "conf/base/name.h"

typedef int (*name_function)(const char *in, char *out, size_t max);

static int plainly(const char *in, char *out, size_t max, bool domain) {
    size_t length = strlen(in);
    if (domain && length > 0 && in[length - 1] == '.') {
        length--;
        if (length == 0) {
            return -1;
        }
    }
    if (length > max) {
        return -1;
    }
    for (size_t i = 0; i < length; i++) {
        const unsigned char byte = (unsigned char)in[i];
        if (byte < 0x21 || byte == 0x7f || byte == '"' || byte == ',') {
            return -1;
        }
        const bool upper = byte >= 'A' && byte <= 'Z';
        out[i] = (char)(domain && upper ? byte - 'A' + 'a' : byte);
    }
    out[length] = '\0';
    return (int)length;
}

static void compare(const char *in, size_t max, bool domain) {
    const name_function function = domain ? name_normalize_domain : name_normalize_binding;
    char expected[400];
    char *out = malloc(max + 1); /* of the size promised, so that a sanitizer sees one more */
    assert_non_null(out);
    const int length = plainly(in, expected, max, domain);
    assert_int_equal(function(in, out, max), length);
    if (length >= 0) {
        assert_string_equal(out, expected);
    }
    free(out);
}

TEST(every_byte_at_every_place) {
    for (size_t length = 1; length <= 20; length++) {
        for (size_t at = 0; at < length; at++) {
            for (int byte = 1; byte < 256; byte++) {
                char *in = malloc(length + 1); /* its end is where a sanitizer looks */
                assert_non_null(in);
                memset(in, 'Q', length);
                in[length] = '\0';
                in[at] = (char)byte;
                compare(in, 255, true);
                compare(in, 255, false);
                free(in);
            }
        }
    }
}

TEST(every_length_around_the_longest) {
    for (size_t max = 1; max < 40; max++) {
        for (size_t length = 0; length < 50; length++) {
            char in[64];
            memset(in, 'M', length);
            in[length] = '\0';
            compare(in, max, true);
            compare(in, max, false);
            in[length] = '.';
            in[length + 1] = '\0';
            compare(in, max, true);
            compare(in, max, false);
        }
    }
}

TEST(empty_and_missing_names) {
    char out[8] = "x";
    assert_int_equal(name_normalize_binding(NULL, out, 7), 0);
    assert_string_equal(out, "");
    out[0] = 'x';
    assert_int_equal(name_normalize_domain("", out, 7), 0);
    assert_string_equal(out, "");
    assert_int_equal(name_normalize_domain(".", out, 7), -1);
    assert_int_equal(name_normalize_domain("a..", out, 7), 2);
    assert_string_equal(out, "a.");
    assert_int_equal(name_normalize_binding(".", out, 7), 1);
}

TEST(a_name_can_be_changed_in_place) {
    for (size_t length = 1; length < 40; length++) {
        char name[64];
        memset(name, 'Z', length);
        name[length] = '\0';
        assert_int_equal(name_normalize_domain(name, name, 63), length);
        assert_int_equal(strspn(name, "z"), length);
    }
}

TEST(segments) {
    char name[SLOTSHARE_NAME_MAX + 2];
    assert_true(name_is_valid_segment("slotshare"));
    assert_true(name_is_valid_segment("A-z_0.9"));
    assert_false(name_is_valid_segment(""));
    assert_false(name_is_valid_segment("a/b"));
    assert_false(name_is_valid_segment("a b"));
    assert_false(name_is_valid_segment("\xc3\xa4"));
    memset(name, 'n', sizeof name - 1);
    name[sizeof name - 1] = '\0';
    assert_false(name_is_valid_segment(name));
    name[SLOTSHARE_NAME_MAX] = '\0';
    assert_true(name_is_valid_segment(name));
}

TEST(counters) {
    static const char *const good[] = {"global",
                                       "binding:Bulk",
                                       "domain:example.com",
                                       "host:mx.example.com",
                                       "binding:b,domain:d",
                                       "binding:b,host:h",
                                       "domain:d,host:h",
                                       "binding:b,domain:d,host:h",
                                       "host:10.0.0.1",
                                       "binding:a:b",
                                       "host:*.example.net",
                                       "limit:google",
                                       "limit:orange,binding:b",
                                       "limit:orange,binding:b,domain:d",
                                       "global,starts",
                                       "domain:d,messages"};
    static const char *const bad[] = {"",
                                      "Global",
                                      "global,host:h",
                                      "host:",
                                      "host",
                                      "binding",
                                      "port:25",
                                      "host:h,",
                                      ",host:h",
                                      "host:h,,",
                                      "host:h,domain:d",
                                      "host:h,host:i",
                                      "domain:d,binding:b",
                                      "host:Upper.example",
                                      "host:dot.",
                                      "domain:a b",
                                      "binding:a\"b",
                                      "binding:a\nb",
                                      " host:h",
                                      "host:h ",
                                      "host:h\x7f",
                                      "limit:",
                                      "host:h,limit:l",
                                      "host:h,node",
                                      "host:h,starts,starts",
                                      "starts",
                                      ",starts",
                                      "host:h,start",
                                      "limit:two words"};
    for (size_t i = 0; i < sizeof good / sizeof *good; i++) {
        if (!name_is_shared_counter(good[i])) {
            fail_msg("refused: '%s'", good[i]);
        }
    }
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        if (name_is_shared_counter(bad[i])) {
            fail_msg("accepted: '%s'", bad[i]);
        }
    }
    char name[600] = "host:";
    memset(name + 5, 'h', 255);
    assert_true(name_is_shared_counter(name));
    name[260] = 'h';
    assert_false(name_is_shared_counter(name));
    memset(name, 'x', sizeof name - 1);
    assert_false(name_is_shared_counter(name));
}
