/* SPDX-License-Identifier: MIT */
/*
 * Make the JSON and the ranks of sender_view.h.
 *
 * A typed name can mean several senders, such as a login and a local user. Each is a *candidate*.
 * The view has those with the strongest evidence of being in use. If there is no evidence at all,
 * it has the likeliest one, with the limits that it would get.
 */
#include "shm/monitor/sender_view.h"

#include <string.h>

#include "base/invariant.h"
#include "base/macros.h"
#include "conf/base/local_user.h"
#include "conf/base/name.h"
#include "conf/base/parser.h"
#include "conf/check/name_fit.h"
#include "conf/check/typed_name.h"
#include "shm/monitor/pauses.h"
#include "shm/monitor/senders/limit.h"
#include "shm/monitor/senders/queue.h"
#include "shm/monitor/senders/results.h"
#include "shm/monitor/senders/title.h"
#include "shm/monitor/sentence.h"
#include "shm/monitor/suggested_command.h"
#include "shm/util/json_fields.h"

enum { CANDIDATES_MAX = TYPED_SENDERS_MAX + 1 };
_Static_assert(2 * CANDIDATES_MAX <= SENDER_QUERY_NAMES, "a query has two names of each");

struct candidate {
    char sender[SLOTSHARE_SENDER_MAX + 1];  /* as the library names its mail: see local_user.h */
    char counted[SLOTSHARE_SENDER_MAX + 1]; /* as most limits count it */
    char number[SLOTSHARE_SENDER_MAX + 1];  /* as a limit that lists a user's number counts it */
    char domain[SLOTSHARE_SENDER_MAX + 1];  /* as count_per = sender_domain counts it */
    const char *envelope;                   /* by which a pause can hold it, too; "": none */
    const struct typed_sender *typed;       /* NULL: it is of the list, and no name was typed */
    enum sender_likelihood likelihood;
    bool exists; /* as in struct ranked_sender */
    bool mail_waits;
    json_t *out;
};

struct candidates {
    struct candidate each[CANDIDATES_MAX]; /* the likeliest first */
    size_t count;
};

/* ---- what the list and the view share ---- */

static int compare_strings(const void *one, const void *other) {
    return strcmp(*(const char *const *)one, *(const char *const *)other);
}

/* Return the hosts on which any of these limits has counted mail, each once, in order. */
static json_t *hosts_of_limits(const json_t *limits) {
    const char *name[CONF_MEMBERS_MAX];
    size_t count = 0;
    size_t i;
    size_t k;
    const json_t *limit;
    const json_t *host;

    json_array_foreach(limits, i, limit) {
        json_array_foreach(json_object_get(limit, "hosts"), k, host) {
            const char *text = json_string_value(host);
            if (text != NULL && count < ARRAY_SIZE(name) &&
                bsearch(&text, name, count, sizeof *name, compare_strings) == NULL) {
                name[count++] = text;
                qsort(name, count, sizeof *name, compare_strings);
            }
        }
    }

    json_t *hosts = json_array();
    for (i = 0; i < count; i++) {
        (void)json_array_append_new(hosts, json_string(name[i]));
    }
    return hosts;
}

/* @param spelled  the sender, for its title
 * @param limits   takes ownership */
static json_t *sender_json(const char *sender, const char *spelled, json_t *limits) {
    static const char *const kinds[] = {[SENDER_LOGIN] = "login",
                                        [SENDER_ADDRESS] = "address",
                                        [SENDER_USER] = "user",
                                        [SENDER_DOMAIN] = "domain"};
    json_t *hosts = hosts_of_limits(limits);

    /* clang-format off */
    return json_pack("{s:o, s:s, s:o, s:o, s:o}",
                     "sender", text_to_json_string(sender),
                     "kind", kinds[sender_kind_of(sender)],
                     "title", text_to_json_string(sender_title(spelled).text),
                     "hosts", hosts,
                     "limits", limits);
    /* clang-format on */
}

/* @param senders  takes ownership */
static json_t *answer_json(const struct sender_survey *survey, json_t *senders) {
    return json_pack("{s:o, s:b, s:O}", "senders", senders, "more",
                     survey->ranking.count > SENDERS_LISTED, "gaps", survey->gaps);
}

/* ---- the candidates of a typed name ---- */

static struct candidate *add_candidate(struct candidates *all, const char *sender,
                                       const char *envelope) {
    struct candidate *new = &all->each[all->count++];
    const char *at_sign = strrchr(sender, '@');
    *new = (struct candidate){.envelope = envelope};
    (void)snprintf(new->sender, sizeof new->sender, "%s", sender);
    memcpy(new->counted, sender_forms(sender).counted, sizeof new->counted);
    (void)local_user_number(sender, new->number);
    if (at_sign != NULL && at_sign != sender) {
        (void)snprintf(new->domain, sizeof new->domain, "*%s", at_sign);
    }
    return new;
}

static bool is_user_here(const struct typed_sender *sender) {
    return sender->kind == SENDER_USER && !sender->is_unlikely;
}

static void list_candidates(const struct typed_name *typed, struct candidates *out) {
    const struct typed_sender *const end = typed->sender + typed->senders;

    for (const struct typed_sender *each = typed->sender; each < end; each++) {
        if (!is_user_here(each)) {
            continue;
        }
        add_candidate(out, each->here, "")->typed = each;

        /* On another host, a typed number can be of a user without a name. */
        if (*typed->number == '\0' && strcmp(each->here, each->name) != 0) {
            add_candidate(out, each->name, "")->typed = each;
        }
    }
    for (const struct typed_sender *each = typed->sender; each < end; each++) {
        if (!is_user_here(each)) {
            add_candidate(out, each->here, typed->envelope)->typed = each;
        }
    }
}

static json_t *query_of_candidates(const struct candidates *all) {
    json_t *names = json_array();

    for (const struct candidate *each = all->each; each < all->each + all->count; each++) {
        (void)json_array_append_new(names, text_to_json_string(each->counted));
        (void)json_array_append_new(
            names, text_to_json_string(*each->number != '\0' ? each->number : each->domain));
    }
    return json_pack("{s:o}", "senders", names);
}

/* ---- the limits of a candidate ---- */

static bool limit_applies(const struct conf *conf, const struct conf_limit *limit,
                          const struct candidate *candidate) {
    const bool counts_each_sender = (limit->parts & CONF_PART_SENDERS) == CONF_PART_SENDER;

    if (!limit_is_of_senders(limit) || (*candidate->sender == '*' && counts_each_sender)) {
        return false;
    }
    return section_matches_name(conf, limit, PART_SENDER, candidate->sender);
}

static bool has_counter_for_each_receiver(const struct conf_limit *limit) {
    return (limit->parts & ~CONF_PART_SENDERS) != 0;
}

/* Return the sender in the names of a limit's counters for this candidate; "": they have none. */
static const char *counted_name(const struct conf *conf, const struct conf_limit *limit,
                                const struct candidate *candidate) {
    if (!conf_counts_per_sender(limit)) {
        return "";
    }
    if ((limit->parts & CONF_PART_SENDER_DOMAIN) != 0 && *candidate->domain != '\0') {
        return candidate->domain;
    }

    const bool lists_only_number =
        (limit->listed & CONF_PART_SENDER) != 0 && *candidate->number != '\0' &&
        !section_lists_name(conf, limit, CONF_PART_SENDER, candidate->counted);
    return lists_only_number ? candidate->number : candidate->counted;
}

/* List the counters that can be named without a search, because they do not count by receiver. */
static json_t *name_counters_of_candidates(const struct conf *conf, const struct candidates *all) {
    json_t *counters = json_array();

    for (const struct candidate *each = all->each; each < all->each + all->count; each++) {
        for (size_t i = 0; i < conf->limits; i++) {
            const struct conf_limit *limit = &conf->limit[i];
            char counter[SLOTSHARE_COUNTER_MAX + 1];
            if (limit_applies(conf, limit, each) && !has_counter_for_each_receiver(limit)) {
                limit_name_counter(limit, counted_name(conf, limit, each), counter);
                (void)json_array_append_new(counters, text_to_json_string(counter));
            }
        }
    }
    return counters;
}

static void add_counters_for_receivers(const struct sender_survey *survey,
                                       const struct conf_limit *limit, const char *sender,
                                       json_t *limits) {
    const size_t count_before = json_array_size(limits);

    for (size_t i = 0; i < survey->ranking.count; i++) {
        const struct ranked_counter *row = &survey->ranking.row[i];
        if (row->used > 0 && strcmp(row->sender, sender) == 0 &&
            limit_of_counter(survey->conf, row->counter) == limit) {
            (void)json_array_append_new(limits, sender_limit_json(survey, row->counter));
        }
    }
    if (json_array_size(limits) == count_before) {
        (void)json_array_append_new(limits, sender_unused_limit_json(limit));
    }
}

static bool lists_by_name(const struct conf *conf, const struct conf_limit *limit,
                          const struct candidate *candidate) {
    for (uint32_t i = limit->selector; i < limit->selector + limit->selectors; i++) {
        const char *name = conf->selector[i].name;
        if (strcmp(name, candidate->counted) == 0 || strcmp(name, candidate->number) == 0) {
            return true;
        }
    }
    return false;
}

/* Return its limits, and note as evidence that one lists it by name, even as an exception. */
static json_t *list_limits(const struct sender_survey *survey, struct candidate *candidate) {
    const struct conf *conf = survey->conf;
    json_t *limits = json_array();

    for (const struct conf_limit *limit = conf->limit; limit < conf->limit + conf->limits;
         limit++) {
        if (limit_is_of_senders(limit) && lists_by_name(conf, limit, candidate)) {
            candidate->likelihood = SENDER_LISTED;
        }
        if (!limit_applies(conf, limit, candidate)) {
            continue;
        }

        const char *sender = counted_name(conf, limit, candidate);
        if (has_counter_for_each_receiver(limit)) {
            add_counters_for_receivers(survey, limit, sender, limits);
        } else {
            char counter[SLOTSHARE_COUNTER_MAX + 1];
            limit_name_counter(limit, sender, counter);
            (void)json_array_append_new(limits, sender_limit_json(survey, counter));
        }
    }
    return limits;
}

/* ---- its pauses ---- */

static json_t *pause_json(const struct sender_survey *survey, const struct pause_name *name,
                          const json_t *pause) {
    json_t *out = json_deep_copy(pause);
    struct sentence text;

    if (sentence_begin(&text)) {
        pause_write_circumstances(text.out, pause);
    }
    (void)json_object_set_new(out, "text", sentence_end(&text));

    if (sentence_begin(&text)) {
        pause_write_command(text.out, "resume", name);
        suggested_command_write_segment(text.out, survey->reader.name, survey->reader.directory);
    }
    (void)json_object_set_new(out, "command", sentence_end(&text));
    return out;
}

/* Add the pauses that hold the mail of `sender` for any receiver.
 * @param is_envelope  it is a name from address_name(), which only some pauses look at */
static void add_pauses(const struct sender_survey *survey, const char *sender, bool is_envelope,
                       json_t *pauses) {
    char identity[SLOTSHARE_BINDING_MAX + 1];
    const struct slotshare_connection connection = {.binding = identity};
    struct slotshare_explanation why;

    (void)snprintf(identity, sizeof identity, ",%s", sender);
    if (*sender == '\0' ||
        slotshare_explain(survey->reader.handle, &connection, &why) != SLOTSHARE_OK) {
        return;
    }

    for (uint32_t i = 0; i < why.count; i++) {
        const struct pause_name name = pause_name_of_counter(why.counter[i].counter);
        if (name.kind == PAUSE_NONE || (is_envelope && !pause_holds_addresses(&name))) {
            continue;
        }

        const json_t *pause = pauses_find(survey->snapshot.pauses, &name);
        if (pause != NULL && pauses_find(pauses, &name) == NULL) {
            (void)json_array_append_new(pauses, pause_json(survey, &name, pause));
        }
    }
}

/* ---- the view ---- */

/* Return whether a limit counts the candidate, and nobody else. */
static bool is_own_limit(const json_t *limit, const struct candidate *candidate) {
    return *candidate->sender == '*' || !field_is_true(limit, "shared");
}

/* Return a sentence on what the limits do not say about a candidate, or null. */
static json_t *remark_json(const struct sender_survey *survey, const struct candidate *candidate,
                           bool has_own_limit) {
    if (json_array_size(json_object_get(candidate->out, "limits")) == 0) {
        return json_string(
            *candidate->sender == '*'
                ? "no limit counts this domain as a whole"
                : "no limit for senders applies to this name, so its mail is not counted");
    }
    if (candidate->likelihood >= SENDER_SEEN) {
        return json_null();
    }
    if (!has_own_limit) {
        return json_string("no limit counts this name by itself, so its own mail is not known");
    }
    if (candidate->likelihood == SENDER_LISTED || json_array_size(survey->gaps) > 0) {
        return json_string("no mail of this name is known to count now");
    }
    if (*candidate->envelope != '\0') {
        return json_string(
            "no mail of this name counts now: none has left lately, or it is misspelt, "
            "or its mail counts for another login or a local user");
    }
    return json_string("no mail of this name counts now: none has left lately, or it is misspelt");
}

/* Return whether the counter of one sender is raised or lowered. */
static bool has_override(const struct sender_survey *survey, const char *counter) {
    struct slotshare_detail detail;

    return counter_is_of_sender(counter) &&
           slotshare_explain_detail(survey->reader.handle, counter, NULL, &detail, sizeof detail) ==
               SLOTSHARE_OK &&
           (detail.flags & SLOTSHARE_DETAIL_OF_COUNTER) != 0;
}

static bool has_own_pause(const json_t *pauses) {
    const struct pause_name all_mail = {.kind = PAUSE_ALL};
    return json_array_size(pauses) > (pauses_find(pauses, &all_mail) != NULL ? 1U : 0U);
}

static void describe_candidate(const struct sender_survey *survey, const struct typed_name *typed,
                               struct candidate *candidate) {
    json_t *limits = list_limits(survey, candidate);
    json_t *queue =
        sender_queue_json(&survey->snapshot, candidate->counted, candidate->envelope, limits);
    json_t *results = sender_results_json(survey->snapshot.mail, candidate->counted);
    json_t *pauses = json_array();
    add_pauses(survey, candidate->sender, /* is_envelope = */ false, pauses);
    add_pauses(survey, candidate->envelope, /* is_envelope = */ true, pauses);

    bool has_own_limit = false;
    const bool has_queue = field_number(queue, "held") > 0;
    const bool waits_by_address =
        has_queue && *candidate->envelope != '\0' && json_array_size(pauses) > 0;
    bool has_mail = has_queue && !field_is_true(queue, "shared") && !waits_by_address;
    has_mail |= field_number(results, "accepted") + field_number(results, "rejected") > 0;
    has_mail |= json_object_get(queue, "warning") != NULL; /* that mail is in no row of the table */
    size_t i;
    const json_t *limit;
    json_array_foreach(limits, i, limit) {
        if (is_own_limit(limit, candidate)) {
            has_own_limit = true;
            has_mail |= field_number(limit, "used") > 0;
        }
        if (has_override(survey, field_text(limit, "counter"))) {
            candidate->likelihood = SENDER_LISTED;
        }
    }
    if (has_mail) {
        candidate->likelihood = SENDER_HAS_MAIL;
    } else if (waits_by_address) {
        candidate->likelihood = SENDER_SEEN;
    }

    const bool is_known = candidate->likelihood >= SENDER_LISTED || has_own_pause(pauses);
    candidate->exists |= is_known;
    candidate->mail_waits = has_queue;
    candidate->out = sender_json(candidate->counted,
                                 typed_name_spell_sender(typed, candidate->counted).text, limits);
    /* clang-format off */
    (void)json_object_update_new(candidate->out, json_pack("{s:b, s:b, s:o, s:o, s:o, s:o*}",
        "seen", has_mail || waits_by_address,
        "known", is_known,
        "remark", remark_json(survey, candidate, has_own_limit),
        "pauses", pauses,
        "queue", queue,
        "results", results));
    /* clang-format on */
}

static bool has_counter(const json_t *sender, const char *counter) {
    return field_find(json_object_get(sender, "limits"), "counter", counter) != NULL;
}

/* Return whether a user's number, or another spelling, has only mail that is shown already. */
static bool repeats_chosen(const json_t *chosen, const struct candidate *candidate) {
    const json_t *named = field_find(chosen, "kind", field_text(candidate->out, "kind"));
    size_t i;
    const json_t *limit;

    if (named == NULL) {
        return false;
    }
    json_array_foreach(json_object_get(candidate->out, "limits"), i, limit) {
        if (field_number(limit, "used") > 0 && !has_counter(named, field_text(limit, "counter"))) {
            return false;
        }
    }
    return true;
}

static enum sender_likelihood likelihood_by_form(const struct sender_survey *survey,
                                                 const struct typed_name *typed,
                                                 const struct typed_sender *sender) {
    if (sender->is_unlikely) {
        const bool has_other_hosts = survey->snapshot.segment.stat.clustered;
        return sender->kind == SENDER_USER && !has_other_hosts ? SENDER_UNLIKELY : SENDER_POSSIBLE;
    }

    /* Each login has an address, and anybody can send with that. */
    const bool is_twin = sender->kind == SENDER_ADDRESS && *typed->login != '\0';
    return is_twin && !typed->is_by_address ? SENDER_POSSIBLE : SENDER_LIKELY;
}

/* Choose among the candidates, and release the others. */
static json_t *choose_candidates(const struct sender_survey *survey, const struct typed_name *typed,
                                 struct candidates *all) {
    json_t *chosen = json_array();
    enum sender_likelihood highest = SENDER_UNLIKELY;

    for (size_t i = 0; i < all->count; i++) {
        highest = MAX(highest, all->each[i].likelihood);
    }
    for (size_t i = 0; i < all->count; i++) {
        struct candidate *each = &all->each[i];
        const bool is_meant = highest < SENDER_LISTED ? i == 0 : each->likelihood == highest;
        if (is_meant && !repeats_chosen(chosen, each)) {
            (void)json_array_append(chosen, each->out);
        } else {
            each->likelihood = likelihood_by_form(survey, typed, each->typed);
        }
        json_decref(each->out);
    }
    return chosen;
}

/* Call it before the bridge is asked, while the ranking has only counters that exist. */
static bool is_user_or_has_counter(const struct sender_ranking *ranking,
                                   const struct candidate *candidate) {
    for (size_t i = 0; i < ranking->count; i++) {
        const char *sender = ranking->row[i].sender;
        if (strcmp(sender, candidate->counted) == 0 || strcmp(sender, candidate->number) == 0) {
            return true;
        }
    }
    return *candidate->number != '\0' && !sender_is_unused_number(candidate->number);
}

/* @param all  gets the candidates, also after an error. @return as sender_view_json() */
static json_t *weigh_candidates(const struct sender_source *source, const struct typed_name *typed,
                                struct candidates *all, char *error, size_t size) {
    struct sender_survey survey;
    json_t *answer = NULL;

    list_candidates(typed, all);
    (void)snprintf(error, size, "out of memory");
    const bool is_read =
        sender_survey_begin(&survey, source, query_of_candidates(all), error, size);
    for (struct candidate *each = all->each; each < all->each + all->count; each++) {
        each->likelihood = likelihood_by_form(&survey, typed, each->typed);
        each->exists = is_user_or_has_counter(&survey.ranking, each);
    }

    if (is_read) {
        json_t *counters = name_counters_of_candidates(survey.conf, all);
        sender_survey_ask_bridge(&survey, counters);
        json_decref(counters);

        for (size_t i = 0; i < all->count; i++) {
            describe_candidate(&survey, typed, &all->each[i]);
        }
        answer = answer_json(&survey, choose_candidates(&survey, typed, all));
    }
    sender_survey_end(&survey);
    return answer;
}

json_t *sender_view_json(const struct sender_source *source, const char *typed_name, char *error,
                         size_t size) {
    struct typed_name typed;
    struct candidates all = {.count = 0};

    if (!typed_name_read_sender(typed_name, &typed)) {
        (void)snprintf(error, size, "this is not the name of a sender, nor *@DOMAIN");
        return NULL;
    }
    return weigh_candidates(source, &typed, &all, error, size);
}

/* ---- the ranks ---- */

static bool is_likelier(const struct candidate *one, const struct candidate *other) {
    if (one->likelihood != other->likelihood) {
        return one->likelihood > other->likelihood;
    }
    return one->mail_waits && !other->mail_waits;
}

void sender_view_rank(const struct sender_source *source, const struct typed_name *typed,
                      struct ranked_sender out[TYPED_SENDERS_MAX]) {
    struct candidates all = {.count = 0};
    bool is_ranked[TYPED_SENDERS_MAX] = {false};
    char ignored[1];

    json_decref(weigh_candidates(source, typed, &all, ignored, sizeof ignored));

    /* A selection sort. A user's number has two candidates, of which the likelier one counts. */
    for (size_t rank = 0; rank < typed->senders; rank++) {
        const struct candidate *best = NULL;
        for (const struct candidate *each = all.each; each < all.each + all.count; each++) {
            if (!is_ranked[each->typed - typed->sender] &&
                (best == NULL || is_likelier(each, best))) {
                best = each;
            }
        }
        INVARIANT(best != NULL);
        is_ranked[best->typed - typed->sender] = true;
        out[rank] = (struct ranked_sender){best->typed, best->likelihood, best->exists};
    }
}

/* ---- the list ---- */

/* A stored name has '_' for each unusual byte. A long one is cut and gets a hash, so only the whole
 * name finds that by its end. */
static json_t *query_of_search(const char *find) {
    char part[SLOTSHARE_SENDER_MAX + 1] = "";
    struct typed_name typed;

    for (size_t i = 0; find[i] != '\0' && i < SLOTSHARE_SENDER_MAX; i++) {
        char stored[SLOTSHARE_SENDER_MAX + 1];
        sender_normalize((char[]){find[i], '\0'}, stored);
        part[i] = (char)(find[i] == '*' ? '*' : *stored);
    }

    if (*find == '\0' || !typed_name_read_sender(find, &typed)) {
        return json_pack("{s:s}", "find", part);
    }
    return json_pack("{s:s, s:[s, s]}", "find", part, "senders", typed.login, typed.other);
}

/* Return a new array of the counters that a ranked sender has, whatever its receivers. */
static json_t *name_counters_of_ranked(const struct sender_survey *survey, size_t rank) {
    struct candidates one = {.count = 0};

    (void)add_candidate(&one, survey->ranking.row[rank].sender, /* envelope = */ "");
    return name_counters_of_candidates(survey->conf, &one);
}

/* The bridge has told only of each sender's most used counter, so ask again if there are others. */
static void ask_bridge_for_other_counters(struct sender_survey *survey) {
    json_t *counters = json_array();

    for (size_t rank = 0; rank < survey->ranking.count; rank++) {
        json_t *of_sender = name_counters_of_ranked(survey, rank);
        size_t i;
        json_t *counter;
        json_array_foreach(of_sender, i, counter) {
            if (json_object_get(survey->counters, json_string_value(counter)) == NULL) {
                (void)json_array_append(counters, counter);
            }
        }
        json_decref(of_sender);
    }

    if (survey->counters != NULL && json_array_size(counters) > 0) {
        sender_survey_add_counters(survey, counters);
    }
    json_decref(counters);
}

/* Return whether a list shows `limit` instead of `shown`. A limit that the sender has not used, or
 * uses with others, says nothing about that sender until it is full. */
static bool is_tighter(const json_t *limit, const json_t *shown) {
    const int64_t left = field_number(limit, "left");
    const bool is_telling =
        left == 0 || (field_number(limit, "used") > 0 && !field_is_true(limit, "shared"));

    if (limit == NULL || !is_telling || field_is_true(limit, "observed")) {
        return false;
    }
    return field_is_true(shown, "observed") || left < field_number(shown, "left");
}

/* Describe the limit of which a ranked sender has least left. NULL: its limit is gone */
static json_t *tightest_limit_json(const struct sender_survey *survey, size_t rank) {
    json_t *tightest = sender_limit_json(survey, survey->ranking.row[rank].counter);
    json_t *counters = name_counters_of_ranked(survey, rank);
    size_t i;
    const json_t *counter;

    json_array_foreach(counters, i, counter) {
        json_t *limit = sender_limit_json(survey, json_string_value(counter));
        if (is_tighter(limit, tightest)) {
            json_decref(tightest);
            tightest = json_incref(limit);
        }
        json_decref(limit);
    }
    json_decref(counters);
    return tightest;
}

static json_t *list_ranked_senders(const struct sender_survey *survey) {
    json_t *senders = json_array();

    for (size_t i = 0; i < survey->ranking.count && i < SENDERS_LISTED; i++) {
        json_t *limit = tightest_limit_json(survey, i);
        if (limit != NULL) {
            const char *name = survey->ranking.row[i].sender;
            json_t *sender = sender_json(name, name, json_pack("[o]", limit));
            json_t *pauses = json_array();

            add_pauses(survey, name, /* is_envelope = */ false, pauses);
            (void)json_object_set_new(sender, "pauses", pauses);
            (void)json_array_append_new(senders, sender);
        }
    }
    return senders;
}

json_t *sender_list_json(const struct sender_source *source, const char *find, char *error,
                         size_t size) {
    struct sender_survey survey;
    json_t *answer = NULL;

    (void)snprintf(error, size, "out of memory");
    if (sender_survey_begin(&survey, source, query_of_search(find), error, size)) {
        sender_survey_ask_bridge(&survey, /* further = */ NULL);
        ask_bridge_for_other_counters(&survey);
        answer = answer_json(&survey, list_ranked_senders(&survey));
    }
    sender_survey_end(&survey);
    return answer;
}

/* ---- the search ---- */

/* Add the senders whose names contain `part` to "matches", unless the answer has them. */
static void add_matches(const struct sender_source *source, const struct typed_name *typed,
                        const char *part, json_t *answer) {
    json_t *matches = json_object_get(answer, "matches");
    char ignored[1];
    json_t *list = sender_list_json(source, part, ignored, sizeof ignored);
    size_t i;
    json_t *match;

    json_array_foreach(json_object_get(list, "senders"), i, match) {
        const char *name = field_text(match, "sender");
        if (field_find(json_object_get(answer, "senders"), "sender", name) == NULL &&
            field_find(matches, "sender", name) == NULL &&
            spelling_compare_domain(name, typed->text) != DOMAIN_LOOK_ALIKE) {
            (void)json_array_append(matches, match);
        }
    }
    if (field_is_true(list, "more")) {
        (void)json_object_set_new(answer, "more", json_true());
    }
    json_decref(list);
}

json_t *sender_search_json(const struct sender_source *source, const char *typed_name,
                           bool wants_all, char *error, size_t size) {
    json_t *answer = sender_view_json(source, typed_name, error, size);
    const json_t *first = json_array_get(json_object_get(answer, "senders"), 0);
    const bool is_domain = field_equals(first, "kind", "domain");
    struct typed_name typed;

    if (answer == NULL || !typed_name_read_sender(typed_name, &typed)) {
        return answer;
    }
    (void)json_object_set_new(answer, "matches", json_array());
    if (!wants_all && !is_domain && field_is_true(first, "seen")) {
        return answer;
    }

    /* A name without an '@' can be a domain. As a pattern, it gets the spellings of that. */
    char pattern[SPELLING_BYTES];
    const char *prefix = is_domain || strchr(typed.text, '@') != NULL ? "" : "*@";
    const size_t skipped = is_domain ? strlen("*") : strlen(prefix);
    (void)snprintf(pattern, sizeof pattern, "%s%s", prefix, typed.text);

    (void)json_object_set_new(answer, "more", json_false());
    for (enum spelling spelling = 0; spelling < SPELLINGS; spelling++) {
        char buffer[SPELLING_BYTES];
        const char *text = spelling_of_sender(pattern, spelling, buffer);
        if (spelling == SPELLING_AS_GIVEN || text == buffer) {
            add_matches(source, &typed, text + skipped, answer);
        }
    }
    return answer;
}
