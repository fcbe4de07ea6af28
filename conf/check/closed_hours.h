/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Find sections whose `hours` together close some mail for good, such as one for the day and one
 * for the night. A connection needs all of its sections open at once.
 *
 * `check` and each reload refuse such a file, but conf_load() does not. A host that starts with one
 * must keep its other limits, and a member must be able to read what its cluster has committed.
 */
#include "conf/conf.h"

/** Return whether some mail would be closed for a whole week of the coming year. It can be only
 * some weeks, because time zones change their offsets on different days.
 * @param conf    of a file, without runtime changes
 * @param errors  gets the sections, and is overwritten only if the result is true; NULL: unwanted
 */
bool conf_hours_close_mail(const struct conf *conf, struct conf_errors *errors);
