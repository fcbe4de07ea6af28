/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The list of limits for large receivers, which `slotshare providers` installs as a drop-in file.
 *
 * An *entry* is a paragraph of the list, with one or more sections. It is left out as a whole if
 * the operator has written a limit of connections for the same receiver.
 */
#include <stdio.h>

#include "conf/conf.h"

/**
 * Write the list without what the operator has written.
 * @param own      the configuration without the drop-in file
 * @param omitted  gets a line for each entry that is left out, with the reason
 * @return false: out of memory, or an entry of the built-in list cannot be parsed
 */
bool providers_write_list(const struct conf *own, FILE *out, FILE *omitted);

/** Parse the whole list. Free it with conf_free(). @return NULL: out of memory */
struct conf *providers_load_list(void);
