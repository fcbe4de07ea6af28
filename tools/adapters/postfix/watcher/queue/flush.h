/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Make Postfix retry a message.
 *
 * `postqueue -i` costs more than a delivery, and only sends one request to flush(8). So the watcher
 * sends that request itself. But only the command checks authorized_flush_users, so the socket is
 * used only for a few seconds after a command has succeeded.
 *
 * The request is internal to Postfix. Unless flush(8) confirms it in time, the command repeats it,
 * and makes all others for a while. That also serves a Postfix with another flush_service_name.
 */
#include <stdbool.h>

/** Collect the commands that have ended, and give up on answers that are late. */
void flush_tick(void);

/** May flush_message() be called? */
bool flush_has_room(void);

/** Start the retry of a message. This does not wait for Postfix. */
void flush_message(const char *queue_id);
