/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Run a step of an SMTP client until it succeeds, or until waiting cannot help, and explain its
 * result. A blocking client sleeps between tries. A non-blocking one sets its timer and returns
 * SLOTSHARE_AGAIN, and its next call continues with the same deadline.
 */
#include "shm/api/smtp/client.h"

/** Try a step once. It can set smtp->hold.reason, if it knows more than its result says.
 * @param retry_ms  gets the time until another try, if that could succeed */
typedef int smtp_try(slotshare_smtp *smtp, uint64_t *retry_ms);

/** Call try_once until it succeeds, or no further try could succeed within wait_ms. A client with a
 * timer gets SLOTSHARE_AGAIN instead of a pause, and its next call keeps the first deadline. */
int smtp_step_run(slotshare_smtp *smtp, smtp_try *try_once, unsigned wait_ms);

/** Return how long the running step may still wait. */
int smtp_step_ms_left(const slotshare_smtp *smtp);

/** Make the descriptor of a client readable. Any thread can call this. */
void smtp_step_wake(void *smtp);

/** Forget a step that has returned SLOTSHARE_AGAIN. */
void smtp_step_cancel(slotshare_smtp *smtp);

/** Refuse a call that the program should not have made. @return SLOTSHARE_EINVAL */
int smtp_step_misused(slotshare_smtp *smtp, const char *reason);

/** Note in smtp->hold for how long pauses hold the mail. If they outlast the step's wait, end that
 * wait, because a program without a queue would only fail later. */
void smtp_step_look_for_pause(slotshare_smtp *smtp);
