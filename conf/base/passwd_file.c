/* SPDX-License-Identifier: MIT */
/* Keep the users of /etc/passwd in two sorted arrays: see passwd_file.h. If the file cannot be
 * read, the arrays stay as they are, so that no user changes its name for a moment. */
#include "conf/base/passwd_file.h"

#include <ctype.h>
#include <errno.h>
#include <pthread.h>
#include <pwd.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>

#include "conf/base/array.h"

#define PASSWD_PATH "/etc/passwd"

enum { LINE_BYTES = 65536 };

struct row {
    struct passwd_user user;
    uint32_t hash; /* of the name in lower case, which is faster to compare */
    size_t rank;   /* among rows with one number, the lowest names it */
};

struct rows {
    struct row *row;
    size_t count, capacity;
};

/* Most processes search in only one way, so each index follows the file by itself. */
struct index {
    int (*compare)(const void *, const void *);
    bool (*arrange)(struct rows *list, const struct rows *old); /* false: out of memory */
    struct rows rows;
    struct stat file;           /* when it was read */
    struct timespec checked_at; /* on the coarse clock */
};

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;

static uint32_t hash_ignoring_case(const char *name) {
    uint32_t hash = 0;
    for (; *name != '\0'; name++) {
        hash = (uint32_t)(UINT64_C(31) * hash + (uint64_t)tolower((unsigned char)*name));
    }
    return hash;
}

static int compare_names(const void *left, const void *right) {
    const struct row *a = left;
    const struct row *b = right;
    if (a->hash != b->hash) {
        return a->hash < b->hash ? -1 : 1;
    }
    return strcasecmp(a->user.name, b->user.name);
}

static int compare_numbers(const void *a, const void *b) {
    const uid_t of_a = ((const struct row *)a)->user.number;
    const uid_t of_b = ((const struct row *)b)->user.number;
    return (of_a > of_b) - (of_a < of_b);
}

static int compare_numbers_and_ranks(const void *a, const void *b) {
    const int order = compare_numbers(a, b);
    if (order != 0) {
        return order;
    }
    return ((const struct row *)a)->rank < ((const struct row *)b)->rank ? -1 : 1;
}

/* ---- reading ---- */

static bool append(struct rows *list, const struct passwd_user *user) {
    struct row *added = array_add(&list->row, &list->count, &list->capacity, sizeof *added);
    if (added != NULL) {
        *added = (struct row){*user, hash_ignoring_case(user->name), .rank = list->count};
    }
    return added != NULL;
}

/* A line that begins with '+' or '-' refers to NIS, and has no user of its own. */
static bool read_users(struct rows *list) {
    FILE *file = fopen(PASSWD_PATH, "re");
    char *strings = malloc(LINE_BYTES);
    int error = file != NULL && strings != NULL ? 0 : EIO;
    struct passwd line;
    struct passwd *found;

    if (file != NULL) {
        (void)fseek(file, 0, SEEK_SET); /* or glibc asks the kernel for the offset at each line */
    }
    while (error == 0 && (error = fgetpwent_r(file, &line, strings, LINE_BYTES, &found)) == 0) {
        struct passwd_user user = {.number = line.pw_uid};
        const size_t length = strlen(line.pw_name);
        if (length <= PASSWD_NAME_MAX && strchr("+-", line.pw_name[0]) == NULL) {
            memcpy(user.name, line.pw_name, length);
            error = append(list, &user) ? 0 : ENOMEM;
        }
    }

    free(strings);
    if (file != NULL) {
        (void)fclose(file);
    }
    return error == ENOENT; /* ENOENT is the end of the file */
}

static bool arrange_by_name(struct rows *list, const struct rows *old) {
    (void)old;
    array_sort(list->row, list->count, sizeof *list->row, compare_names);
    return true;
}

/* Keep one row for each number. The old rows rank last, so only those of deleted users stay. */
static bool arrange_by_number(struct rows *list, const struct rows *old) {
    for (size_t i = 0; i < old->count; i++) {
        if (!append(list, &old->row[i].user)) {
            return false;
        }
    }
    array_sort(list->row, list->count, sizeof *list->row, compare_numbers_and_ranks);

    size_t kept = 0;
    for (size_t i = 0; i < list->count; i++) {
        if (kept == 0 || compare_numbers(&list->row[kept - 1], &list->row[i]) != 0) {
            list->row[kept++] = list->row[i];
        }
    }
    list->count = kept;
    return true;
}

static bool read_file(struct index *index) {
    struct rows list = {0};

    if (!read_users(&list) || !index->arrange(&list, &index->rows)) {
        free(list.row);
        return false;
    }
    free(index->rows.row);
    index->rows = list;
    return true;
}

static bool is_same_time(struct timespec a, struct timespec b) {
    return a.tv_sec == b.tv_sec && a.tv_nsec == b.tv_nsec;
}

/* Look at the file only once in a tick of the coarse clock, which is a few milliseconds. A limit
 * can list thousands of users, and a stat() for each would cost more than all the rest. */
static void follow_file(struct index *index) {
    struct timespec now;
    struct stat file;

    (void)clock_gettime(CLOCK_MONOTONIC_COARSE, &now);
    if (is_same_time(now, index->checked_at) || stat(PASSWD_PATH, &file) != 0) {
        return;
    }

    const bool is_unchanged = file.st_ino == index->file.st_ino &&
                              file.st_size == index->file.st_size &&
                              is_same_time(file.st_ctim, index->file.st_ctim);
    if (is_unchanged || read_file(index)) {
        index->file = file;
        index->checked_at = now;
    }
}

/* ---- searching ---- */

static void lock(void) {
    pthread_mutex_lock(&mutex);
}

static void unlock(void) {
    pthread_mutex_unlock(&mutex);
}

/* Otherwise a child could inherit the mutex from a thread that it does not have. */
static void lock_during_forks(void) {
    (void)pthread_atfork(lock, unlock, unlock);
}

static bool find(struct index *index, const struct row *key, struct passwd_user *out) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;

    (void)pthread_once(&once, lock_during_forks);
    lock();
    follow_file(index);
    const struct row *found =
        array_search(key, index->rows.row, index->rows.count, sizeof *key, index->compare);
    if (found != NULL) {
        *out = found->user;
    }
    unlock();
    return found != NULL;
}

bool passwd_file_find_number(uid_t number, struct passwd_user *out) {
    static struct index index = {.compare = compare_numbers, .arrange = arrange_by_number};
    return find(&index, &(struct row){.user.number = number}, out);
}

bool passwd_file_find_name(const char *name, struct passwd_user *out) {
    static struct index index = {.compare = compare_names, .arrange = arrange_by_name};
    struct row key = {0};
    const size_t length = strlen(name);
    if (length > PASSWD_NAME_MAX) {
        return false;
    }

    memcpy(key.user.name, name, length);
    key.hash = hash_ignoring_case(name);
    return find(&index, &key, out);
}
