/* SPDX-License-Identifier: MIT */
/* Find the host's configuration. Services and commands must agree on it, so the units and
 * tools/slotshare/usual_file.py have the same list. */
#include "conf/conf.h"

#include <errno.h>
#include <unistd.h>

const char *const conf_usual_file[] = {SLOTSHARE_CONFIG, "/etc/slotshare/slotshare.ini",
                                       "/usr/local/etc/slotshare/slotshare.ini"};

const char *conf_find_usual_file(void) {
    for (size_t i = 0; i < CONF_USUAL_FILES; i++) {
        if (access(conf_usual_file[i], F_OK) == 0 || errno != ENOENT) {
            return conf_usual_file[i];
        }
    }
    return NULL;
}
