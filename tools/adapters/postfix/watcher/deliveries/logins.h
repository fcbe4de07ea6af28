/* SPDX-License-Identifier: MIT */
#pragma once
/** Warn of mail whose login was lost on its way through the operator's hops. No setting shows what
 * a filter does to a message, so this goes by what the shim finds
 * (tools/adapters/postfix/lib/sender.h). */
#include "tools/adapters/postfix/watcher/base/request.h"

/** Warn if the request "job" reports a lost login, and limits depend on senders. */
void logins_check_job(const struct request *request);
