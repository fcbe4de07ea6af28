/* SPDX-License-Identifier: MIT */
/* A reply, or an operator, lowers one counter and no other. */
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#include "shm/api/handle.h"
#include "shm/limits/caps.h"
#include "shm/table/throttle.h"
#include "tests/kit/c/shm_support.h"

#define MAX "cluster_max_outbound_connections = "
#define GOOGLE "[limit \"g\"]\nhosts = mx\ncount_per = binding\n" MAX "4\n"
#define HALF "[defaults]\nback_off = 50% for 1h\n"
#define RELAY "[limit \"r\"]\nhosts = mx\ncluster_outbound_throttle_recipients = 99/61\n"
#define MANY "421 4.7.0 too many concurrent connections"
#define FAST "421 4.7.0 unusual rate"

static time_t clock_offset;      /* in s, on all clocks */
static uint64_t clock_stands_at; /* in s since the boot; 0: it runs */

/* This replaces the function of the C library. */
int clock_gettime(clockid_t id, struct timespec *out) {
    const int result = (int)syscall(SYS_clock_gettime, id, out);
    out->tv_sec += clock_offset;
    if (clock_stands_at != 0 && id != CLOCK_REALTIME) {
        *out = (struct timespec){.tv_sec = (time_t)clock_stands_at};
    }
    return result;
}

/* Its default is a penalty, which does not depend on how many connections are refused. */
static slotshare *open_with(struct place *place, const char *limits) {
    char text[16384];
    (void)snprintf(text, sizeof text, "[node]\nname = mta1\nowners = 16\nslots = 256\n%s%s", HALF,
                   limits);
    (void)unlink(place->segment);
    place_config(place, text);
    slotshare *handle = place_open(place);
    clock_offset += 70; /* until a new segment has its rates */
    return handle;
}

/* Open as many connections as slotshare allows, up to `most`. Send a message in each, and let it
 * get the reply, unless that is NULL. @return their number */
static int send_all(slotshare *handle, struct slotshare_connection to, int most,
                    const char *reply) {
    slotshare_slot slot[32];
    int count = 0;
    while (count < most && slotshare_acquire(handle, &to, &slot[count]) == SLOTSHARE_OK) {
        (void)slotshare_message(handle, slot[count++], NULL);
    }
    for (int i = 0; reply != NULL && i < count; i++) {
        assert_true(slotshare_report(handle, slot[i], reply) > SLOTSHARE_REPLY_OTHER);
    }
    for (int i = 0; i < count; i++) {
        assert_int_equal(slotshare_release(handle, slot[i]), SLOTSHARE_OK);
    }
    return count;
}

static struct slotshare_connection from(const char *binding) {
    return (struct slotshare_connection){binding, "d", "mx"};
}

static int note_lowered(const struct slotshare_counter_stat *counter, void *arg) {
    char *list = arg;
    if (counter->lowered) {
        (void)snprintf(list + strlen(list), 1024 - strlen(list), "%s=%d ", counter->name,
                       counter->limit);
    }
    return 0;
}

static void assert_lowered(slotshare *handle, const char *expected) {
    char list[1024] = "";
    assert_int_equal(slotshare_stat_counters(handle, note_lowered, list), SLOTSHARE_OK);
    assert_string_equal(list, expected);
}

/* Four connections of the address "bad" get a reply. */
PLACE_TEST(what_a_reply_is_about, NULL) {
    static const struct {
        const char *limits, *reply, *lowered;
    } rows[] = {
        {GOOGLE, MANY, "limit:g,binding:bad=2 "},
        {GOOGLE, FAST, "limit:g,binding:bad=2 "},
        {GOOGLE "back_off = 0% for 2h\n", FAST, "limit:g,binding:bad=0 "},
        {GOOGLE "back_off = no\n", MANY, ""},
        /* the address before all, also if their limit is a rate */
        {GOOGLE "[host \"mx\"]\n" MAX "4\n", MANY, "limit:g,binding:bad=2 "},
        {GOOGLE "[host \"mx\"]\ncluster_outbound_throttle_messages = 9/60\n", FAST,
         "limit:g,binding:bad=2 "},
        {GOOGLE "cluster_outbound_throttle_messages = 9/60\n", FAST,
         "limit:g,binding:bad,messages=2 "},
        {GOOGLE "cluster_outbound_throttle_messages = 9/60\n", MANY, "limit:g,binding:bad=2 "},
        /* the receiver's own limit before that for all, also if it is higher */
        {"[global]\ncount_per = binding domain\n" MAX "20\n[limit \"g\"]\nhosts = mx\n"
         "count_per = binding\n" MAX "auto\n",
         MANY, "limit:g,binding:bad=2 "},
        /* a rate for all receivers is not what one of them speaks of */
        {"[host \"mx\"]\n" MAX "9\n[binding \"bad\"]\ncluster_outbound_throttle_messages = 9/60\n",
         FAST, "host:mx=2 "},
        /* limits of a node, as slotshare import writes them */
        {"[domain \"d\"]\ncount_per = binding domain\nmax_outbound_connections = 4\n", MANY,
         "binding:bad,domain:d,node=2 "},
        {"[domain \"d\"]\ncount_per = binding domain\nmax_outbound_connections = "
         "4\noutbound_throttle_messages = 9/60\n",
         FAST, "binding:bad,domain:d,node-messages=2 "},
        /* no new limit while another one counts the connection */
        {"", MANY, "domain:d=2 "},
        {"", FAST, "domain:d=2 "},
        {"[limit \"campaign\"]\nbindings = bad\n" MAX "4\n", MANY, ""},
        {"[limit \"g\"]\nhosts = mx\ncount_per = binding\ncluster_outbound_throttle_messages = "
         "9/60\n",
         MANY, "limit:g,binding:bad,messages=2 "},
        /* a window above a minute is a quota, which only 0% stops */
        {GOOGLE "cluster_outbound_throttle_messages = 9/61\n", FAST, "limit:g,binding:bad=2 "},
        {GOOGLE "cluster_outbound_throttle_messages = 9/61\nback_off = 0% for 1h\n", FAST,
         "limit:g,binding:bad,messages=0 "},
        {RELAY, FAST, "domain:d=2 "},
        {RELAY "back_off = no\n", FAST, ""},
        {GOOGLE "enforce = no\n", MANY, ""},
        {GOOGLE "enforce = no\n[host \"mx\"]\n" MAX "9\n", MANY, "host:mx=2 "},
    };
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        slotshare *handle = open_with(place, rows[i].limits);
        assert_int_equal(send_all(handle, from("bad"), 4, rows[i].reply), 4);
        assert_lowered(handle, rows[i].lowered);
        if (strstr(rows[i].lowered, "bad") != NULL && strstr(rows[i].limits, "[host") == NULL) {
            assert_int_equal(send_all(handle, from("good"), 4, NULL), 4);
        }
        place_close(handle);
    }
}

/* With the limits that slotshare ships, each reply lowers the refused address at its receiver. */
PLACE_TEST(large_receivers, NULL) {
    static const struct {
        const char *host, *reply, *lowered;
    } rows[] = {
        {"gmail-smtp-in.l.google.com", "421 4.7.28 Gmail has detected an unusual rate of mail",
         "google"},
        {"aspmx2.googlemail.com", "421 4.7.0 Too many concurrent SMTP connections", "google"},
        {"eur.olc.protection.outlook.com",
         "451 4.7.652 The mail server has exceeded the maximum number of connections (S3115)",
         "outlook.com"},
        {"a.mail.protection.outlook.com",
         "421 4.3.2 The maximum number of concurrent connections has exceeded a limit",
         "microsoft-365"},
        {"mta5.am0.yahoodns.net",
         "421 4.7.0 [TSS04] Messages temporarily deferred due to unexpected volume", "yahoo"},
        {"mx01.mail.icloud.com", "421 4.7.1 Too many connections", "apple"},
        {"smtp-in.orange.fr",
         "421 Trop de connexions, veuillez verifier votre configuration. OFR004_104", "orange"},
        {"mx00.gmx.net", "421 Too many mails, try again later", "gmx"},
        {"mx-ha03.web.de", "421 Too many connections", "gmx"},
        {"mx1.comcast.net", "421 Too many sessions opened", "comcast"},
        {"eu-smtp-inbound-1.mimecast.com", "451 Too many connections", "mimecast-eu"},
    };
    char path[512];
    size_t size;
    (void)snprintf(path, sizeof path, "%s/conf/providers.ini.example", getenv("SLOTSHARE_SOURCE"));
    char *shipped = file_read(path, &size);
    char *text = strndup(shipped, size);
    slotshare *handle = open_with(place, text);
    free(shipped);
    free(text);
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        char expected[256];
        struct slotshare_connection to = {"192.0.2.1", "d", rows[i].host};
        (void)snprintf(expected, sizeof expected, "limit:%s,address:192.0.2.1=1 ", rows[i].lowered);
        assert_int_equal(send_all(handle, to, 2, rows[i].reply), 2);
        assert_lowered(handle, expected);
        assert_int_equal(send_all(handle, to, 2, NULL), 1);
        to.binding = "192.0.2.2";
        assert_int_equal(send_all(handle, to, 2, NULL), 2);
        assert_int_equal(slotshare_override_clear(handle, NULL, NULL, 0), SLOTSHARE_OK);
        clock_offset += 1;
    }
}

/* No process raises it. A refusal at the last step returns to the step before. */
PLACE_TEST(rises_by_the_clock, NULL) {
    slotshare *handle = open_with(place, GOOGLE);
    assert_int_equal(send_all(handle, from("bad"), 9, MANY), 4);
    clock_offset += 3000;
    assert_int_equal(send_all(handle, from("bad"), 9, NULL), 2);
    clock_offset += 700;
    assert_int_equal(send_all(handle, from("bad"), 9, NULL), 3);
    clock_offset += 900;
    assert_lowered(handle, "");
    assert_int_equal(send_all(handle, from("bad"), 9, MANY), 4);
    assert_lowered(handle, "limit:g,binding:bad=3 ");
    clock_offset += 86400;
    assert_int_equal(send_all(handle, from("bad"), 9, NULL), 4);
    assert_lowered(handle, "");
}

/* Open up to `most` connections at once to a receiver that refuses those above `accepts`, and
 * close all. @return the number of refusals */
static int burst(slotshare *handle, int most, int accepts) {
    const struct slotshare_connection to = from("a");
    slotshare_slot slot[32];
    int count = 0;
    while (count < most && slotshare_acquire(handle, &to, &slot[count]) == SLOTSHARE_OK) {
        count++;
    }
    for (int i = accepts; i < count; i++) {
        assert_int_equal(slotshare_report(handle, slot[i], MANY), SLOTSHARE_REPLY_TOO_MANY);
    }
    for (int i = 0; i < count; i++) {
        assert_int_equal(slotshare_release(handle, slot[i]), SLOTSHARE_OK);
    }
    return count > accepts ? count - accepts : 0;
}

/* Without a bridge, the process that finds the limit full tries one more. */
PLACE_TEST(learns_what_is_accepted, NODE_SMALL "[host \"mx\"]\n" MAX "auto\n") {
    slotshare *handle = place_open(place);
    clock_stands_at = clock_boot() / 1000 + 1;
    assert_int_equal(burst(handle, 30, 7), 23);
    assert_lowered(handle, "host:mx=7 ");
    clock_stands_at += 86400;
    assert_int_equal(burst(handle, 5, 7), 0);
    assert_lowered(handle, "host:mx=7 ");
    assert_int_equal(burst(handle, 30, 7) + burst(handle, 30, 7), 1);
    assert_lowered(handle, "host:mx=7 ");
    clock_stands_at += 11;
    assert_int_equal(burst(handle, 30, 2), 5);
    assert_lowered(handle, "host:mx=2 ");
    for (int i = 0; i < 60; i++) {
        clock_stands_at += 10;
        (void)burst(handle, 30, 12);
        (void)burst(handle, 30, 12);
    }
    assert_lowered(handle, "host:mx=12 ");
    clock_stands_at += UINT64_C(4) * 86400;
    assert_lowered(handle, "");
    clock_stands_at = 0;
}

PLACE_TEST(starts_with_what_is_accepted, NODE_SMALL "[host \"mx\"]\n" MAX "auto\n") {
    slotshare *handle = place_open(place);
    assert_int_equal(burst(handle, 20, 16), 4);
    assert_lowered(handle, "host:mx=16 ");
}

PLACE_TEST(learns_below_a_number, NODE_SMALL GOOGLE) {
    slotshare *handle = place_open(place);
    assert_int_equal(burst(handle, 30, 2), 2);
    assert_lowered(handle, "limit:g,binding:a=2 ");
}

/* A member does not replace refused connections, and then takes the sum of all as the limit. */
PLACE_TEST(a_cluster_measures, NODE_SMALL CLUSTER_OF_TWO "[host \"mx\"]\n" MAX "40\n") {
    struct control *control = bridge_open(place);
    slotshare *handle = place_join(place);
    struct throttle_entry found;
    uint32_t next = 0;
    session_until(control, UINT64_MAX);
    clock_stands_at = clock_boot() / 1000 + 1;
    assert_int_equal(burst(handle, 20, 1), 19);
    assert_int_equal(send_all(handle, from("a"), 9, NULL), 1);
    assert_lowered(handle, "host:mx=39 ");
    assert_true(control_next_throttle(control, &next, &found));
    control_set_cluster_in_use(control, found.index, 6);
    assert_false(control_correct_reply_throttle(control, &found));
    clock_stands_at += 3;
    control_set_cluster_in_use(control, found.index, 0); /* all mail is out: nothing to measure */
    assert_false(control_correct_reply_throttle(control, &found));
    control_set_cluster_in_use(control, found.index, 6);
    assert_true(control_correct_reply_throttle(control, &found));
    assert_lowered(handle, "host:mx=6 ");
    clock_stands_at += 1;
    assert_int_equal(send_all(handle, from("a"), 4, NULL), 4);
    clock_stands_at = 0;
}

PLACE_TEST(closed_for_its_time, NULL) {
    slotshare *handle = open_with(place, GOOGLE "back_off = 0% for 2h\n");
    assert_int_equal(send_all(handle, from("bad"), 9, FAST), 4);
    clock_offset += 6600;
    assert_int_equal(send_all(handle, from("bad"), 9, NULL), 0);
    clock_offset += 700;
    assert_int_equal(send_all(handle, from("bad"), 9, NULL), 1);
}

PLACE_TEST(a_reply_after_closing_time_lowers_nothing, NULL) {
    const struct slotshare_connection to = from("a");
    slotshare_slot slot[4];
    slotshare *handle = open_with(place, "[host \"mx\"]\n" MAX "40\n");
    for (int i = 0; i < 4; i++) {
        assert_int_equal(slotshare_acquire(handle, &to, &slot[i]), SLOTSHARE_OK);
    }
    assert_int_equal(place_reload(place, handle, "[host \"mx\"]\n" MAX "0\n"), SLOTSHARE_OK);
    for (int i = 0; i < 4; i++) {
        assert_int_equal(slotshare_report(handle, slot[i], MANY), SLOTSHARE_REPLY_TOO_MANY);
    }
    assert_int_equal(place_reload(place, handle, "[host \"mx\"]\n" MAX "40\n"), SLOTSHARE_OK);
    assert_int_equal(stat_of(handle, "host:mx").limit, 40);
}

PLACE_TEST(no_reply_stops_a_large_message, NULL) {
    const struct slotshare_connection to = from("a");
    slotshare_slot slot;
    slotshare *handle =
        open_with(place, "[host \"mx\"]\ncluster_outbound_throttle_recipients = 50/10\n");
    assert_int_equal(send_all(handle, to, 4, FAST), 4);
    assert_lowered(handle, "host:mx,recipients=2 ");
    clock_offset += 20;
    assert_int_equal(slotshare_acquire_for(handle, &to, 15, &slot, 60000, -1), SLOTSHARE_OK);
    assert_lowered(handle, "host:mx,recipients=15 ");
}

/* In a burst, the reply comes before this node knows what the others have open. They keep their
 * half, too. A sum that comes much later says nothing about the reply. */
PLACE_TEST(the_sum_comes_later, NODE_SMALL CLUSTER_OF_TWO HALF "[host \"mx\"]\n" MAX "40\n") {
    struct control *control = bridge_open(place);
    slotshare *handle = place_join(place);
    struct throttle_entry found;
    session_until(control, UINT64_MAX);
    clock_offset += 600;
    assert_int_equal(send_all(handle, from("a"), 4, MANY), 4);
    assert_lowered(handle, "host:mx=2 ");
    clock_offset -= 600; /* however slow this machine is */
    for (int32_t sum = 12; sum <= 20; sum += 8) {
        uint32_t next = 0;
        assert_true(control_next_throttle(control, &next, &found));
        control_set_cluster_in_use(control, found.index, sum);
        assert_int_equal(control_correct_reply_throttle(control, &found), sum == 12);
        assert_lowered(handle, "host:mx=6 ");
        clock_offset += 700;
    }
}

/* Of the throttles that members send, the later one counts, in any order. */
PLACE_TEST(from_members, NODE_SMALL CLUSTER_OF_TWO "[host \"mx\"]\n" MAX "40\n") {
    static const struct {
        uint64_t version;
        int32_t limit;
        bool over;
        int then;
    } rows[] = {{5, 9, false, 9},   {4, 3, false, 9}, {5, 10, false, 9},  {5, 8, false, 8},
                {6, 20, false, 20}, {7, 0, true, 40}, {6, 20, false, 40}, {8, 99, false, 40}};
    struct control *control = bridge_open(place);
    slotshare *handle = place_join(place);
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        struct conf_override sent = {.limit = rows[i].limit,
                                     .over = rows[i].over,
                                     .ms = control_now() + 3600000,
                                     .until = 1,
                                     .last = {rows[i].version, "mta2"}};
        assert_true(conf_override_set_counter(&sent, "host:mx"));
        control_add_throttle(control, &sent, false);
        assert_int_equal(stat_of(handle, "host:mx").limit, rows[i].then);
    }
}

/* A member sends only the beginning of a reply. Here, "rate limited" was cut off. */
PLACE_TEST(nothing_is_learned_from_a_cut_reply,
           NODE_SMALL CLUSTER_OF_TWO "[host \"mx\"]\n" MAX "40\n") {
    const char *const replies[] = {"451 4.7.0 The mail server [203.0.113.5] has been", MANY};
    struct control *control = bridge_open(place);
    slotshare *handle = place_join(place);
    for (uint64_t i = 0; i < 6; i++) {
        control_add_smtp_reply(
            control, "mta2",
            &(struct back_off_report){
                .counter = "host:mx", .in_use = 20, .connection = i, .reply = replies[i / 3]});
        assert_lowered(handle, i < 5 ? "" : "host:mx=39 ");
    }
}

PLACE_TEST(by_hand, NULL) {
    static char text[4096];
    const struct slotshare_section bad = {.limit = "g", .binding = "bad"};
    const struct slotshare_section wrong[] = {{.limit = "other", .binding = "bad"},
                                              {.limit = "g", .binding = "bad", .host = "mx"},
                                              {.limit = "g", .binding = "bad", .rate = "messages"},
                                              {.limit = "two", .binding = "bad"}};
    slotshare *handle =
        open_with(place, GOOGLE "[limit \"two\"]\nhosts = b\ncount_per = binding host\n" MAX "4\n");
    for (size_t i = 0; i < sizeof wrong / sizeof *wrong; i++) {
        assert_int_equal(slotshare_override_set(handle, &wrong[i], 1, 60, NULL, 0),
                         SLOTSHARE_ECONFIG);
    }
    assert_int_equal(slotshare_override_set(handle, &bad, 5, 60, text, sizeof text),
                     SLOTSHARE_ECONFIG);
    assert_non_null(strstr(text, "can only be lowered"));
    assert_int_equal(slotshare_override_set(place_watch(place), &bad, 1, 60, NULL, 0),
                     SLOTSHARE_EREADONLY);
    assert_int_equal(slotshare_override_clear(handle, &bad, NULL, 0), SLOTSHARE_ECONFIG);

    assert_int_equal(slotshare_sign(handle, "anna", "cold"), SLOTSHARE_OK);
    assert_int_equal(slotshare_override_set(handle, &bad, 3, 3600, NULL, 0), SLOTSHARE_OK);
    assert_int_equal(send_all(handle, from("bad"), 9, MANY), 3);
    assert_int_equal(place_reload(place, handle, GOOGLE "back_off = no\n"), SLOTSHARE_OK);
    assert_int_equal(send_all(handle, from("bad"), 9, NULL), 3); /* neither has changed it */
    assert_int_equal(send_all(handle, from("good"), 9, NULL), 4);
    assert_int_equal(slotshare_changes(handle, text, sizeof text), SLOTSHARE_OK);
    assert_non_null(strstr(text, "[override counter \"limit:g,binding:bad\"]\nlimit = 3\n"));
    assert_non_null(strstr(text, "user = anna\n;+ reason = cold\n"));
    clock_offset += 3601;
    assert_int_equal(send_all(handle, from("bad"), 9, NULL), 4);

    const struct slotshare_section ends[] = {bad, {.limit = "g"}};
    for (size_t i = 0; i < sizeof ends / sizeof *ends; i++) {
        assert_int_equal(slotshare_override_set(handle, &bad, 0, 3600, NULL, 0), SLOTSHARE_OK);
        assert_int_equal(send_all(handle, from("bad"), 9, NULL), 0);
        assert_int_equal(slotshare_override_clear(handle, &ends[i], NULL, 0), SLOTSHARE_OK);
        assert_int_equal(send_all(handle, from("bad"), 9, NULL), 4);
        assert_int_equal(slotshare_override_clear(handle, &ends[i], NULL, 0), SLOTSHARE_ECONFIG);
    }
}

PLACE_TEST(clearing_a_section_leaves_its_counters, NULL) {
    const struct slotshare_section whole = {.limit = "g"}, bad = {.limit = "g", .binding = "bad"};
    slotshare *handle = open_with(place, GOOGLE);
    assert_int_equal(slotshare_override_set(handle, &bad, 1, 3600, NULL, 0), SLOTSHARE_OK);
    assert_int_equal(slotshare_override_set(handle, &whole, 3, 3600, NULL, 0), SLOTSHARE_OK);
    assert_int_equal(slotshare_override_clear(handle, &whole, NULL, 0), SLOTSHARE_OK);
    assert_int_equal(send_all(handle, from("good"), 9, NULL), 4);
    assert_int_equal(send_all(handle, from("bad"), 9, NULL), 1);
}

/* Each keeps its reply. If there is no room for more, the others can still change and end. */
PLACE_TEST(many_at_once, NULL) {
    const struct slotshare_section first = {.limit = "g", .binding = "ip0"};
    slotshare *handle = open_with(place, GOOGLE);
    char name[64];
    for (int i = 0; i <= THROTTLES_MAX; i++) {
        (void)snprintf(name, sizeof name, "ip%d", i);
        assert_int_equal(send_all(handle, from(name), 9, i == 0 ? FAST : MANY), 4);
        assert_int_equal(send_all(handle, from(name), 9, NULL), i < THROTTLES_MAX ? 2 : 4);
    }
    assert_non_null(strstr(stat_of(handle, "limit:g,binding:ip0").source, FAST));
    assert_int_equal(slotshare_override_clear(handle, &first, NULL, 0), SLOTSHARE_OK);
    assert_int_equal(send_all(handle, from("ip0"), 9, NULL), 4);
    assert_int_equal(send_all(handle, from(name), 9, MANY), 4);
    assert_int_equal(send_all(handle, from(name), 9, NULL), 2);
    assert_int_equal(send_all(handle, from("ip1"), 9, NULL), 2);
    /* Replies have filled the table, but an operator gets a row. */
    const struct slotshare_section urgent = {.limit = "g", .binding = "urgent"};
    assert_int_equal(slotshare_override_set(handle, &urgent, 0, 60, NULL, 0), SLOTSHARE_OK);
    assert_int_equal(send_all(handle, from("urgent"), 9, NULL), 0);
}

/* Learned limits last for days. Those that are not in use make room for new ones. */
PLACE_TEST(idle_learned_limits_make_room, "[node]\nowners = 16\nslots = 256\n" GOOGLE) {
    slotshare *handle = place_open(place);
    char name[64];
    for (int i = 0; i <= THROTTLES_MAX; i++) {
        (void)snprintf(name, sizeof name, "ip%d", i);
        assert_int_equal(send_all(handle, from(name), 9, MANY), 4);
    }
    assert_int_equal(send_all(handle, from(name), 9, MANY), 4);
    clock_offset += 3601;
    assert_int_equal(send_all(handle, from(name), 9, MANY), 4);
    assert_in_range(send_all(handle, from(name), 9, NULL), 1, 2);
}

/* Whatever is written into a row, takes keep to the limit, the list can be read, and an operator
 * can lower the counter again. */
PLACE_TEST(damaged_rows, NODE_SMALL GOOGLE) {
    static char text[8192];
    const struct slotshare_section bad = {.limit = "g", .binding = "bad"};
    slotshare *handle = place_open(place);
    uint32_t state = 1;
    for (size_t word = 1; word < sizeof(struct throttle) / 8; word++) {
        for (int i = 0; i < 8; i++) {
            struct throttle_entry found;
            struct conf_changes changes;
            uint32_t next = 0;
            assert_int_equal(slotshare_override_clear(handle, NULL, NULL, 0), SLOTSHARE_OK);
            clock_offset += 1;
            assert_int_equal(send_all(handle, from("bad"), 9, MANY), 4);
            assert_true(throttle_next(&handle->segment, &next, &found));
            handle->segment.throttles[next - 1].word[word] =
                ((uint64_t)chance(&state) << 32 | chance(&state)) >> 8 * i;
            caps_invalidate(&handle->segment);
            assert_in_range(send_all(handle, from("bad"), 9, NULL), 0, 4);
            assert_int_equal(slotshare_changes(handle, text, sizeof text), SLOTSHARE_OK);
            assert_int_equal(conf_changes_parse(text, strlen(text), &changes), 0);
            conf_changes_free(&changes);
            assert_int_equal(slotshare_override_set(handle, &bad, 1, 60, NULL, 0), SLOTSHARE_OK);
            assert_int_equal(send_all(handle, from("bad"), 9, NULL), 1);
        }
    }
}

/* A counter that nobody uses is not retired while it is lowered. */
PLACE_TEST(outlasts_other_names, NODE_SMALL "counters_max = 64\n" HALF GOOGLE) {
    slotshare *handle = place_open(place);
    assert_int_equal(send_all(handle, from("bad"), 9, MANY), 4);
    for (int i = 0; i < 1000; i++) {
        char name[32];
        (void)snprintf(name, sizeof name, "ip%d", i);
        assert_int_equal(send_all(handle, from(name), 9, NULL), 4);
    }
    assert_int_equal(send_all(handle, from("bad"), 9, NULL), 2);
}
