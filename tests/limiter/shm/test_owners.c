/* SPDX-License-Identifier: MIT */
/* Which processes are alive, and what happens to the slots of dead ones. */
#include <errno.h>
#include <fcntl.h>
#include <malloc.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "shm/api/handle.h"
#include "shm/api/owners/reclaim_dead.h"
#include "shm/segment/lock.h"
#include "shm/system/fd_passing.h"
#include "shm/table/capacity.h"
#include "tests/kit/c/kernel.h"
#include "tests/kit/c/shm_support.h"

static const char limits[] = NODE_SMALL "[host \"two\"]\ncluster_max_outbound_connections = 2\n";

/* Take `count` slots of host:two, report it in number[0], and hold them until number[1] is set. */
static bool hold(struct place *place, int count) {
    slotshare *handle = NULL;
    slotshare_slot slot;
    CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    for (int i = 0; i < count; i++) {
        CHECK(take_host(handle, "two", &slot) == SLOTSHARE_OK);
    }
    board_add(place, 0, 1);
    board_await(place, 1, 1);
    return true;
}

/* For some time, takes must be refused, although dead owners would be found several times. */
static void assert_stays_full(slotshare *handle) {
    slotshare_slot slot;
    for (int i = 0; i < 400; i++) {
        assert_int_equal(take_host(handle, "two", &slot), SLOTSHARE_FULL);
        nap();
    }
}

/* A refused take looks for dead processes, at most once in 0.1 s for all processes together. */
static slotshare_slot acquire_in_time(slotshare *handle) {
    slotshare_slot slot = {0, 0};
    int result;
    while ((result = take_host(handle, "two", &slot)) == SLOTSHARE_FULL) {
        nap();
    }
    assert_int_equal(result, SLOTSHARE_OK);
    return slot;
}

PLACE_TEST(slots_of_a_killed_process_come_back, limits) {
    slotshare *handle = place_open(place);
    for (int round = 1; round <= 5; round++) {
        const pid_t pid = child_start(place, hold, 2);
        board_await(place, 0, round);
        assert_stays_full(handle);
        assert_int_equal(child_kill(place, pid, SIGKILL), -SIGKILL);
        const slotshare_slot slot = acquire_in_time(handle);
        assert_int_equal(stat_of(handle, "host:two").in_use, 1);
        assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
        assert_int_equal(segment_of(handle).reaps, round);
        assert_int_equal(segment_of(handle).slots_reaped, 2 * round);
        assert_int_equal(segment_of(handle).owners_used, 1);
    }
}

PLACE_TEST(a_stopped_process_keeps_its_slots, limits) {
    slotshare *handle = place_open(place);
    const pid_t pid = child_start(place, hold, 2);
    board_await(place, 0, 1);
    assert_int_equal(kill(pid, SIGSTOP), 0);
    siginfo_t info;
    assert_int_equal(waitid(P_PID, (id_t)pid, &info, WSTOPPED | WNOWAIT), 0);
    assert_stays_full(handle);
    assert_int_equal(segment_of(handle).reaps, 0);
    assert_int_equal(kill(pid, SIGCONT), 0);
    board_set(place, 1, 1);
    assert_int_equal(child_end(place, pid), 0); /* without closing */
    (void)acquire_in_time(handle);
    assert_int_equal(segment_of(handle).slots_reaped, 2);
}

PLACE_TEST(a_zombie_is_dead, limits) {
    slotshare *handle = place_open(place);
    const pid_t pid = child_start(place, hold, 2);
    board_await(place, 0, 1);
    assert_int_equal(kill(pid, SIGKILL), 0);
    siginfo_t info;
    assert_int_equal(waitid(P_PID, (id_t)pid, &info, WEXITED | WNOWAIT), 0);
    (void)acquire_in_time(handle);
    assert_int_equal(child_end(place, pid), -SIGKILL); /* it was alive all the time */
}

/* Open `count` handles, and keep them until number[2] is set. */
static bool crowd(struct place *place, int count) {
    slotshare *handle = NULL;
    for (int i = 0; i < count; i++) {
        CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    }
    board_set(place, 3, 1);
    board_await(place, 2, 1);
    return true;
}

/* In a large table, a pass does not check every lock. */
PLACE_TEST(the_dead_are_found_among_many,
           "[node]\nname = mta1\ncounters = 64\n"
           "[host \"two\"]\ncluster_max_outbound_connections = 2\n") {
    skip_under_valgrind(); /* it does not finish with 300 mappings of the segment */
    slotshare *handle = place_open(place);
    const pid_t many = child_start(place, crowd, 300);
    board_await(place, 3, 1);
    for (int round = 1; round <= 2; round++) {
        const pid_t pid = child_start(place, hold, 2);
        siginfo_t info;
        board_await(place, 0, round);
        assert_int_equal(kill(pid, SIGKILL), 0);
        if (round == 1) { /* so that its pid no longer exists */
            assert_int_equal(child_end(place, pid), -SIGKILL);
        } else {
            assert_int_equal(waitid(P_PID, (id_t)pid, &info, WEXITED | WNOWAIT), 0);
        }
        assert_int_equal(slotshare_release(handle, acquire_in_time(handle)), SLOTSHARE_OK);
        assert_int_equal(segment_of(handle).slots_reaped, 2 * round);
        if (round == 2) {
            assert_int_equal(child_end(place, pid), -SIGKILL);
        }
    }
    board_set(place, 2, 1);
    assert_int_equal(child_end(place, many), 0);
}

PLACE_TEST(close_gives_back, limits) {
    slotshare *handle = place_open(place);
    slotshare *other = place_open(place);
    slotshare_slot slot;
    assert_int_equal(take_host(other, "two", &slot), SLOTSHARE_OK);
    assert_int_equal(take_host(other, "two", &slot), SLOTSHARE_OK);
    assert_int_equal(segment_of(handle).owners_used, 2);
    place_close(other);
    assert_int_equal(stat_of(handle, "host:two").in_use, 0);
    assert_int_equal(segment_of(handle).owners_used, 1);
    assert_int_equal(segment_of(handle).slots_used, 0);
    assert_int_equal(segment_of(handle).reaps, 0);
}

static slotshare *inherited; /* for children of this process */

/* ---- slots that belong to a descriptor ------------------------------------------------------- */

static int left = -1;

/* Keep the descriptor open until number[1] is set. */
static bool have_left(struct place *place, int argument) {
    (void)argument;
    CHECK(fcntl(left, F_GETFD) == FD_CLOEXEC);
    board_add(place, 0, 1);
    board_await(place, 1, 1);
    return true;
}

PLACE_TEST(slots_are_left_to_a_descriptor, limits) {
    slotshare *handle = place_open(place);
    slotshare *other = place_open(place);
    slotshare_slot slot;
    assert_int_equal(take_host(other, "two", &slot), SLOTSHARE_OK);
    assert_int_equal(take_host(other, "two", &slot), SLOTSHARE_OK);
    left = place_leave(other);
    assert_true(left > STDERR_FILENO);
    assert_stays_full(handle);

    const int copy = dup(left);
    const pid_t pid = child_start(place, have_left, 0);
    board_await(place, 0, 1);
    assert_int_equal(slotshare_reclaim(handle, left), 0); /* the child has a copy, too */
    assert_int_equal(stat_of(handle, "host:two").in_use, 2);
    board_set(place, 1, 1);
    assert_int_equal(child_end(place, pid), 0);
    assert_int_equal(slotshare_reclaim(handle, copy), 2);
    assert_int_equal(stat_of(handle, "host:two").in_use, 0);
    assert_int_equal(segment_of(handle).owners_used, 1);
}

/* The process that left the slots lives on, and a pass does not check every lock of a large
 * table. */
PLACE_TEST(left_slots_come_back_among_many, limits) {
    enum { MANY = 300, ROUNDS = 10 };
    place_config(place, "[node]\nname = mta1\ncounters = 64\nowners = 1000\nslots = 256\n"
                        "[host \"two\"]\ncluster_max_outbound_connections = 2\n");
    slotshare *handle = place_open(place);
    const pid_t pid = child_start(place, crowd, MANY);
    board_await(place, 3, 1);
    slotshare_slot slot;
    for (int i = 0; i < ROUNDS; i++) {
        slotshare *other = place_open(place);
        assert_int_equal(take_host(other, "two", &slot), SLOTSHARE_OK);
        const int fd = place_leave(other);
        assert_true(fd >= 0);
        if (i % 2 == 0) {
            assert_int_equal(slotshare_reclaim(handle, fd), 1);
        } else {
            assert_int_equal(close(fd), 0);
            assert_int_equal(reclaim_run_reaping_pass(handle).released, 1);
        }
    }
    board_set(place, 2, 1);
    assert_int_equal(child_end(place, pid), 0);
}

/* A process that could not open the lock file is checked by its pid, but here it lives on. */
static bool leave_without_lock(struct place *place, int argument) {
    (void)argument;
    char hidden[sizeof place->lock + 8];
    slotshare_slot slot;
    (void)snprintf(hidden, sizeof hidden, "%s.hidden", place->lock);
    CHECK(rename(place->lock, hidden) == 0);
    CHECK(take_host(inherited, "two", &slot) == SLOTSHARE_OK);
    CHECK(place_leave(inherited) == SLOTSHARE_EGONE);
    CHECK(rename(hidden, place->lock) == 0);
    const int fd = place_leave(inherited); /* unchanged */
    slotshare *other = place_open(place);
    CHECK(fd >= 0 && slotshare_reclaim(other, fd) == 1);
    place_close(other);
    return true;
}

PLACE_TEST(a_process_without_lock_leaves_slots, limits) {
    inherited = place_open(place);
    assert_int_equal(child_end(place, child_start(place, leave_without_lock, 0)), 0);
    assert_int_equal(slotshare_reclaim(NULL, 0), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_reclaim(inherited, -1), SLOTSHARE_EINVAL);
    assert_int_equal(place_leave(NULL), SLOTSHARE_EINVAL);
    slotshare *watching = place_watch(place);
    assert_int_equal(slotshare_reclaim(watching, 0), SLOTSHARE_EREADONLY);
    assert_int_equal(place_leave(watching), SLOTSHARE_EREADONLY);
}

/* ---- taking slots over ----------------------------------------------------------------------- */

static int line[2]; /* from a predecessor to the test */

struct bequest {
    slotshare *handle;
    slotshare_slot slots[2];
};

static void *take_second(void *arg) {
    struct bequest *bequest = arg;
    return take_host(bequest->handle, "two", &bequest->slots[1]) == SLOTSHARE_OK ? arg : NULL;
}

/* Take a slot in each of two threads, send them with a descriptor, and wait to be killed. */
static bool bequeath(struct place *place, int argument) {
    struct bequest bequest = {0};
    pthread_t thread;
    void *taken = NULL;
    (void)argument;
    CHECK(place_try(place, &bequest.handle, false, false) == SLOTSHARE_OK);
    CHECK(take_host(bequest.handle, "two", &bequest.slots[0]) == SLOTSHARE_OK);
    CHECK(pthread_create(&thread, NULL, take_second, &bequest) == 0);
    CHECK(pthread_join(thread, &taken) == 0 && taken != NULL);
    const int fd = slotshare_keep_fd(bequest.handle);
    CHECK(fd_passing_send(line[1], bequest.slots, sizeof bequest.slots, fd, 0) > 0);
    board_await(place, 1, 1);
    return true;
}

static int receive_bequest(slotshare_slot slots[2]) {
    union fd_passing_buffer room;
    struct iovec part = {slots, 2 * sizeof *slots};
    struct msghdr message = {
        .msg_iov = &part, .msg_iovlen = 1, .msg_control = &room, .msg_controllen = sizeof room};
    int fd;
    assert_int_equal(recvmsg(line[0], &message, 0), part.iov_len);
    memcpy(&fd, room.bytes + CMSG_LEN(0), sizeof fd);
    return fd;
}

PLACE_TEST(a_successor_takes_slots_over, limits) {
    slotshare_slot slots[2], slot;
    slotshare *observer = place_open(place);
    assert_int_equal(socketpair(AF_UNIX, SOCK_DGRAM, 0, line), 0);
    const pid_t pid = child_start(place, bequeath, 0);
    const int fd = receive_bequest(slots);
    slotshare *first = place_open(place);
    assert_int_equal(slotshare_take_over(first, fd, slots, 2), SLOTSHARE_ESYSTEM);
    assert_int_equal(errno, EBUSY);
    (void)child_kill(place, pid, SIGKILL);
    assert_stays_full(observer);

    assert_int_equal(slotshare_take_over(first, fd, slots, 2), 2);
    assert_stays_full(observer);
    slotshare *second = place_open(place);
    assert_int_equal(slotshare_take_over(second, fd, slots, 2), SLOTSHARE_ESYSTEM);

    /* Without the descriptor, the successor itself keeps them. Its second thread gets the record
     * of the predecessor's. */
    assert_int_equal(close(fd), 0);
    assert_stays_full(observer);
    const uint32_t owners = segment_of(observer).owners_used;
    struct bequest again = {.handle = first};
    pthread_t thread;
    assert_int_equal(slotshare_release(first, slots[1]), SLOTSHARE_OK);
    assert_int_equal(pthread_create(&thread, NULL, take_second, &again), 0);
    assert_int_equal(pthread_join(thread, NULL), 0);
    assert_int_equal(stat_of(observer, "host:two").in_use, 2);
    assert_int_equal(segment_of(observer).owners_used, owners);

    /* The next successor needs only one, and also names one that was released. */
    const int next = place_leave(first);
    assert_int_equal(slotshare_take_over(second, next, slots, 2), 1);
    assert_int_equal(slots[1].tag, 0);
    assert_int_equal(stat_of(observer, "host:two").in_use, 1);
    assert_int_equal(slotshare_release(second, slots[0]), SLOTSHARE_OK);
    assert_int_equal(take_host(second, "two", &slot), SLOTSHARE_OK);
    assert_int_equal(stat_of(observer, "host:two").in_use, 1);
    assert_int_equal(close(next) | close(line[0]) | close(line[1]), 0);
}

PLACE_TEST(slots_of_several_counters_are_taken_over,
           NODE_SMALL "[host \"two\"]\ncluster_max_outbound_connections = 2\n"
                      "[limit \"all\"]\nhosts = two\ncluster_max_outbound_connections = 2\n") {
    slotshare_slot slots[2], own;
    slotshare *old = place_open(place);
    slotshare *handle = place_open(place);
    assert_int_equal(take_host(old, "two", &slots[0]), SLOTSHARE_OK);
    assert_int_equal(take_host(old, "two", &slots[1]), SLOTSHARE_OK);
    const int fd = place_leave(old);
    assert_int_equal(slotshare_take_over(handle, STDIN_FILENO, slots, 1), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_take_over(handle, fd, NULL, 1), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_take_over(place_watch(place), fd, slots, 1), SLOTSHARE_EREADONLY);
    assert_int_equal(take_host(handle, "other", &own), SLOTSHARE_OK);
    assert_int_equal(slotshare_take_over(handle, fd, slots, 1), SLOTSHARE_EINVAL);
    assert_int_equal(slotshare_release(handle, own), SLOTSHARE_OK);

    assert_int_equal(slotshare_take_over(handle, fd, slots, 1), 1);
    assert_int_equal(stat_of(handle, "limit:all").in_use, 1);
    assert_int_equal(stat_of(handle, "host:two").in_use, 1);
    assert_int_equal(slotshare_release(handle, slots[1]), SLOTSHARE_ESTALE);
    assert_int_equal(slotshare_release(handle, slots[0]), SLOTSHARE_OK);
    assert_int_equal(segment_of(handle).slots_used, 0);
    assert_int_equal(close(fd), 0);
}

/* ---- fork ------------------------------------------------------------------------------------ */

static bool use_inherited(struct place *place, int argument) {
    (void)argument;
    const slotshare_slot parents = {(uint64_t)board_get(place, 0), (uint64_t)board_get(place, 1)};
    slotshare_slot own;
    uint32_t leader;
    CHECK(owners_of(inherited, getpid(), &leader) == 0);
    CHECK(slotshare_release(inherited, parents) == SLOTSHARE_ESTALE);
    CHECK(owners_of(inherited, getpid(), &leader) == 1); /* attached by itself */
    CHECK(take_host(inherited, "two", &own) == SLOTSHARE_OK);
    CHECK(own.record != parents.record);
    CHECK(take_host(inherited, "two", &own) == SLOTSHARE_FULL);
    place_close(inherited);
    return true;
}

PLACE_TEST(a_forked_child_is_an_owner_of_its_own, limits) {
    inherited = place_open(place);
    slotshare_slot slot;
    assert_int_equal(take_host(inherited, "two", &slot), SLOTSHARE_OK);
    board_set(place, 0, (int64_t)slot.record);
    board_set(place, 1, (int64_t)slot.tag);
    assert_int_equal(child_end(place, child_start(place, use_inherited, 0)), 0);
    assert_int_equal(stat_of(inherited, "host:two").in_use, 1);
    assert_int_equal(stat_of(inherited, "host:two").peak, 2);
    assert_int_equal(segment_of(inherited).owners_used, 1);
    assert_int_equal(slotshare_release(inherited, slot), SLOTSHARE_OK);
}

static bool hold_and_fork(struct place *place, int argument) {
    (void)argument;
    slotshare_slot slot;
    CHECK(place_try(place, &inherited, false, false) == SLOTSHARE_OK);
    CHECK(take_host(inherited, "two", &slot) == SLOTSHARE_OK);
    CHECK(take_host(inherited, "two", &slot) == SLOTSHARE_OK);
    const pid_t pid = fork();
    if (pid == 0) { /* it lives on without using the handle */
        (void)alarm(100);
        board_await(place, 1, 1);
        _exit(0);
    }
    board_set(place, 0, pid);
    board_await(place, 1, 1);
    return true;
}

PLACE_TEST(a_child_that_lives_on_does_not_hide_its_parents_death, limits) {
    need_madvise();
    slotshare *handle = place_open(place);
    const pid_t pid = child_start(place, hold_and_fork, 0);
    board_await(place, 0, 1);
    assert_stays_full(handle);
    assert_int_equal(child_kill(place, pid, SIGKILL), -SIGKILL);
    const pid_t grandchild = (pid_t)board_get(place, 0);
    child_adopt(place, grandchild);
    (void)acquire_in_time(handle);
    assert_int_equal(kill(grandchild, 0), 0);
    board_set(place, 1, 1);
    assert_int_equal(child_end(place, grandchild), 0);
}

/* ---- threads --------------------------------------------------------------------------------- */

struct visit {
    slotshare *handle;
    slotshare_slot slot;
    int result;
    pthread_barrier_t *taken, *seen; /* NULL: do not wait */
};

static void *take_in_thread(void *arg) {
    struct visit *visit = arg;
    visit->result = take_domain(visit->handle, "open", &visit->slot);
    if (visit->taken != NULL) {
        (void)pthread_barrier_wait(visit->taken);
        (void)pthread_barrier_wait(visit->seen);
    }
    return NULL;
}

PLACE_TEST(a_thread_that_ends_leaves_its_slots, limits) {
    slotshare *handle = place_open(place);
    struct visit visit[20];
    for (int i = 0; i < 20; i++) { /* one after another, so they need at most two records */
        pthread_t thread;
        visit[i] = (struct visit){.handle = handle, .result = 1};
        assert_int_equal(pthread_create(&thread, NULL, take_in_thread, &visit[i]), 0);
        assert_int_equal(pthread_join(thread, NULL), 0);
        assert_int_equal(visit[i].result, SLOTSHARE_OK);
    }
    assert_int_equal(stat_of(handle, "domain:open").in_use, 20);
    assert_true(segment_of(handle).owners_used <= 2);
    for (int i = 0; i < 20; i++) {
        assert_int_equal(slotshare_release(handle, visit[i].slot), SLOTSHARE_OK);
    }
    assert_int_equal(stat_of(handle, "domain:open").in_use, 0);
}

struct last_call {
    slotshare *handle;
    sem_t made;
};

static void *make_last_call(void *arg) {
    struct last_call *call = arg;
    slotshare_slot slot;
    (void)take_host(call->handle, "two", &slot);
    (void)sem_post(&call->made);
    return NULL;
}

static bool close_beside_ending_threads(struct place *place, int rounds) {
    enum { THREADS = 8 };
    struct last_call call;
    pthread_t thread[THREADS];
    (void)mallopt(M_MMAP_THRESHOLD, 4096); /* so that a use after free is a crash */
    CHECK(sem_init(&call.made, 0, 0) == 0);
    for (int round = 0; round < rounds; round++) {
        CHECK(place_try(place, &call.handle, true, false) == SLOTSHARE_OK);
        for (int i = 0; i < THREADS; i++) {
            CHECK(pthread_create(&thread[i], NULL, make_last_call, &call) == 0);
        }
        for (int i = 0; i < THREADS; i++) {
            CHECK(sem_wait(&call.made) == 0);
        }
        /* Hold the threads up in their destructors, so that the close meets them there. */
        pthread_mutex_lock(&call.handle->mutex);
        nap();
        pthread_mutex_unlock(&call.handle->mutex);
        slotshare_close(call.handle);
        for (int i = 0; i < THREADS; i++) {
            CHECK(pthread_join(thread[i], NULL) == 0);
        }
    }
    return true;
}

PLACE_TEST(a_close_meets_threads_that_end, limits) {
    const int rounds = is_under_valgrind() ? 20 : 500; /* there, each takes a second */
    assert_int_equal(child_end(place, child_start(place, close_beside_ending_threads, rounds)), 0);
}

/* In the child, another thread uses the handle first, and then the thread that forked. */
static bool two_threads_after_fork(struct place *place, int argument) {
    (void)place;
    (void)argument;
    pthread_barrier_t barrier[2];
    pthread_t thread;
    CHECK(pthread_barrier_init(&barrier[0], NULL, 2) == 0);
    CHECK(pthread_barrier_init(&barrier[1], NULL, 2) == 0);
    struct visit first = {.handle = inherited, .taken = &barrier[0], .seen = &barrier[1]};
    struct visit second = {.handle = inherited};
    CHECK(pthread_create(&thread, NULL, take_in_thread, &first) == 0);
    (void)pthread_barrier_wait(&barrier[0]);
    (void)take_in_thread(&second);
    uint32_t leader;
    const int owners = owners_of(inherited, getpid(), &leader);
    (void)pthread_barrier_wait(&barrier[1]);
    CHECK(pthread_join(thread, NULL) == 0);
    CHECK(first.result == SLOTSHARE_OK && second.result == SLOTSHARE_OK);
    CHECK(owners == 2); /* each thread has its own record */
    place_close(inherited);
    return true;
}

PLACE_TEST(threads_of_a_forked_child_keep_apart, limits) {
    slotshare_slot slot;
    inherited = place_open(place);
    assert_int_equal(take_domain(inherited, "open", &slot), SLOTSHARE_OK);
    assert_int_equal(child_end(place, child_start(place, two_threads_after_fork, 0)), 0);
    assert_int_equal(stat_of(inherited, "domain:open").in_use, 1);
}

/* ---- a full table ---------------------------------------------------------------------------- */

PLACE_TEST(owner_table_full, "[node]\nname = mta1\nowners = 3\nslots = 64\ncounters = 64\n") {
    slotshare *handle = place_open(place);
    slotshare *refused = handle;
    pid_t pid[2];
    for (int i = 0; i < 2; i++) {
        pid[i] = child_start(place, hold, 0); /* they die without slots */
    }
    board_await(place, 0, 2);
    assert_int_equal(place_try(place, &refused, true, false), SLOTSHARE_EOWNERS);
    assert_null(refused);
    assert_non_null(strstr(place->error, "as many use it as there may be"));
    /* nor is there room for another thread */
    struct visit visit = {.handle = handle};
    pthread_t thread;
    assert_int_equal(pthread_create(&thread, NULL, take_in_thread, &visit), 0);
    assert_int_equal(pthread_join(thread, NULL), 0);
    assert_int_equal(visit.result, SLOTSHARE_EOWNERS);
    assert_int_equal(child_kill(place, pid[0], SIGKILL), -SIGKILL);
    place_close(place_open(place)); /* at once */
    board_set(place, 1, 1);
    assert_int_equal(child_end(place, pid[1]), 0);
}

static bool reclaim_slowly(struct place *place, int argument) {
    (void)argument;
    slotshare *handle = NULL;
    CHECK(place_try(place, &handle, false, true) == SLOTSHARE_OK);
    const int fd = segment_lock_open(&handle->segment);
    CHECK(fd >= 0 && lock_try_exclusive(fd, LOCK_GUEST) == 0);
    board_add(place, 0, 1);
    for (int i = 0; i < 100; i++) {
        nap();
    }
    close(fd);
    slotshare_close(handle);
    return true;
}

/* The table is full of dead processes, and two begin at the same time. */
PLACE_TEST(a_process_waits_while_another_reclaims,
           "[node]\nname = mta1\nowners = 3\nslots = 64\ncounters = 64\n") {
    place_open(place);
    for (int i = 0; i < 2; i++) {
        const pid_t pid = child_start(place, hold, 0);
        board_await(place, 0, i + 1);
        assert_int_equal(child_kill(place, pid, SIGKILL), -SIGKILL);
    }
    const pid_t pid = child_start(place, reclaim_slowly, 0);
    board_await(place, 0, 3);
    place_open(place);
    assert_int_equal(child_end(place, pid), 0);
}

/* The table grows for the 65th owner and so on, and scans end at its new size. */
PLACE_TEST(tables_grow, "[node]\nname = mta1\ncounters = 64\n") {
    enum { MANY = 200, ROOM = 256 };
    slotshare *handle[MANY];
    slotshare_slot slot;
    for (int i = 0; i < MANY; i++) {
        handle[i] = place_open(place);
        assert_int_equal(owner_count(&handle[i]->segment), i + OWNERS_BRIDGE < 63    ? OWNERS_START
                                                           : i + OWNERS_BRIDGE < 127 ? 128
                                                                                     : ROOM);
        assert_int_equal(take_domain(handle[i], "open", &slot), SLOTSHARE_OK);
    }
    assert_int_equal(chunk_count(&handle[0]->segment), ROOM);
    assert_int_equal(segment_of(handle[0]).owners_used, MANY);
    assert_int_equal(stat_of(handle[0], "domain:open").in_use, MANY);
    for (int i = 1; i < MANY; i++) {
        place_close(handle[i]);
    }
    assert_int_equal(stat_of(handle[0], "domain:open").in_use, 1);
    place_close(handle[0]);
}

/* ---- a living process that was considered dead ----------------------------------------------- */

/* The lock is free, but the process is alive. This must never happen. But if it does, the limit
 * still holds. */
PLACE_TEST(a_living_process_that_was_reaped_begins_again, limits) {
    slotshare *victim = place_open(place), *other = place_open(place);
    slotshare_slot old[2], slot[3];
    assert_int_equal(take_host(victim, "two", &old[0]), SLOTSHARE_OK);
    assert_int_equal(take_host(victim, "two", &old[1]), SLOTSHARE_OK);
    lock_release(&victim->liveness_lock);
    atomic_store(&victim->segment.owners[victim->leader].process, 0); /* set on an overlay */
    assert_int_equal(reclaim_run_reaping_pass(other).released, 2);
    assert_int_equal(slotshare_release(victim, old[0]), SLOTSHARE_ESTALE);
    assert_int_equal(take_host(victim, "two", &slot[0]), SLOTSHARE_OK);
    assert_int_equal(take_host(other, "two", &slot[1]), SLOTSHARE_OK);
    assert_int_equal(take_host(victim, "two", &slot[2]), SLOTSHARE_FULL);
    assert_int_equal(reclaim_run_reaping_pass(other).released, 0);
    assert_int_equal(slotshare_release(victim, slot[0]), SLOTSHARE_OK);
    assert_int_equal(slotshare_release(other, slot[1]), SLOTSHARE_OK);
    assert_int_equal(stat_of(other, "host:two").in_use, 0);
}

PLACE_TEST(a_stray_slot_comes_back, limits) {
    slotshare *handle = place_open(place);
    slotshare_slot slot;
    for (int round = 0; round < 2; round++) {
        assert_int_equal(take_host(handle, "two", &slot), SLOTSHARE_OK);
        handle->segment.chunks[slot.record / SLOTS_PER_CHUNK] = 0;
        handle->segment.header->reaped = 0;
        assert_int_equal(round == 0 ? reclaim_run_reaping_pass(handle).released
                                    : handle_reap_dead_processes(handle, 1),
                         1);
        assert_int_equal(stat_of(handle, "host:two").in_use, 0);
        assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_ESTALE);
    }
}

/* With the largest table, a process can have any record. The numbers of its operations start again
 * while it holds slots. */
PLACE_TEST(the_largest_numbers, "[node]\nname = mta1\ncounters = 64\n"
                                "[host \"two\"]\ncluster_max_outbound_connections = 2\n") {
    enum { TIMES = 10 };
    slotshare_slot slot;
    slotshare *handle = place_open(place);
    const struct segment *segment = &handle->segment;
    while (capacity_grow_owner_table(segment, owner_count(segment))) {
    }
    assert_int_equal(owner_count(segment), OWNERS_MAX);
    place_close(handle);
    handle = place_open(place);
    atomic_store(&handle->segment.owners[handle->leader].announce,
                 pack_announced_operation(SEQ_MAX - TIMES, 0, ANNOUNCE_IDLE));
    for (int i = 0; i < TIMES; i++) {
        const pid_t child = child_start(place, hold, 1);
        board_await(place, 0, i + 1);
        assert_int_equal(take_host(handle, "two", &slot), SLOTSHARE_OK);
        (void)child_kill(place, child, SIGKILL);
        const slotshare_slot other = acquire_in_time(handle);
        assert_int_equal(stat_of(handle, "host:two").in_use, 2);
        assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_OK);
        assert_int_equal(slotshare_release(handle, other), SLOTSHARE_OK);
        assert_int_equal(slotshare_release(handle, slot), SLOTSHARE_ESTALE);
    }
}
