/* SPDX-License-Identifier: MIT */
/* Hosts that are not like the usual one: no /proc, containers, other file systems, clocks that
 * drift. Most tests need root, and are skipped without it. */
#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <signal.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "conf/base/hash.h"
#include "shm/api/handle.h"
#include "shm/api/owners/reclaim_dead.h"
#include "shm/segment/liveness.h"
#include "tests/kit/c/shm_support.h"

static const char limits[] = NODE_SMALL "[host \"two\"]\ncluster_max_outbound_connections = 2\n";

enum { REFUSED, HELD, STOP, PID }; /* numbers of the board */

/* ---- processes in other surroundings --------------------------------------------------------- */

/* Get new namespaces. Mounts stay in them. @return false: not allowed here; number[REFUSED]: why */
static bool enter(struct place *place, int namespaces) {
    if (unshare(CLONE_NEWNS | namespaces) != 0 ||
        mount("none", "/", "none", MS_REC | MS_PRIVATE, NULL) != 0) {
        board_set(place, REFUSED, errno);
        return false;
    }
    return true;
}

/* Run the test in a child, which can change its surroundings. */
static void run_apart(struct place *place, child_body body, int argument) {
    assert_int_equal(child_end(place, child_start(place, body, argument)), 0);
    if (board_get(place, REFUSED) != 0) {
        print_message("skipped: %s\n", strerror((int)board_get(place, REFUSED)));
        skip();
    }
}

/* Fork within such a child. The new process ends with the test. */
static pid_t begin(struct place *place, child_body body, int argument) {
    const pid_t pid = fork();
    if (pid == 0) {
        (void)alarm(250);
        _exit(body(place, argument) ? 0 : 1);
    }
    return pid;
}

static bool ended(pid_t pid, int wanted) {
    int status = 0;
    CHECK(waitpid(pid, &status, 0) == pid);
    const int result = WIFEXITED(status) ? WEXITSTATUS(status) : -WTERMSIG(status);
    CHECK(result == wanted);
    return true;
}

static slotshare *inherited; /* for children of a process */

static int take(slotshare *handle, slotshare_slot *slot) {
    return take_host(handle, "two", slot);
}

/* Open the segment, and hold `count` slots until number[STOP] is set. */
static bool hold(struct place *place, int count) {
    slotshare *handle = inherited;
    slotshare_slot slot;
    if (handle == NULL && place_try(place, &handle, true, false) != SLOTSHARE_OK) {
        (void)fprintf(stderr, "%s\n", place->error);
    }
    CHECK(handle != NULL);
    for (int i = 0; i < count; i++) {
        CHECK(take(handle, &slot) == SLOTSHARE_OK);
    }
    board_add(place, HELD, 1);
    board_await(place, STOP, 1);
    return true;
}

/* The limit stays reached, although dead processes are looked for several times. */
static bool stays_full(slotshare *handle) {
    slotshare_slot slot;
    for (int i = 0; i < 300; i++) {
        CHECK(take(handle, &slot) == SLOTSHARE_FULL);
        nap();
    }
    CHECK(reclaim_run_reaping_pass(handle).released == 0);
    return true;
}

static bool comes_free(slotshare *handle) {
    slotshare_slot slot;
    int result;
    while ((result = take(handle, &slot)) == SLOTSHARE_FULL) {
        nap();
    }
    CHECK(result == SLOTSHARE_OK && slotshare_release(handle, slot) == SLOTSHARE_OK);
    return true;
}

/* ---- without /proc --------------------------------------------------------------------------- */

static bool open_without_proc(struct place *place, int wanted) {
    slotshare *handle = NULL;
    slotshare_slot slot;
    if (!enter(place, 0)) {
        return true;
    }
    CHECK(mount("tmpfs", "/proc", "tmpfs", 0, NULL) == 0);
    CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    CHECK(take(handle, &slot) == wanted);
    place_close(handle);
    return true;
}

PLACE_TEST(another_root_has_no_boot_id, limits) {
    slotshare *handle = place_open(place);
    slotshare_slot slot;
    assert_int_equal(take(handle, &slot), SLOTSHARE_OK);
    assert_int_equal(take(handle, &slot), SLOTSHARE_OK);
    run_apart(place, open_without_proc, SLOTSHARE_FULL);
    place_close(handle);
    run_apart(place, open_without_proc, SLOTSHARE_OK); /* also when nobody uses it */
}

/* The boot id of a container can differ from that of its host. A lock proves that both see the same
 * boot. */
PLACE_TEST(another_boot_has_no_locks, limits) {
    slotshare *first = place_open(place);
    const uint64_t incarnation = segment_of(first).incarnation;
    first->segment.header->boot_id[3] ^= 1;
    slotshare *second = place_open(place);
    assert_int_equal(segment_of(second).incarnation, incarnation);
    place_close(first);
    place_close(second);
    second = place_open(place);
    const bool disk = !segment_is_on_tmpfs(&second->segment);
    assert_int_equal(segment_of(second).incarnation != incarnation, disk);
}

/* After a reboot, a single host needs no config file to get its limits again. A cluster needs its
 * bridge. */
PLACE_TEST(after_a_reboot, limits) {
    slotshare *handle = place_open(place);
    const struct slotshare_section two = {.host = "two"};
    slotshare_slot slot;
    if (segment_is_on_tmpfs(&handle->segment)) {
        place_close(handle);
        skip();
    }
    assert_int_equal(slotshare_override_set(handle, &two, 7, 3600, NULL, 0), SLOTSHARE_OK);
    const uint64_t incarnation = segment_of(handle).incarnation;
    handle->segment.header->boot_id[3] ^= 1;
    place_close(handle);
    assert_int_equal(place_try(place, &handle, false, true), SLOTSHARE_EGONE);
    assert_non_null(strstr(place->error, "before the last boot"));
    assert_int_equal(place_try(place, &handle, false, false), SLOTSHARE_OK);
    assert_true(segment_of(handle).incarnation != incarnation);
    assert_int_equal(take(handle, &slot), SLOTSHARE_OK);
    assert_int_equal(take(handle, &slot), SLOTSHARE_OK);
    assert_int_equal(take(handle, &slot), SLOTSHARE_FULL); /* the override has ended */
    place_close(handle);

    assert_int_equal(unlink(place->segment), 0);
    place_config(place, NODE_SMALL "[cluster]\ntls = off\nmember mta1 = tcp://127.0.0.1:7946\n");
    struct control *bridge = bridge_open(place);
    handle = place_open(place);
    handle->segment.header->boot_id[3] ^= 1;
    place_close(handle);
    bridge_close(bridge);
    assert_int_equal(place_try(place, &handle, false, false), SLOTSHARE_EGONE);
    assert_non_null(strstr(place->error, "start slotshare-bridge"));
    bridge_close(bridge_open(place));
    assert_int_equal(place_try(place, &handle, false, false), SLOTSHARE_OK);
}

/* ---- containers ------------------------------------------------------------------------------ */

/* Put an overlay over the directory, as /run in a container has it. */
static bool mount_overlay(struct place *place) {
    static const char *const part[] = {"below", "above", "work"};
    char path[100], options[300];
    CHECK(mount("tmpfs", "/mnt", "tmpfs", 0, "mode=0755") == 0);
    for (int i = 0; i < 3; i++) {
        (void)snprintf(path, sizeof path, "/mnt/%s", part[i]);
        CHECK(mkdir(path, 0755) == 0);
    }
    (void)snprintf(options, sizeof options, "lowerdir=/mnt/below,upperdir=/mnt/above,workdir=%s",
                   path);
    if (mount("overlay", place->directory, "overlay", 0, options) != 0) {
        board_set(place, REFUSED, errno);
        return false;
    }
    place_config(place, limits);
    return true;
}

static bool hold_without_descriptors(struct place *place, int count) {
    slotshare_slot slot;
    slotshare *handle = NULL;
    CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    for (int i = 0; i < count; i++) {
        CHECK(take(handle, &slot) == SLOTSHARE_OK);
    }
    for (int fd = 3; fd < 1024; fd++) { /* as daemons do */
        (void)close(fd);
    }
    const pid_t child = fork();
    if (child == 0) { /* its life is not that of its parent */
        (void)alarm(250);
        board_await(place, STOP, 1);
        _exit(0);
    }
    board_add(place, HELD, 1);
    board_await(place, STOP, 1);
    return true;
}

static bool use_overlay(struct place *place, int argument) {
    (void)argument;
    static const child_body bodies[] = {hold, hold_without_descriptors};
    if (!enter(place, 0) || !mount_overlay(place)) {
        return true;
    }
    slotshare *handle = NULL;
    CHECK(place_try(place, &handle, true, false) == SLOTSHARE_OK);
    for (int i = 0; i < 2; i++) {
        const pid_t pid = begin(place, bodies[i], 2);
        board_await(place, HELD, i + 1);
        CHECK(stays_full(handle));
        CHECK(kill(pid, SIGKILL) == 0 && ended(pid, -SIGKILL));
        CHECK(comes_free(handle));
    }
    board_set(place, STOP, 1);
    place_close(handle);
    return true;
}

PLACE_TEST(an_overlay_keeps_the_living, limits) {
    run_apart(place, use_overlay, 0);
}

/* A container that starts again finds the files of its last life, and owners in a namespace that is
 * gone. */
static bool live_in_container(struct place *place, int argument) {
    (void)argument;
    CHECK(mount("proc", "/proc", "proc", 0, NULL) == 0);
    const pid_t pid = begin(place, hold, 2);
    board_await(place, HELD, 1);
    CHECK(kill(pid, SIGKILL) == 0 && ended(pid, -SIGKILL));
    return true;
}

static bool restart_container(struct place *place, int argument) {
    (void)argument;
    if (!enter(place, CLONE_NEWPID) || !mount_overlay(place)) {
        return true;
    }
    CHECK(ended(begin(place, live_in_container, 0), 0));
    slotshare *handle = NULL;
    CHECK(umount("/proc") == 0);
    CHECK(place_try(place, &handle, true, false) == SLOTSHARE_OK);
    CHECK(comes_free(handle));
    place_close(handle);
    return true;
}

PLACE_TEST(a_container_that_starts_again_has_all_slots, limits) {
    run_apart(place, restart_container, 0);
}

/* Two containers have different volumes of one file system at the same path. */
static bool use_volume(struct place *place, int number) {
    char volume[100], config[150];
    if (!enter(place, 0)) {
        return true;
    }
    (void)snprintf(volume, sizeof volume, "%s/%d", place->directory, number);
    (void)snprintf(config, sizeof config, "%s/slotshare.ini", volume);
    CHECK(mkdir(volume, 0755) == 0);
    file_write(config, limits, strlen(limits));
    CHECK(mount(volume, "/mnt", NULL, MS_BIND, NULL) == 0);
    (void)snprintf(place->directory, sizeof place->directory, "/mnt");
    (void)snprintf(place->config, sizeof place->config, "/mnt/slotshare.ini");
    return hold(place, 2);
}

PLACE_TEST(containers_with_the_same_path_are_apart, limits) {
    pid_t pid[2];
    for (int i = 0; i < 2; i++) {
        pid[i] = child_start(place, use_volume, i);
        siginfo_t end = {0};
        while (board_get(place, HELD) <= i && end.si_pid == 0) {
            nap();
            assert_int_equal(waitid(P_PID, (id_t)pid[i], &end, WEXITED | WNOHANG | WNOWAIT), 0);
        }
    }
    const bool held = board_get(place, HELD) == 2;
    board_set(place, STOP, 1);
    for (int i = 0; i < 2; i++) {
        char command[200];
        assert_int_equal(child_end(place, pid[i]), 0);
        (void)snprintf(command, sizeof command, "rm -rf %s/%d", place->directory, i);
        assert_int_equal(system(command), 0);
    }
    if (board_get(place, REFUSED) != 0) {
        skip();
    }
    assert_true(held);
}

/* All files were removed, with the directory, while a process uses the segment. */
PLACE_TEST(a_removed_directory_is_remembered, limits) {
    char config[sizeof place->config];
    slotshare *other = NULL;
    (void)snprintf(config, sizeof config, "/tmp/slotshare-shm-%d.ini", (int)getpid());
    slotshare *handle = place_open(place);
    assert_int_equal(unlink(place->segment), 0);
    assert_int_equal(unlink(place->lock), 0);
    assert_int_equal(rename(place->config, config), 0);
    assert_int_equal(rmdir(place->directory), 0);
    assert_int_equal(mkdir(place->directory, 0700), 0);
    assert_int_equal(rename(config, place->config), 0);
    assert_int_equal(place_try(place, &other, true, false), SLOTSHARE_EBUSY);
    place_close(handle);
    place_close(place_open(place));
}

/* As systemd's ProcSubset=pid, which hides the kernel's list of locks. */
static bool create_in_sandbox(struct place *place, int wanted) {
    slotshare *handle = NULL;
    if (!enter(place, 0)) {
        return true;
    }
    CHECK(mount("proc", "/proc", "proc", 0, "subset=pid") == 0 && access("/proc/locks", F_OK) != 0);
    CHECK(place_try(place, &handle, true, false) == wanted);
    place_close(handle);
    return true;
}

PLACE_TEST(a_sandbox_remembers_removed_files, limits) {
    run_apart(place, create_in_sandbox, SLOTSHARE_OK);
    slotshare *handle = place_open(place);
    assert_int_equal(unlink(place->segment), 0);
    assert_int_equal(unlink(place->lock), 0);
    run_apart(place, create_in_sandbox, SLOTSHARE_EBUSY);
    place_close(handle);
    run_apart(place, create_in_sandbox, SLOTSHARE_OK);
}

/* Earlier versions search /proc/locks for the bytes of owners, in all file systems. */
PLACE_TEST(a_mark_is_no_owner, limits) {
    slotshare *handle = place_open(place);
    const int fd = open("/proc/self/ns/time", O_RDONLY | O_CLOEXEC);
    if (fd >= 0) {
        assert_true(lock_has_in_use_marker(liveness_marker_location(&handle->segment), false));
        assert_int_equal(
            lock_range_is_held(fd, liveness_lock_offset(&handle->segment, 0), OWNERS_MAX), 0);
        (void)close(fd);
    }
    place_close(handle);
}

/* fstat() names another device for a subvolume than /proc/locks does. */
static bool use_subvolume(struct place *place, int argument) {
    (void)argument;
    char command[300];
    slotshare *other = NULL;
    if (!enter(place, 0)) {
        return true;
    }
    (void)snprintf(command, sizeof command,
                   "mount -t tmpfs tmpfs /mnt && truncate -s 200M /mnt/image && "
                   "mkfs.btrfs -q /mnt/image 2>/dev/null && mount -o loop /mnt/image %s && "
                   "btrfs -q subvolume create %s/sub >/dev/null",
                   place->directory, place->directory);
    if (system("command -v mkfs.btrfs >/dev/null") != 0 || system(command) != 0) {
        board_set(place, REFUSED, ENODEV);
        return true;
    }
    const size_t length = strlen(place->directory);
    (void)snprintf(place->directory + length, sizeof place->directory - length, "/sub");
    (void)snprintf(place->config, sizeof place->config, "%s.ini", place->directory);
    file_write(place->config, limits, strlen(limits));
    CHECK(place_try(place, &inherited, true, false) == SLOTSHARE_OK);
    (void)snprintf(command, sizeof command, "rm %s/slotshare.*", place->directory);
    CHECK(system(command) == 0);
    CHECK(place_try(place, &other, true, false) == SLOTSHARE_EBUSY);
    place_close(inherited);
    CHECK(place_try(place, &other, true, false) == SLOTSHARE_OK);
    return true;
}

PLACE_TEST(a_subvolume_is_remembered, limits) {
    run_apart(place, use_subvolume, 0);
}

/* ---- processes that cannot open the lock file ------------------------------------------------ */

/* The daemon: it opens the segment, enters another pid namespace and root directory, and forks. */
static bool be_daemon(struct place *place, int argument) {
    (void)argument;
    if (!enter(place, CLONE_NEWPID)) {
        return true;
    }
    CHECK(place_try(place, &inherited, false, false) == SLOTSHARE_OK);
    char hidden[sizeof place->lock + 8];
    (void)snprintf(hidden, sizeof hidden, "%s.hidden", place->lock);
    CHECK(mount("tmpfs", place->directory, "tmpfs", 0, NULL) == 0);
    const pid_t worker = begin(place, hold, 2);
    board_await(place, HELD, 1);
    CHECK(kill(getpid(), SIGSTOP) == 0); /* until the test has looked */
    CHECK(kill(worker, SIGKILL) == 0 && ended(worker, -SIGKILL));
    return true;
}

PLACE_TEST(a_namespace_that_ends_gives_back, limits) {
    slotshare *handle = place_open(place);
    const pid_t pid = child_start(place, be_daemon, 0);
    siginfo_t info;
    assert_int_equal(waitid(P_PID, (id_t)pid, &info, WSTOPPED | WEXITED | WNOWAIT), 0);
    if (board_get(place, REFUSED) == 0) {
        assert_int_equal(info.si_code, CLD_STOPPED);
        assert_true(stays_full(handle));
        assert_int_equal(kill(pid, SIGCONT), 0);
    }
    assert_int_equal(child_end(place, pid), 0);
    if (board_get(place, REFUSED) != 0) {
        skip();
    }
    assert_true(comes_free(handle));
}

/* ---- clocks ---------------------------------------------------------------------------------- */

static uint64_t behind;

/* NTP makes the clock of the kernel's start times faster than this one. */
/* NOLINTBEGIN(bugprone-reserved-identifier): names of the linker's --wrap */
uint64_t __real_clock_boot(void);
uint64_t __wrap_clock_boot(void);
uint64_t __wrap_clock_boot(void) {
    return __real_clock_boot() - behind;
}
/* NOLINTEND(bugprone-reserved-identifier) */

/* A child that cannot open the lock file attaches by its pid. */
static bool hold_by_pid(struct place *place, int count) {
    const struct segment *segment = &inherited->segment;
    board_set(place, PID, getpid());
    CHECK(take(inherited, &(slotshare_slot){0}) == SLOTSHARE_OK);
    CHECK(atomic_load(&segment->owners[inherited->leader].process) != 0);
    board_set(place, PID, inherited->leader);
    return count == 1 || hold(place, count - 1);
}

PLACE_TEST(living_after_a_drift, limits) {
    char hidden[sizeof place->lock + 8];
    behind = 0;
    inherited = place_open(place);
    behind = 5000; /* ms: some hours of a slow crystal */
    (void)snprintf(hidden, sizeof hidden, "%s.hidden", place->lock);
    assert_int_equal(rename(place->lock, hidden), 0);
    const pid_t pid = child_start(place, hold_by_pid, 2);
    board_await(place, HELD, 1);
    assert_int_equal(rename(hidden, place->lock), 0);
    assert_true(stays_full(inherited));
    struct owner *owner = &inherited->segment.owners[board_get(place, PID)];
    const uint64_t seal = atomic_load(&owner->seal);
    atomic_store(&owner->seal, 0); /* as a program of the first release leaves it */
    assert_true(stays_full(inherited));
    atomic_store(&owner->seal, seal);
    assert_int_equal(child_kill(place, pid, SIGKILL), -SIGKILL);
    assert_true(comes_free(inherited));
    place_close(inherited);
    inherited = NULL;
    behind = 0;
}

PLACE_TEST(a_pid_that_is_used_again, limits) {
    inherited = place_open(place);
    struct segment *segment = &inherited->segment;
    struct owner *owner = &segment->owners[9];
    atomic_store(&owner->attached, clock_boot());
    atomic_store(&owner->process, liveness_process_id(segment));
    liveness_record_identity(segment, owner, false);
    assert_true(liveness_check_pid(segment, segment_liveness_probe_fd(segment), owner));
    /* The process that was described attached before this one started. */
    atomic_store(&owner->started, 1);
    atomic_store(&owner->seal, hash_pair(hash_pair(owner->process, owner->attached),
                                         hash_pair(owner->started, owner->family)));
    assert_false(liveness_check_pid(segment, segment_liveness_probe_fd(segment), owner));
    atomic_store(&owner->process, 0);
    place_close(inherited);
    inherited = NULL;
}
