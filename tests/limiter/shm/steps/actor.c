/* SPDX-License-Identifier: MIT */
/* Processes under ptrace. */
#include <dirent.h>
#include <errno.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/auxv.h>
#include <sys/prctl.h>
#include <sys/ptrace.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/user.h>
#include <sys/wait.h>
#include <unistd.h>

#include "shm/wait/wait.h"
#include "tests/limiter/shm/steps/steps.h"

struct start {
    struct world *world;
    struct actor_report *report;
    const struct op *op;
};

static void stop_here(void) {
    (void)syscall(SYS_tkill, syscall(SYS_gettid), SIGSTOP);
}

static void *act(void *arg) {
    struct start *start = arg;
    struct actor_report *report = start->report;
    if (ptrace(PTRACE_TRACEME, 0, NULL, NULL) != 0) {
        report->phase = PHASE_FAILED;
        _exit(1);
    }
    start->op->prepare(start->world, report);
    if (report->phase == PHASE_FAILED) {
        _exit(1);
    }
    report->leader = start->world->handle->leader;
    report->phase = PHASE_READY;
    report->tid = (pid_t)syscall(SYS_gettid);
    stop_here();
    report->phase = PHASE_RUNNING;
    start->op->run(start->world, report);
    if (start->world->handle != NULL) {
        report->leader = start->world->handle->leader;
    }
    report->phase = PHASE_DONE;
    stop_here();
    for (;;) {
        pause();
    }
}

/* Find the second thread, which is the queue's. */
static pid_t other_thread(void) {
    pid_t found = 0;
    DIR *tasks = opendir("/proc/self/task");
    for (struct dirent *entry; tasks != NULL && (entry = readdir(tasks)) != NULL;) {
        pid_t tid = (pid_t)strtol(entry->d_name, NULL, 10);
        found = tid > 0 && tid != getpid() ? tid : found;
    }
    if (tasks != NULL) {
        closedir(tasks);
    }
    return found;
}

/* The queue's thread is stepped. This thread uses the queue. */
_Noreturn static void use_queue(struct start *start) {
    struct actor_report *report = start->report;
    start->op->prepare(start->world, report);
    if (report->phase == PHASE_FAILED) {
        _exit(1);
    }
    report->leader = start->world->handle->leader;
    report->tid = other_thread();
    while (!report->go) {
        sched_yield();
    }
    start->op->run(start->world, report);
    report->phase = PHASE_DONE;
    for (;;) {
        pause();
    }
}

/* Close the inherited descriptors of the lock file, because only the controller is the bridge. */
static void leave_bridge(const struct world *world) {
    enum { DESCRIPTORS = 256 };
    struct stat lock;
    struct stat status;
    if (stat(world->handle->segment.lock_path, &lock) != 0) {
        return;
    }
    for (int fd = 0; fd < DESCRIPTORS; fd++) {
        if (fstat(fd, &status) == 0 && status.st_dev == lock.st_dev &&
            status.st_ino == lock.st_ino) {
            close(fd);
        }
    }
}

_Noreturn static void live(struct start *start) {
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (start->world->control != NULL) {
        leave_bridge(start->world);
    }
    if (start->op->queue) {
        use_queue(start);
    }
    if (!start->op->threaded) {
        (void)act(start);
    }
    warm(start->world); /* the first thread gets the first record of the process */
    pthread_t thread;
    if (pthread_create(&thread, NULL, act, start) != 0) {
        start->report->phase = PHASE_FAILED;
        _exit(1);
    }
    while (start->op->second != NULL && !start->report->go) {
        sched_yield();
    }
    if (start->op->second != NULL) {
        (void)start->op->second(start->world, start->report);
        start->report->went = 1;
    }
    for (;;) {
        pause();
    }
}

/* ---- starting and ending --------------------------------------------------------------------- */

/* @return false: it has died */
static bool await_stop(const struct actor *actor) {
    int status;
    pid_t got;
    do {
        got = waitpid(actor->tid, &status, __WALL);
    } while (got < 0 && errno == EINTR);
    return got == actor->tid && WIFSTOPPED(status);
}

void actor_finish(struct world *world, unsigned role) {
    struct actor *actor = &world->actor[role];
    if (actor->queue) { /* it sleeps instead of stopping */
        (void)ptrace(PTRACE_CONT, actor->tid, NULL, NULL);
        while (actor->report->phase != PHASE_DONE) {
            sched_yield();
        }
        return;
    }
    while (actor->report->phase != PHASE_DONE) {
        if (ptrace(PTRACE_CONT, actor->tid, NULL, NULL) != 0 || !await_stop(actor)) {
            mistake(world, "actor %u died unexpectedly", role);
            world->died = true;
            return;
        }
    }
}

/* ptrace() takes addresses and numbers as pointers. */
/* NOLINTBEGIN(performance-no-int-to-ptr) */

/* ---- position -------------------------------------------------------------------------------- */

/* Return the actor's position, and whether a system call follows. Registers have other names on
 * other machines. There, the way is single-stepped, which is slower but complete. */
static uint64_t address_of(const struct actor *actor, bool *call) {
#ifdef __x86_64__
    struct user_regs_struct registers;
    if (ptrace(PTRACE_GETREGS, actor->tid, NULL, &registers) == 0) {
        errno = 0;
        long text = ptrace(PTRACE_PEEKTEXT, actor->tid, (void *)(uintptr_t)registers.rip, NULL);
        *call = errno != 0 || (text & 0xffff) == 0x050f;
        return registers.rip;
    }
#else
    (void)actor;
#endif
    *call = true;
    return 0;
}

/* Breakpoints like those of debuggers: an instruction that traps, in the actor's copy of the
 * program. (Some virtual machines silently ignore the CPU's breakpoints.) */
struct trap {
    uint64_t address; /* 0: none */
    long word;        /* the original instruction */
};

/* @return false: not possible on this machine */
static bool set_trap(const struct actor *actor, struct trap *trap, uint64_t address) {
#ifdef __x86_64__
    enum { BYTE = 0xff, INT3 = 0xcc };
    errno = 0;
    long word = ptrace(PTRACE_PEEKTEXT, actor->tid, (void *)(uintptr_t)address, NULL);
    *trap = (struct trap){.address = errno == 0 ? address : 0, .word = word};
    return trap->address != 0 && ptrace(PTRACE_POKETEXT, actor->tid, (void *)(uintptr_t)address,
                                        (void *)((word & ~(long)BYTE) | INT3)) == 0;
#else
    (void)actor;
    (void)address;
    trap->address = 0;
    return false;
#endif
}

/* Restore the original instruction, and step back if the actor has trapped there. */
static void lift_trap(const struct actor *actor, const struct trap *trap) {
#ifdef __x86_64__
    struct user_regs_struct registers;
    if (trap->address == 0) {
        return;
    }
    (void)ptrace(PTRACE_POKETEXT, actor->tid, (void *)(uintptr_t)trap->address, (void *)trap->word);
    if (ptrace(PTRACE_GETREGS, actor->tid, NULL, &registers) == 0 &&
        registers.rip == trap->address + 1) {
        registers.rip = trap->address;
        (void)ptrace(PTRACE_SETREGS, actor->tid, NULL, &registers);
    }
#else
    (void)actor;
    (void)trap;
#endif
}

/* NOLINTEND(performance-no-int-to-ptr) */

/* ---- single steps ---------------------------------------------------------------------------- */

static bool running(const struct actor *actor) {
    return actor->pid > 0 && !actor->ended && actor->report->phase == PHASE_RUNNING;
}

static void look_for_end(struct actor *actor) {
    bool call;
    actor->ended = actor->until && address_of(actor, &call) == actor->until;
}

/* Let it run to this address, or to the end of its way.
 * @return false: not possible on this machine, or it has died */
static bool run_to(struct actor *actor, uint64_t address) {
    struct trap end = {0};
    struct trap here = {0};
    bool good = (!actor->until || actor->until == address || set_trap(actor, &end, actor->until)) &&
                set_trap(actor, &here, address) &&
                ptrace(PTRACE_CONT, actor->tid, NULL, NULL) == 0 && await_stop(actor);
    lift_trap(actor, &here); /* the last one first, because both can be in the same word */
    lift_trap(actor, &end);
    look_for_end(actor);
    return good;
}

/* Some functions change nothing that others see, so one step runs all of them. Reading a clock
 * starts again after each tick: single-stepped, it may never end. memset() writes thousands of
 * times to private memory. */
static void step_over(struct actor *actor) {
#ifdef __x86_64__
    enum { VDSO_BYTES = 8192 };
    const uint64_t vdso = getauxval(AT_SYSINFO_EHDR);
    struct user_regs_struct registers;
    if (ptrace(PTRACE_GETREGS, actor->tid, NULL, &registers) != 0 ||
        (registers.rip - vdso >= VDSO_BYTES && registers.rip != (uintptr_t)clock_boot &&
         registers.rip != (uintptr_t)memset)) {
        return;
    }
    errno = 0;
    /* NOLINTNEXTLINE(performance-no-int-to-ptr): as above */
    long back = ptrace(PTRACE_PEEKDATA, actor->tid, (void *)registers.rsp, NULL);
    if (errno != 0) {
        return;
    }
    if (registers.rip == (uintptr_t)clock_boot) { /* without a trap that other threads may hit */
        actor->clock = actor->timeless && actor->clock != 0 ? actor->clock : clock_boot();
        registers.rax = actor->clock;
        registers.rip = (uint64_t)back;
        registers.rsp += sizeof back;
        (void)ptrace(PTRACE_SETREGS, actor->tid, NULL, &registers);
    } else if (!actor->shared) {
        (void)run_to(actor, (uint64_t)back);
    }
#else
    (void)actor;
#endif
}

static bool step(struct world *world, struct actor *actor) {
    if (ptrace(PTRACE_SINGLESTEP, actor->tid, NULL, NULL) != 0 || !await_stop(actor)) {
        mistake(world, "an actor died unexpectedly");
        world->died = true;
        return false;
    }
    look_for_end(actor);
    step_over(actor);
    return running(actor);
}

/* Stop it when it comes to this address for the n-th time.
 * @return false: only single steps are possible there, and nothing has changed. */
static bool jump(struct world *world, struct actor *actor, uint64_t address, uint32_t n) {
    if (actor->shared) {
        return false;
    }
    while (n-- > 0 && running(actor)) {
        if (!run_to(actor, address) || (n > 0 && running(actor) && !step(world, actor))) {
            return !running(actor);
        }
    }
    return true;
}

/* ---- starting and ending --------------------------------------------------------------------- */

static bool stop_queue(struct world *world, struct actor *actor) {
    const uint64_t sleeping = (uintptr_t)queues_sleep;
    struct trap trap;
    if (ptrace(PTRACE_SEIZE, actor->tid, NULL, PTRACE_O_EXITKILL) != 0 ||
        ptrace(PTRACE_INTERRUPT, actor->tid, NULL, NULL) != 0 || !await_stop(actor) ||
        !set_trap(actor, &trap, sleeping) || ptrace(PTRACE_CONT, actor->tid, NULL, NULL) != 0) {
        return false;
    }
    queues_wake(world->segment->header); /* it may be asleep */
    bool good = await_stop(actor);
    lift_trap(actor, &trap);
    /* Give it work before it sleeps. */
    actor->report->phase = PHASE_RUNNING;
    actor->report->go = 1;
    while (good && !actor->report->went) {
        sched_yield();
    }
    actor->until = sleeping;
    return good;
}

static bool first_thread_runs(const struct actor *actor) {
    char text[64];
    (void)snprintf(text, sizeof text, "/proc/%d/stat", (int)actor->pid);
    FILE *file = fopen(text, "re");
    if (file == NULL) {
        return false;
    }

    const bool runs = fgets(text, sizeof text, file) != NULL &&
                      (strstr(text, ") R ") != NULL || strstr(text, ") D ") != NULL);
    (void)fclose(file);
    return runs;
}

static bool stop_first(struct world *world, struct actor *actor, const struct op *op) {
    if (!await_stop(actor)) {
        return false;
    }
    /* On its way to pause(), the thread that is not traced could run into a trap in libc. */
    while (op->threaded && op->second == NULL && first_thread_runs(actor)) {
        (void)usleep(100);
    }
    (void)ptrace(PTRACE_SETOPTIONS, actor->tid, NULL, PTRACE_O_EXITKILL);
    while (actor->report->phase == PHASE_READY) { /* do not count the return from the stop */
        if (ptrace(PTRACE_SINGLESTEP, actor->tid, NULL, NULL) != 0 || !await_stop(actor)) {
            return false;
        }
    }
    return op->begin == NULL || (jump(world, actor, (uintptr_t)op->begin, 1) && running(actor));
}

bool actor_start(struct world *world, unsigned role, const struct op *op) {
    struct actor *actor = &world->actor[role];
    bool thread = op->threaded || op->queue;
    *actor->report = (struct actor_report){0};
    struct start start = {.world = world, .report = actor->report, .op = op};
    *actor = (struct actor){.report = actor->report,
                            .queue = op->queue,
                            .shared = op->shared,
                            .timeless = op->timeless,
                            .pid = fork()};
    if (actor->pid == 0) {
        live(&start);
    }
    while (thread && actor->pid > 0 && actor->report->tid == 0 &&
           actor->report->phase != PHASE_FAILED) {
        sched_yield();
    }
    actor->tid = thread ? actor->report->tid : actor->pid;
    if (actor->pid < 0 || actor->report->phase == PHASE_FAILED ||
        !(op->queue ? stop_queue(world, actor) : stop_first(world, actor, op))) {
        mistake(world, "%s could not be prepared", op->name);
        actor_kill(world, role);
        return false;
    }
    return true;
}

static void await_end(pid_t id) {
    int status;
    for (;;) {
        pid_t got = waitpid(id, &status, __WALL);
        if ((got < 0 && errno != EINTR) ||
            (got == id && (WIFEXITED(status) || WIFSIGNALED(status)))) {
            return;
        }
    }
}

void actor_kill(struct world *world, unsigned role) {
    struct actor *actor = &world->actor[role];
    if (actor->pid > 0) {
        kill(actor->pid, SIGKILL);
        if (actor->tid > 0 && actor->tid != actor->pid) {
            await_end(actor->tid);
        }
        await_end(actor->pid);
    }
    actor->pid = actor->tid = 0;
}

/* ---- tracks ---------------------------------------------------------------------------------- */

bool track_new(struct track *track) {
    track->address = calloc(TRACK_MAX, sizeof *track->address);
    track->visits = calloc(TRACK_MAX, sizeof *track->visits);
    track->differs = calloc(TRACK_MAX, sizeof *track->differs);
    return track->address != NULL && track->visits != NULL && track->differs != NULL;
}

void track_free(struct track *track) {
    free(track->address);
    free(track->visits);
    free(track->differs);
}

/* Count the visits of each address, in a hash table that is cleared for each track. */
static void count_visits(struct track *track) {
    static uint32_t seen[2 * TRACK_MAX]; /* index + 1 of the last visit */
    enum { MASK = 2 * TRACK_MAX - 1 };
    memset(seen, 0, sizeof seen);
    for (uint32_t i = 0; i < track->count; i++) {
        uint64_t hash = track->address[i] * UINT64_C(0x9e3779b97f4a7c15) >> 40;
        uint32_t at = (uint32_t)hash & MASK;
        while (seen[at] && track->address[seen[at] - 1] != track->address[i]) {
            at = (at + 1) & MASK;
        }
        track->visits[i] = seen[at] ? track->visits[seen[at] - 1] + 1 : 1;
        seen[at] = i + 1;
    }
}

/* Single-step to the end of the operation, and record the way. */
static void record(struct world *world, unsigned role, struct track *track) {
    struct actor *actor = &world->actor[role];
    bool call = true; /* the first position always counts */
    track->count = 0;
    while (running(actor) && track->count < TRACK_MAX) {
        track->differs[track->count] = world_changed(world) || call;
        track->address[track->count++] = address_of(actor, &call);
        if (!step(world, actor)) {
            break;
        }
    }
    count_visits(track);
}

/* Find the nearest earlier position where a jump is cheaper than single steps. */
static unsigned jump_place(const struct track *track, unsigned place) {
    unsigned from = place < track->count ? place : 0;
    while (from > 0 && track->visits[from] > 2 + place - from) {
        from--;
    }
    return from;
}

/* Continue from the start of the operation, mostly without single steps. */
static void go_to(struct world *world, unsigned role, const struct track *track, unsigned place) {
    struct actor *actor = &world->actor[role];
    unsigned at = jump_place(track, place);
    if (at > 0 && !jump(world, actor, track->address[at], track->visits[at])) {
        at = 0;
    }
    while (at++ < place && running(actor)) {
        (void)step(world, actor);
    }
    world->late += !running(actor);
}

void actor_walk(struct world *world, unsigned role, struct track *track, int place) {
    if (place < 0) {
        record(world, role, track);
    } else {
        go_to(world, role, track, (unsigned)place);
    }
}
