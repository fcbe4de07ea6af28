/* SPDX-License-Identifier: MIT */
#include "tests/fuzz/place.h"

#include <dirent.h>
#include <string.h>
#include <unistd.h>

#include "tests/fuzz/input.h"

enum { PATHS = 300 };

/* libFuzzer ends the program itself, so the files to remove must be known at exit. */
static char directory[PATHS - 40];

static void remove_all(void) {
    DIR *folder = opendir(directory);
    for (const struct dirent *entry; folder != NULL && (entry = readdir(folder)) != NULL;) {
        (void)unlinkat(dirfd(folder), entry->d_name, 0);
    }
    if (folder != NULL) {
        (void)closedir(folder);
    }
    (void)rmdir(directory);
}

const char *place_make(void) {
    const char *parent = access("/dev/shm", W_OK) == 0 ? "/dev/shm" : "/tmp";
    (void)snprintf(directory, sizeof directory, "%s/slotshare-fuzz.XXXXXX", parent);
    must(mkdtemp(directory) != NULL && atexit(remove_all) == 0, "mkdtemp");
    return directory;
}

slotshare *place_open(const char *config) {
    char path[PATHS], error[1024] = "";
    struct slotshare_options options = SLOTSHARE_OPTIONS_INIT;
    slotshare *handle = NULL;

    (void)place_make();
    (void)snprintf(path, sizeof path, "%s/fuzz.conf", directory);
    FILE *file = fopen(path, "we");
    must(file != NULL && fputs(config, file) >= 0 && fclose(file) == 0, path);
    options.directory = directory;
    options.config = path;
    options.error = error;
    options.error_size = sizeof error;
    must(slotshare_open(&handle, "fuzz", &options) == SLOTSHARE_OK, error);
    return handle;
}
