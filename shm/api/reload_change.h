/* SPDX-License-Identifier: MIT */
#pragma once
/** A change of the limits, and the functions of reload.c that run one. Private to shm/api. */
#include "conf/conf.h"
#include "shm/api/handle.h"

/* A change of the configuration in force. */
struct change {
    slotshare *handle;
    /* Changes `conf`, which is put in force if this returns SLOTSHARE_OK. If it is NULL, only what
     * has ended is removed. */
    int (*edit)(struct change *change);
    const struct error_text *error;
    struct conf *conf; /* free it with conf_free() */

    /* The arguments and results of the individual edits. */
    struct conf_override override;      /* the one to set or clear; scope 0: all */
    const struct conf_changes *entries; /* for edit_change_pauses() and edit_restore_changes() */
    const char *user_numbers;           /* further ones to keep (deleted_users.h); NULL: none */
    bool drained;                       /* for edit_set_drained() */
    /* The configuration that is not in `conf`: first the file's, and after edit_replace_config()
     * the replaced one. reload_from_file() frees it. */
    struct conf *spare;
    bool ends_ceiling;                    /* remove what reload_set_ceiling_rules() has set */
    bool allows_no_limits;                /* accept a file that has no limits */
    const struct error_text *description; /* gets a description of what the file changes */
    unsigned difference_count;            /* gets the number of those changes */
};

static const struct error_text discard_text = {.text = NULL, .size = 0};

/** Change the limits of a single host. This creates change->conf, and frees it.
 * @return SLOTSHARE_OK; what change->edit returns; an error */
int reload_change_single_host(struct change *change, int timeout_ms);

/** Compile the limits as they would be after a change, without making it. This creates
 * change->conf, and frees it.
 * @param rules  free() it */
int reload_compile_preview(struct change *change, void **rules, size_t *size);
