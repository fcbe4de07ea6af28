/* SPDX-License-Identifier: MIT */
/* Read the fields of JSON objects that may be missing, or have the wrong type. */
#include "shm/util/json_fields.h"

#include <string.h>

const char *field_text(const json_t *object, const char *key) {
    const char *text = json_string_value(json_object_get(object, key));
    return text != NULL ? text : "";
}

int64_t field_number(const json_t *object, const char *key) {
    return json_integer_value(json_object_get(object, key));
}

bool field_is_true(const json_t *object, const char *key) {
    return json_is_true(json_object_get(object, key));
}

bool field_equals(const json_t *object, const char *key, const char *text) {
    return strcmp(field_text(object, key), text) == 0;
}

const json_t *field_find(const json_t *list, const char *key, const char *text) {
    for (size_t i = 0; i < json_array_size(list); i++) {
        if (field_equals(json_array_get(list, i), key, text)) {
            return json_array_get(list, i);
        }
    }
    return NULL;
}

const json_t *field_find_by_name(const json_t *list, const char *name) {
    return field_find(list, "name", name);
}
