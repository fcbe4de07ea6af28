/* SPDX-License-Identifier: MIT */
/* If the kernel cannot be asked for connections, their number is unknown, and the reason is given.
 */
#include <errno.h>
#include <linux/netlink.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>
#include <sys/socket.h>

#include <cmocka.h> /* needs the headers above */

#include "shm/monitor/bypass/smtp_sockets.h"
#include "tests/kit/c/kernel.h"

static int socket_error; /* of socket(AF_NETLINK, ..., NETLINK_SOCK_DIAG); 0: none */
static int reply_error;  /* in the kernel's reply; 0: none */

/* NOLINTBEGIN(bugprone-reserved-identifier): names of the linker's --wrap */
int __real_socket(int domain, int type, int protocol);
int __wrap_socket(int domain, int type, int protocol);
ssize_t __real_recv(int fd, void *out, size_t size, int flags);
ssize_t __wrap_recv(int fd, void *out, size_t size, int flags);

int __wrap_socket(int domain, int type, int protocol) {
    if (domain == AF_NETLINK && protocol == NETLINK_SOCK_DIAG && socket_error != 0) {
        errno = socket_error;
        return -1;
    }
    return __real_socket(domain, type, protocol);
}

ssize_t __wrap_recv(int fd, void *out, size_t size, int flags) {
    if (reply_error == 0) {
        return __real_recv(fd, out, size, flags);
    }
    struct {
        struct nlmsghdr head;
        struct nlmsgerr error;
    } reply = {.head = {.nlmsg_len = sizeof reply, .nlmsg_type = NLMSG_ERROR},
               .error = {.error = -reply_error}};
    assert_true(size >= sizeof reply);
    memcpy(out, &reply, sizeof reply);
    return sizeof reply;
}
/* NOLINTEND(bugprone-reserved-identifier) */

static const struct ignored none;
static const struct ports no_ports;

static void is_unknown(const char *what_to_do) {
    struct connections connections = {.ignored = &none, .further = &no_ports};
    char error[512] = "";
    assert_false(connections_list_from_kernel(&connections, error, sizeof error));
    assert_non_null(strstr(error, what_to_do));
    connections_free(&connections);
}

static void says_why_it_is_unknown(void **state) {
    struct connections connections = {.ignored = &none, .further = &no_ports};
    char error[512] = "";
    (void)state;
    need_sock_diag();
    reply_error = ENOENT; /* as without the kernel's module tcp_diag */
    is_unknown("modprobe tcp_diag");
    reply_error = 0;
    socket_error = EAFNOSUPPORT; /* as in a systemd unit that does not allow it */
    is_unknown("allow AF_NETLINK");
    socket_error = EMFILE;
    is_unknown(strerror(EMFILE));
    socket_error = 0;
    assert_true(connections_list_from_kernel(&connections, error, sizeof error));
    connections_free(&connections);
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(says_why_it_is_unknown)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
