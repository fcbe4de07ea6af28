/* SPDX-License-Identifier: MIT */
#pragma once
/** The display name of a sender: "local user web1" for "uid:web1". */
#include <jansson.h>
#include <stdbool.h>
#include <stdio.h>

#include <slotshare/slotshare.h>

struct sender_name {
    char text[SLOTSHARE_SENDER_MAX + 1];
};

/** Return the sender in the name of a counter, or of a row of mail; "": it has none. */
struct sender_name sender_of_counter(const char *counter);

struct sender_title {
    char text[sizeof "envelope sender " + SLOTSHARE_SENDER_MAX];
};

struct sender_title sender_title(const char *sender);

/** Write " on mta1, mta2" of an array of names, or nothing if it is empty. */
void sender_write_hosts(FILE *out, const json_t *hosts);
