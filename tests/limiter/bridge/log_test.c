/* SPDX-License-Identifier: MIT */
#include <fcntl.h>
#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <syslog.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>

#include "bridge/log/log.h"
#include "bridge/log/ring.h"

static char text[8192];

/* Return what the log has written since the last call. */
static const char *written(int fd) {
    ssize_t got = read(fd, text, sizeof text - 1);
    text[got > 0 ? got : 0] = '\0';
    return text;
}

static int pipes[2];

static int set_up(void **state) {
    (void)state;
    return pipe2(pipes, O_CLOEXEC | O_NONBLOCK);
}

static int tear_down(void **state) {
    (void)state;
    close(pipes[0]);
    close(pipes[1]);
    return 0;
}

static void one_line(void **state) {
    (void)state;
    struct log log = {.fd = pipes[1], .level = LOG_LEVEL_INFO};
    log_event(&log, LOG_LEVEL_WARNING, "thing", "name", "m1", "none", NULL, "down",
              log_format_int(-3).text, "up", log_format_uint(18446744073709551615U).text, NULL);
    const char *got = written(pipes[0]);
    /* 2026-01-31T23:59:59.123Z */
    assert_int_equal(strcspn(got, " "), 24);
    assert_int_equal(got[10], 'T');
    assert_int_equal(got[23], 'Z');
    assert_string_equal(got + 24,
                        " level=warning event=thing name=m1 down=-3 up=18446744073709551615\n");
}

/* Text from outside cannot end a line or look like another pair. */
static void hostile_values(void **state) {
    (void)state;
    struct log log = {.fd = pipes[1], .level = LOG_LEVEL_INFO};
    log_event(&log, LOG_LEVEL_INFO, "e", "a", "x\ny", "b", "p=q", "c", "say \"\\\"", "d", "", "e",
              "\x1b[31m\x7f", "f", "ü", NULL);
    assert_string_equal(written(pipes[0]) + 24,
                        " level=info event=e a=\"x\\ny\" b=\"p=q\" c=\"say \\\"\\\\\\\"\" d=\"\" "
                        "e=\"\\x1b[31m\\x7f\" f=\"ü\"\n");
}

static void levels(void **state) {
    (void)state;
    struct log log = {.fd = pipes[1], .level = LOG_LEVEL_WARNING};
    enum log_level level;
    log_event(&log, LOG_LEVEL_INFO, "dropped", NULL);
    assert_string_equal(written(pipes[0]), "");
    log_event(&log, LOG_LEVEL_ERROR, "kept", NULL);
    assert_non_null(strstr(written(pipes[0]), "level=error event=kept\n"));
    log_event(NULL, LOG_LEVEL_ERROR, "nowhere", NULL);
    assert_true(log_level_parse("debug", &level));
    assert_int_equal(level, LOG_LEVEL_DEBUG);
    assert_true(log_level_parse("notice", &level));
    assert_int_equal(level, LOG_LEVEL_NOTICE);
    assert_false(log_level_parse("loud", &level));
}

/* The configuration sets the level, unless the command line did. */
static void followed(void **state) {
    (void)state;
    struct log log = {.fd = pipes[1], .level = LOG_LEVEL_INFO};
    log_configure(&log, LOG_LEVEL_ERROR, true);
    assert_int_equal(log.level, LOG_LEVEL_ERROR);
    assert_true(log.to_syslog);
    log.fixed_level = log.fixed_sink = true;
    log_configure(&log, LOG_LEVEL_DEBUG, false);
    assert_int_equal(log.level, LOG_LEVEL_ERROR);
    assert_true(log.to_syslog);
}

static int said_priority;
static char said[300];
static pthread_mutex_t syslog_lock = PTHREAD_MUTEX_INITIALIZER;

__attribute__((format(printf, 2, 0))) static void record_line(int priority, const char *format,
                                                              va_list args) {
    (void)pthread_mutex_lock(&syslog_lock);
    (void)vsnprintf(said, sizeof said, format, args);
    said_priority = priority;
    (void)pthread_mutex_unlock(&syslog_lock);
}

/* The linker calls these names, by --wrap. With _FORTIFY_SOURCE, syslog() is the second one.
 * NOLINTBEGIN(bugprone-reserved-identifier) */
void __wrap_syslog(int priority, const char *format, ...);
void __wrap___syslog_chk(int priority, int flag, const char *format, ...);

void __wrap___syslog_chk(int priority, int flag, const char *format, ...) {
    va_list args;
    (void)flag;
    va_start(args, format);
    record_line(priority, format, args);
    va_end(args);
}

void __wrap_syslog(int priority, const char *format, ...) {
    va_list args;
    va_start(args, format);
    record_line(priority, format, args);
    va_end(args);
}
/* NOLINTEND(bugprone-reserved-identifier) */

/* syslog adds the time itself. */
static void to_syslog(void **state) {
    (void)state;
    struct log log = {.fd = pipes[1], .level = LOG_LEVEL_INFO, .to_syslog = true};
    log_event(&log, LOG_LEVEL_NOTICE, "thing", "of", "100% %s", NULL);
    assert_string_equal(said, "level=notice event=thing of=\"100% %s\"");
    assert_int_equal(said_priority, LOG_DAEMON | LOG_NOTICE);
    log_event(&log, LOG_LEVEL_ERROR, "bad", NULL);
    assert_int_equal(said_priority, LOG_DAEMON | LOG_ERR);
    assert_string_equal(written(pipes[0]), "");
}

/* Lines of one kind are limited, and the log says how many were left out. Other kinds are not
 * affected. */
static void limited(void **state) {
    (void)state;
    struct log_limits limits = {0};
    struct log log = {.fd = pipes[1], .level = LOG_LEVEL_DEBUG, .limits = &limits};
    for (int i = 0; i < LOG_LIMIT_LINES; i++) {
        log_event(&log, LOG_LEVEL_WARNING, "often", NULL);
        limits.kind[0].rate.next = UINT64_MAX; /* so that a slow machine has the same result */
        assert_non_null(strstr(written(pipes[0]), "event=often\n"));
    }
    log_event(&log, LOG_LEVEL_WARNING, "often", NULL);
    log_event(&log, LOG_LEVEL_WARNING, "often", NULL);
    assert_string_equal(written(pipes[0]), "");
    log_event(&log, LOG_LEVEL_WARNING, "seldom", NULL);
    assert_non_null(strstr(written(pipes[0]), "event=seldom\n"));
    limits.kind[0].rate.next = 0; /* as if time had passed */
    log_event(&log, LOG_LEVEL_WARNING, "often", "a", "b", NULL);
    assert_non_null(strstr(written(pipes[0]), "event=often left_out=2 a=b\n"));
    for (int i = 0; i < 2 * LOG_LIMIT_LINES; i++) {
        log_event(&log, LOG_LEVEL_DEBUG, "detail", NULL);
        assert_non_null(strstr(written(pipes[0]), "event=detail\n"));
    }
}

static void long_line(void **state) {
    (void)state;
    struct log log = {.fd = pipes[1], .level = LOG_LEVEL_INFO};
    char value[4000];
    memset(value, 'x', sizeof value - 1);
    value[sizeof value - 1] = '\0';
    log_event(&log, LOG_LEVEL_INFO, "long", "a", value, "b", value, NULL);
    const char *got = written(pipes[0]);
    assert_int_equal(strlen(got), 2048);
    assert_int_equal(got[2047], '\n');
    assert_ptr_equal(strchr(got, '\n'), got + 2047);
}

static void rate(void **state) {
    (void)state;
    struct log_rate limit = {0};
    assert_true(log_rate_try_take_line(&limit, 1000, 500));
    assert_int_equal(limit.omitted_before, 0);
    assert_false(log_rate_try_take_line(&limit, 1001, 500));
    assert_false(log_rate_try_take_line(&limit, 1499, 500));
    assert_true(log_rate_try_take_line(&limit, 1500, 500));
    assert_int_equal(limit.omitted_before, 2);
    assert_true(log_rate_try_take_line(&limit, 2000, 500));
    assert_int_equal(limit.omitted_before, 0);
}

static const json_t *field(const json_t *events, size_t i, const char *key) {
    return json_object_get(json_array_get(events, i), key);
}

/* Recent events include everything from level info on, and grants, whatever the log's level is. */
static void kept(void **state) {
    (void)state;
    struct log log = {.fd = pipes[1], .level = LOG_LEVEL_ERROR, .events = event_ring_create()};
    assert_non_null(log.events);
    log_event(&log, LOG_LEVEL_INFO, "session", "number", "3", "of", "a b", NULL);
    log_event(&log, LOG_LEVEL_DEBUG, "detail", NULL);
    log_event(&log, LOG_LEVEL_DEBUG, "share_set", "counter", "host:\xff", NULL);
    log_event(&log, LOG_LEVEL_WARNING, "alone", NULL);
    assert_string_equal(written(pipes[0]), "");
    json_t *events = event_ring_json(log.events, 0);
    assert_int_equal(json_array_size(events), 3);
    assert_string_equal(json_string_value(field(events, 0, "event")), "session");
    assert_string_equal(json_string_value(field(events, 0, "level")), "info");
    assert_string_equal(json_string_value(field(events, 0, "text")), "number=3 of=\"a b\"");
    assert_true(json_integer_value(field(events, 0, "time_ms")) > 0);
    assert_string_equal(json_string_value(field(events, 1, "text")), "counter=\"host:\\xFF\"");
    assert_string_equal(json_string_value(field(events, 2, "event")), "alone");
    assert_string_equal(json_string_value(field(events, 2, "text")), "");
    assert_int_equal(json_integer_value(field(events, 2, "number")), 3);
    json_decref(events);
    events = event_ring_json(log.events, 2);
    assert_int_equal(json_array_size(events), 1);
    json_decref(events);
    /* Grants replace only other grants. A long line is shortened. */
    char value[4000];
    memset(value, 'x', sizeof value - 1);
    value[sizeof value - 1] = '\0';
    for (int i = 0; i < 3 * EVENTS_KEPT; i++) {
        log_event(&log, LOG_LEVEL_DEBUG, "share_set", "counter", value, NULL);
    }
    events = event_ring_json(log.events, 0);
    assert_int_equal(json_array_size(events), 2 + EVENTS_KEPT);
    assert_string_equal(json_string_value(field(events, 0, "event")), "session");
    assert_int_equal(json_integer_value(field(events, 1 + EVENTS_KEPT, "number")),
                     3 + 3 * EVENTS_KEPT);
    assert_int_equal(json_string_length(field(events, 5, "text")), EVENTS_TEXT_MAX - 1);
    json_decref(events);
    free(log.events);
}

/* Log until the queue is full, and two lines are lost. */
static void overflow(struct log *log) {
    while (log->limits->lost < 2) { /* a line that finds room later reports those before it */
        log_event(log, LOG_LEVEL_DEBUG, "waits", NULL);
    }
}

/* No process reads the log: the caller continues, and later logs how many lines were lost. */
static void unread(void **state) {
    (void)state;
    static struct writer writer;
    struct log_limits limits = {0};
    struct log log = {
        .fd = pipes[1], .level = LOG_LEVEL_DEBUG, .limits = &limits, .writer = &writer};
    assert_true(log_writer_start(&writer));
    while (write(pipes[1], "", 1) == 1) {
        ;
    }
    assert_int_equal(fcntl(pipes[1], F_SETFL, 0), 0); /* blocking, like standard error */
    overflow(&log);
    while (read(pipes[0], text, sizeof text) > 0 || writer.pending > 0) {
        log_writer_flush(&writer, 1);
    }
    while (*written(pipes[0]) != '\0') {
        ;
    }
    log_event(&log, LOG_LEVEL_INFO, "third", NULL);
    log_writer_flush(&writer, -1);
    assert_string_equal(written(pipes[0]) + 24, " level=info event=third lost=2\n");
    log_event(&log, LOG_LEVEL_INFO, "fourth", NULL);
    log_writer_flush(&writer, -1);
    assert_string_equal(written(pipes[0]) + 24, " level=info event=fourth\n");
}

static void syslog_hangs(void **state) {
    (void)state;
    static struct writer writer;
    struct log_limits limits = {0};
    struct log log = {
        .to_syslog = true, .level = LOG_LEVEL_DEBUG, .limits = &limits, .writer = &writer};
    assert_true(log_writer_start(&writer));
    assert_int_equal(pthread_mutex_lock(&syslog_lock), 0);
    overflow(&log);
    assert_int_equal(pthread_mutex_unlock(&syslog_lock), 0);
    log_writer_flush(&writer, -1);
    log_event(&log, LOG_LEVEL_INFO, "again", NULL);
    log_writer_flush(&writer, -1);
    assert_int_equal(pthread_mutex_lock(&syslog_lock), 0);
    assert_string_equal(said, "level=info event=again lost=2");
    assert_int_equal(pthread_mutex_unlock(&syslog_lock), 0);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(one_line, set_up, tear_down),
        cmocka_unit_test_setup_teardown(hostile_values, set_up, tear_down),
        cmocka_unit_test_setup_teardown(levels, set_up, tear_down),
        cmocka_unit_test(followed),
        cmocka_unit_test_setup_teardown(to_syslog, set_up, tear_down),
        cmocka_unit_test_setup_teardown(limited, set_up, tear_down),
        cmocka_unit_test_setup_teardown(long_line, set_up, tear_down),
        cmocka_unit_test_setup_teardown(unread, set_up, tear_down),
        cmocka_unit_test_setup_teardown(kept, set_up, tear_down),
        cmocka_unit_test(syslog_hangs),
        cmocka_unit_test(rate),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
