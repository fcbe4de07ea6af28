/* SPDX-License-Identifier: MIT */
#include "tools/adapters/socket/kumomta/site.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

#include "tools/lib/safe_call.h"

/* ---- patterns ---- */

enum { HOST_BYTES = SLOTSHARE_DOMAIN_MAX + 1 };

void site_drop_port(char *host) {
    char *colon = strrchr(host, ':');
    if (colon == NULL || colon == host) {
        return;
    }
    const char *rest = colon + 1 + strspn(colon + 1, "0123456789");
    /* An IPv6 address has more than one colon. */
    if ((colon == strchr(host, ':') || colon[-1] == ']') && (*rest == '\0' || *rest == ']')) {
        memmove(colon, rest, strlen(rest) + 1);
    }
}

/* Write one of the hosts that a pattern means. The digits of its number are the choices in the
 * parts of the pattern.
 * @return SLOTSHARE_OK; SLOTSHARE_FULL: there are fewer hosts; SLOTSHARE_ENAME: not a pattern */
static int expand_host_pattern(const char *pattern, unsigned number, char host[HOST_BYTES]) {
    size_t length = 0;
    while (*pattern != '\0' && *pattern != ',') {
        const bool group = *pattern == '(';
        const char *part = pattern + group;
        const char *close = group ? strchr(part, ')') : part + strcspn(part, ".,?()|");
        if (close == NULL || close == part) {
            return SLOTSHARE_ENAME;
        }
        const bool optional = close[group] == '?';
        const char *end = close + group + optional;
        unsigned names = 1;
        for (const char *at = part; at < close; at++) {
            names += *at == '|';
        }
        const unsigned choice = number % (names + optional); /* the last one omits the part */
        number /= names + optional;
        for (unsigned i = 0; i < choice && choice < names; i++) {
            part = strchr(part, '|') + 1;
        }
        const size_t size = choice == names ? 0 : strcspn(part, group ? "|)" : ".,?");
        if ((*end != '\0' && *end != '.' && *end != ',') || length + 1 + size >= HOST_BYTES) {
            return SLOTSHARE_ENAME;
        }
        if (length > 0 && size > 0) {
            host[length++] = '.';
        }
        memcpy(host + length, part, size);
        length += size;
        pattern = *end == '.' ? end + 1 : end;
    }
    host[length] = '\0';
    site_drop_port(host);
    return number == 0 ? SLOTSHARE_OK : SLOTSHARE_FULL;
}

/* A position in the hosts of a site. */
struct walk {
    const char *pattern; /* NULL: there are no more */
    unsigned number, total;
};

static struct walk host_iterator_begin(const char *site) {
    static const char list[] = "mx_list:";
    const bool listed = site != NULL && strncmp(site, list, strlen(list)) == 0;
    return (struct walk){.pattern = listed ? site + strlen(list) : site};
}

/* Write the next host. @return SLOTSHARE_OK; SLOTSHARE_FULL: there is none; SLOTSHARE_EINVAL: there
 * are too many */
static int host_iterator_next(struct walk *walk, char host[HOST_BYTES]) {
    enum { HOSTS_MAX = 4096 };
    while (walk->pattern != NULL) {
        if (walk->total++ == HOSTS_MAX) {
            return SLOTSHARE_EINVAL;
        }
        if (expand_host_pattern(walk->pattern, walk->number++, host) != SLOTSHARE_OK) {
            const char *comma = strchr(walk->pattern, ',');
            walk->pattern = comma != NULL ? comma + 1 : NULL;
            walk->number = 0;
        } else if (host[0] != '\0') {
            return SLOTSHARE_OK;
        }
    }
    return SLOTSHARE_FULL;
}

static bool host_is_in_list(const char *list, const char *host) {
    struct walk walk = host_iterator_begin(list);
    char other[HOST_BYTES];
    while (host_iterator_next(&walk, other) == SLOTSHARE_OK) {
        if (strcasecmp(other, host) == 0) {
            return true;
        }
    }
    return false;
}

/* ---- counters ---- */

enum {
    COUNTERS_MAX = SITE_PARTS_MAX * SLOTSHARE_COUNTERS_MAX,
    SECTIONS_MAX = 64,         /* the bits of naming.sections */
    NAMINGS_MAX = SECTIONS_MAX /* each adds a section */
};

/* Counters, each once. */
struct set {
    unsigned count;
    struct member {
        uint32_t index, generation;
    } member[COUNTERS_MAX];
};

/* The counters of a site. */
struct search {
    slotshare *handle;
    struct slotshare_connection to;
    const char *skip;
    slotshare_counters first; /* the counters of the first host; count 0: there was none yet */
    struct set open, rates;
    struct member spare; /* a counter without a limit */
    bool has_spare, limited;
    /* slotshare_message() finds limits by the names in a slot. So a connection has a slot for each
     * host or domain whose messages have the limit of another section. */
    unsigned naming_count, section_count;
    struct naming {
        uint64_t sections; /* a set of indexes */
        slotshare_counters names;
    } naming[NAMINGS_MAX];
    uint64_t section[SECTIONS_MAX]; /* hashes of the limits' places in the configuration */
};

/* Add a counter if the set does not have it. @return SLOTSHARE_EINVAL: there are too many */
static int add_counter_once(struct set *set, struct member member, bool in_front) {
    for (unsigned i = 0; i < set->count; i++) {
        if (set->member[i].index == member.index) {
            return SLOTSHARE_OK;
        }
    }
    if (set->count == COUNTERS_MAX) {
        return SLOTSHARE_EINVAL;
    }
    set->member[set->count] = member;
    if (in_front) {
        set->member[set->count] = set->member[0];
        set->member[0] = member;
    }
    set->count++;
    return SLOTSHARE_OK;
}

/* Is waiting in vain for a connection with this explanation? wait_ms: as limits_find_futile() */
static bool waiting_is_futile(slotshare *handle, const struct slotshare_connection *to,
                              const struct slotshare_explanation *why, int64_t wait_ms) {
    struct limits_view limits;
    if (why->would_admit) {
        return false;
    }
    limits_from_explanation(handle, to, why, &limits);
    return limits_find_futile(&limits, wait_ms) != NULL;
}

/* Return the bit of a limit in a set of sections; 0: there are too many. */
static uint64_t bit_for_limit_section(struct search *search, const struct slotshare_limit *limit) {
    const uint64_t hash = XXH3_64bits_withSeed(limit->section, strlen(limit->section),
                                               get_limit_details(search->handle, limit, NULL).unit);
    unsigned i = 0;
    while (i < search->section_count && search->section[i] != hash) {
        i++;
    }
    if (i == search->section_count && i < SECTIONS_MAX) {
        search->section[search->section_count++] = hash;
    }
    return i < SECTIONS_MAX ? UINT64_C(1) << i : 0;
}

/* An explanation shows a pace as a rate limit. With a slot for it, a message would take two turns.
 */
static bool is_configured_limit(slotshare *handle, const struct slotshare_limit *limit) {
    return limit->limit != SLOTSHARE_UNLIMITED &&
           (get_limit_details(handle, limit, NULL).flags & SLOTSHARE_DETAIL_PACE) == 0;
}

/* Count messages under these names, too, if they add a section. Further counters of one section
 * have the same limit, so the first one bounds them all.
 * @return SLOTSHARE_EINVAL: there are too many sections */
static int add_names_for_message_limits(struct search *search, const slotshare_counters *counters,
                                        const struct slotshare_explanation *why) {
    uint64_t sections = 0, known = 0;
    unsigned kept = 0;
    for (uint32_t i = counters->count; i < why->count; i++) {
        if (!is_configured_limit(search->handle, &why->counter[i])) {
            continue;
        }
        const uint64_t bit = bit_for_limit_section(search, &why->counter[i]);
        if (bit == 0) {
            return SLOTSHARE_EINVAL;
        }
        sections |= bit;
    }

    for (unsigned i = 0; i < search->naming_count; i++) {
        known |= search->naming[i].sections;
    }
    if ((sections & ~known) == 0) {
        return SLOTSHARE_OK;
    }

    for (unsigned i = 0; i < search->naming_count; i++) {
        if ((search->naming[i].sections & ~sections) != 0) {
            search->naming[kept++] = search->naming[i];
        }
    }
    search->naming[kept] = (struct naming){sections, *counters};
    search->naming_count = kept + 1;
    return SLOTSHARE_OK;
}

/* Add the limits of another host. A host without limits gets no counters, because receivers choose
 * the names of their hosts, and could fill the table. */
static int add_limits_of_host(struct search *search) {
    const bool is_first = search->first.count == 0;
    struct slotshare_explanation why;
    slotshare_counters counters;
    /* Find the first counters before any explanation, to notice if limits change meanwhile. */
    int result =
        is_first ? slotshare_counters_find(search->handle, &search->to, &counters) : SLOTSHARE_OK;
    result = result == SLOTSHARE_OK ? slotshare_explain(search->handle, &search->to, &why) : result;
    if (result != SLOTSHARE_OK || (!is_first && !has_limit(&why))) {
        return result;
    }
    if (search->to.host != NULL && host_is_in_list(search->skip, search->to.host) &&
        waiting_is_futile(search->handle, &search->to, &why, -1)) {
        return SLOTSHARE_ENAME;
    }
    search->limited = search->limited || has_limit(&why);
    if (is_first) {
        search->first = counters;
    } else {
        result = slotshare_counters_find(search->handle, &search->to, &counters);
        if (result == SLOTSHARE_OK && counters.rules != search->first.rules) {
            return SLOTSHARE_ESTALE;
        }
    }
    for (uint32_t i = 0; result == SLOTSHARE_OK && i < counters.count; i++) {
        const struct member member = {counters.counter[i].index, counters.counter[i].generation};
        const bool limited = i < why.count && why.counter[i].limit != SLOTSHARE_UNLIMITED;
        const bool is_rate = i >= counters.count - counters.rates;
        if (!limited && !is_rate) {
            search->spare = member;
            search->has_spare = true;
        }
        /* A release does not undo a rate limit. So begin with one that refuses. */
        if (is_first || limited) {
            result = add_counter_once(is_rate ? &search->rates : &search->open, member,
                                      is_rate && limited && !why.counter[i].would_admit);
        }
    }
    if (result != SLOTSHARE_OK) {
        return result;
    }
    return add_names_for_message_limits(search, &counters, &why);
}

/* Add the limits of a domain with each host of the site. */
static int add_limits_of_domain(struct search *search, const char *site, const char *domain) {
    struct walk walk = host_iterator_begin(site);
    char host[HOST_BYTES];
    bool found = false;
    int result = SLOTSHARE_OK;
    search->to.domain = domain;
    search->to.host = NULL;
    (void)omit_invalid_name(search->handle, &search->to); /* the limits of the hosts still count */
    search->to.host = host;
    while (result == SLOTSHARE_OK && (result = host_iterator_next(&walk, host)) == SLOTSHARE_OK) {
        result = add_limits_of_host(search);
        found = found || result == SLOTSHARE_OK;
        /* No limit can apply to a host whose name no configuration can have, or that is skipped. */
        result = result == SLOTSHARE_ENAME ? SLOTSHARE_OK : result;
    }
    search->to.host = NULL;
    return result != SLOTSHARE_FULL ? result : found ? SLOTSHARE_OK : add_limits_of_host(search);
}

void site_choose_host(slotshare *handle, const struct slotshare_connection *to,
                      char out[HOST_BYTES]) {
    struct walk walk = host_iterator_begin(to->host);
    struct slotshare_explanation why;
    char host[HOST_BYTES];
    const struct slotshare_connection alone = {.binding = to->binding, .host = host};
    bool limited = false;
    out[0] = '\0';
    while (!limited && host_iterator_next(&walk, host) == SLOTSHARE_OK) {
        limited = slotshare_explain(handle, &alone, &why) == SLOTSHARE_OK && has_limit(&why);
        if (limited || out[0] == '\0') {
            memcpy(out, host, strlen(host) + 1);
        }
    }
}

/* Explain a connection to each host of its site in turn, or to no host if there is none.
 * @param to  its host is set to `host`, or NULL. @return false: there are no more */
static bool explain_next_host_of_site(slotshare *handle, struct walk *walk,
                                      struct slotshare_connection *to, char host[HOST_BYTES],
                                      struct slotshare_explanation *why) {
    const bool is_first = walk->total == 0;
    to->host = host;
    while (host_iterator_next(walk, host) == SLOTSHARE_OK) {
        if (slotshare_explain(handle, to, why) == SLOTSHARE_OK) {
            return true;
        }
    }
    to->host = NULL;
    walk->total = 1;
    walk->pattern = NULL;
    return is_first && slotshare_explain(handle, to, why) == SLOTSHARE_OK;
}

int site_lowest_domain_limit(slotshare *handle, const struct slotshare_connection *to,
                             bool *has_rate) {
    struct slotshare_explanation with, without;
    struct slotshare_connection one = *to;
    struct walk walk = host_iterator_begin(to->host);
    char host[HOST_BYTES];
    int lowest = SLOTSHARE_UNLIMITED;
    while (explain_next_host_of_site(handle, &walk, &one, host, &with)) {
        const struct slotshare_connection other = {.binding = one.binding, .host = one.host};
        if (!has_limit(&with) || slotshare_explain(handle, &other, &without) != SLOTSHARE_OK) {
            continue;
        }
        for (const struct slotshare_limit *at = with.counter; at < with.counter + with.count;
             at++) {
            bool own = is_configured_limit(handle, at);
            for (uint32_t i = 0; i < without.count && own; i++) {
                own = strcmp(at->counter, without.counter[i].counter) != 0;
            }
            lowest = own && (lowest < 0 || at->limit < lowest) ? at->limit : lowest;
            *has_rate = *has_rate || (own && at->seconds != 0);
        }
    }
    return lowest;
}

bool site_all_hosts_are_closed(slotshare *handle, const struct slotshare_connection *to,
                               int64_t within_ms) {
    struct slotshare_explanation why;
    struct slotshare_connection one = *to;
    struct walk walk = host_iterator_begin(to->host);
    char host[HOST_BYTES];
    bool closed = false;
    while (explain_next_host_of_site(handle, &walk, &one, host, &why)) {
        closed = waiting_is_futile(handle, &one, &why, within_ms);
        if (!closed) {
            break;
        }
    }
    return closed;
}

int site_count_message_for_sender(slotshare *handle, const struct slotshare_connection *to,
                                  enum counted_before before, int64_t *window_ms) {
    struct slotshare_explanation why;
    struct slotshare_connection one = {.binding = to->binding, .domain = to->domain};
    struct walk walk = host_iterator_begin(to->host);
    char host[HOST_BYTES], chosen[HOST_BYTES] = "";
    unsigned most = 0;
    bool is_closed = false;
    *window_ms = 0;
    (void)omit_invalid_name(handle, &one);
    while (explain_next_host_of_site(handle, &walk, &one, host, &why)) {
        struct limits_view limits;
        unsigned count = 0;
        limits_from_explanation(handle, &one, &why, &limits);
        for (const struct bound *at = limits.bound; at < limits.bound + limits.count; at++) {
            if (bound_is_by_sender(at)) {
                count++;
                is_closed = is_closed || at->is_closed;
                *window_ms = at->window_ms > *window_ms ? at->window_ms : *window_ms;
            }
        }
        if (one.host != NULL && (count > most || chosen[0] == '\0')) {
            most = count;
            memcpy(chosen, host, strlen(host) + 1);
        }
    }
    one.host = chosen;

    if (before == COUNTED_NEVER || is_closed) {
        return slotshare_count(handle, &one, 1, SLOTSHARE_COUNT_FOR_SENDER, NULL);
    }
    if (before == COUNTED_FOR_EARLIER_ATTEMPT) {
        return slotshare_count(handle, &one, 1,
                               SLOTSHARE_COUNT_FOR_SENDER | SLOTSHARE_COUNT_ATTEMPT, NULL);
    }
    return SLOTSHARE_OK;
}

void site_list_closed_hosts(slotshare *handle, const struct slotshare_connection *to,
                            const char *skip, char *out, size_t size) {
    struct slotshare_explanation why;
    struct slotshare_connection one = *to;
    struct walk walk = host_iterator_begin(to->host);
    char host[HOST_BYTES];
    size_t length = 0;
    out[0] = '\0';
    while (explain_next_host_of_site(handle, &walk, &one, host, &why)) {
        if (one.host != NULL && waiting_is_futile(handle, &one, &why, -1) &&
            !host_is_in_list(skip, host) && length + 1 + strlen(host) < size) {
            length +=
                (size_t)snprintf(out + length, size - length, "%s%s", length > 0 ? "," : "", host);
        }
    }
}

uint64_t site_limits_generation(slotshare *handle, const struct slotshare_connection *to) {
    struct walk walk = host_iterator_begin(to->host);
    char host[HOST_BYTES];
    struct slotshare_connection first = {
        to->binding, to->domain, host_iterator_next(&walk, host) == SLOTSHARE_OK ? host : NULL};
    slotshare_counters counters;
    int result = SLOTSHARE_OK;
    do {
        result = slotshare_counters_find(handle, &first, &counters);
    } while (result == SLOTSHARE_ENAME && omit_invalid_name(handle, &first));
    return result == SLOTSHARE_OK ? counters.rules : 0;
}

/* ---- slots ---- */

/* Move the next counters of a set into a part. @return how many */
static uint16_t fill_counter_batch(slotshare_counters *part, const struct set *set, unsigned *next,
                                   unsigned most) {
    uint16_t count = 0;
    for (; count < most && *next < set->count; count++, (*next)++) {
        part->counter[part->count].index = set->member[*next].index;
        part->counter[part->count++].generation = set->member[*next].generation;
    }
    return count;
}

/* Acquire the counters in parts. Rates come last, because a release does not undo them. The cluster
 * counts refusals to find out how many slots a node wants, so ask `wanted` times. */
static int acquire_in_batches(const struct search *search, int wanted, struct site_slots *out) {
    unsigned open = 0, rates = 0;
    int result = SLOTSHARE_OK;
    out->counting = search->has_spare || search->naming_count < search->open.count
                        ? search->naming_count
                        : search->open.count;
    while (result == SLOTSHARE_OK && (open < search->open.count || rates < search->rates.count ||
                                      out->count < out->counting)) {
        const bool more_names = out->count + 1 < out->counting;
        slotshare_counters part =
            out->count < out->counting ? search->naming[out->count].names : search->first;
        part.count = 0;
        /* A slot cannot consist of rate limits alone. */
        if (fill_counter_batch(&part, &search->open, &open,
                               more_names ? 1 : SLOTSHARE_COUNTERS_MAX) == 0 &&
            search->has_spare) {
            part.counter[0].index = search->spare.index;
            part.counter[part.count++].generation = search->spare.generation;
        }
        part.rates = open == search->open.count && !more_names
                         ? fill_counter_batch(&part, &search->rates, &rates, SLOTSHARE_COUNTERS_MAX)
                         : 0;
        result = out->count < SITE_PARTS_MAX ? SLOTSHARE_FULL : SLOTSHARE_EINVAL;
        for (int i = 0; i < wanted && result == SLOTSHARE_FULL; i++) {
            result = slotshare_counters_acquire(search->handle, &part, &out->slot[out->count], 0);
        }
        out->count += result == SLOTSHARE_OK;
    }
    if (result != SLOTSHARE_OK) {
        site_release(search->handle, out);
    }
    return result;
}

int site_acquire(slotshare *handle, const struct slotshare_connection *to, const char *skip,
                 const struct site_domain *others, int wanted, struct site_slots *out) {
    enum { TRIES = 100 };
    int result = SLOTSHARE_ESTALE; /* limits or counters have changed: find them again */
    out->count = 0;
    for (int i = 0; result == SLOTSHARE_ESTALE && i < TRIES; i++) {
        struct search search = {.handle = handle, .to = *to, .skip = skip};
        result = add_limits_of_domain(&search, to->host, to->domain);
        for (const struct site_domain *at = others; at != NULL && result == SLOTSHARE_OK;
             at = at->next) {
            result = add_limits_of_domain(&search, to->host, at->name);
        }
        result = result == SLOTSHARE_OK ? acquire_in_batches(&search, wanted, out) : result;
        out->limited = search.limited;
    }
    return result;
}
