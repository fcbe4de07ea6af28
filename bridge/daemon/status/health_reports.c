/* SPDX-License-Identifier: MIT */
#include "bridge/daemon/status/health_reports.h"

#include <string.h>

#include "bridge/daemon/base/members.h"
#include "bridge/daemon/internal.h"
#include "bridge/daemon/status/sampler.h"
#include "shm/monitor/bridge_reply.h"
#include "shm/monitor/mail/table.h"

enum {
    STALE_MS = 10000,         /* drop a report after this time */
    MESSAGE_MAX = 256 * 1024, /* bytes */
    MAIL_BYTES_MAX = 64 * 1024,
};

/* ---- reading a report ---- */

struct silence health_reported_silence_duration(const struct member *listener,
                                                const struct member *member) {
    const json_t *found =
        json_object_get(json_object_get(listener->report, "unheard"), member->name);
    return (struct silence){.lasts = found != NULL,
                            .never = field_is_true(found, "never"),
                            .ms = field_number(found, "ms"),
                            .since = field_number(found, "since"),
                            .url = field_text(found, "url")};
}

void reported_usage_of(const struct member *member, struct reported_usage *out) {
    if (member->report != NULL) {
        *out = (struct reported_usage){.session = field_is_true(member->report, "session"),
                                       .connections = field_number(member->report, "connections"),
                                       .wants = field_number(member->report, "wants")};
    }
}

/* If several nodes report a problem, its text is that of the one that receives from most members,
 * because its sums are complete. */
void health_reports_add_problems(const struct status *status, struct problem_list *out) {
    for (size_t unheard = 0; unheard < CORE_MEMBERS_MAX; unheard++) {
        for (size_t i = 0; i < status->listed_count; i++) {
            const json_t *report = status->listed[i]->member->report;
            const bool next = json_object_size(json_object_get(report, "unheard")) == unheard;
            size_t j;
            json_t *entry;
            json_array_foreach(next ? json_object_get(report, "trouble") : NULL, j, entry) {
                problem_add_json(out, entry, PROBLEM_WAIT_MS);
            }
        }
    }
}

json_t *health_reports_mail_table(const struct status *status) {
    json_t *hosts = json_object();
    for (size_t i = 0; i < status->listed_count; i++) {
        const struct member *member = status->listed[i]->member;
        json_t *reports = json_object_get(member->report, "mail");
        if (!status->listed[i]->witness) {
            (void)json_object_set(hosts, member->name, reports != NULL ? reports : json_null());
        }
    }
    json_t *table = status->listed_count > 0 ? mail_table_merge(hosts) : NULL;
    json_decref(hosts);
    return table;
}

/* ---- this node's report ---- */

static void store_member_health_report(struct member *member, json_t *report, uint64_t now) {
    json_decref(member->report);
    member->report = report;
    member->reported = now;
}

static json_t *silent_members_json(const struct daemon *daemon) {
    json_t *out = json_object();
    status_each_member(&daemon->status, each) {
        const bool never = each->contact == CONTACT_NEVER;
        const uint64_t last = never ? each->member->added : each->protocol.received;
        if (status_is_silent(each)) {
            set_field(out, each->member->name,
                      json_pack("{s:s, s:I, s:I, s:b}", "url", each->member->url, "ms",
                                (json_int_t)(daemon->now - last), "since",
                                (json_int_t)daemon_wall_time(last), "never", never));
        }
    }
    return out;
}

/* Members drop a message that is too large, and would then think that this node is down. */
static json_t *own_mail_reports(const struct daemon *daemon) {
    json_t *reports = sampler_get_mail_reports(daemon->sampler);
    if (json_dumpb(reports, NULL, 0, JSON_COMPACT) > MAIL_BYTES_MAX) {
        json_decref(reports);
        return NULL;
    }
    return reports;
}

static json_t *build_own_health_report(const struct daemon *daemon) {
    const struct status *status = &daemon->status;
    status_each_member(status, each) {
        if (each->contact == CONTACT_SELF) {
            return json_pack("{s:o, s:o, s:b, s:i, s:i, s:o*}", "trouble",
                             problems_to_json_array(&status->local, false), "unheard",
                             silent_members_json(daemon), "session", each->session, "connections",
                             each->usage.in_use, "wants", each->usage.wants, "mail",
                             own_mail_reports(daemon));
        }
    }
    return NULL;
}

void health_reports_update(struct daemon *daemon, struct member *self) {
    store_member_health_report(self, build_own_health_report(daemon), daemon->now);
    daemon_each_member(daemon, member) {
        /* If a silent member still runs, others relay its report each second. */
        const uint64_t most = health_reported_silence_duration(self, member).lasts
                                  ? REPORTS_DELAY_MS - SILENT_MS
                                  : STALE_MS;
        if (member->report != NULL && daemon->now > member->reported + most) {
            store_member_health_report(member, NULL, 0);
        }
    }
}

/* ---- gossip ---- */

/* Return whether a member that receives from this node needs the report of another one from
 * here. */
static bool report_needs_relay(const struct daemon *daemon, const struct member *self,
                               const struct member *member) {
    bool missed = false;
    daemon_each_member(daemon, other) {
        missed = missed || (health_reported_silence_duration(other, member).lasts &&
                            !health_reported_silence_duration(other, self).lasts);
    }
    return missed && !health_reported_silence_duration(self, member).lasts;
}

char *health_reports_serialize(const struct daemon *daemon) {
    const struct member *self = daemon_member(daemon, daemon->self);
    json_t *all = json_object();
    size_t size = 0;

    daemon_each_member(daemon, member) {
        if (self == NULL || member->report == NULL ||
            (member != self && !report_needs_relay(daemon, self, member))) {
            continue;
        }
        json_t *report = json_copy(member->report);
        if (member != self) {
            (void)json_object_del(report, "mail"); /* it would crowd out other members' reports */
            size += json_dumpb(report, NULL, 0, JSON_COMPACT);
        }
        if (member == self || size < MESSAGE_MAX / 2) {
            (void)json_object_set(all, member->name, report);
        }
        json_decref(report);
    }
    char *text = json_dumps(all, JSON_COMPACT);
    json_decref(all);
    return text;
}

void health_reports_receive(struct daemon *daemon, const struct member *from, const char *text) {
    const struct member *self = daemon_member(daemon, daemon->self);
    json_t *all = self != NULL && strlen(text) <= MESSAGE_MAX ? json_loads(text, 0, NULL) : NULL;
    daemon_each_member(daemon, member) {
        json_t *report = json_object_get(all, member->name);
        if (all != NULL && json_is_object(json_object_get(report, "unheard")) &&
            json_array_size(json_object_get(report, "trouble")) <= PROBLEMS_MAX &&
            (member == from || health_reported_silence_duration(self, member).lasts)) {
            store_member_health_report(member, json_incref(report), daemon->now);
        }
    }
    json_decref(all);
}
