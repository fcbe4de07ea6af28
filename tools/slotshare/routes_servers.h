/* SPDX-License-Identifier: MIT */
#pragma once
/** What routes.c needs of each mail server. The functions are as in routes.h. */
#include "tools/slotshare/routes.h"

/** `out` is zeroed. */
void postfix_find_routes(const struct route_question *question, struct relay *out);
void exim_find_routes(const struct route_question *question, struct relay *out);

bool postfix_visit_next_hops(next_hop_visitor *visit, void *data);
void exim_visit_next_hops(next_hop_visitor *visit, void *data);

/** Set out->name and out->is_host from "name", "name:port" or "[name]:port", or from the first of a
 * list of them. The name is "" if it is invalid. */
void relay_parse_next_hop(const char *text, struct relay *out);
