/* SPDX-License-Identifier: MIT */
/* A program as users wrote it against the first release: it is compiled with the headers of that
 * one, and runs with today's library. It calls each function, and checks that nothing is written
 * behind the structures that it knows.
 *
 * Usage: program DIRECTORY CONFIG. The configuration has a limit of 2 for host "a", and of 9
 * messages in 1 s for host "m". */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/poll.h>
#include <unistd.h>

#include <slotshare/stat.h>

#define CHECK(condition)                                                                           \
    do {                                                                                           \
        if (!(condition)) {                                                                        \
            (void)printf("line %d: not %s\n", __LINE__, #condition);                               \
            exit(1);                                                                               \
        }                                                                                          \
    } while (0)

/* A structure, and what follows it on the caller's stack. */
enum { BEHIND = 4096, FILL = 0x5a };
#define GUARDED(type)                                                                              \
    struct {                                                                                       \
        type it;                                                                                   \
        unsigned char behind[BEHIND];                                                              \
    }

static int is_whole(const unsigned char *behind) {
    for (int i = 0; i < BEHIND; i++) {
        if (behind[i] != FILL) {
            return 0;
        }
    }
    return 1;
}

static const struct slotshare_connection a = {.host = "a"}, m = {.host = "m"};

static void take_slots(slotshare *handle) {
    GUARDED(slotshare_slot) slot[3];
    GUARDED(struct slotshare_explanation) why;
    uint64_t deadline = 0;
    memset(slot, FILL, sizeof slot);
    memset(&why, FILL, sizeof why);
    CHECK(slotshare_acquire(handle, &a, &slot[0].it) == SLOTSHARE_OK);
    CHECK(slotshare_acquire_wait(handle, &a, &slot[1].it, 0) == SLOTSHARE_OK);
    CHECK(slotshare_acquire_until(handle, &a, &slot[2].it, 10, STDIN_FILENO) == SLOTSHARE_FULL);
    CHECK(slotshare_is_full(SLOTSHARE_FULL) && !slotshare_is_full(SLOTSHARE_OK));
    CHECK(slotshare_refused(handle, &why.it) == SLOTSHARE_OK && is_whole(why.behind));
    CHECK(why.it.count == 1 && strcmp(why.it.counter[0].counter, "host:a") == 0);
    CHECK(slotshare_explain(handle, &a, &why.it) == SLOTSHARE_OK && is_whole(why.behind));
    CHECK(!why.it.would_admit && why.it.counter[0].limit == 2 && why.it.counter[0].in_use == 2);
    CHECK(slotshare_excess(handle, slot[0].it, &deadline) == SLOTSHARE_OK);
    CHECK(slotshare_report(handle, slot[0].it, "250 ok") == SLOTSHARE_REPLY_OTHER);
    CHECK(slotshare_report_closed(handle, &a, "250 ok") == SLOTSHARE_REPLY_OTHER);
    CHECK(slotshare_release(handle, slot[0].it) == SLOTSHARE_OK);
    CHECK(slotshare_release(handle, slot[0].it) == SLOTSHARE_ESTALE);
    CHECK(slotshare_release(handle, slot[1].it) == SLOTSHARE_OK);
    for (int i = 0; i < 3; i++) {
        CHECK(is_whole(slot[i].behind));
    }
}

static void count_messages(slotshare *handle) {
    slotshare_slot slot;
    uint64_t retry = 0;
    CHECK(slotshare_acquire(handle, &m, &slot) == SLOTSHARE_OK);
    /* A new segment does not know what began before it. */
    int result = 0;
    while ((result = slotshare_message(handle, slot, &retry)) == SLOTSHARE_FULL) {
        CHECK(retry > 0 && retry < 10000);
        (void)poll(NULL, 0, (int)retry);
    }
    CHECK(result == SLOTSHARE_OK);
    CHECK(slotshare_release(handle, slot) == SLOTSHARE_OK);
}

static void use_counters(slotshare *handle) {
    GUARDED(slotshare_counters) counters;
    GUARDED(struct slotshare_ready) ready;
    struct {
        struct slotshare_step it[SLOTSHARE_STEPS];
        unsigned char behind[BEHIND];
    } step;
    slotshare_slot slot;
    slotshare_queue *queue = NULL;
    int cookie = 0;
    memset(&counters, FILL, sizeof counters);
    memset(&ready, FILL, sizeof ready);
    memset(&step, FILL, sizeof step);
    CHECK(slotshare_counters_find(handle, &a, &counters.it) == SLOTSHARE_OK);
    CHECK(slotshare_counters_acquire(handle, &counters.it, &slot, 0) == SLOTSHARE_OK);
    CHECK(is_whole(counters.behind) && counters.it.count == 1);
    CHECK(slotshare_queue_open(handle, &queue) == SLOTSHARE_OK);
    CHECK(slotshare_queue_watch(queue, slot, NULL) == SLOTSHARE_OK);
    CHECK(slotshare_queue_add(queue, &a, &cookie, -1) == SLOTSHARE_OK);
    struct pollfd wait = {.fd = slotshare_queue_fd(queue), .events = POLLIN};
    CHECK(poll(&wait, 1, -1) == 1);
    CHECK(slotshare_queue_next(queue, &ready.it) == SLOTSHARE_OK && is_whole(ready.behind));
    CHECK(ready.it.cookie == &cookie && ready.it.result == SLOTSHARE_OK);
    CHECK(slotshare_queue_next(queue, &ready.it) == SLOTSHARE_FULL);
    CHECK(slotshare_queue_cancel(queue, &cookie) == 0);
    CHECK(slotshare_release(handle, ready.it.slot) == SLOTSHARE_OK);
    CHECK(slotshare_release(handle, slot) == SLOTSHARE_OK);
    slotshare_queue_close(queue);
    CHECK(slotshare_explain_steps(handle, &a, step.it) == SLOTSHARE_OK && is_whole(step.behind));
    CHECK(step.it[1].scope == SLOTSHARE_SCOPE_HOST && step.it[1].set && step.it[1].limit == 2);
}

static void change_limits(slotshare *handle, const char *config) {
    const struct slotshare_section section = {.host = "a"};
    char text[4096], error[400];
    slotshare_slot slot;
    CHECK(slotshare_override_set(handle, &section, 0, 60, error, sizeof error) == SLOTSHARE_OK);
    CHECK(slotshare_changes(handle, text, sizeof text) == SLOTSHARE_OK);
    CHECK(strstr(text, "[changes]\n") != NULL);
    CHECK(strstr(text, "[override host \"a\"]\nlimit = 0\n") != NULL);
    CHECK(slotshare_acquire(handle, &a, &slot) == SLOTSHARE_FULL);
    CHECK(slotshare_override_clear(handle, &section, error, sizeof error) == SLOTSHARE_OK);
    CHECK(slotshare_drain(handle, 1, error, sizeof error) == SLOTSHARE_OK);
    CHECK(slotshare_acquire(handle, &a, &slot) == SLOTSHARE_FULL);
    CHECK(slotshare_drain(handle, 0, error, sizeof error) == SLOTSHARE_OK);
    CHECK(slotshare_reload(handle, config, error, sizeof error) == SLOTSHARE_OK);
    CHECK(slotshare_reload(handle, "/nowhere", error, sizeof error) == SLOTSHARE_ECONFIG);
    CHECK(*error != '\0');
}

/* What the visitors see, with the slot that main() holds. */
static int see_counter(const struct slotshare_counter_stat *counter, void *arg) {
    *(int *)arg += strcmp(counter->name, "host:a") == 0 && counter->in_use == 1 &&
                   counter->limit == 2 && counter->scope == SLOTSHARE_SCOPE_HOST;
    return 0;
}
static int see_owner(const struct slotshare_owner_stat *owner, void *arg) {
    *(int *)arg += owner->pid == getpid() && owner->alive && owner->held == 1;
    return 0;
}
static int see_slot(const struct slotshare_slot_stat *slot, void *arg) {
    *(int *)arg += slot->pid == getpid();
    return 0;
}
static int see_member(const struct slotshare_member_stat *member, void *arg) {
    *(int *)arg += member->self;
    return 0;
}

static void read_statistics(slotshare *handle) {
    GUARDED(struct slotshare_segment_stat) all;
    int counters = 0, owners = 0, slots = 0, members = 0;
    memset(&all, FILL, sizeof all);
    CHECK(slotshare_stat_segment(handle, &all.it) == SLOTSHARE_OK && is_whole(all.behind));
    CHECK(strcmp(all.it.name, "slotshare") == 0 && all.it.slots_used == 1 && !all.it.clustered);
    CHECK(slotshare_stat_counters(handle, see_counter, &counters) == SLOTSHARE_OK);
    CHECK(slotshare_stat_owners(handle, see_owner, &owners) == SLOTSHARE_OK);
    CHECK(slotshare_stat_slots(handle, see_slot, &slots) == SLOTSHARE_OK);
    CHECK(slotshare_stat_members(handle, see_member, &members) == SLOTSHARE_OK);
    CHECK(counters == 1 && owners == 1 && slots == 1 && members == 0);
}

int main(int count, char **word) {
    char error[400] = "";
    struct slotshare_options options = SLOTSHARE_OPTIONS_INIT;
    slotshare *handle = NULL;
    slotshare *other = NULL;
    slotshare_slot slot;
    CHECK(count == 3);
    options.directory = word[1];
    options.error = error;
    options.error_size = sizeof error;
    CHECK(slotshare_open(&handle, NULL, &options) == SLOTSHARE_ENOSEGMENT && *error != '\0');
    options.config = word[2];
    CHECK(slotshare_open(&handle, NULL, &options) == SLOTSHARE_OK);
    take_slots(handle);
    count_messages(handle);
    use_counters(handle);
    change_limits(handle, word[2]);
    CHECK(slotshare_acquire(handle, &a, &slot) == SLOTSHARE_OK);
    read_statistics(handle);
    CHECK(close(slotshare_keep_fd(handle)) == 0);
    CHECK(slotshare_open(&other, "slotshare", &options) == SLOTSHARE_OK);
    CHECK(slotshare_acquire(other, &a, &slot) == SLOTSHARE_OK);
    CHECK(slotshare_reclaim(handle, slotshare_leave(other)) == 1);
    CHECK(strcmp(slotshare_scope_name(SLOTSHARE_SCOPE_HOST), "host") == 0);
    CHECK(*slotshare_strerror(SLOTSHARE_FULL) != '\0' && *slotshare_version() != '\0');
    slotshare_close(handle);
    (void)printf("good\n");
    return 0;
}
