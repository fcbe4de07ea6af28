/* SPDX-License-Identifier: MIT */
#pragma once
/** Choose the binding and the MX host that `slotshare explain` explains. */
#include "tools/slotshare/explain/target.h"

/* What target_find() searches in, and for whom. */
struct search {
    const char *program;
    const struct limits *limits;
    const struct snapshot *snapshot; /* NULL: the limits are from a file */
    const struct conf *conf;         /* NULL: not known */
    const char *binding;             /* the identity that the options name; parts can be missing */
    const char *server;              /* the name server; NULL: those of the system */
};

/** Return whether a section lists the text as an MX host, or a counter has it as one.
 * @param by_pause  a pause is enough, although it lists each domain as a host, too */
bool target_is_known_host(const struct limits *limits, const struct snapshot *snapshot,
                          const char *text, bool by_pause);

/** Set the target's binding and host to those of its most urgent connection.
 * @return the exit status */
int target_choose_connection(const struct search *search, struct target *out);
