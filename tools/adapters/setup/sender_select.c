/* SPDX-License-Identifier: MIT */
#include "tools/slotshare/sender_select.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sysexits.h>
#include <unistd.h>

#include "conf/base/name.h"
#include "conf/base/sender.h"
#include "conf/check/senders.h"
#include "tools/adapters/postfix/lib/sender.h"
#include "tools/slotshare/commands.h"

/* A file that has moved has no sender, nor has one that Postfix has not yet marked as complete. */
static bool read_sender(const char *path, const struct own_hops *own,
                        struct postfix_sender *sender) {
    struct stat file;
    const int fd = open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0) {
        return errno == ENOENT;
    }

    if (fstat(fd, &file) == 0 && (file.st_mode & S_IXUSR) != 0) {
        *sender = postfix_find_sender(fd, path, own);
    }
    (void)close(fd);
    return true;
}

static bool matches(const char *wanted, char *sender) {
    while (strcmp(wanted, sender) != 0) {
        if (!name_widen_to_parent_wildcard(sender)) {
            return false;
        }
    }
    return true;
}

int select_by_sender(int argc, char **argv) {
    char wanted[SLOTSHARE_SENDER_MAX + 1], room[SLOTSHARE_SENDER_MAX + 1];
    const char *name = sender_resolve_user(argv[0], room);
    if (name == NULL || name_normalize_listed_sender(name, wanted) <= 0) {
        print_line(stderr, "--sender %s: %s", argv[0],
                   name == NULL ? "this host has no such user. For a deleted one, write uid:NUMBER"
                                : "write a name or *@DOMAIN");
        return EX_USAGE;
    }

    struct own_hops own = {0};
    if (argc > 1) {
        own = (struct own_hops){(uid_t)strtoul(argv[1], NULL, 10), argv[2], header_rule_read()};
    }

    int status = EX_OK;
    char *item = NULL;
    size_t size = 0;
    for (size_t i = 0; status == EX_OK && getdelim(&item, &size, '\0', stdin) > 0; i++) {
        struct postfix_sender sender = {.name = ""};
        if (argc == 1) {
            sender_normalize(item, sender.name);
        } else if (!read_sender(item, &own, &sender)) {
            print_line(stderr, "%s: %s", item, strerror(errno));
            status = EX_UNAVAILABLE;
        }
        if (matches(wanted, sender.name)) {
            printf("%zu\t%s\t%s\n", i, sender.host, sender.address);
        }
    }
    free(item);
    return command_flush_stdout("slotshare", status);
}
