/* SPDX-License-Identifier: MIT */
/* <slotshare/smtp.h> in processes that fork, are killed, and lose their segment. Only children
 * connect, because ThreadSanitizer allows no new thread after a fork() with several.
 * $SEED chooses other random calls. */
#include <pthread.h>
#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

#include <slotshare/smtp.h>

#include "base/macros.h"
#include "tests/kit/c/shm_support.h"

#define LIMITS                                                                                     \
    "[node]\nname = mta1\ncounters = 64\nowners = 64\nslots = 256\n"                               \
    "[limit \"all\"]\nhosts = mx\nconnections = 3\n"                                               \
    "[limit \"quota\"]\ndomains = quota\nrecipient_rate = 100/3600\n"

enum { CONNECTIONS = 3, QUOTA = 100, WORKERS = 3, THREADS = 2, KILLS = 40, FOREVER_MS = 1000000 };

/* Numbers on the board. OPEN has a bit for each client with a connection. */
enum { OPEN, WAS_FULL, SENT, QUOTA_SENT, FAULTS, STARTS, STOP, STOPPED };

static const struct slotshare_mail usual = {sizeof usual, "d", "mx", .recipients = 1};
static slotshare_smtp *inherited[THREADS];

static uint64_t skipped_ms;

/* NOLINTBEGIN(bugprone-reserved-identifier): names of the linker's --wrap */
uint64_t __real_clock_boot(void), __wrap_clock_boot(void);
uint64_t __wrap_clock_boot(void) {
    return __real_clock_boot() + skipped_ms;
}
/* NOLINTEND(bugprone-reserved-identifier) */

static void create_clients(struct place *place, const char *config) {
    assert_int_equal(setenv("SLOTSHARE_DIR", place->directory, 1), 0);
    for (int i = 0; i < THREADS; i++) {
        slotshare_smtp_free(inherited[i]);
        inherited[i] = slotshare_smtp_new(config);
    }
    skipped_ms += 4000000; /* until a new segment has its rates */
}

/* ---- a segment comes and goes ---- */

static bool connect_once(struct place *place, int then_sleeps) {
    CHECK(slotshare_smtp_connect(inherited[0], &usual, FOREVER_MS) == SLOTSHARE_OK);
    slotshare_smtp_closed(inherited[0]);
    (void)board_add(place, SENT, 1);
    if (then_sleeps) {
        (void)pause();
    }
    return true;
}

PLACE_TEST(a_worker_that_makes_no_calls_lets_go_of_a_removed_segment, LIMITS) {
    create_clients(place, place->config);
    (void)child_start(place, connect_once, true);
    board_await(place, SENT, 1);

    assert_int_equal(unlink(place->segment), 0);
    children_run(place, connect_once, 1);
    assert_int_equal(access(place->segment, F_OK), 0);
}

static void stay_until_told_to_close(slotshare_smtp *smtp) {
    while (slotshare_smtp_idle(smtp) == SLOTSHARE_OK) {
        nap();
    }
    slotshare_smtp_closed(smtp);
}

static bool see_limits_come_and_go(struct place *place, int unused) {
    (void)unused;
    slotshare_smtp *smtp = inherited[0];
    CHECK(slotshare_smtp_connect(smtp, &usual, 0) == SLOTSHARE_OK);
    place_close(place_open(place));
    stay_until_told_to_close(smtp);

    CHECK(slotshare_smtp_connect(smtp, &usual, 0) == SLOTSHARE_OK);
    CHECK(unlink(place->segment) == 0);
    stay_until_told_to_close(smtp);

    do {
        nap();
        CHECK(slotshare_smtp_connect(smtp, &usual, 0) == SLOTSHARE_EGONE);
    } while (strstr(slotshare_smtp_why(smtp)->reason, "restart") == NULL);
    return true;
}

PLACE_TEST(a_process_sends_without_limits_only_until_it_has_seen_some, LIMITS) {
    create_clients(place, NULL);
    children_run(place, see_limits_come_and_go, 1);
}

PLACE_TEST(a_missing_file_holds_mail_and_is_named, NULL) {
    create_clients(place, place->config);
    assert_int_equal(slotshare_smtp_connect(inherited[0], &usual, 0), SLOTSHARE_ECONFIG);
    assert_non_null(strstr(slotshare_smtp_why(inherited[0])->reason, place->config));
}

/* ---- random calls ---- */

struct actor {
    struct place *place;
    slotshare_smtp *smtp;
    uint32_t random;
    int64_t bit;         /* in OPEN */
    bool has_quota;      /* its present message */
    uint32_t unanswered; /* recipients in QUOTA_SENT whose content has had no reply yet */
    uint32_t replies;    /* since MAIL FROM; that and each recipient get one before the content */
};

static uint32_t seed(void) {
    const char *text = getenv("SEED");
    return text != NULL ? (uint32_t)strtoul(text, NULL, 10) : 1;
}

static uint32_t below(struct actor *actor, uint32_t end) {
    return chance(&actor->random) % end;
}

static struct slotshare_mail random_mail(struct actor *actor) {
    struct slotshare_mail mail = usual;
    mail.domain = below(actor, 4) == 0 ? "quota" : "d";
    mail.sender = below(actor, 2) == 0 ? "ann" : NULL;
    mail.recipients = below(actor, 5);
    return mail;
}

static bool call_connect(struct actor *actor) {
    const struct slotshare_mail mail = random_mail(actor);
    if (slotshare_smtp_connect(actor->smtp, &mail, below(actor, 10)) == SLOTSHARE_OK) {
        actor->unanswered = 0;
        const int64_t others = atomic_fetch_or(&actor->place->board->number[OPEN], actor->bit);
        const int open = 1 + __builtin_popcountll((uint64_t)others);
        CHECK((others & actor->bit) == 0 && open <= CONNECTIONS);
        (void)board_add(actor->place, WAS_FULL, open == CONNECTIONS);
    }
    return true;
}

static bool call_mail(struct actor *actor) {
    const struct slotshare_mail mail = random_mail(actor);
    if (slotshare_smtp_mail(actor->smtp, &mail) == SLOTSHARE_OK) {
        CHECK((board_get(actor->place, OPEN) & actor->bit) != 0);
        actor->has_quota = strcmp(mail.domain, "quota") == 0;
        actor->unanswered = actor->replies = 0;
    }
    return true;
}

static bool call_data(struct actor *actor) {
    const uint32_t accepted = below(actor, 4);
    if (slotshare_smtp_data(actor->smtp, accepted) == SLOTSHARE_OK) {
        (void)board_add(actor->place, actor->has_quota ? QUOTA_SENT : SENT, accepted);
        actor->unanswered = actor->has_quota ? accepted : 0;
    }
    return true;
}

/* A receiver has not kept content that it defers. */
static void note_whole_reply(struct actor *actor, const char *reply) {
    actor->replies += strchr(reply, '\n') != NULL ? 2 : 1;
    if (actor->replies <= 1 + actor->unanswered || strcmp(reply, "221") == 0) {
        return;
    }

    if (reply[0] == '4' && (board_get(actor->place, OPEN) & actor->bit) != 0) {
        (void)board_add(actor->place, QUOTA_SENT, -(int64_t)actor->unanswered);
    }
    actor->unanswered = 0;
}

static bool call_reply(struct actor *actor) {
    static const char *const replies[] = {
        "220", "250 a\r\n250 b\r\n", "250-", "250", "450 x", "550-y", "421", "221", "2", ""};
    const char *reply = replies[below(actor, ARRAY_SIZE(replies))];
    if (strlen(reply) >= 3 && reply[3] != '-') {
        note_whole_reply(actor, reply);
    }
    slotshare_smtp_reply(actor->smtp, reply, strlen(reply));
    return true;
}

static bool call_idle(struct actor *actor) {
    CHECK(slotshare_smtp_idle(actor->smtp) >= 0);
    CHECK(slotshare_smtp_why(actor->smtp)->reason != NULL);
    nap();
    return true;
}

static bool call_closed(struct actor *actor) {
    (void)atomic_fetch_and(&actor->place->board->number[OPEN], ~actor->bit);
    slotshare_smtp_closed(actor->smtp);
    return true;
}

static bool replace_client(struct actor *actor) {
    (void)atomic_fetch_and(&actor->place->board->number[OPEN], ~actor->bit);
    slotshare_smtp_free(actor->smtp);
    actor->smtp = slotshare_smtp_new(actor->place->config);
    if (below(actor, 2) == 0) {
        CHECK(slotshare_smtp_nonblocking(actor->smtp) >= 0);
    }
    return true;
}

/* The child can neither use nor release its parent's connection, and ends with one of its own. */
static bool act_as_child(slotshare_smtp *smtp) {
    CHECK(slotshare_smtp_mail(smtp, &usual) == SLOTSHARE_EINVAL);
    slotshare_smtp_closed(smtp);
#if !defined(__SANITIZE_THREAD__) && !defined(__SANITIZE_ADDRESS__) /* their locks are copied */
    CHECK(slotshare_smtp_connect(smtp, &usual, 0) != SLOTSHARE_EINVAL);
#endif
    return true;
}

static bool call_fork(struct actor *actor) {
    const pid_t child = fork();
    if (child == 0) {
        (void)board_add(actor->place, FAULTS, !act_as_child(actor->smtp));
        (void)kill(getpid(), SIGKILL);
    }

    int status;
    CHECK(waitpid(child, &status, 0) == child && WTERMSIG(status) == SIGKILL);
    return true;
}

static void *act(void *argument) {
    static const struct {
        uint32_t per_mille;
        bool (*call)(struct actor *actor);
    } calls[] = {{150, call_connect}, {200, call_mail},  {200, call_data},    {340, call_reply},
                 {50, call_idle},     {50, call_closed}, {9, replace_client}, {1, call_fork}};
    struct actor *actor = argument;

    while (board_get(actor->place, STOP) == 0) {
        size_t chosen = 0;
        for (uint32_t lot = below(actor, 1000); lot >= calls[chosen].per_mille; chosen++) {
            lot -= calls[chosen].per_mille;
        }
        (void)board_add(actor->place, FAULTS, !calls[chosen].call(actor));
    }

    (void)call_closed(actor);
    (void)board_add(actor->place, STOPPED, 1);
    return NULL;
}

static bool run_worker(struct place *place, int number) {
    struct actor actors[THREADS];
    pthread_t threads[THREADS];
    for (int i = 0; i < THREADS; i++) {
        const uint32_t start = seed() * 1000 + (uint32_t)board_add(place, STARTS, 1);
        actors[i] = (struct actor){.place = place,
                                   .smtp = inherited[i],
                                   .random = start,
                                   .bit = INT64_C(1) << (number * THREADS + i)};
        CHECK(pthread_create(&threads[i], NULL, act, &actors[i]) == 0);
    }
    for (int i = 0; i < THREADS; i++) {
        CHECK(pthread_join(threads[i], NULL) == 0);
    }

    (void)pause(); /* so that its end hides no leak */
    return true;
}

/* NOLINTBEGIN(bugprone-reserved-identifier): a worker that is killed has no exit status to tell */
__attribute__((visibility("default"))) const char *__tsan_default_options(void);
const char *__tsan_default_options(void) {
    return "halt_on_error=1";
}
/* NOLINTEND(bugprone-reserved-identifier) */

/* As in the kernel, its connections end before its slots. */
static void kill_worker(struct place *place, pid_t pid, int number) {
    int status;
    assert_int_equal(kill(pid, SIGSTOP), 0);
    assert_int_equal(waitpid(pid, &status, WUNTRACED), pid);
    assert_true(WIFSTOPPED(status));

    (void)atomic_fetch_and(&place->board->number[OPEN],
                           ~(((1 << THREADS) - 1) << number * THREADS));
    assert_int_equal(child_kill(place, pid, SIGKILL), -SIGKILL);
}

static void assert_all_slots_are_free(struct place *place) {
    slotshare *handle = place_open(place);
    const struct slotshare_connection to = to_host("mx");
    for (int i = 0; i < CONNECTIONS; i++) {
        slotshare_slot slot;
        assert_int_equal(slotshare_acquire_wait(handle, &to, &slot, 60000), SLOTSHARE_OK);
    }
}

static void run_random_calls(struct place *place, bool removes_segment) {
    pid_t workers[WORKERS];
    create_clients(place, place->config);
    for (int i = 0; i < WORKERS; i++) {
        workers[i] = child_start(place, run_worker, i);
    }

    uint32_t random = seed();
    for (int i = 0; i < KILLS; i++) {
        board_await(place, SENT, board_get(place, SENT) + 1 + chance(&random) % 60);
        const int victim = (int)(chance(&random) % WORKERS);
        kill_worker(place, workers[victim], victim);
        workers[victim] = child_start(place, run_worker, victim);

        if (removes_segment && i == KILLS / 2) {
            assert_int_equal(unlink(place->segment), 0);
            while (access(place->segment, F_OK) != 0) {
                nap();
            }
        }
    }

    board_await(place, WAS_FULL, 1);
    board_set(place, STOP, 1);
    board_await(place, STOPPED, (int64_t)WORKERS * THREADS);
    assert_int_equal(board_get(place, FAULTS), 0);
    assert_all_slots_are_free(place);
}

PLACE_TEST(random_calls_forks_and_kills_exceed_no_limit_and_leak_nothing, LIMITS) {
    run_random_calls(place, false);
    assert_in_range(board_get(place, QUOTA_SENT), QUOTA / 2, QUOTA);
}

PLACE_TEST(a_segment_that_is_removed_meanwhile_doubles_no_connection_limit, LIMITS) {
    run_random_calls(place, true);
}
