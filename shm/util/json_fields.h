/* SPDX-License-Identifier: MIT */
#pragma once
/** Read the fields of JSON objects that are not trusted. Thread-safe. */
#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

/** Get a field of a JSON object; "", 0 or false if it is missing or has another type. */
const char *field_text(const json_t *object, const char *key);
int64_t field_number(const json_t *object, const char *key);
bool field_is_true(const json_t *object, const char *key);

/** Return whether a field of a JSON object equals this text. A missing field equals "". */
bool field_equals(const json_t *object, const char *key, const char *text);

/** Return the first object of an array whose field `key` equals this text; NULL: none. */
const json_t *field_find(const json_t *list, const char *key, const char *text);

/** The same for the field "name". */
const json_t *field_find_by_name(const json_t *list, const char *name);
