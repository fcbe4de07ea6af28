/* SPDX-License-Identifier: MIT */
/* Limits that are lowered because receivers reply that too many connections are open. */
#include "tests/kit/c/shm_support.h"

#include "shm/api/report_reply.h"
#include "shm/control/control.h"

#define LIMITS(more)                                                                               \
    NODE_SMALL "[host \"one\"]\ncluster_max_outbound_connections = 12\n" more                      \
               "[domain \"d\"]\ncluster_max_outbound_connections = 30\n"
#define TOO_MANY "421 4.7.0 too many concurrent connections; \x1b[31m from you"

#define HALF "back_off = 50% for 1h\n"

enum { HELD = 8 };

/* Hold 8 connections to the host. */
static slotshare *hold(struct place *place, const char *text, slotshare_slot slot[HELD]) {
    place_config(place, text);
    slotshare *handle = place_open(place);
    for (int i = 0; i < HELD; i++) {
        assert_int_equal(take_host(handle, "one", &slot[i]), SLOTSHARE_OK);
    }
    return handle;
}

static void report(slotshare *handle, slotshare_slot slot) {
    assert_int_equal(slotshare_report(handle, slot, TOO_MANY), SLOTSHARE_REPLY_TOO_MANY);
}

/* Half of what was open, once three connections were refused; an operator can end it. */
PLACE_TEST(three_connections_lower_a_limit, NULL) {
    static char text[4096];
    slotshare_slot slot[HELD];
    slotshare *handle = hold(place, LIMITS(HALF), slot);
    for (int i = 0; i < 9; i++) {
        report(handle, slot[i % 2]); /* two are no proof, however often */
    }
    assert_int_equal(stat_of(handle, "host:one").limit, 12);
    assert_int_equal(slotshare_report(handle, slot[2], "421 4.7.0 try again later"),
                     SLOTSHARE_REPLY_OTHER);
    assert_int_equal(slotshare_report(handle, slot[0], "421 4.7.0 unusual rate"),
                     SLOTSHARE_REPLY_TOO_FAST);
    assert_int_equal(stat_of(handle, "host:one").limit, 12);
    report(handle, slot[2]);
    assert_int_equal(stat_of(handle, "host:one").limit, 4);
    assert_non_null(strstr(stat_of(handle, "host:one").source, " by reply \"421 4.7.0 too many"));
    assert_true(stat_of(handle, "host:one").lowered);
    assert_int_equal(slotshare_changes(handle, text, sizeof text), SLOTSHARE_OK);
    assert_non_null(strstr(text, "[override host \"one\"]\nlimit = 4\n"));
    assert_non_null(strstr(text, "lowered = 50 3600 12 0 0 1 "));
    assert_non_null(
        strstr(text, "reply = 421 4.7.0 too many concurrent connections   [31m from you\n"));
    /* These connections are of the former limit. */
    for (int i = 0; i < HELD; i++) {
        report(handle, slot[i]);
    }
    assert_int_equal(stat_of(handle, "host:one").limit, 4);
    assert_int_equal(slotshare_override_clear(handle, NULL, NULL, 0), SLOTSHARE_OK);
    assert_int_equal(stat_of(handle, "host:one").limit, 12);
}

/* Two refusals are enough where few connections are open. */
PLACE_TEST(few_connections, NULL) {
    slotshare_slot slot[HELD];
    slotshare *handle = hold(place, LIMITS(""), slot);
    for (int i = 5; i < HELD; i++) {
        assert_int_equal(slotshare_release(handle, slot[i]), SLOTSHARE_OK);
    }
    report(handle, slot[0]);
    report(handle, slot[0]); /* of the same connection */
    assert_int_equal(stat_of(handle, "host:one").limit, 12);
    report(handle, slot[1]);
    assert_int_equal(stat_of(handle, "host:one").limit, 3);
}

/* The providers' list counts each address and domain, but a relay adds up all domains. */
PLACE_TEST(a_relay_lowers_its_own_limit, NULL) {
    static const char *const domains[] = {"a", "b", "c", "d", "e"};
    place_config(place, NODE_SMALL "[global]\ncount_per = address domain\nconnections = 20\n"
                                   "[limit \"relay\"]\nhosts = one\nconnections = 5\n");
    slotshare *handle = place_open(place);
    for (int i = 0; i < 5; i++) {
        const struct slotshare_connection to = {.domain = domains[i], .host = "one"};
        slotshare_slot slot;
        assert_int_equal(slotshare_acquire(handle, &to, &slot), SLOTSHARE_OK);
        if (i >= 3) {
            assert_int_equal(
                slotshare_report_for(handle, &slot, &to, SLOTSHARE_REPORT_RELAY, TOO_MANY),
                SLOTSHARE_REPLY_TOO_MANY);
        }
    }
    assert_int_equal(stat_of(handle, "limit:relay").limit, 3);
}

/* A limit that [global] sets for each host wins over no other section when it is lowered. */
PLACE_TEST(other_sections_stay, NULL) {
    static const struct slotshare_connection closed = {.domain = "closed", .host = "one"};
    static const struct slotshare_connection fresh = {.binding = "new", .host = "one"};
    slotshare_slot slot[HELD];
    slotshare_slot other;
    slotshare *handle =
        hold(place,
             NODE_SMALL "[global]\ncluster_max_outbound_connections = 12\n"
                        "count_per = host\n" HALF
                        "[domain \"closed\"]\ncluster_max_outbound_connections = 0\n"
                        "[binding \"new\"]\ncluster_max_outbound_connections = 1\n",
             slot);
    for (int i = 0; i < HELD; i++) {
        report(handle, slot[i]);
        assert_int_equal(slotshare_release(handle, slot[i]), SLOTSHARE_OK);
    }
    assert_int_equal(stat_of(handle, "host:one").limit, 4);
    assert_int_equal(slotshare_acquire(handle, &closed, &other), SLOTSHARE_FULL);
    assert_int_equal(slotshare_acquire(handle, &fresh, &other), SLOTSHARE_OK);
    assert_int_equal(slotshare_acquire(handle, &fresh, &other), SLOTSHARE_FULL);
    for (int i = 0; i < 4; i++) {
        assert_int_equal(take_host(handle, "one", &slot[i]), SLOTSHARE_OK);
    }
    assert_int_equal(take_host(handle, "one", &other), SLOTSHARE_FULL);
}

/* A file can set less than what was left after a reply. */
PLACE_TEST(a_lower_file_counts, NULL) {
    static const char *const files[] = {
        "[host \"one\"]\ncluster_max_outbound_connections = 3\n",
        "[global]\ncount_per = host\ncluster_max_outbound_connections = 3\n",
    };
    slotshare_slot slot[HELD];
    slotshare *handle = hold(place, LIMITS(""), slot);
    for (int i = 0; i < HELD / 2; i++) {
        report(handle, slot[i]);
    }
    assert_int_equal(stat_of(handle, "host:one").limit, 4);
    for (size_t i = 0; i < sizeof files / sizeof *files; i++) {
        assert_int_equal(place_reload(place, handle, files[i]), SLOTSHARE_OK);
        assert_int_equal(stat_of(handle, "host:one").limit, 3);
        assert_int_equal(place_reload(place, handle, LIMITS("")), SLOTSHARE_OK);
        assert_int_equal(stat_of(handle, "host:one").limit, 4);
    }
}

/* `back_off = no` ends what replies have lowered, but no override of an operator. */
PLACE_TEST(a_file_ends_it, NULL) {
    const struct slotshare_section d = {.domain = "d"};
    static const char *const files[] = {
        LIMITS("back_off = no\n"),
        LIMITS("") "[defaults]\nback_off = no\n",
        NODE_SMALL "[global]\ncount_per = host\ncluster_max_outbound_connections = 12\n"
                   "back_off = no\n[domain \"d\"]\ncluster_max_outbound_connections = 30\n",
    };
    slotshare_slot slot[HELD];
    slotshare *handle = hold(place, LIMITS(""), slot);
    assert_int_equal(slotshare_override_set(handle, &d, 7, 100, NULL, 0), SLOTSHARE_OK);
    for (size_t i = 0; i < sizeof files / sizeof *files; i++) {
        for (int k = 0; k < HELD / 2; k++) {
            report(handle, slot[k]);
        }
        assert_int_equal(stat_of(handle, "host:one").limit, 4);
        assert_int_equal(place_reload(place, handle, files[i]), SLOTSHARE_OK);
        assert_int_equal(stat_of(handle, "host:one").limit, 12);
        assert_int_equal(place_reload(place, handle, LIMITS("")), SLOTSHARE_OK);
        assert_int_equal(stat_of(handle, "host:one").limit, 12);
    }
    assert_int_equal(take_domain(handle, "d", &slot[0]), SLOTSHARE_OK);
    assert_int_equal(stat_of(handle, "domain:d").limit, 7);
}

PLACE_TEST(left_alone, NULL) {
    const struct slotshare_section one = {.host = "one"};
    slotshare_slot slot[HELD];
    slotshare *handle = hold(place, LIMITS("back_off = no\n"), slot);
    for (int i = 0; i < HELD; i++) {
        report(handle, slot[i]);
    }
    assert_int_equal(stat_of(handle, "host:one").limit, 12);
    place_config(place, LIMITS("enforce = no\n"));
    assert_int_equal(slotshare_reload(handle, place->config, NULL, 0), SLOTSHARE_OK);
    for (int i = 0; i < HELD; i++) {
        report(handle, slot[i]);
    }
    assert_int_equal(stat_of(handle, "host:one").limit, 12);
    place_config(place, LIMITS(""));
    assert_int_equal(slotshare_reload(handle, place->config, NULL, 0), SLOTSHARE_OK);
    assert_int_equal(slotshare_override_set(handle, &one, 11, 100, NULL, 0), SLOTSHARE_OK);
    for (int i = 0; i < HELD; i++) {
        report(handle, slot[i]);
    }
    assert_int_equal(stat_of(handle, "host:one").limit, 11);
}

/* A connection without a limit counts, too: the throttle is its first. */
PLACE_TEST(never_below_one, NODE_SMALL) {
    slotshare_slot slot;
    slotshare *handle = place_open(place);
    for (int i = 0; i < 3; i++) {
        assert_int_equal(take_domain(handle, "new", &slot), SLOTSHARE_OK);
        report(handle, slot);
        assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
        assert_int_equal(slotshare_report(handle, slot, TOO_MANY), SLOTSHARE_ESTALE);
    }
    assert_int_equal(stat_of(handle, "domain:new").limit, 1);
    assert_int_equal(take_domain(handle, "new", &slot), SLOTSHARE_OK);
}

struct seen {
    int count;
    struct slotshare_blocked_stat row[16];
};

static int see(const struct slotshare_blocked_stat *blocked, void *arg) {
    struct seen *seen = arg;
    seen->row[seen->count++] = *blocked;
    return 0;
}

static struct seen blocked_of(slotshare *handle) {
    struct seen seen = {0};
    assert_int_equal(slotshare_stat_blocked(handle, see, &seen), SLOTSHARE_OK);
    return seen;
}

/* They are shown, and lower nothing. */
PLACE_TEST(blocked_senders, NULL) {
    static const char reply[] = "554 5.7.1 Client host [192.0.2.1] blocked; \x1b[31m";
    slotshare_slot slot[HELD];
    slotshare *handle = hold(place, LIMITS(""), slot);
    assert_int_equal(blocked_of(handle).count, 0);
    for (int i = 0; i < HELD; i++) {
        assert_int_equal(slotshare_report(handle, slot[i], reply), SLOTSHARE_REPLY_OTHER);
    }
    assert_int_equal(stat_of(handle, "host:one").limit, 12);
    slotshare *watch = place_watch(place);
    struct seen seen = blocked_of(watch);
    assert_int_equal(seen.count, 1);
    assert_string_equal(seen.row[0].receiver, "one");
    assert_string_equal(seen.row[0].reply, "554 5.7.1 Client host [192.0.2.1] blocked   [31m");
    assert_int_equal(seen.row[0].replies, HELD);
    assert_true(seen.row[0].last_ms <= seen.row[0].age_ms);
    /* Hosts of one receiver are one row, and the latest ten receivers stay. */
    for (int i = 0; i < 40; i++) {
        char host[SLOTSHARE_DOMAIN_MAX + 1];
        (void)snprintf(host, sizeof host, i % 2 == 0 ? "c%d.mx.large.example" : "mx%d.example", i);
        const struct slotshare_connection to = to_host(host);
        assert_int_equal(slotshare_report_closed(handle, &to, reply), SLOTSHARE_REPLY_OTHER);
    }
    seen = blocked_of(watch);
    assert_int_equal(seen.count, BLOCKED);
    int families = 0;
    for (int i = 0; i < seen.count; i++) {
        if (strcmp(seen.row[i].receiver, "*.mx.large.example") == 0) {
            families++;
            assert_int_equal(seen.row[i].replies, 20);
        }
    }
    assert_int_equal(families, 1);
    /* Each name has one row, however it is written. */
    static const char *const names[] = {"MX.Other.example.", "mx.other.example", "[192.0.2.1]",
                                        "192.0.2.1"};
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        const struct slotshare_connection to = to_host(names[i]);
        nap(); /* the row with the earliest reply is replaced */
        assert_int_equal(slotshare_report_closed(handle, &to, reply), SLOTSHARE_REPLY_OTHER);
    }
    seen = blocked_of(watch);
    int found = 0;
    for (int i = 0; i < seen.count; i++) {
        if (strcmp(seen.row[i].receiver, names[1]) == 0 ||
            strcmp(seen.row[i].receiver, names[3]) == 0) {
            assert_int_equal(seen.row[i].replies, 2);
            found++;
        }
    }
    assert_int_equal(found, 2);
    assert_int_equal(slotshare_stat_blocked(NULL, see, &seen), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_stat_blocked(watch, NULL, NULL), SLOTSHARE_EINVAL);
}

PLACE_TEST(arguments, NULL) {
    slotshare_slot slot[HELD];
    slotshare *handle = hold(place, LIMITS(""), slot);
    slotshare *watch = place_watch(place);
    assert_int_equal(slotshare_report(NULL, slot[0], TOO_MANY), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_report(handle, slot[0], NULL), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_report(watch, slot[0], TOO_MANY), SLOTSHARE_EREADONLY);
    slot[0].record = UINT64_MAX;
    assert_int_equal(slotshare_report(handle, slot[0], TOO_MANY), SLOTSHARE_ESTALE);
}
