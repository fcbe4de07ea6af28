/* SPDX-License-Identifier: MIT */
/* Which quotas an edit continues, and that each counter keeps a stored name of its own. */
#include <stdio.h>
#include <stdlib.h>

#include "base/macros.h"
#include "conf/base/parser.h"
#include "conf/base/renamed.h"
#include "conf/quota/edit.h"
#include "tests/limiter/conf/support.h"

#define DAY "message_rate = 5/day\n"
#define HOUR "message_rate = 5/h\n"
#define LIMIT(name, lines) "[limit \"" name "\"]\n" lines
#define RELAY(name) LIMIT(name, "hosts = mx.example\n" DAY)
#define HOST "[host \"mx.example\"]\n"

/* Write the quotas that keep their usage in another section, as "OLD>NEW " each. */
static void list_continued(const char *before, const char *after, char *out, size_t size) {
    const struct conf *next = support_conf(after);
    struct quota_edit edit;

    assert_true(quota_edit_plan(support_conf(before), NULL, next, &edit));
    *out = '\0';
    for (size_t i = 0; i < next->limits; i++) {
        const struct conf_limit *old = edit.continues[i];
        if (old != NULL && section_compare(old, &next->limit[i]) != 0) {
            support_append(out, size, "%s%s>%s%s ", old->binding, old->name, next->limit[i].binding,
                           next->limit[i].name);
        }
    }
    quota_edit_free(&edit);
}

TEST(which_quotas_continue) {
    static const struct {
        const char *before, *after, *continued;
    } edits[] = {
        {RELAY("a"), RELAY("b"), "a>b "},
        {RELAY("a"), LIMIT("b", "hosts = mx.example mx2.example\nmessage_rate = 9/week\n"), "a>b "},
        {RELAY("a"), RELAY("b") "bindings = bulk\n", "a>b "},
        {RELAY("a"), HOST DAY, "a>mx.example "},
        {HOST DAY, HOST "message_rate = -1\n" RELAY("b"), "mx.example>b "},
        {"[global]\n" DAY, LIMIT("b", DAY), ">b "},
        {"[global]\ncount_per = host\n" DAY, LIMIT("b", "count_per = host\n" DAY), ">b "},
        {HOST "count_per = address\n" DAY, RELAY("b") "count_per = address\n", "mx.example>b "},
        {LIMIT("a", "count_per = sender\n" DAY),
         LIMIT("b", "count_per = sender\nsenders = !x\n" DAY), "a>b "},
        /* a name that another quota takes over */
        {RELAY("a") LIMIT("b", "hosts = b.example\n" DAY),
         RELAY("b") LIMIT("a", "hosts = b.example\n" DAY), "b>a a>b "},
        {RELAY("a"), RELAY("b") LIMIT("a", "hosts = b.example\n" DAY), "a>b "},
        /* the best of several */
        {LIMIT("a", HOUR) LIMIT("b", DAY), LIMIT("c", DAY) LIMIT("d", HOUR), "b>c a>d "},
        {RELAY("a"), RELAY("b") "senders = bob\n" RELAY("c") "senders = !bob\n", "a>c "},
        /* another unit, count_per, kind of name, or customer */
        {RELAY("a"), LIMIT("b", "hosts = mx.example\nrecipient_rate = 5/day\n"), ""},
        {RELAY("a"), RELAY("b") "count_per = address\n", ""},
        {RELAY("a"), LIMIT("b", "domains = mx.example\n" DAY), ""},
        {RELAY("a") "senders = bob\n", RELAY("b") "senders = eve\n", ""},
        {LIMIT("a", DAY), RELAY("b"), ""},
        /* no quota, or the old one stays */
        {LIMIT("a", "message_rate = 5/min\n"), LIMIT("b", "message_rate = 5/min\n"), ""},
        {RELAY("a"), RELAY("a") RELAY("b"), ""},
        /* [global] goes on in the counter of that host */
        {"[global]\ncount_per = host\n" DAY HOST DAY, "[global]\ncount_per = host\n" DAY RELAY("b"),
         ""},
    };

    for (size_t i = 0; i < ARRAY_SIZE(edits); i++) {
        char continued[200];
        list_continued(edits[i].before, edits[i].after, continued, sizeof continued);
        assert_string_equal(continued, edits[i].continued);
    }
}

/* Load a file as an edit of `current` does in a cluster, by way of the stored text. */
static struct conf *load_as_edit(const struct conf *current, const char *file) {
    struct conf_changes changes = {0};
    struct conf *next = NULL;
    char *text = NULL;

    assert_int_equal(conf_load_text("f", file, strlen(file), "n", &next, NULL), 0);
    assert_true(renamed_set(&changes, current->changes.renamed));
    assert_true(quota_edit_commit(current, next, &changes, NULL, NULL));
    conf_free(next);

    char *tail = conf_changes_serialize(&changes, /* all = */ true);
    assert_true(asprintf(&text, "%s%s", file, tail) >= 0);
    assert_int_equal(
        conf_load_stored("f", text, strlen(text), "n", conf_latest_defaults_version(), &next, NULL),
        0);
    free(text);
    free(tail);
    conf_changes_free(&changes);
    return next;
}

/* Earlier releases skip the list, so they must get another digest, and refuse the rule set. */
TEST(the_list_has_versions) {
    static const char later[] = "[changes]\nversion = 1\n;+ renamed = 2 limit:b,messages x\n";
    struct conf *renamed = load_as_edit(support_conf(RELAY("a")), RELAY("b"));
    struct conf *back = load_as_edit(renamed, RELAY("a"));
    char *text = conf_changes_serialize(&renamed->changes, /* all = */ false);
    struct conf_changes changes;

    assert_string_equal(
        text, "[changes]\nversion = 1\n;+ renamed = 1 limit:b,messages limit:a,messages\n");
    assert_true(conf_digest(renamed) != conf_digest(support_conf(RELAY("b"))));
    assert_true(conf_digest(back) == conf_digest(support_conf(RELAY("a"))));
    assert_int_equal(conf_changes_parse(later, strlen(later), &changes), -1);
    free(text);
    conf_free(renamed);
    conf_free(back);
}

/* ---- drawn edits ---- */

static void draw_file(unsigned *seed, char *out, size_t size) {
    static const char *const scopes[] = {"global", "domain \"a.example\"", "domain \"*.example\"",
                                         "binding \"x\"", "binding \"x\" domain \"a.example\""};
    static const char *const names[] = {"", "domains = a.example\n", "domains = *.example\n",
                                        "bindings = x\n", "bindings = x\ndomains = a.example\n"};
    static const char *const count_per[] = {"", "", "count_per = domain\n",
                                            "count_per = binding\n"};

    *out = '\0';
    for (size_t i = 0; i < ARRAY_SIZE(scopes); i++) {
        if (rand_r(seed) % 3 == 0) {
            support_append(out, size, "[%s]\n%s" DAY, scopes[i], count_per[rand_r(seed) % 4]);
        }
        if (rand_r(seed) % 3 == 0) {
            support_append(out, size, "[limit \"l%zu\"]\n%s", i, names[rand_r(seed) % 5]);
            support_append(out, size, "%s" DAY, count_per[rand_r(seed) % 4]);
        }
    }
}

static const struct slotshare_connection mail[] = {
    {"x", "a.example", NULL}, {"y", "a.example", NULL},  {"x", "b.example", NULL},
    {"y", "b.test", NULL},    {NULL, "a.example", NULL}, {"x", NULL, NULL}};

static struct ruleset compile(const struct conf *conf) {
    struct ruleset rules;
    void *block = NULL;
    assert_int_equal(ruleset_compile(conf, &block, &rules.size), 0);
    rules.base = block;
    return rules;
}

static const struct ruleset_match *find_match(const struct ruleset_matches *matches,
                                              uint32_t rule) {
    for (uint32_t i = 0; i < matches->count; i++) {
        if (matches->match[i].rule == rule) {
            return &matches->match[i];
        }
    }
    return NULL;
}

/* The written names are those of the file alone, and each has exactly one stored name. */
static void check_names(const struct ruleset *rules, const struct ruleset *of_file,
                        const struct slotshare_connection *connection) {
    struct ruleset_matches stored;
    struct ruleset_matches written;
    assert_int_equal(ruleset_resolve(rules, connection, true, &stored), SLOTSHARE_OK);
    assert_int_equal(ruleset_resolve(of_file, connection, true, &written), SLOTSHARE_OK);
    assert_int_equal(stored.count, written.count);

    for (uint32_t i = 0; i < stored.count; i++) {
        struct counter_text name;
        struct ruleset_match again;
        assert_true(ruleset_find_written_name(rules, stored.match[i].counter, &name));
        assert_string_equal(name.text, written.match[i].counter);
        assert_int_equal(ruleset_resolve_written(rules, name.text, &again), SLOTSHARE_OK);
        assert_string_equal(again.counter, stored.match[i].counter);
    }
}

/* @return how many renamed quotas count this mail before and after */
static unsigned check_continuity(const struct quota_edit *edit, const struct ruleset *old_rules,
                                 const struct ruleset *rules,
                                 const struct slotshare_connection *connection) {
    struct ruleset_matches before;
    struct ruleset_matches after;
    unsigned renamed = 0;
    assert_int_equal(ruleset_resolve(old_rules, connection, true, &before), SLOTSHARE_OK);
    assert_int_equal(ruleset_resolve(rules, connection, true, &after), SLOTSHARE_OK);

    for (uint32_t i = 0; i < after.count; i++) {
        const struct conf_limit *limit = &edit->next->limit[after.match[i].rule - 1];
        const struct conf_limit *old = edit->continues[after.match[i].rule - 1];
        const struct ruleset_match *former =
            old != NULL ? find_match(&before, (uint32_t)(old - edit->current->limit) + 1) : NULL;
        if (former != NULL) {
            assert_string_equal(after.match[i].counter, former->counter);
            renamed += section_compare(old, limit) != 0;
        }
    }
    return renamed;
}

TEST(drawn_edits_keep_counters_apart) {
    struct conf *current = load_as_edit(support_conf(RELAY("a")), RELAY("a"));
    unsigned seed = 1;
    unsigned renamed = 0;

    for (int round = 0; round < 5000; round++) {
        char file[2000];
        struct conf *plain = NULL;
        struct quota_edit edit;
        draw_file(&seed, file, sizeof file);
        if (conf_load_text("f", file, strlen(file), "n", &plain, NULL) != 0) {
            continue;
        }

        struct conf *next = load_as_edit(current, file);
        struct conf *again = load_as_edit(next, file);
        assert_true(conf_digest(again) == conf_digest(next));
        conf_free(again);

        const struct ruleset rules[] = {compile(current), compile(next), compile(plain)};
        assert_true(quota_edit_plan(current, current->changes.renamed, next, &edit));
        for (size_t i = 0; i < ARRAY_SIZE(mail); i++) {
            check_names(&rules[1], &rules[2], &mail[i]);
            renamed += check_continuity(&edit, &rules[0], &rules[1], &mail[i]);
        }

        for (size_t i = 0; i < ARRAY_SIZE(rules); i++) {
            free((void *)rules[i].base);
        }
        quota_edit_free(&edit);
        conf_free(plain);
        conf_free(current);
        current = next;
    }
    conf_free(current);
    assert_true(renamed > 1000);
}
