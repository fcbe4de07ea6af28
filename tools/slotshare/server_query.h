/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Run a program of the mail server, such as postmap, and read its answer. Such a program hangs if a
 * table's database or the DNS does, and that is when an operator needs an answer. So all queries of
 * one command share SERVER_QUERY_PATIENCE_S. When that is spent, the program is killed, a warning
 * goes to standard error, and each further query fails at once.
 */
#include <stdbool.h>

enum { SERVER_QUERY_PATIENCE_S = 4 };

/**
 * @param input          its standard input
 * @param has_succeeded  set to whether it has exited with 0; can be NULL
 * @return its output, which the caller frees; NULL: it has not ended in time, or could not start
 */
char *server_query(const char *const *arguments, const char *input, bool *has_succeeded);

/** Make no more queries, because another process has already waited for the server in vain. */
void server_query_give_up(void);

bool server_query_has_given_up(void);
