/* SPDX-License-Identifier: MIT */
/*
 * Read the three PEM files of this node into memory (tls.h): its certificate, its key, and the CA
 * file. tls.c parses and checks them. A key that other users can read is refused.
 *
 * The CA file may also contain revocation lists. Only those that never expire are used; see
 * crl_never_expires().
 */
#include "bridge/net/tls.h"

#include <errno.h>
#include <fcntl.h>
#include <mbedtls/x509_crl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "shm/util/text.h"

enum {
    FILE_MAX = 1024 * 1024, /* bytes of a certificate, key or CA file */
    LAST_YEAR = 9999,       /* see crl_never_expires() */
};

/* Only its owner may read a key. A key that belongs to root may be readable by a group, because
 * several services may share it. PostgreSQL has the same rule. */
static bool key_permissions_are_safe(const struct stat *info) {
    if ((info->st_mode & S_IRWXO) != 0) {
        return false;
    }
    if ((info->st_mode & S_IRWXG) == 0) {
        return true;
    }
    return info->st_uid == 0 && (info->st_mode & (S_IWGRP | S_IXGRP)) == 0;
}

/* Keep this process's memory out of core dumps, which travel with reports of bugs. Mbed TLS and nng
 * copy the key to the heap and to stacks, so no smaller part will do. A dump keeps the registers of
 * each thread, and the ELF headers by which a debugger finds the symbols (core(5)). */
static void keep_memory_out_of_core_dumps(void) {
    static const char only_elf_headers[] = "0x10";

    FILE *filter = fopen("/proc/self/coredump_filter", "we");
    if (filter != NULL) {
        (void)fputs(only_elf_headers, filter);
        (void)fclose(filter);
    }
}

/* Check an open file, and read all of it. @return as read_file() */
static char *read_checked_file(int fd, const struct stat *info, bool is_key) {
    if (!S_ISREG(info->st_mode)) {
        errno = EINVAL;
        return NULL;
    }
    if (info->st_size > FILE_MAX) {
        errno = EFBIG;
        return NULL;
    }
    if (is_key && !key_permissions_are_safe(info)) {
        errno = EPERM;
        return NULL;
    }

    if (is_key) {
        keep_memory_out_of_core_dumps();
    }

    char *text = calloc(1, (size_t)info->st_size + 1);
    if (text == NULL) {
        return NULL;
    }
    if (read(fd, text, (size_t)info->st_size) < 0) {
        free(text);
        return NULL;
    }
    return text;
}

/* Read a regular file. @return NULL: errno says why; EPERM: others can read the key */
static char *read_file(const char *path, bool is_key) {
    struct stat info = {0};

    /* Without O_NONBLOCK, opening a pipe would block. */
    const int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    if (fd < 0) {
        return NULL;
    }

    (void)fstat(fd, &info);
    char *text = read_checked_file(fd, &info, is_key);
    close(fd);
    return text;
}

/* Return whether a revocation list is valid until the year 9999, which means for ever (RFC 5280).
 * Mbed TLS refuses every certificate under a list that has expired, which would split the cluster.
 */
static bool crl_never_expires(const char *list) {
    mbedtls_x509_crl parsed;

    mbedtls_x509_crl_init(&parsed);
    const bool permanent =
        mbedtls_x509_crl_parse(&parsed, (const unsigned char *)list, strlen(list) + 1) == 0 &&
        parsed.next_update.year == LAST_YEAR;
    mbedtls_x509_crl_free(&parsed);
    return permanent;
}

/* Find the revocation lists in the CA file, and set files->revoked and files->has_ignored_list.
 * @return false: out of memory */
static bool load_revocation_lists(struct tls_file_set *files) {
    static const char begin_marker[] = "-----BEGIN X509 CRL-----";
    static const char end_marker[] = "-----END X509 CRL-----";
    const char *rest = files->text[TLS_CA];
    char *lists = calloc(2, strlen(rest) + 1); /* twice the file leaves room for added newlines */
    size_t used = 0;

    if (lists == NULL) {
        return false;
    }

    /* Append each list to those that are kept, and cut it off again unless it lasts for ever. */
    while (true) {
        const char *begin = strstr(rest, begin_marker);
        if (begin == NULL || strstr(begin, end_marker) == NULL) {
            break;
        }

        rest = strstr(begin, end_marker) + strlen(end_marker);
        const size_t size = (size_t)(rest - begin);
        memcpy(lists + used, begin, size);
        memcpy(lists + used + size, "\n", sizeof "\n");

        if (crl_never_expires(lists + used)) {
            used += size + 1;
        } else {
            files->has_ignored_list = true;
        }
        lists[used] = '\0';
    }

    if (used == 0) {
        free(lists);
        lists = NULL;
    }
    files->revoked = lists;
    return true;
}

/* Explain by errno why the file that an option names could not be read. */
static void explain_unreadable_file(const char *option, const char *path, char *error,
                                    size_t error_size) {
    if (*path == '\0') {
        (void)snprintf(error, error_size,
                       "tls+tcp:// needs %s = FILE in [cluster] (certificate, key and ca)", option);
    } else if (errno == EPERM) {
        (void)snprintf(error, error_size,
                       "%s = %s: other users can read this file; chmod 0600 it (0640 when it "
                       "belongs to root), and create a new one if somebody may have read it",
                       option, path);
    } else {
        (void)snprintf(error, error_size, "cannot read %s = %s: %s", option, path, strerror(errno));
    }
}

int tls_files_load(struct tls_file_set *out, const char *const path[TLS_FILES], char *error,
                   size_t error_size) {
    static const char *const option[TLS_FILES] = {
        [TLS_CERTIFICATE] = "certificate", [TLS_KEY] = "key", [TLS_CA] = "ca"};

    *out = (struct tls_file_set){0};
    for (size_t i = 0; i < TLS_FILES; i++) {
        out->text[i] = read_file(path[i], /* is_key = */ i == TLS_KEY);
        out->path[i] = out->text[i] != NULL ? strdup(path[i]) : NULL;
        if (out->path[i] == NULL) {
            explain_unreadable_file(option[i], path[i], error, error_size);
            tls_files_free(out);
            return -1;
        }
    }

    if (!load_revocation_lists(out)) {
        tls_files_free(out);
        return text_format_error(error, error_size, "cannot read ca = %s: out of memory",
                                 path[TLS_CA]);
    }
    return 0;
}

void tls_files_free(struct tls_file_set *files) {
    for (size_t i = 0; i < TLS_FILES; i++) {
        if (files->text[i] != NULL) {
            explicit_bzero(files->text[i], strlen(files->text[i]));
        }
        free(files->text[i]);
        free(files->path[i]);
    }

    free(files->revoked);
    *files = (struct tls_file_set){0};
}

bool tls_files_are_equal(const struct tls_file_set *a, const struct tls_file_set *b) {
    bool equal = true;

    for (size_t i = 0; i < TLS_FILES; i++) {
        if (equal && strcmp(a->text[i], b->text[i]) != 0) {
            equal = false;
        }
    }
    return equal;
}
