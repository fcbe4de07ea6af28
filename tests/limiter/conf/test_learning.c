/* SPDX-License-Identifier: MIT */
/* The default policy finds the hidden limit of a model receiver, for one host and for three. */
#include "conf/backoff/policy.h"
#include "tests/limiter/conf/support.h"

enum {
    TICK_MS = 250,
    SECOND = 1000 / TICK_MS,
    MINUTE = 60 * SECOND,
    HOUR = 60 * MINUTE,
    HOSTS = 3,
    KEEP = BACK_OFF_KEEP_MS / TICK_MS, /* as throttle_local_accepted_count() */
    LAG = 2,                           /* until the hosts have their parts of a limit */
};

struct connection {
    uint32_t ends; /* the tick of its end, or of its refusal; 0: the slot is free */
    uint32_t host;
    bool refused;
};

struct model {
    uint32_t hosts, accepts;
    uint32_t late; /* ticks that a refusal takes; those of one burst arrive together */
    bool idle;

    struct conf_override throttle;
    struct connection connection[CONF_AUTO];
    uint32_t tick, dice, accepted, open, here[HOSTS];
    uint32_t kept[HOSTS], kept_until[HOSTS];
    int32_t limits[LAG];
    uint32_t sent_sum, known_sum;
};

struct result {
    double used; /* of what the receiver accepts */
    uint32_t refusals;
};

static struct model new_model(uint32_t hosts, uint32_t accepts, uint32_t late) {
    return (struct model){.hosts = hosts,
                          .accepts = accepts,
                          .late = late,
                          .throttle = {.limit = CONF_AUTO, .lowered.goal = CONF_AUTO},
                          .limits = {CONF_AUTO, CONF_AUTO}};
}

static uint32_t roll(struct model *model, uint32_t sides) {
    model->dice = model->dice * 1103515245 + 12345;
    return (model->dice >> 16) % sides;
}

static uint64_t now_ms(const struct model *model) {
    return (uint64_t)model->tick * TICK_MS;
}

static uint32_t known_open(const struct model *model) {
    return model->hosts > 1 ? model->known_sum : model->open;
}

static void report(struct model *model, uint32_t host) {
    const uint32_t sum = known_open(model), here = model->here[host];
    const struct back_off_refusal refusal = {.by = back_off_default(),
                                             .open = sum > here ? sum : here,
                                             .accepted = here - 1,
                                             .shared = model->hosts > 1,
                                             .now = now_ms(model)};
    (void)back_off_lower_limit(&model->throttle, &refusal);
    if (refusal.shared) {
        model->kept[host] = refusal.accepted;
        model->kept_until[host] = model->tick + KEEP;
    }
}

/* End the connections that are due, of those that are refused or of the others. @return how many */
static uint32_t end_connections(struct model *model, bool refused) {
    uint32_t count = 0;
    for (struct connection *one = model->connection; one < model->connection + CONF_AUTO; one++) {
        if (one->ends != model->tick || one->refused != refused) {
            continue;
        }
        if (refused) {
            report(model, one->host);
        }
        count++;
        model->here[one->host]--;
        model->open--;
        one->ends = 0;
    }
    return count;
}

static void open_connections(struct model *model, uint32_t limit) {
    for (uint32_t i = 0; i < CONF_AUTO && model->open < limit; i++) {
        const uint32_t first = roll(model, model->hosts);
        for (uint32_t k = 0; k < model->hosts && model->connection[i].ends == 0; k++) {
            const uint32_t host = (first + k) % model->hosts;
            if (model->tick < model->kept_until[host] && model->here[host] >= model->kept[host]) {
                continue;
            }
            const bool refused = model->accepted >= model->accepts;
            const uint32_t lasts = refused ? model->late : 1 + roll(model, 8 * SECOND);
            model->connection[i] = (struct connection){model->tick + lasts, host, refused};
            model->accepted += !refused;
            model->here[host]++;
            model->open++;
        }
    }
}

static struct result run(struct model *model, uint32_t ticks) {
    struct result result = {0};
    for (uint32_t i = 0; i < ticks; i++) {
        model->tick++;
        result.refusals += end_connections(model, true);
        model->accepted -= end_connections(model, false);
        const int32_t earlier = model->limits[model->tick % LAG];
        model->limits[model->tick % LAG] = model->throttle.limit;
        if (!model->idle) {
            open_connections(model, (uint32_t)(model->hosts > 1 ? earlier : model->throttle.limit));
        }
        if (model->tick % SECOND == 0) {
            model->known_sum = model->sent_sum;
            model->sent_sum = model->open;
        }
        (void)back_off_note_open_connections(&model->throttle, known_open(model), now_ms(model));
        if (model->throttle.over) {
            model->throttle = new_model(0, 0, 0).throttle;
        }
        result.used += (double)model->accepted / model->accepts / ticks;
    }
    return result;
}

static void expect(struct model *model, uint32_t ticks, double used, uint32_t refusals) {
    const struct result result = run(model, ticks);
    if (result.used < used || result.refusals > refusals) {
        fail_msg("%u hosts, %u accepted, %u ticks late, at %u s: %.2f used, %u refusals, limit %d",
                 model->hosts, model->accepts, model->late, model->tick / SECOND, result.used,
                 result.refusals, (int)model->throttle.limit);
    }
}

/* The first burst is refused once, or a few times if refusals take longer than a measurement. After
 * that, there is about one refusal in half an hour. */
TEST(finds_a_hidden_limit) {
    static const uint32_t accepts[] = {1, 2, 3, 7, 20, 47, 99};
    static const uint32_t late[] = {1, SECOND, 8 * SECOND};
    for (uint32_t hosts = 1; hosts <= HOSTS; hosts += HOSTS - 1) {
        for (size_t a = 0; a < sizeof accepts / sizeof *accepts; a++) {
            for (size_t l = 0; l < sizeof late / sizeof *late; l++) {
                struct model model = new_model(hosts, accepts[a], late[l]);
                const uint32_t burst = CONF_AUTO - accepts[a];
                if (late[l] <= SECOND) {
                    expect(&model, 8 * SECOND, 0.9, burst + hosts - 1);
                    assert_int_equal(model.throttle.limit, accepts[a]);
                }
                expect(&model, HOUR, 0.98, (late[l] <= SECOND ? 0 : 3 * burst) + 30);
                expect(&model, 2 * HOUR, 0.98, 12);
            }
        }
    }
}

TEST(follows_a_limit_that_rises_and_falls) {
    static const uint32_t accepts[] = {40, 60, 25, 90, 30, 2, 50, 51, 100, 70, 1, 80, 79};
    for (uint32_t hosts = 1; hosts <= HOSTS; hosts += HOSTS - 1) {
        struct model model = new_model(hosts, 0, 2);
        for (size_t i = 0; i < sizeof accepts / sizeof *accepts; i++) {
            model.accepts = accepts[i];
            expect(&model, 35 * MINUTE, 0, 150);
            expect(&model, 2 * HOUR, 0.98, 12);
        }
    }
}

/* Without mail, no step is taken. So the morning's burst meets no refusal but that of one probe. */
TEST(a_quiet_night_changes_nothing) {
    struct model model = new_model(HOSTS, 7, 1);
    (void)run(&model, HOUR);
    model.idle = true;
    (void)run(&model, 12 * HOUR);
    assert_int_equal(model.throttle.limit, 7);
    model.idle = false;
    expect(&model, MINUTE, 0.95, HOSTS);
}

/* A receiver that is in trouble for a moment costs minutes, however long the last hold was. */
TEST(recovers_from_an_accident) {
    struct model model = new_model(HOSTS, 20, 1);
    (void)run(&model, 2 * HOUR);
    model.accepts = 1;
    (void)run(&model, 15 * SECOND);
    assert_true(model.throttle.limit <= 3);
    model.accepts = 20;
    (void)run(&model, 3 * MINUTE);
    expect(&model, MINUTE, 0.98, 3);
}

TEST(ends_at_the_configured_limit) {
    struct model model = new_model(1, 5, 1);
    (void)run(&model, 5 * SECOND);
    assert_true(conf_override_is_back_off(&model.throttle));
    assert_false(back_off_recover_step(&model.throttle)); /* after three days without use */
    model.accepts = CONF_AUTO;
    (void)run(&model, 3 * MINUTE);
    assert_false(conf_override_is_back_off(&model.throttle));
}

/* The sum is one sample. It cannot undercut what the receiver has accepted of one host. */
TEST(a_lull_during_a_measurement_lowers_nothing) {
    struct conf_override throttle = new_model(0, 0, 0).throttle;
    struct back_off_refusal refusal = {
        .by = back_off_default(), .open = 12, .accepted = 9, .shared = true};
    assert_true(back_off_lower_limit(&throttle, &refusal));
    assert_false(back_off_note_open_connections(&throttle, 12, 100));
    assert_int_equal(back_off_state_of(&throttle), BACK_OFF_MEASURING);
    refusal.accepted = 8;
    refusal.now = 200;
    assert_true(back_off_lower_limit(&throttle, &refusal));
    assert_true(back_off_note_open_connections(&throttle, 2, BACK_OFF_SUM_MS));
    assert_int_equal(back_off_state_of(&throttle), BACK_OFF_HOLDING);
    assert_int_equal(throttle.limit, 8);
}

/* "Too many" does not cut short the hour of a penalty. */
TEST(a_penalty_is_served_first) {
    struct conf_override throttle = new_model(0, 0, 0).throttle;
    struct back_off_refusal refusal = {.by = {50, 3600}, .open = 20};
    assert_true(back_off_lower_limit(&throttle, &refusal));
    assert_int_equal(throttle.limit, 10);
    assert_false(back_off_note_open_connections(&throttle, 10, 600000));
    refusal = (struct back_off_refusal){.by = back_off_default(), .open = 10, .accepted = 4};
    assert_true(back_off_lower_limit(&throttle, &refusal));
    assert_int_equal(throttle.limit, 5);
    assert_int_equal(throttle.ms, 3600000);
    assert_true(back_off_recover_step(&throttle));
    assert_true(back_off_lower_limit(&throttle, &refusal));
    assert_int_equal(throttle.limit, 4);
    assert_true(back_off_is_adaptive(throttle.lowered.by));
}
