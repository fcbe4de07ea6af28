/* SPDX-License-Identifier: MIT */
/* Comparisons of one operation with one other. */
#include <string.h>

#include <slotshare/slotshare.h>

#include "tests/bench/parts/bench.h"

#define SECTION(head, limit) "[" head "]\ncluster_max_outbound_connections = " #limit "\n"
#define MORE(name, hosts) SECTION("limit \"" name "\"", 1000) "hosts = " hosts "\n"
/* The number in a name says how many counters its connections have. */
static const char limits[] = SECTION("host \"free.example\"", 1000)
    SECTION("host \"single.example\"", 1) SECTION("host \"2.example\"", 1000)
        SECTION("host \"4.example\"", 1000) SECTION("host \"8.example\"", 1000)
            MORE("a", "2.example 4.example 8.example") MORE("b", "4.example 8.example")
                MORE("c", "4.example 8.example") MORE("d", "8.example") MORE("e", "8.example")
                    MORE("f", "8.example") MORE("g", "8.example");
static const char host_segment[] = "host";
static const char cluster_segment[] = "cluster";

/* The first case creates it, and the others find it. */
static int ready_host(struct bench *bench) {
    return segment_host(bench, host_segment, 1024, limits);
}

static struct subject slot_subject(const struct subject *kind, const char *segment,
                                   const char *host) {
    struct subject out = *kind;
    out.segment = segment;
    out.host = host;
    return out;
}

static struct subject shared_subject(const struct subject *kind, void *shared) {
    struct subject out = *kind;
    out.shared = shared;
    return out;
}

static int compare(struct bench *bench, struct report *report, struct result *result,
                   const struct subject *a, const struct subject *b) {
    result->unit = "ns";
    result->peer = b != NULL ? b->name : NULL;
    if (measure(bench, a, b, result->processes, &result->measured) != 0) {
        return -1;
    }
    report_add(report, result);
    return 0;
}

/* Memory for all subjects without slots. */
struct others {
    void *bare, *least, *semaphore, *mutex, *sysv;
};

static int make_others(struct bench *bench, struct others *out) {
    *out = (struct others){shared_counter(bench), shared_least(bench), shared_semaphore(bench),
                           shared_mutex(bench), shared_sysv(bench)};
    return out->bare != NULL && out->least != NULL && out->semaphore != NULL &&
                   out->mutex != NULL && out->sysv != NULL
               ? ready_host(bench)
               : -1;
}

int case_pairs(struct bench *bench, struct report *report, const struct bench_case *self) {
    struct others with;
    int result = make_others(bench, &with);
    const struct subject slot = slot_subject(&subject_handle, host_segment, "free.example");
    const struct subject least_itself = shared_subject(&subject_least, with.least);
    const struct {
        const char *name, *what;
        const struct subject *subject;
        const struct subject *peer;
        void *shared;
        double wanted;
    } row[] = {{"handle", self->what, &slot, &subject_bare, with.bare, 2.0},
               {"handle-least", self->what, &slot, &subject_least, with.least, 0},
               {"least", "the words of exact recovery and the clock, nothing else", &least_itself,
                &subject_bare, with.bare, 0},
               {"handle-semaphore", self->what, &slot, &subject_semaphore, with.semaphore, 0},
               {"handle-mutex", self->what, &slot, &subject_mutex, with.mutex, 0},
               {"handle-sysv", self->what, &slot, &subject_sysv, with.sysv, 0}};
    for (size_t i = 0; result == 0 && i < sizeof row / sizeof row[0]; i++) {
        struct subject peer = shared_subject(row[i].peer, row[i].shared);
        struct result line = {.name = row[i].name,
                              .what = row[i].what,
                              .processes = 1,
                              .wanted_ratio = row[i].wanted};
        result = compare(bench, report, &line, row[i].subject, &peer);
    }
    sysv_remove(with.sysv);
    return result;
}

int case_cluster(struct bench *bench, struct report *report, const struct bench_case *self) {
    void *bare = shared_counter(bench);
    const struct subject slot = slot_subject(&subject_handle, cluster_segment, "free.example");
    const struct subject peer = shared_subject(&subject_bare, bare);
    struct result line = {
        .name = self->name, .what = self->what, .processes = 1, .wanted_ratio = 3.0};
    return bare != NULL && segment_cluster(bench, cluster_segment, limits) == 0
               ? compare(bench, report, &line, &slot, &peer)
               : -1;
}

int case_contended(struct bench *bench, struct report *report, const struct bench_case *self) {
    struct others with;
    int result = make_others(bench, &with);
    const struct subject slot = slot_subject(&subject_handle, host_segment, "free.example");
    const struct {
        const char *name;
        const struct subject *peer;
        void *shared;
        double wanted;
    } row[] = {{"contended", &subject_semaphore, with.semaphore, 1.5},
               {"contended-least", &subject_least, with.least, 0},
               {"contended-bare", &subject_bare, with.bare, 0},
               {"contended-mutex", &subject_mutex, with.mutex, 0},
               {"contended-sysv", &subject_sysv, with.sysv, 0}};
    for (size_t i = 0; result == 0 && i < sizeof row / sizeof row[0]; i++) {
        struct subject peer = shared_subject(row[i].peer, row[i].shared);
        struct result line = {
            .name = row[i].name, .what = self->what, .processes = 2, .wanted_ratio = row[i].wanted};
        result = compare(bench, report, &line, &slot, &peer);
    }
    sysv_remove(with.sysv);
    return result;
}

int case_several(struct bench *bench, struct report *report, const struct bench_case *self) {
    struct subject one = slot_subject(&subject_handle, host_segment, "free.example");
    one.name = "one counter";
    const struct {
        const char *name, *host;
    } row[] = {{"several-1", "free.example"},
               {"several-2", "2.example"},
               {"several-4", "4.example"},
               {"several-8", "8.example"}};
    int result = ready_host(bench);
    for (size_t i = 0; result == 0 && i < sizeof row / sizeof row[0]; i++) {
        const struct subject slot = slot_subject(&subject_handle, host_segment, row[i].host);
        struct result line = {.name = row[i].name, .what = self->what, .processes = 1};
        result = compare(bench, report, &line, &slot, &one);
    }
    return result;
}

int case_name(struct bench *bench, struct report *report, const struct bench_case *self) {
    const struct subject slot = slot_subject(&subject_name, host_segment, "free.example");
    struct result line = {
        .name = self->name, .what = self->what, .processes = 1, .wanted_value = 150};
    return ready_host(bench) == 0 ? compare(bench, report, &line, &slot, NULL) : -1;
}

static int start_pace(struct bench *bench, const char *segment) {
    const struct slotshare_connection refused = {.host = "single.example"};
    slotshare *handle = segment_open(bench, segment);
    if (handle == NULL) {
        return -1;
    }

    slotshare_slot slot;
    (void)slotshare_report_closed(handle, &refused, "550 5.4.5 Daily SMTP relay limit exceeded");
    const int result = slotshare_acquire(handle, &refused, &slot);
    slotshare_close(handle);
    return result == SLOTSHARE_FULL ? 0 : bench_fail(bench, "a refusal has started no pace");
}

int case_beside_pace(struct bench *bench, struct report *report, const struct bench_case *self) {
    static const char paced_segment[] = "paced";
    const struct subject beside = slot_subject(&subject_name, paced_segment, "free.example");
    const struct subject alone = slot_subject(&subject_name, host_segment, "free.example");
    struct result line = {
        .name = self->name, .what = self->what, .processes = 1, .wanted_ratio = 1.5};
    if (ready_host(bench) != 0 || segment_host(bench, paced_segment, 1024, limits) != 0 ||
        start_pace(bench, paced_segment) != 0) {
        return -1;
    }
    return compare(bench, report, &line, &beside, &alone);
}

int case_delivery(struct bench *bench, struct report *report, const struct bench_case *self) {
    const struct subject delivery = slot_subject(&subject_delivery, host_segment, "free.example");
    const struct subject pair = slot_subject(&subject_name, host_segment, "free.example");
    struct result lines[] = {{.name = "delivery-1", .what = self->what, .processes = 1},
                             {.name = "delivery-32", .what = self->what, .processes = 32}};

    int result = ready_host(bench);
    for (size_t i = 0; result == 0 && i < sizeof lines / sizeof lines[0]; i++) {
        result = compare(bench, report, &lines[i], &delivery, &pair);
    }
    return result;
}

int case_refusal(struct bench *bench, struct report *report, const struct bench_case *self) {
    const struct subject slot = slot_subject(&subject_refusal, host_segment, "single.example");
    struct result line = {
        .name = self->name, .what = self->what, .processes = 1, .wanted_value = 5};
    return ready_host(bench) == 0 ? compare(bench, report, &line, &slot, NULL) : -1;
}

/* With more processes than CPUs, an operation must cost the same as with two processes. */
int case_processes(struct bench *bench, struct report *report, const struct bench_case *self) {
    static const unsigned numbers[] = {1, 2, 4, 8, 16, 32};
    static const char *const names[] = {"processes-1", "processes-2",  "processes-4",
                                        "processes-8", "processes-16", "processes-32"};
    void *semaphore = shared_semaphore(bench);
    int result = semaphore != NULL ? ready_host(bench) : -1;
    const struct subject slot = slot_subject(&subject_handle, host_segment, "free.example");
    const struct subject peer = shared_subject(&subject_semaphore, semaphore);
    struct result worst = {.name = "processes-collapse",
                           .what = "the worst of 4 to 32 processes",
                           .unit = "ns",
                           .peer = "two processes",
                           .wanted_ratio = 2.0};
    struct spread two = {0};
    for (size_t i = 0; result == 0 && i < sizeof numbers / sizeof numbers[0]; i++) {
        struct result line = {.name = names[i], .what = self->what, .processes = numbers[i]};
        result = compare(bench, report, &line, &slot, &peer);
        const struct spread *value = &line.measured.value[0];
        two = numbers[i] == 2 ? *value : two;
        if (numbers[i] > 2 && value->middle > worst.measured.value[0].middle) {
            worst.measured.value[0] = *value;
            worst.measured.rounds = line.measured.rounds;
            worst.processes = numbers[i];
        }
    }
    if (result == 0) {
        const struct spread *value = &worst.measured.value[0];
        worst.measured.value[1] = two;
        worst.measured.ratio = (struct spread){.middle = value->middle / two.middle,
                                               .low = value->low / two.high,
                                               .high = value->high / two.low};
        report_add(report, &worst);
    }
    return result;
}
