/* SPDX-License-Identifier: MIT */
/**
 * Run two actors in each order of their accesses to the table that can have another result.
 *
 * The table is protected in both processes, so each access faults. The handler of the fault decides
 * which process goes on, opens the page, and single-steps the instruction. Two accesses conflict if
 * they have the same address and one of them writes. After a run, the next one repeats it up to the
 * first access of a conflict, and lets the other process go first there. (Flanagan, Godefroid,
 * "Dynamic partial-order reduction for model checking software", POPL 2005, with sleep sets.)
 *
 * Only one process runs at a time, so this finds no mistakes of memory order: see
 * tests/limiter/model.
 */
#include <errno.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/ptrace.h>
#include <sys/wait.h>
#include <time.h>
#include <ucontext.h>
#include <unistd.h>

#include "tests/limiter/shm/steps/steps.h"

enum { STEPS_MAX = 1 << 14, NOBODY = 2, PAGE = 4096, TRAP_FLAG = 0x100, FAULT_WRITE = 2 };

struct access {
    uint64_t offset; /* in the segment; 0: none that can conflict */
    bool writes;
};

struct step {
    struct access access;
    unsigned role;
    bool reversed; /* an earlier run has let the other actor go here */
    bool open;     /* no run has done that, and it can have another result */
    bool wanted;   /* a later run will do it */
};

/* Shared by the controller and both actors. The semaphores order all accesses. */
static struct schedule {
    sem_t turn[2];
    struct access next[2]; /* where each actor waits */
    bool ended[2];
    unsigned held_back; /* until the other actor conflicts with its next access; or NOBODY */
    unsigned planned, count;
    struct step step[STEPS_MAX];
} * schedule;

static bool conflict(struct access a, struct access b) {
    return a.offset != 0 && a.offset == b.offset && (a.writes || b.writes);
}

/* ---- in an actor ----------------------------------------------------------------------------- */

static const struct op *real_op;
static unsigned my_role;
static char *mapping;              /* NULL: this is no actor of a race */
static struct segment_parts parts; /* a copy, because the header is protected */
static char *open_page[2];         /* one instruction can use two */

/* Stop the clocks in actors, so that the same order gives the same way. */
enum { CLOCKS = CLOCK_BOOTTIME + 1 };
static struct timespec frozen[CLOCKS];

/* NOLINTBEGIN(bugprone-reserved-identifier): names of the linker's --wrap */
int __real_clock_gettime(clockid_t clock, struct timespec *out);
int __wrap_clock_gettime(clockid_t clock, struct timespec *out);
int __wrap_clock_gettime(clockid_t clock, struct timespec *out) {
    if (mapping == NULL || clock < 0 || clock >= CLOCKS) {
        return __real_clock_gettime(clock, out);
    }
    *out = frozen[clock];
    return 0;
}
/* NOLINTEND(bugprone-reserved-identifier) */

static void await_turn(void) {
    while (sem_wait(&schedule->turn[my_role]) != 0) {
    }
}

/* Add the next step: as planned, or else of the actor that is running. @return its actor */
static unsigned add_step(unsigned running) {
    struct schedule *s = schedule;
    if (s->count == STEPS_MAX) {
        _exit(1); /* the operation does not end while the other actor waits */
    }
    struct step *step = &s->step[s->count];
    if (s->count++ >= s->planned) {
        *step = (struct step){.role = running};
    }
    step->role = s->ended[step->role] ? !step->role : step->role;
    step->access = s->next[step->role];
    s->held_back = step->reversed ? !step->role : s->held_back;
    step->open = s->held_back == NOBODY && !s->ended[!step->role];
    if (s->held_back != NOBODY && conflict(step->access, s->next[s->held_back])) {
        s->held_back = NOBODY;
    }
    return step->role;
}

#ifdef __x86_64__
/* Return true for statistics and hints. Their order does not matter, and would multiply the runs.
 */
static bool is_hint(uint64_t offset) {
    if (offset < parts.counters_offset || offset >= parts.rates_offset) {
        return offset == offsetof(struct header, counters_used) ||
               offset == offsetof(struct header, cursor);
    }
    const uint64_t field = (offset - parts.counters_offset) % sizeof(struct counter);
    return field == offsetof(struct counter, peak) || field == offsetof(struct counter, takes) ||
           field == offsetof(struct counter, refusals);
}

static void on_fault(int number, siginfo_t *info, void *context) {
    greg_t *registers = ((ucontext_t *)context)->uc_mcontext.gregs;
    const int why = errno;
    const uintptr_t address = (uintptr_t)info->si_addr;
    const uint64_t offset = address - (uintptr_t)mapping;
    if (offset >= parts.size) {
        (void)signal(number, SIG_DFL); /* a real crash */
        return;
    }
    if (open_page[0] == NULL) {
        schedule->next[my_role] = (struct access){.offset = is_hint(offset) ? 0 : offset,
                                                  .writes = registers[REG_ERR] & FAULT_WRITE};
        if (add_step(my_role) != my_role) {
            (void)sem_post(&schedule->turn[!my_role]);
            await_turn();
        }
    }
    char *page = (char *)info->si_addr - address % PAGE;
    open_page[open_page[0] != NULL] = page;
    (void)mprotect(page, PAGE, PROT_READ | PROT_WRITE);
    registers[REG_EFL] |= TRAP_FLAG;
    errno = why;
}

static void on_step(int number, siginfo_t *info, void *context) {
    (void)number, (void)info;
    for (unsigned i = 0; i < 2 && open_page[i] != NULL; i++) {
        (void)mprotect(open_page[i], PAGE, PROT_NONE);
        open_page[i] = NULL;
    }
    ((ucontext_t *)context)->uc_mcontext.gregs[REG_EFL] &= ~TRAP_FLAG;
}
#endif

/* @return false: not possible on this machine */
static bool catch_accesses(void) {
#ifdef __x86_64__
    const struct sigaction fault = {.sa_sigaction = on_fault, .sa_flags = SA_SIGINFO};
    const struct sigaction step = {.sa_sigaction = on_step, .sa_flags = SA_SIGINFO};
    return sigaction(SIGSEGV, &fault, NULL) == 0 && sigaction(SIGTRAP, &step, NULL) == 0;
#else
    (void)open_page;
    return false;
#endif
}

/* Protect everything except the rule sets, which are read thousands of times. */
static void protect(int access) {
    (void)mprotect(mapping, parts.rules_offset, access);
    (void)mprotect(mapping + parts.counters_offset, parts.size - parts.counters_offset, access);
}

static void prepare_racer(struct world *world, struct actor_report *report) {
    parts = world->segment->header->parts;
    mapping = (char *)world->segment->header;
    real_op->prepare(world, report);
    if (!catch_accesses()) {
        failed(report);
    }
}

static void run_racer(struct world *world, struct actor_report *report) {
    await_turn();
    protect(PROT_NONE);
    real_op->run(world, report);
    protect(PROT_READ | PROT_WRITE);
    schedule->ended[my_role] = true;
    if (!schedule->ended[!my_role]) {
        (void)sem_post(&schedule->turn[add_step(!my_role)]);
    }
}

/* ---- in the controller ----------------------------------------------------------------------- */

bool race_begin(void) {
#ifdef __x86_64__
    if (schedule == NULL) {
        void *shared =
            mmap(NULL, sizeof *schedule, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
        schedule = shared != MAP_FAILED ? shared : NULL;
    }
#endif
    if (schedule != NULL) {
        schedule->planned = 0;
    }
    return schedule != NULL;
}

bool race_run(struct world *world, const struct op *const op[2]) {
    for (clockid_t clock = 0; clock < CLOCKS; clock++) {
        (void)clock_gettime(clock, &frozen[clock]);
    }
    schedule->count = 0;
    schedule->held_back = NOBODY;
    for (unsigned role = 0; role < 2; role++) {
        const struct op racer = {.name = op[role]->name, prepare_racer, run_racer};
        real_op = op[role];
        my_role = role;
        schedule->next[role] = (struct access){0};
        schedule->ended[role] = false;
        if (sem_init(&schedule->turn[role], 1, 0) != 0 || !actor_start(world, role, &racer)) {
            return false;
        }
        (void)ptrace(PTRACE_DETACH, world->actor[role].tid, NULL, NULL);
    }
    (void)sem_post(&schedule->turn[add_step(0)]);
    for (unsigned stopped = 0; stopped < 2; stopped++) { /* each stops itself at its end */
        int status;
        if (waitpid(-1, &status, WUNTRACED) < 0 || !WIFSTOPPED(status)) {
            mistake(world, "an actor crashed, or never ended");
            return false;
        }
    }
    world->late += schedule->count < schedule->planned;
    return true;
}

/* Want the other order of each conflict that no other conflict enforces. */
static void find_races(void) {
    struct step *step = schedule->step;
    unsigned ordered[2] = {0}; /* earlier steps of the other actor come before this one anyway */
    for (unsigned later = 0; later < schedule->count; later++) {
        const unsigned role = step[later].role;
        for (unsigned i = later; i-- > ordered[role];) {
            if (step[i].role != role && conflict(step[i].access, step[later].access)) {
                step[i].wanted = step[i].open;
                ordered[role] = i + 1;
            }
        }
    }
}

bool race_next(unsigned most) {
    struct step *step = schedule->step;
    unsigned reversals = 0;
    find_races();
    schedule->planned = 0;
    for (unsigned i = 0; i < schedule->count && reversals < most; i++) {
        schedule->planned = step[i].wanted ? i + 1 : schedule->planned;
        reversals += step[i].reversed;
    }
    if (schedule->planned > 0) {
        step += schedule->planned - 1;
        *step = (struct step){.role = !step->role, .reversed = true};
    }
    return schedule->planned > 0;
}

void race_print(void) {
    (void)printf("    accesses in turn:");
    for (unsigned i = 0, from = 0; i < schedule->count; i++) {
        if (i + 1 == schedule->count || schedule->step[i + 1].role != schedule->step[i].role) {
            (void)printf(" %c%u", "AB"[schedule->step[i].role], i + 1 - from);
            from = i + 1;
        }
    }
    (void)printf("\n");
}
