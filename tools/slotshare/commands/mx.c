/* SPDX-License-Identifier: MIT */
/*
 * slotshare mx: list the MX hosts of a domain, and the limit that applies to a connection to
 * each. The limits are those in force in a segment, or with --config, those of a file.
 *
 * Each host is first described as a JSON object, which the help text at the end of this file
 * documents. The table is printed from those objects, so that both forms agree.
 */
#include <inttypes.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>

#include "base/macros.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/bridge_client.h"
#include "tools/slotshare/limits/limit_source.h"
#include "tools/slotshare/names/mx_lookup.h"

enum { FORMAT_VERSION = 1 };

struct settings {
    struct bridge_client client;
    const char *config, *binding, *server;
    bool json;
};

static const struct option_row option_rows[] = {
    {'c', OPTION_TEXT, "config", "FILE", AT(config), 0, 0,
     "show the limits of this configuration file"},
    {'n', OPTION_TEXT, "name", "NAME", AT(client.name), 0, 0,
     "show the limits in force in this segment (default:\n"
     "slotshare, when there is no --config)"},
    OPTION_ROW_DIRECTORY(AT(client.directory)),
    OPTION_ROW_BINDING(AT(binding)),
    {0, OPTION_TEXT, "server", "ADDRESS[:PORT]", AT(server), 0, 0,
     "ask this name server (default: those of /etc/resolv.conf)"},
    {'j', OPTION_FLAG, "json", NULL, AT(json), 0, 0, "print one JSON object"},
    OPTION_ROW_HELP,
};

/* A file has no usage, so its numbers are null. */
static json_t *usage_json(bool in_force, const int *number) {
    return in_force ? json_integer(*number) : json_null();
}

/* Describe a host, and the limit of a connection to it. `in_force` is true if the limit is from
 * a segment, and so has a usage. */
static json_t *host_json(const struct mx_host *host, const struct slotshare_limit *limit,
                         bool in_force) {
    /* clang-format off */
    return json_pack("{s:o, s:I, s:I, s:o, s:s, s:i, s:I, s:b, s:o, s:o, s:o, s:o}",
                     "host", text_to_json_string(host->name),
                     "preference", (json_int_t)host->preference,
                     "ttl", (json_int_t)host->ttl,
                     "counter", text_to_json_string(limit->counter),
                     "scope", slotshare_scope_name(limit->scope),
                     "limit", limit->limit,
                     "seconds", (json_int_t)limit->seconds,
                     "observed", limit->observed,
                     "source", text_to_json_string(limit->source),
                     "share", usage_json(in_force, &limit->share),
                     "in_use", usage_json(in_force, &limit->in_use),
                     "cluster_in_use", usage_json(in_force, &limit->cluster_in_use));
    /* clang-format on */
}

static struct short_text format_number_field(const json_t *host, const char *key) {
    if (json_is_null(json_object_get(host, key))) {
        return (struct short_text){"-"};
    }
    return text_format_limit(field_number(host, key));
}

static void print_mx_row(const json_t *host, int host_width) {
    struct short_text limit = format_number_field(host, "limit");
    const char *source = field_text(host, "source");
    const int64_t seconds = field_number(host, "seconds");
    if (seconds != 0) {
        (void)snprintf(limit.text, sizeof limit.text, "%" PRId64 "/%" PRId64,
                       field_number(host, "limit"), seconds);
    }

    /* clang-format off */
    print_line(stdout, "%5" PRId64 "  %-*s  %7" PRId64 "  %9s  %9s  %6s  %7s  %-15s  %s  (%s%s)",
               field_number(host, "preference"),
               host_width, field_text(host, "host"),
               field_number(host, "ttl"),
               limit.text,
               format_number_field(host, "share").text,
               format_number_field(host, "in_use").text,
               format_number_field(host, "cluster_in_use").text,
               field_text(host, "scope"),
               field_text(host, "counter"),
               *source != '\0' ? source : "-",
               field_is_true(host, "observed") ? "; only observed" : "");
    /* clang-format on */
}

static int width_of_host_column(const struct mx_list *list) {
    int width = (int)strlen("HOST");
    for (size_t i = 0; i < list->count; i++) {
        const int length = (int)strlen(list->host[i].name);
        width = MAX(length, width);
    }
    return width;
}

static void print_mx_table(const struct mx_list *list, const char *domain, const json_t *hosts) {
    const int host_width = width_of_host_column(list);
    const char *title = list->implicit ? "no MX record: mail goes to its own address" : "MX hosts";

    print_line(stdout, "%s: %s", domain, title);
    printf("%5s  %-*s  %7s  %9s  %9s  %6s  %7s  %-15s  %s\n", "PREF", host_width, "HOST", "TTL",
           "LIMIT", "SHARE", "IN USE", "CLUSTER", "SCOPE", "COUNTED AS");

    size_t i;
    json_t *host;
    json_array_foreach(hosts, i, host) {
        print_mx_row(host, host_width);
    }
}

static int show_mx_hosts(const char *program, const struct settings *settings, const char *domain,
                         const struct mx_list *list, const struct limits *limits) {
    json_t *hosts = json_array();
    for (size_t i = 0; i < list->count; i++) {
        const char *binding = settings->binding != NULL ? settings->binding : "";
        const struct slotshare_connection connection = {binding, domain, list->host[i].name};
        struct slotshare_explanation why;
        const int result = limits_explain(limits, &connection, /* counter = */ "", &why);
        if (result != SLOTSHARE_OK) {
            json_decref(hosts);
            return command_print_library_error(program, result, "");
        }

        const bool in_force = limits->source.handle != NULL;
        json_t *host = host_json(&list->host[i], &why.counter[why.decisive], in_force);
        (void)json_array_append_new(hosts, host);
    }

    if (settings->json) {
        /* clang-format off */
        json_t *root = json_pack("{s:i, s:o, s:b, s:o}",
                                 "format", FORMAT_VERSION,
                                 "domain", text_to_json_string(domain),
                                 "implicit", (int)list->implicit,
                                 "hosts", hosts);
        /* clang-format on */
        return command_print_json(program, root);
    }

    print_mx_table(list, domain, hosts);
    json_decref(hosts);
    return command_flush_stdout(program, EX_OK);
}

static int run_mx(const struct command *self, int argc, char **argv) {
    struct settings settings = {0};
    struct limits limits;
    struct mx_list list = {0};

    const int first = command_parse_or_exit(self, argc, argv, &settings);
    if (argc - first != 1) {
        return command_print_usage_error(self, "takes one domain");
    }

    /* Before the first start, the limits are only in the file. */
    struct slotshare_segment_stat stat;
    const bool names_limits = settings.config != NULL || settings.client.name != NULL ||
                              settings.client.directory != NULL;
    if (!names_limits && !read_segment_stat(/* name = */ NULL, /* directory = */ NULL, &stat)) {
        settings.config = conf_find_usual_file();
    }

    int status = limits_open(self, settings.config, &settings.client, &limits);
    if (status == EX_OK) {
        status = mx_look_up(self->program, argv[first], settings.server, &list);
        fputs(list.error, stderr);
    }
    if (status == EX_OK) {
        status = show_mx_hosts(self->program, &settings, argv[first], &list, &limits);
    }

    free(list.host);
    limits_free(&limits);
    return status;
}

const struct command command_mx = {
    .program = "slotshare mx",
    .synopsis = "[OPTION]... DOMAIN",
    .summary = "list the MX hosts of a domain, and the limit of each",
    .examples = "slotshare mx gmail.com",
    .details =
        "Looks up the MX records of the domain, and prints a line for each host:\n"
        "\n"
        "  PREF, TTL        from the MX record. A caching server reports the time that is left\n"
        "  LIMIT            the limit that applies to a connection to this host; N/S: a rate\n"
        "  SHARE, IN USE    slots that this host can hold, and holds\n"
        "  CLUSTER          slots that the cluster holds\n"
        "\n"
        "A domain without MX records is its own host (RFC 5321).\n"
        "\n"
        "JSON: format (1), domain, implicit (true: there is no MX record), and hosts. This is\n"
        "an array of host, preference, ttl (seconds), counter, scope, limit (-1: unlimited),\n"
        "seconds (of a rate; otherwise 0), observed (true: enforce = no), source (file:line of\n"
        "the limit; '': not set), share, in_use and cluster_in_use (null with --config).",
    .options = option_rows,
    .operands = "<domain>",
    .exits = "  0      listed\n"
             "  64     wrong usage\n"
             "  68     mail to the domain has nowhere to go: there is no such domain, or it "
             "accepts none\n"
             "  69     the segment is missing, removed, damaged, or of another version\n"
             "  71     an error of the operating system\n"
             "  75     no name server has answered\n"
             "  78     the configuration file has errors",
    .run = run_mx,
};
