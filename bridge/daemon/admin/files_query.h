/* SPDX-License-Identifier: MIT */
#pragma once
#include "bridge/daemon/internal.h"

/**
 * Answer the command "files", with which the enrollment service gets the configuration for a new
 * host: {"files": [{"name": HEX, "text": HEX}, ...]}. These are the committed files, without
 * overrides. The main file has an empty name. Both fields are hexadecimal, because a file need not
 * be UTF-8.
 */
void admin_answer_files(struct daemon *daemon, const json_t *request, json_t *reply);
