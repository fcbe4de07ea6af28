/* SPDX-License-Identifier: MIT */
/* The promises of <slotshare/smtp.h>, without a network. test_smtp_processes.c has those that need
 * fork(). */
#include <poll.h>
#include <unistd.h>

#include <slotshare/smtp.h>

#include "base/macros.h"
#include "shm/api/handle.h"
#include "shm/table/outcome_ring.h"
#include "tests/kit/c/shm_support.h"

#define LIMIT(lines) NODE_SMALL "[limit \"l\"]\ndomains = d\n" lines "\n"
#define ONE_CONNECTION LIMIT("connections = 1")
#define RATE LIMIT("recipient_rate = 20/60")
#define QUOTA LIMIT("recipient_rate = 20/3600")
#define MAIL(...)                                                                                  \
    (&(struct slotshare_mail){sizeof(struct slotshare_mail), "d", "mx", .recipients = __VA_ARGS__})
#define assert_goes(step) assert_int_equal(step, SLOTSHARE_OK)

enum { FOREVER_MS = 1000000 };

/* Two clients, and a reader of their outcomes. */
static slotshare_smtp *a, *b;
static slotshare *observer;
static struct outcome_cursor cursor;
static struct outcome last;

static _Atomic uint64_t skipped_ms;

/* NOLINTBEGIN(bugprone-reserved-identifier): names of the linker's --wrap */
uint64_t __real_clock_boot(void), __wrap_clock_boot(void), __wrap_clock_coarse(void);
uint64_t __wrap_clock_boot(void) {
    return __real_clock_boot() + skipped_ms;
}

/* The clock of the clients moves only when a test moves it. */
uint64_t __wrap_clock_coarse(void) {
    return 1 + skipped_ms;
}
/* NOLINTEND(bugprone-reserved-identifier) */

/* Return a letter for each new outcome. */
static const char *outcomes(void) {
    static char letters[OUTCOME_ROWS + 1];
    size_t count = 0;
    while (outcome_ring_next(&observer->segment, &cursor, &last)) {
        letters[count++] = "ADRU"[last.kind];
    }
    letters[count] = '\0';
    return letters;
}

static int setup(void **state) {
    assert_int_equal(place_setup(state), 0);
    struct place *place = *state;
    assert_int_equal(setenv("SLOTSHARE_DIR", place->directory, 1), 0);

    a = slotshare_smtp_new(place->config);
    b = slotshare_smtp_new(place->config);
    observer = place_open(place);
    skipped_ms += 4000000; /* until a new segment has its rates */
    cursor = (struct outcome_cursor){0};
    (void)outcomes();
    return 0;
}

static int teardown(void **state) {
    slotshare_smtp_free(a);
    slotshare_smtp_free(b);
    return place_teardown(state);
}

#define SMTP_TEST(name, config)                                                                    \
    TEST_WITH(name, __attribute__((unused)) struct place *place, *state, setup, teardown, config)

static void hear(slotshare_smtp *smtp, const char *replies) {
    slotshare_smtp_reply(smtp, replies, strlen(replies));
}

static int dial(slotshare_smtp *smtp, const struct slotshare_mail *mail) {
    const int result = slotshare_smtp_connect(smtp, mail, 0);
    hear(smtp, "220 hello\r\n250-mx\r\n250 PIPELINING\r\n");
    return result;
}

static void begin(slotshare_smtp *smtp, const struct slotshare_mail *mail) {
    assert_goes(dial(smtp, mail));
    assert_goes(slotshare_smtp_mail(smtp, mail));
}

static void finish(slotshare_smtp *smtp, unsigned accepted) {
    for (unsigned i = 0; i <= accepted; i++) {
        hear(smtp, "250 ok");
    }
    assert_goes(slotshare_smtp_data(smtp, accepted));
    hear(smtp, "354 go on\r\n250 queued\r\n");
}

static int counted(void) {
    struct slotshare_explanation why;
    assert_goes(slotshare_explain_counter(observer, "limit:l,recipients", &why));
    return why.counter[0].in_use;
}

static bool is_readable(slotshare_smtp *smtp, int wait_ms) {
    return poll(&(struct pollfd){slotshare_smtp_nonblocking(smtp), POLLIN, 0}, 1, wait_ms) == 1;
}

/* ---- counting ---- */

SMTP_TEST(a_rate_counts_the_first_and_each_further_message_once, RATE) {
    begin(a, MAIL(3));
    finish(a, 3);
    assert_int_equal(counted(), 3);

    assert_goes(slotshare_smtp_mail(a, MAIL(4)));
    finish(a, 4);
    assert_int_equal(counted(), 7);
}

SMTP_TEST(a_first_message_that_has_grown_counts_only_the_difference, RATE) {
    assert_goes(dial(a, MAIL(2)));
    assert_goes(slotshare_smtp_mail(a, MAIL(5, .sender = "ann")));
    assert_int_equal(counted(), 5);
}

SMTP_TEST(recipients_that_were_not_announced_count_before_the_content, RATE) {
    begin(a, MAIL(1));
    finish(a, 4);
    assert_int_equal(counted(), 4);
}

SMTP_TEST(a_first_message_that_outlasts_its_window_is_no_longer_prepaid, RATE) {
    assert_goes(dial(a, MAIL(20)));
    skipped_ms += 70000;
    (void)usleep(20000); /* the library reads the clock once in each tick */

    begin(b, MAIL(20));
    assert_int_equal(slotshare_smtp_mail(a, MAIL(20)), SLOTSHARE_FULL);
}

SMTP_TEST(a_connection_without_a_message_counts_none, RATE) {
    assert_goes(dial(a, MAIL(0)));
    assert_int_equal(counted(), 0);

    assert_goes(slotshare_smtp_mail(a, MAIL(20)));
    assert_int_equal(dial(b, MAIL(0)), SLOTSHARE_FULL);
}

SMTP_TEST(a_dead_mx_host_does_not_use_up_the_rate_of_the_next, RATE) {
    struct slotshare_mail mail = *MAIL(20);
    assert_goes(slotshare_smtp_connect(a, &mail, 0));
    slotshare_smtp_closed(a);

    mail.host = "mx2";
    begin(a, &mail);
    assert_int_equal(counted(), 20);
}

SMTP_TEST(an_unused_count_is_not_saved_for_later, RATE) {
    assert_goes(slotshare_smtp_connect(a, MAIL(20), 0));
    slotshare_smtp_closed(a);

    skipped_ms += 2000;
    assert_int_equal(dial(a, MAIL(20)), SLOTSHARE_FULL);
}

SMTP_TEST(a_quota_counts_only_accepted_recipients, QUOTA) {
    begin(a, MAIL(5));
    hear(a, "450 4.2.0 greylisted");
    assert_int_equal(counted(), 0);

    finish(a, 4);
    assert_int_equal(counted(), 4);
}

/* Send two recipients, with these replies before and after slotshare_smtp_data().
 * @return by how much the count has risen */
static int cost_of(const char *before, const char *after) {
    begin(b, MAIL(1)); /* so that a refund of too much shows */
    finish(b, 1);
    slotshare_smtp_closed(b);
    const int earlier = counted();

    begin(a, MAIL(2));
    hear(a, before);
    assert_goes(slotshare_smtp_data(a, 2));
    hear(a, after);
    slotshare_smtp_closed(a);
    return counted() - earlier;
}

#define TWO_ACCEPTED "250 ok\n250 ok\n250 ok\n"

SMTP_TEST(a_quota_gets_back_deferred_content_once, QUOTA) {
    assert_int_equal(cost_of(TWO_ACCEPTED, "451 later"), 0);
    assert_int_equal(cost_of(TWO_ACCEPTED, "354 go on\n451-not\n451 now\n421 bye"), 0);
    assert_int_equal(cost_of(TWO_ACCEPTED "354 go on", "452 full\n354 go on\n452 full"), 0);
    assert_int_equal(cost_of("", TWO_ACCEPTED "451 later"), 0);
}

SMTP_TEST(content_that_is_not_certainly_deferred_stays_counted, QUOTA) {
    assert_int_equal(cost_of(TWO_ACCEPTED, "354 go on"), 2);
    assert_int_equal(cost_of(TWO_ACCEPTED, "354 go on\n554 no"), 2);
    assert_int_equal(cost_of(TWO_ACCEPTED, "354 go on\n250 queued\n421 bye"), 2);
    assert_int_equal(cost_of("", "250 ok\n250 ok\n450 not this one\n250 queued"), 2);
    assert_int_equal(cost_of("", "250 ok\n250 ok\n450 not this one"), 2);
}

SMTP_TEST(a_short_rate_gets_no_refund, RATE) {
    assert_int_equal(cost_of(TWO_ACCEPTED, "354 go on\n451 later"), 2);
}

SMTP_TEST(a_refund_is_of_the_own_message_and_not_for_its_sender,
          QUOTA "[limit \"s\"]\nsenders = ann\nrecipient_rate = 20/3600\n") {
    begin(a, MAIL(2, .sender = "ann"));
    assert_goes(slotshare_smtp_data(a, 2));
    begin(b, MAIL(5));
    finish(b, 5);

    hear(a, TWO_ACCEPTED "451 later");
    assert_int_equal(counted(), 5);
    assert_int_equal(stat_of(observer, "limit:s,recipients").in_use, 2);
}

SMTP_TEST(a_full_quota_holds_mail_at_each_step_without_an_outcome, QUOTA) {
    begin(a, MAIL(20));
    begin(b, MAIL(1));
    finish(a, 20);

    assert_int_equal(slotshare_smtp_mail(a, MAIL(1)), SLOTSHARE_FULL);
    assert_int_equal(slotshare_smtp_data(b, 1), SLOTSHARE_FULL);
    slotshare_smtp_closed(a);
    slotshare_smtp_closed(b);
    assert_int_equal(slotshare_smtp_connect(a, MAIL(1), FOREVER_MS), SLOTSHARE_FULL);

    assert_non_null(strstr(slotshare_smtp_why(b)->reason, "limit:l,recipients: the limit of 20/"));
    assert_int_equal(slotshare_smtp_why(a)->retry_ms, 60000);
    assert_string_equal(outcomes(), "A");
}

SMTP_TEST(an_observed_quota_holds_nothing, QUOTA "enforce = no\n") {
    begin(a, MAIL(20));
    finish(a, 20);
    begin(b, MAIL(21));
    finish(b, 21);
}

SMTP_TEST(repeated_and_misplaced_steps_count_nothing, QUOTA) {
    assert_int_equal(slotshare_smtp_mail(a, MAIL(2)), SLOTSHARE_EINVAL);
    begin(a, MAIL(2));
    assert_int_equal(slotshare_smtp_connect(a, MAIL(2), 0), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_smtp_mail(a, MAIL(2)), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_smtp_data(a, 0), SLOTSHARE_EINVAL);
    assert_goes(slotshare_smtp_data(a, 2));
    assert_int_equal(slotshare_smtp_data(a, 2), SLOTSHARE_EINVAL);
    assert_int_equal(counted(), 2);
}

SMTP_TEST(a_message_that_was_sent_without_asking_counts_afterwards, QUOTA) {
    assert_goes(dial(a, MAIL(2)));
    hear(a, "250 ok\n250 ok\n250 ok\n354 go on\n250 queued\n");
    assert_int_equal(counted(), 2);
}

SMTP_TEST(a_message_that_never_fits_is_told_its_size, QUOTA) {
    assert_int_equal(dial(a, MAIL(21)), SLOTSHARE_ERECIPIENTS);
    assert_int_equal(slotshare_smtp_why(a)->max_recipients, 20);
}

/* ---- names ---- */

SMTP_TEST(a_full_sender_holds_no_other, QUOTA "count_per = sender\n") {
    begin(a, MAIL(20, .sender = "ann"));
    finish(a, 20);
    assert_int_equal(dial(b, MAIL(1, .sender = "Ann")), SLOTSHARE_FULL);
    assert_goes(slotshare_smtp_mail(a, MAIL(1, .sender = "bob, \"the other\"")));
}

SMTP_TEST(a_source_address_counts_across_bindings, ONE_CONNECTION "count_per = address\n") {
    assert_goes(dial(a, MAIL(1, .binding = "bulk", .source_address = "2001:DB8:0::1")));
    assert_int_equal(dial(b, MAIL(1, .source_address = "2001:db8::1")), SLOTSHARE_FULL);
    assert_goes(dial(b, MAIL(1, .binding = "bulk", .source_address = "192.0.2.7")));
}

SMTP_TEST(an_impossible_host_name_leaves_the_other_limits, ONE_CONNECTION) {
    struct slotshare_mail mail = *MAIL(1);
    mail.host = "m x,\n";
    assert_goes(dial(a, &mail));
    assert_int_equal(dial(b, &mail), SLOTSHARE_FULL);
}

SMTP_TEST(a_wrong_field_is_named, ONE_CONNECTION) {
    const struct {
        const struct slotshare_mail *mail;
        const char *word;
    } cases[] = {{NULL, "SLOTSHARE_MAIL_INIT"},
                 {&(struct slotshare_mail){.domain = "d"}, "SLOTSHARE_MAIL_INIT"},
                 {MAIL(1000001), "recipients"},
                 {MAIL(1, .binding = "a,b"), "binding"},
                 {MAIL(1, .binding = "a\"b"), "binding"},
                 {MAIL(1, .source_address = "eth0"), "source_address"}};
    for (size_t i = 0; i < ARRAY_SIZE(cases); i++) {
        assert_int_equal(dial(a, cases[i].mail), SLOTSHARE_EINVAL);
        assert_non_null(strstr(slotshare_smtp_why(a)->reason, cases[i].word));
    }
}

/* ---- ending a connection, and waiting for one ---- */

SMTP_TEST(a_message_with_other_limits_needs_its_own_connection, ONE_CONNECTION) {
    struct slotshare_mail unlimited = *MAIL(1);
    unlimited.domain = "other";
    assert_goes(dial(a, &unlimited));
    assert_int_equal(slotshare_smtp_mail(a, MAIL(1)), SLOTSHARE_EXCESS);
}

SMTP_TEST(a_drain_ends_a_connection_after_its_message, ONE_CONNECTION) {
    begin(a, MAIL(1));
    assert_goes(slotshare_drain(observer, 1, NULL, 0));
    finish(a, 1);
    assert_int_equal(slotshare_smtp_mail(a, MAIL(1)), SLOTSHARE_EXCESS);
}

static void let_b_wait_for_a(void) {
    begin(a, MAIL(1));
    finish(a, 1);
    assert_goes(slotshare_smtp_idle(a));

    assert_false(is_readable(b, 0));
    assert_int_equal(slotshare_smtp_connect(b, MAIL(1), FOREVER_MS), SLOTSHARE_AGAIN);
    while (stat_of(observer, "limit:l").waiting == 0) {
        nap();
    }
    assert_int_equal(slotshare_smtp_idle(a), SLOTSHARE_EXCESS);
}

SMTP_TEST(a_busy_connection_yields_to_a_waiter_after_its_turn, ONE_CONNECTION) {
    let_b_wait_for_a();
    assert_goes(slotshare_smtp_mail(a, MAIL(1)));
    finish(a, 1);

    skipped_ms += 10000;
    assert_int_equal(slotshare_smtp_mail(a, MAIL(1)), SLOTSHARE_EXCESS);
}

SMTP_TEST(after_its_turn_a_client_asks_for_no_slot_while_others_wait, ONE_CONNECTION) {
    let_b_wait_for_a();
    skipped_ms += 10000;
    assert_int_equal(slotshare_smtp_mail(a, MAIL(1)), SLOTSHARE_EXCESS);

    /* The observer stands for a waiter that is slow to wake up. */
    slotshare_smtp_closed(b);
    struct thread *waiter;
    assert_goes(handle_get_thread_state(observer, &waiter));
    _Atomic uint32_t *awaited = &observer->segment.owners[waiter->owner].waiting;
    atomic_store(awaited, stat_of(observer, "limit:l").index + 1);

    slotshare_smtp_closed(a);
    assert_false(is_readable(a, 0));
    for (int i = 0; i < 3; i++) {
        assert_int_equal(slotshare_smtp_connect(a, MAIL(1), FOREVER_MS), SLOTSHARE_AGAIN);
        assert_true(is_readable(a, -1));
    }
    assert_int_equal(stat_of(observer, "limit:l").in_use, 0);

    atomic_store(awaited, 0);
    assert_goes(slotshare_smtp_connect(a, MAIL(1), FOREVER_MS));
}

SMTP_TEST(an_idle_connection_stays_if_only_it_has_waited, ONE_CONNECTION) {
    let_b_wait_for_a();
    slotshare_smtp_closed(a);
    assert_true(is_readable(b, -1));
    begin(b, MAIL(1));
    finish(b, 1);
    assert_goes(slotshare_smtp_idle(b));

    skipped_ms += 10000;
    assert_goes(slotshare_smtp_idle(b));
    assert_goes(slotshare_smtp_mail(b, MAIL(1)));
}

SMTP_TEST(after_a_refusal_idle_connections_leave_a_slot_free_for_an_hour,
          LIMIT("connections = 2")) {
    const struct slotshare_connection to = {.domain = "d"};
    slotshare_slot slot;
    assert_goes(dial(a, MAIL(1)));
    assert_goes(dial(b, MAIL(1)));
    assert_goes(slotshare_smtp_idle(a));
    assert_int_equal(slotshare_acquire(observer, &to, &slot), SLOTSHARE_FULL);
    assert_goes(slotshare_smtp_idle(a)); /* that caller may yet join a queue */
    assert_int_equal(slotshare_smtp_idle(a), SLOTSHARE_EXCESS);

    slotshare_smtp_closed(a);
    assert_goes(slotshare_smtp_idle(b));
    assert_goes(dial(a, MAIL(1)));
    assert_int_equal(slotshare_smtp_idle(a), SLOTSHARE_EXCESS);

    skipped_ms += 3600000;
    assert_goes(slotshare_smtp_idle(a));
}

SMTP_TEST(a_first_message_after_a_pause_counts_when_it_leaves, RATE) {
    assert_goes(dial(a, MAIL(3)));
    assert_goes(slotshare_smtp_idle(a));
    const int before = counted();
    assert_goes(slotshare_smtp_mail(a, MAIL(3)));
    assert_int_equal(counted(), before + 3);
}

SMTP_TEST(a_client_does_not_take_back_the_slot_that_it_has_yielded, ONE_CONNECTION) {
    let_b_wait_for_a();
    assert_false(is_readable(a, 0));

    for (int turn = 0; turn < 20; turn++) {
        slotshare_smtp *holder = turn % 2 == 0 ? a : b;
        slotshare_smtp *waiter = turn % 2 == 0 ? b : a;
        while (stat_of(observer, "limit:l").waiting == 0) {
            nap();
        }

        slotshare_smtp_closed(holder);
        assert_int_equal(slotshare_smtp_connect(holder, MAIL(1), FOREVER_MS), SLOTSHARE_AGAIN);
        assert_true(is_readable(waiter, -1));
        begin(waiter, MAIL(1));
        finish(waiter, 1);
    }
}

SMTP_TEST(the_descriptor_is_readable_only_while_a_result_waits, ONE_CONNECTION) {
    let_b_wait_for_a();
    assert_false(is_readable(b, 0));
    assert_int_equal(slotshare_smtp_connect(b, MAIL(1), FOREVER_MS), SLOTSHARE_AGAIN);

    slotshare_smtp_closed(a);
    assert_true(is_readable(b, -1));
    assert_goes(slotshare_smtp_connect(b, MAIL(1), FOREVER_MS));
    assert_false(is_readable(b, 0));
}

SMTP_TEST(a_cancelled_wait_releases_the_slot_that_came_for_it, ONE_CONNECTION) {
    let_b_wait_for_a();
    slotshare_smtp_closed(a);
    assert_true(is_readable(b, -1));

    slotshare_smtp_closed(b);
    assert_false(is_readable(b, 0));
    assert_int_equal(stat_of(observer, "limit:l").in_use, 0);
}

/* ---- replies and outcomes ---- */

SMTP_TEST(a_complaint_in_an_early_line_of_a_reply_slows_the_mail, ONE_CONNECTION) {
    for (int tries = 0; slotshare_smtp_connect(a, MAIL(1), 0) == SLOTSHARE_OK; tries++) {
        assert_in_range(tries, 0, 100);
        hear(a, "421-4.7.0 unusual rate");
        hear(a, "421 4.7.0 goodbye");
        slotshare_smtp_closed(a);
    }
    assert_non_null(strstr(slotshare_smtp_why(a)->reason, "pace"));
}

SMTP_TEST(a_refused_recipient_slows_the_mail_only_if_none_is_accepted, ONE_CONNECTION) {
    for (int i = 0; i < 20; i++) {
        begin(a, MAIL(2));
        hear(a, "250 ok\r\n250 ok\r\n");
        hear(a, i == 0 ? "550 5.7.1 Rate limit exceeded" : "451 4.7.1 Rate limit exceeded");
        assert_goes(slotshare_smtp_data(a, 1));
        hear(a, "354 go on\r\n250 queued\r\n");
        slotshare_smtp_closed(a);
    }

    for (int tries = 0; dial(a, MAIL(2)) == SLOTSHARE_OK; tries++) {
        assert_in_range(tries, 0, 100);
        assert_goes(slotshare_smtp_mail(a, MAIL(2)));
        hear(a, "250 ok\r\n451 4.7.1 Rate limit exceeded\r\n451 4.7.1 Rate limit exceeded\r\n");
        slotshare_smtp_closed(a);
    }
    assert_non_null(strstr(slotshare_smtp_why(a)->reason, "pace"));
}

SMTP_TEST(each_dialogue_has_its_outcome, ONE_CONNECTION) {
    static const struct {
        const char *replies[3]; /* after each step; NULL: the step is not taken */
        const char *outcome, *reply;
    } cases[] = {
        {{""}, "U", ""},
        {{"554 no\r\n221\r\n"}, "R", "554 no"},
        {{"220\n250\n220 TLS"}, "D", ""},
        {{"220\n250\n221"}, "", NULL},
        {{"220\n502\n250\n334\n235", "250\n250\n550", "354\n250\n221"}, "A", ""},
        {{"220", "250\n550 a\n450 b\n554 c"}, "D", "450 b"},
        {{"220", "550-a\r\n550 b\r\n503\r\n"}, "R", "550-a\n550 b"},
        {{"220", "250\n450\n250\n354", "554 spam"}, "R", "554 spam"},
        {{"220", "250\n250", "451 no DATA"}, "D", "451 no DATA"},
        {{"220", "250\n250", "354"}, "D", ""},
        {{"220", "250\n250", "250 BDAT"}, "A", ""},
        {{"220", "", "250\n250\n552 pipelined"}, "R", "552 pipelined"},
    };
    for (size_t i = 0; i < ARRAY_SIZE(cases); i++) {
        assert_goes(slotshare_smtp_connect(a, MAIL(2), 0));
        hear(a, cases[i].replies[0]);
        if (cases[i].replies[1] != NULL) {
            assert_goes(slotshare_smtp_mail(a, MAIL(2)));
            hear(a, cases[i].replies[1]);
        }
        if (cases[i].replies[2] != NULL) {
            assert_goes(slotshare_smtp_data(a, 1));
            hear(a, cases[i].replies[2]);
        }
        slotshare_smtp_closed(a);

        assert_string_equal(outcomes(), cases[i].outcome);
        if (cases[i].reply != NULL) {
            assert_string_equal(last.reply, cases[i].reply);
        }
    }
}

SMTP_TEST(a_full_ring_loses_only_the_oldest_outcomes, ONE_CONNECTION) {
    for (unsigned i = 1; i <= OUTCOME_ROWS + 7; i++) {
        begin(a, MAIL(1, .age_s = i));
        slotshare_smtp_closed(a);
    }
    assert_int_equal(strlen(outcomes()), OUTCOME_ROWS);
    assert_int_equal(cursor.lost, 7);
    assert_int_equal(last.age_s, OUTCOME_ROWS + 7);
}

SMTP_TEST(a_killed_writer_delays_the_reader_by_one_pause, ONE_CONNECTION) {
    _Atomic uint64_t *last_number = (void *)(observer->segment.rules[1] - THROTTLES_BYTES);
    ++*last_number;
    begin(a, MAIL(1));
    finish(a, 1);

    assert_string_equal(outcomes(), "");
    assert_string_equal(outcomes(), "A");
    assert_int_equal(cursor.lost, 1);
}

SMTP_TEST(a_segment_that_is_closed_between_two_connections_is_replaced, ONE_CONNECTION) {
    assert_goes(dial(a, MAIL(1)));
    slotshare_smtp_closed(a);
    atomic_store(&observer->segment.header->closed, 1);
    assert_int_equal(unlink(place->segment), 0);
    assert_true(slotshare_must_hold(dial(a, MAIL(1))));
    slotshare_smtp_closed(a);

    place_close(observer);
    skipped_ms += 60000;
    assert_goes(dial(a, MAIL(1)));
    assert_int_equal(dial(b, MAIL(1)), SLOTSHARE_FULL);
}
