/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Open the segment that belongs to a configuration, and create it on first use. A single host has
 * no daemon, so whichever worker comes first reads the configuration file and creates the segment.
 */
#include "shm/segment/segment.h"

/** Load the config file of a single host.
 * @param conf  free it with conf_free() in any case
 * @return SLOTSHARE_OK; SLOTSHARE_ECONFIG: it has errors, or a [cluster] section. */
int config_source_load_single_host(const char *path, struct conf **conf,
                                   const struct error_text *error);

/** Refuse hours that close some mail for good. A reload does that, but a start does not, so that
 * the other limits of the file apply. @return SLOTSHARE_OK or SLOTSHARE_ECONFIG */
int config_source_check_hours(const struct conf *conf, const struct error_text *error);

/**
 * Read segment and directory in [node], and nothing else. So the file can be large, and the rest of
 * it can have errors or be incomplete. If it cannot be read at all, the defaults apply.
 * @param location       only these two options are valid; free it with conf_free()
 * @param is_whole_file  set if *location has all options. That is so if `path` is no regular file,
 *                       because a pipe can be read only once
 * @return SLOTSHARE_OK; SLOTSHARE_ECONFIG: one of these two has errors.
 */
int config_source_locate(const char *path, struct conf **location, bool *is_whole_file,
                         const struct error_text *error);

/** The configuration from which to create a segment if there is none. */
struct config_source {
    const struct conf *conf;    /**< its rule set will be in force; NULL: read config */
    const struct conf *pending; /**< NULL; or its rule set is pending from the start */
    const char *config; /**< a config file, which is read only if it is needed; NULL: none */
    bool replaces;      /**< replace a segment with another configuration than `conf` */
};

/**
 * Map the segment. If there is none, create it from `source`, unless it is opened read-only. A
 * new segment also replaces one that no process uses, if it is from before a reboot or of another
 * version: it then keeps its limits and overrides.
 * @return as slotshare_open(); SLOTSHARE_EBUSY: processes use the one that must be replaced. Call
 *         segment_unmap() in any case.
 */
int config_source_open_segment(struct segment *segment, const struct config_source *source,
                               bool read_only, const struct error_text *error);
