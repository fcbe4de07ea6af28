/* SPDX-License-Identifier: MIT */
/*
 * Choose the senders of an override, if its name fits several. The view of senders ranks them. A
 * lower limit is for each likely one, because one that is left out would go on sending. A higher
 * limit is for only one, so that nobody else gets it by sharing a name.
 */
#include "tools/slotshare/override/override_senders.h"

#include <sysexits.h>

#include "conf/base/sender.h"
#include "include/private/pauses.h"
#include "shm/monitor/sender_view.h"
#include "tools/lib/safe_call.h"
#include "tools/slotshare/override/override_sender_limit.h"

/* What sender_list_meant() chooses by. */
struct choice {
    const struct bridge_client *client;
    const struct slotshare_section *names;
    slotshare *handle;
    struct conf *conf;
    struct typed_name typed;
    struct ranked_sender ranked[TYPED_SENDERS_MAX];
};

static void append_sender(struct sender_list *list, const struct typed_name *typed,
                          const struct typed_sender *sender) {
    struct meant_sender *added = &list->sender[list->count];

    (void)stpcpy(added->name, sender->name);
    (void)snprintf(added->written, sizeof added->written, "%s%s",
                   sender->kind == SENDER_ADDRESS ? ENVELOPE_PREFIX : "",
                   sender->kind == SENDER_USER ? sender->name : typed->bare);
    for (size_t i = 0; i < list->count; i++) {
        added->is_respelling |= strcmp(list->sender[i].written, added->written) == 0;
    }

    list->count++;
    list->kinds += !added->is_respelling;
}

/* A raise is for one kind of sender: the likeliest, and a login before its address. Remove the
 * others from `meant`. @return false, after a message: a login and a local user are as likely */
static bool choose_for_raise(const struct choice *choice, struct ranked_sender meant[],
                             size_t *count) {
    const enum sender_likelihood highest = meant[0].likelihood;
    const struct typed_sender *best = meant[0].sender;
    for (size_t i = 1; i < *count && best->kind != SENDER_LOGIN; i++) {
        if (meant[i].likelihood == highest && meant[i].sender->kind == SENDER_LOGIN) {
            best = meant[i].sender;
        }
    }

    /* What a spelling needs, to be raised with the best one. */
    const enum sender_likelihood needed = highest == SENDER_LISTED ? SENDER_LIKELY : highest;
    size_t kept = 0;
    for (size_t i = 0; i < *count; i++) {
        const struct typed_sender *sender = meant[i].sender;
        if (sender->kind == best->kind && meant[i].likelihood >= needed) {
            meant[kept++] = meant[i];
        } else if (sender->kind == SENDER_USER && meant[i].likelihood == highest) {
            print_line(stderr,
                       "%s: %s fits a login and a local user, so nothing has changed. Write "
                       "--sender " TYPED_LOGIN "%s or --sender %s",
                       choice->client->program, choice->typed.text, best->name, sender->name);
            return false;
        } else if (highest < SENDER_SEEN && strcmp(sender->name, choice->typed.other) == 0 &&
                   sender->kind == SENDER_ADDRESS) {
            print_line(stderr,
                       "note: this raises only the login. Its address counts as " ENVELOPE_PREFIX
                       "%s",
                       choice->typed.bare);
        }
    }
    *count = kept;
    return true;
}

/* A name without any mail can still turn out to be each of its senders.
 * @return false: as choose_for_raise() */
static bool list_limited_senders(const struct choice *choice, int64_t new_limit,
                                 struct sender_list *out) {
    const struct typed_name *typed = &choice->typed;
    const enum sender_likelihood needed = out->is_unseen ? SENDER_POSSIBLE : SENDER_LIKELY;
    struct ranked_sender meant[TYPED_SENDERS_MAX];
    const struct conf_limit *dedicated = NULL;
    size_t count = 0;
    bool raises = false;

    for (size_t i = 0; i < typed->senders; i++) {
        const struct ranked_sender *each = &choice->ranked[i];
        const struct conf_limit *limit =
            sender_find_own_limit(choice->handle, choice->conf, choice->names, each->sender);
        if (limit == NULL || limit == dedicated) {
            continue; /* the spellings of a sender share its dedicated limit */
        }
        if (!conf_counts_per_sender(limit)) {
            dedicated = limit;
        }

        out->other_has_limit |= strcmp(each->sender->name, typed->other) == 0;
        const bool is_listed = each->exists && (limit->listed & CONF_PART_SENDER) != 0;
        if (each->likelihood >= needed || is_listed) {
            meant[count++] = *each;
            raises |= limit_is_lower(conf_limit_during_open_hours(choice->conf, limit),
                                     (int32_t)new_limit);
        }
    }

    if (raises && !choose_for_raise(choice, meant, &count)) {
        return false;
    }
    for (size_t i = 0; i < count && (count > 1 || meant[0].sender != typed->sender); i++) {
        append_sender(out, typed, meant[i].sender);
    }
    return true;
}

int sender_list_meant(const struct bridge_client *client, const char *text, int64_t new_limit,
                      const struct slotshare_section *names, struct sender_list *out) {
    const struct segment_location place = {client->name, client->directory, .read_only = true};
    const struct sender_source source = {client->name, client->directory};
    struct choice choice = {.client = client, .names = names};

    *out = (struct sender_list){.count = 0};
    if (!typed_name_read_sender(text, &choice.typed) ||
        open_segment_at(&place, &choice.handle, /* error = */ NULL, /* size = */ 0) !=
            SLOTSHARE_OK) {
        return EX_OK;
    }

    sender_view_rank(&source, &choice.typed, choice.ranked);
    choice.conf = slotshare_private_read_config(choice.handle);
    out->is_unseen = choice.ranked[0].likelihood < SENDER_SEEN;
    const bool is_chosen = choice.conf == NULL || list_limited_senders(&choice, new_limit, out);

    conf_free(choice.conf);
    slotshare_close(choice.handle);
    return is_chosen ? EX_OK : EX_CONFIG;
}
