/* SPDX-License-Identifier: MIT */
#pragma once
#include "shm/control/control.h"

/** Call both control_take_bridge_lock() and control_open_member_segment(), with the names in
 * `conf`. name, directory: instead of those; NULL: as in `conf`.
 * @return as these functions. */
static inline int control_open(struct control **out, const struct conf *conf, const char *name,
                               const char *directory, char *text, size_t text_size) {
    int result =
        control_take_bridge_lock(out, name != NULL ? name : conf->segment,
                                 directory != NULL ? directory : conf->directory, text, text_size);
    if (result != SLOTSHARE_OK) {
        return result;
    }
    result = control_open_member_segment(*out, conf, NULL, text, text_size);
    if (result != SLOTSHARE_OK) {
        control_close(*out);
        *out = NULL;
    }
    return result;
}
