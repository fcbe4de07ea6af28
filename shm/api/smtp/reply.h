/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Follow the receiver's side of a connection: pass its refusals to the back-off (report_reply.h),
 * and record the outcome of each attempt. The commands are not seen, so the meaning of a reply
 * follows from the client's stage and from the replies before it.
 */
#include "shm/api/smtp/client.h"

/** End the attempt that is under way, if any, as one that has delivered nothing. */
void smtp_record_failure(slotshare_smtp *smtp);
