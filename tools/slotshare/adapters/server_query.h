/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Ask a question about the mail server in a child process, and read its answer as JSON. The answer
 * hangs if a table's database or the DNS does, and that is when an operator needs the command. So
 * all queries of one command share SERVER_QUERY_PATIENCE_S. When that is spent, the child and its
 * descendants are killed, a warning goes to standard error, and each further query fails at once.
 *
 * On a busy host, the mere start of an interpreter can take that long. So the time counts from the
 * child's first output, and the child prints an empty line before it asks anything.
 */
#include <jansson.h>
#include <stdbool.h>

enum { SERVER_QUERY_PATIENCE_S = 5 };

/** @param who  names the asked party in the warning
 * @param run   prints the answer in the child, and returns its exit status
 * @return a new value; NULL: there is no answer */
json_t *server_query(const char *who, int (*run)(const void *data), const void *data);

/** The same with a program. @param question  its standard input; can be NULL */
json_t *server_query_program(const char *who, const char *const *arguments, const json_t *question);

bool server_query_has_given_up(void);
