/* SPDX-License-Identifier: MIT */
/* Give a sender its name: see sender.h. */
#include "conf/base/sender.h"

#include "base/macros.h"

void sender_normalize(const char *in, char out[SLOTSHARE_SENDER_MAX + 1]) {
    static const char plain[] = "abcdefghijklmnopqrstuvwxyz0123456789@._-+=:~/";
    const size_t length = strlen(in);
    const char *at = strrchr(in, '@');
    const size_t tail = at != NULL && strlen(at) <= SENDER_DOMAIN_MAX ? strlen(at) : 0;
    uint32_t hash = 2166136261U; /* FNV-1a */
    bool is_plain = length <= SLOTSHARE_SENDER_MAX;
    char domain[SENDER_DOMAIN_MAX + 1] = "";

    memset(out, 0, SLOTSHARE_SENDER_MAX + 1);
    for (size_t i = 0; i < length; i++) {
        const char lower = (char)(in[i] >= 'A' && in[i] <= 'Z' ? in[i] - 'A' + 'a' : in[i]);
        const char shown = (char)(strchr(plain, lower) != NULL ? lower : '_');
        hash = (uint32_t)((uint64_t)(hash ^ (unsigned char)lower) * 16777619U);
        is_plain = is_plain && shown == lower;
        if (i < SLOTSHARE_SENDER_MAX) {
            out[i] = shown;
        }
        if (i >= length - tail) {
            domain[i - (length - tail)] = shown;
        }
    }

    if (!is_plain) {
        const size_t room = SLOTSHARE_SENDER_MAX - SENDER_HASH_BYTES - tail;
        const size_t kept = MIN(length - tail, room);
        (void)snprintf(out + kept, SENDER_HASH_BYTES + 1, "~%08x", hash);
        memcpy(out + kept + SENDER_HASH_BYTES, domain, tail + 1);
    }
}
