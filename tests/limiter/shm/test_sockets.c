/* SPDX-License-Identifier: MIT */
/* If a slot were reclaimed while its connection is still open, the next connection would exceed the
 * limit. So a killed process must lose its lock after all its connections. */
#include <arpa/inet.h>
#include <netinet/in.h>
#include <signal.h>
#include <sys/socket.h>
#include <unistd.h>

#include "shm/api/handle.h"
#include "shm/segment/liveness.h"
#include "shm/segment/lock.h"
#include "tests/kit/c/shm_support.h"

enum { CONNECTIONS = 900, ROUNDS = 10, STATE_ESTABLISHED = 1 };

static int listener;
static uint16_t listener_port;

static int listen_on_loopback(void) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t length = sizeof address;
    const int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    assert_true(fd >= 0);
    assert_int_equal(bind(fd, (struct sockaddr *)&address, sizeof address), 0);
    assert_int_equal(listen(fd, CONNECTIONS), 0);
    assert_int_equal(getsockname(fd, (struct sockaddr *)&address, &length), 0);
    listener_port = ntohs(address.sin_port);
    return fd;
}

static bool connect_once(void) {
    const struct sockaddr_in address = {.sin_family = AF_INET,
                                        .sin_port = htons(listener_port),
                                        .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    const int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    CHECK(fd >= 0);
    CHECK(connect(fd, (const struct sockaddr *)&address, sizeof address) == 0);
    return true;
}

/* order 0: open the connections first, then the handle; 1: the opposite */
static bool connect_and_hold(struct place *place, int order) {
    slotshare *handle = NULL;
    slotshare_slot slot;
    close(listener);
    if (order == 1) {
        CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    }
    for (int i = 0; i < CONNECTIONS; i++) {
        CHECK(connect_once());
    }
    if (order == 0) {
        CHECK(place_try(place, &handle, false, false) == SLOTSHARE_OK);
    }
    CHECK(take_domain(handle, "open", &slot) == SLOTSHARE_OK);
    board_add(place, 0, 1);
    for (;;) {
        (void)pause();
    }
}

/* Count connections to our port that the kernel lists as established on the client's side, up to
 * `enough`. */
static int established(int enough) {
    FILE *table = fopen("/proc/net/tcp", "re");
    char line[512];
    int count = 0;
    assert_non_null(table);
    while (count < enough && fgets(line, sizeof line, table) != NULL) {
        char *at = strchr(line, ':');                 /* after the line number */
        at = at != NULL ? strchr(at + 1, ':') : NULL; /* before the local port */
        at = at != NULL ? strchr(at + 1, ':') : NULL; /* before the remote port */
        char *next = NULL;
        if (at != NULL && strtoul(at + 1, &next, 16) == listener_port &&
            strtoul(next, NULL, 16) == STATE_ESTABLISHED) {
            count++;
        }
    }
    (void)fclose(table);
    return count;
}

PLACE_TEST(the_lock_goes_after_the_last_connection, NODE_SMALL) {
    slotshare *handle = place_open(place);
    listener = listen_on_loopback();
    const int lock = lock_file_open(place->lock, false);
    assert_true(lock >= 0);
    for (int round = 1; round <= ROUNDS; round++) {
        int accepted[CONNECTIONS];
        uint32_t leader;
        const pid_t pid = child_start(place, connect_and_hold, round % 2);
        for (int i = 0; i < CONNECTIONS; i++) {
            accepted[i] = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
            assert_true(accepted[i] >= 0);
        }
        board_await(place, 0, round);
        assert_int_equal(owners_of(handle, pid, &leader), 1);
        assert_int_equal(
            lock_range_is_held(lock, liveness_lock_offset(&handle->segment, leader), 1), 1);
        assert_int_equal(established(CONNECTIONS), CONNECTIONS);
        assert_int_equal(kill(pid, SIGKILL), 0);
        while (lock_range_is_held(lock, liveness_lock_offset(&handle->segment, leader), 1) == 1) {
            /* without a pause, because the first moment at which a slot is free matters */
        }
        assert_int_equal(established(1), 0);
        assert_int_equal(child_end(place, pid), -SIGKILL);
        for (int i = 0; i < CONNECTIONS; i++) {
            close(accepted[i]);
        }
    }
    close(lock);
    close(listener);
}
