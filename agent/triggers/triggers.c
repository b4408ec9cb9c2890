#include "agent/triggers/triggers.h"

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>

#include "agent/jobs/batch.h"
#include "agent/triggers/hints.h"
#include "agent/triggers/kind.h"
#include "agent/triggers/options.h"
#include "agent/triggers/triggers_internal.h"
#include "common/ids.h"
#include "common/insist.h"
#include "common/map.h"
#include "common/mem.h"

static const char *const overlap_of_names[] = { "run", "pipeline" };
static const char *const overlap_names[] = { "allow", "forbid", "replace" };
static const char *const catch_up_names[] = { "none", "one", "all" };
static const char *const on_names[] = { "succeeded", "failed", "ended", "missed" };

const char *trigger_after_get_outcome_name(enum trigger_after_on v)
{
    REQUIRE((size_t)v < ARRAY_LEN(on_names));
    return on_names[v];
}

uint64_t trigger_hash_schedule_name(struct str job, struct str name)
{
    /* The hash's seeds are constants, so that every node and every release gets the same value. */
    uint64_t h = map_hash(0x7472696767657273, 0x6a6f626e616d6573, job.p, job.n);

    return map_hash(h, 0x7363686564756c65, name.p, name.n);
}

void trigger_doc_add_problem(struct trigger_doc *d, const char *member, const char *fmt, ...)
{
    struct trigger_problems *ps = d->problems;
    va_list ap;

    if (ps->n == TRIGGER_PROBLEMS_MAX) {
        return;
    }
    struct trigger_problem *p = &ps->items[ps->n++];
    (void)snprintf(p->field, sizeof p->field, "%.80s%s%.24s", d->where, member[0] ? "." : "",
                   member);
    va_start(ap, fmt);
    (void)vsnprintf(p->detail, sizeof p->detail, fmt, ap);
    va_end(ap);
}

/* Takes the result of parsing a member, and records an error's message as a problem of the
 * document. Returns true if rc is 0. */
static bool record_parse_result(struct trigger_doc *d, const char *member, int rc,
                                const struct err *e)
{
    if (rc != 0) {
        trigger_doc_add_problem(d, member, "%s", err_text(e));
    }
    return rc == 0;
}

void trigger_doc_report_unknown_field(struct trigger_doc *d, const struct json *m, const char *best)
{
    char name[32];

    (void)snprintf(name, sizeof name, "%.*s", STR_ARG(str_slice(m->key, 0, 20)));
    if (best != NULL) {
        trigger_doc_add_problem(d, name, "is not a known field; did you mean \"%s\"?", best);
    } else {
        trigger_doc_add_problem(d, name, "is not a known field");
    }
}

/* The JSON members of each kind of trigger, and other tools' names for them, for "did you mean"
 * suggestions. */
static const struct {
    const char *name, *is; /* `is`: our name for another tool's `name`; NULL if `name` is ours */
} members[TRIGGER_KINDS_LEN][17] = {
    [TRIGGER_SCHEDULES] = { { "name", NULL },
                            { "cron", NULL },
                            { "run_every", NULL },
                            { "time_zone", NULL },
                            { "overlap", NULL },
                            { "overlap_of", NULL },
                            { "catch_up", NULL },
                            { "jitter", NULL },
                            { "start_deadline", NULL },
                            { "start_at", NULL },
                            { "end_at", NULL },
                            { "run_times", NULL },
                            { "paused", NULL },
                            { "schedule", "cron" },
                            { "suspend", "paused" },
                            { "concurrencyPolicy", "overlap" } },
    [TRIGGER_HOOKS] = { { "name", NULL },
                        { "verify", NULL },
                        { "secret", NULL },
                        { "when", NULL },
                        { "headers", NULL } },
    [TRIGGER_SENSORS] = { { "name", NULL },
                          { "mqtt", NULL },
                          { "node", NULL },
                          { "when", NULL },
                          { "rearm", NULL },
                          { "for", NULL },
                          { "debounce", NULL },
                          { "every", NULL },
                          { "qos", NULL },
                          { "topic", "mqtt" } },
    [TRIGGER_EVENTS] = { { "name", NULL },
                         { "type", NULL },
                         { "source", NULL },
                         { "subject", NULL },
                         { "when", NULL } },
    [TRIGGER_AFTER] = { { "job", NULL },
                        { "jobs", NULL },
                        { "on", NULL },
                        { "payload", NULL },
                        { "pipeline", NULL },
                        { "each", NULL },
                        { "batch", NULL },
                        { "when", NULL },
                        { "rounds", NULL },
                        { "if", "when" },
                        { "for_each", "each" },
                        { "map", "each" } },
};

void trigger_doc_reject_field(struct trigger_doc *d, const struct json *m)
{
    const char *best = NULL;
    const char *is = NULL;

    for (size_t i = 0; i < ARRAY_LEN(members[0]) && members[d->kind][i].name != NULL; i++) {
        const char *nearer = str_nearer(m->key, best, members[d->kind][i].name);
        if (nearer != best) {
            best = nearer;
            is = members[d->kind][i].is;
        }
    }
    trigger_doc_report_unknown_field(d, m, is != NULL ? is : best);
}

/* ---- members that several kinds have ---- */

void trigger_doc_read_name(struct trigger_doc *d, const struct json *m, const char *member,
                           char dst[TRIGGER_NAME_MAX + 1])
{
    struct str s;

    if (!json_str(m, &s) || !trigger_is_valid_name(s)) {
        trigger_doc_add_problem(d, member, "must be letters, digits, '.', '_', '-', at most %d",
                                TRIGGER_NAME_MAX);
    } else {
        (void)str_copy(dst, TRIGGER_NAME_MAX + 1, s);
    }
}

void trigger_doc_read_condition(struct trigger_doc *d, const struct json *m, const char *member,
                                const char *const *names, struct trigger_when **ret)
{
    struct err e = { 0 };
    struct str s;

    if (!json_str(m, &s)) {
        trigger_doc_add_problem(d, member, "must be a condition, not %s", json_type_name(m->type));
    } else if (*ret == NULL) {
        (void)record_parse_result(d, member, trigger_compile_condition(s, names, ret, &e), &e);
    }
}

void trigger_doc_read_duration(struct trigger_doc *d, const struct json *m, const char *member,
                               uint64_t min, uint64_t max, uint64_t *ret)
{
    struct err e = { 0 };

    (void)record_parse_result(d, member, trigger_parse_duration_field(m, member, min, max, ret, &e),
                              &e);
}

/* Returns the index of m's value in names. */
static size_t read_enum_field(struct trigger_doc *d, const struct json *m, const char *member,
                              const char *const *names, size_t n)
{
    struct err e = { 0 };
    size_t i = 0;

    (void)record_parse_result(d, member, trigger_parse_enum_field(m, member, names, n, &i, &e), &e);
    return i;
}

void trigger_doc_read_text(struct trigger_doc *d, const struct json *m, const char *member,
                           char *dst, size_t cap)
{
    struct err e = { 0 };
    struct str s;

    if (record_parse_result(d, member, trigger_parse_string_field(m, member, 1, cap - 1, &s, &e),
                            &e)) {
        (void)str_copy(dst, cap, s);
    }
}

/* ---- schedules ---- */

#define DAY_MS (UINT64_C(86400) * 1000)

struct schedule_text {
    const struct json *cron;
    const struct json *every;
};

static void read_schedule_field(struct trigger_doc *d, const struct json *m,
                                struct trigger_draft *x, struct schedule_text *text)
{
    struct trigger_schedule *s = &x->s;
    struct err e = { 0 };
    uint64_t ms = 0;

    if (str_eqs(m->key, "name")) {
        trigger_doc_read_name(d, m, "name", x->name);
    } else if (str_eqs(m->key, "cron")) {
        text->cron = m;
    } else if (str_eqs(m->key, "run_every")) {
        text->every = m;
    } else if (str_eqs(m->key, "time_zone")) {
        trigger_doc_read_text(d, m, "time_zone", x->zone, sizeof x->zone);
        if (!trigger_is_valid_zone_name(str_of(x->zone))) {
            AUTO_BUF struct buf hint = BUF_INIT(256);
            bool is = trigger_add_time_zone_hint(str_of(x->zone), &hint);
            trigger_doc_add_problem(d, "time_zone", "is not a time zone's name%s",
                                    is ? buf_cstr(&hint) : ", such as Europe/Berlin");
        }
    } else if (str_eqs(m->key, "overlap_of")) {
        s->overlap_of_pipeline =
            read_enum_field(d, m, "overlap_of", overlap_of_names, ARRAY_LEN(overlap_of_names)) == 1;
    } else if (str_eqs(m->key, "overlap")) {
        s->overlap = (enum trigger_overlap)read_enum_field(d, m, "overlap", overlap_names,
                                                           ARRAY_LEN(overlap_names));
    } else if (str_eqs(m->key, "catch_up")) {
        s->catch_up = (enum trigger_catch_up)read_enum_field(d, m, "catch_up", catch_up_names,
                                                             ARRAY_LEN(catch_up_names));
    } else if (str_eqs(m->key, "jitter")) {
        trigger_doc_read_duration(d, m, "jitter", 0, DAY_MS, &ms);
        s->jitter_ms = (uint32_t)ms;
    } else if (str_eqs(m->key, "start_deadline")) {
        trigger_doc_read_duration(d, m, "start_deadline", 1000, 366 * DAY_MS, &s->deadline_ms);
    } else if (str_eqs(m->key, "start_at")) {
        (void)record_parse_result(d, "start_at",
                                  trigger_parse_time_field(m, "start_at", &s->start_us, &e), &e);
    } else if (str_eqs(m->key, "end_at")) {
        (void)record_parse_result(d, "end_at",
                                  trigger_parse_time_field(m, "end_at", &s->end_us, &e), &e);
    } else if (str_eqs(m->key, "run_times")) {
        (void)record_parse_result(
            d, "run_times", trigger_parse_count_field(m, "run_times", 1, INT64_MAX, &s->times, &e),
            &e);
    } else if (str_eqs(m->key, "paused")) {
        (void)record_parse_result(d, "paused",
                                  trigger_parse_bool_field(m, "paused", &s->common.paused, &e), &e);
        s->common.paused_by_document = s->common.paused;
    } else {
        trigger_doc_reject_field(d, m);
    }
}

/* Parses the schedule's "cron", or builds an expression from IronWorker's run_every or start_at. */
static void read_schedule_expression(struct trigger_doc *d, const struct schedule_text *t,
                                     struct trigger_draft *x)
{
    struct trigger_schedule *s = &x->s;
    struct err e = { 0 };
    struct str text;
    struct str zone = { 0 };
    uint64_t ms = 0;
    char every[48] = "";
    const char *member = t->cron != NULL ? "cron" : "run_every";

    if (t->cron != NULL && t->every != NULL) {
        trigger_doc_add_problem(d, "run_every", "cannot be used together with cron");
        return;
    }
    if (t->cron != NULL) {
        if (!record_parse_result(
                d, "cron",
                trigger_parse_string_field(t->cron, "cron", 1, TRIGGER_CRON_TEXT_MAX, &text, &e),
                &e)) {
            return;
        }
    } else if (t->every != NULL) {
        trigger_doc_read_duration(d, t->every, "run_every", 1000,
                                  TRIGGER_CRON_EVERY_MAX_S * UINT64_C(1000), &ms);
        (void)snprintf(every, sizeof every, "@every %llus", (unsigned long long)(ms / 1000));
        text = str_of(every);
    } else if (s->start_us != 0) {
        (void)snprintf(every, sizeof every, "@at %s", TIME_TEXT(s->start_us));
        text = str_of(every);
        s->start_us = 0;
    } else {
        trigger_doc_add_problem(d, "cron",
                                "is missing: a schedule needs its times, such as \"0 3 * * *\"");
        return;
    }
    int rc = ms == 0 && t->every != NULL
                 ? 0
                 : trigger_cron_parse(text, trigger_hash_schedule_name(d->job, str_of(x->name)),
                                      &s->cron, &zone, &e);
    if (!record_parse_result(d, member, rc, &e)) {
        return;
    }
    if (zone.n != 0 && x->zone[0] != '\0') {
        trigger_doc_add_problem(d, "cron", "CRON_TZ cannot be used together with time_zone");
    } else if (zone.n != 0) {
        (void)str_copy(x->zone, sizeof x->zone, zone);
    }
    (void)str_copy(x->text, sizeof x->text, text);
}

void trigger_read_schedule(struct trigger_doc *d, const struct json *v, void *item)
{
    struct trigger_draft *x = item;
    struct schedule_text text = { 0 };

    JSON_EACH (m, v) {
        read_schedule_field(d, m, x, &text);
    }
    read_schedule_expression(d, &text, x);
    if (x->zone[0] == '\0') {
        (void)str_copy(x->zone, sizeof x->zone, STR("UTC"));
    }
    if (x->s.end_us != 0 && x->s.end_us <= x->s.start_us) {
        trigger_doc_add_problem(d, "end_at", "is not after start_at");
    }
    if (x->s.overlap_of_pipeline && x->s.overlap == TRIGGER_OVERLAP_ALLOW) {
        trigger_doc_add_problem(d, "overlap_of", "needs \"overlap\": \"forbid\" or \"replace\"");
    }
}

/* Returns the bytes needed to store text: 0 if it equals `before`, the previous schedule's string.
 */
static size_t count_text_bytes(const char *text, const char *before)
{
    return before != NULL && strcmp(text, before) == 0 ? 0 : strlen(text) + 1;
}

static const char *copy_text_to_block(char **at, const char *text, const char *before)
{
    size_t n = count_text_bytes(text, before);
    char *kept = *at;

    memcpy(kept, text, n);
    *at += n;
    return n != 0 ? kept : before;
}

/* Converts the schedules as parsed (struct trigger_draft) to compact ones, with all strings in one
 * allocation. */
void trigger_compact_schedules(struct trigger_set *set)
{
    const struct trigger_draft *drafts = set->lists[TRIGGER_SCHEDULES].items;
    size_t size = 1;

    for (size_t i = 0; i < set->schedules_len; i++) {
        const struct trigger_draft *x = &drafts[i];
        size += count_text_bytes(x->name, NULL) +
                count_text_bytes(x->zone, i != 0 ? x[-1].zone : NULL) +
                count_text_bytes(x->text, i != 0 ? x[-1].text : NULL);
    }
    char *at = set->schedule_texts = mem_alloc(size);
    struct trigger_schedule *packed = mem_calloc(set->schedules_len + 1, sizeof *packed);
    for (size_t i = 0; i < set->schedules_len; i++) {
        const struct trigger_draft *x = &drafts[i];
        struct trigger_schedule *s = &packed[i];
        *s = x->s;
        s->common.name = copy_text_to_block(&at, x->name, NULL);
        s->zone = copy_text_to_block(&at, x->zone, i != 0 ? s[-1].zone : NULL);
        s->text = copy_text_to_block(&at, x->text, i != 0 ? s[-1].text : NULL);
    }
    mem_free(set->schedules);
    set->schedules = packed;
    set->schedules_size = sizeof *packed;
}

/* ---- hooks ---- */

static void read_hook_headers(struct trigger_doc *d, const struct json *m, struct trigger_hook *h)
{
    if (m->type != JSON_ARRAY || m->count > TRIGGER_HEADERS_MAX || h->headers != NULL) {
        trigger_doc_add_problem(d, "headers", "must be an array of at most %d names",
                                TRIGGER_HEADERS_MAX);
        return;
    }
    h->headers = mem_calloc(m->count + 1, sizeof h->headers[0]);
    JSON_EACH (item, m) {
        struct str s;
        bool ok = json_str(item, &s) && s.n != 0 && s.n <= TRIGGER_HOOK_HEADER_MAX;
        for (size_t i = 0; ok && i < s.n; i++) {
            char c = s.p[i];
            ok = (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') ||
                 c == '-';
        }
        if (!ok) {
            trigger_doc_add_problem(d, "headers", "has something that is not the name of a header");
            return;
        }
        if (str_ieqs(s, "authorization") || str_ieqs(s, "cookie") ||
            str_ieqs(s, "x-gitlab-token")) {
            trigger_doc_add_problem(d, "headers", "%.*s is a secret and never given to a run",
                                    STR_ARG(s));
            return;
        }
        char *copy = mem_strndup(s.p, s.n);
        h->headers[h->headers_len++] = copy;
    }
}

void trigger_read_hook(struct trigger_doc *d, const struct json *v, void *item)
{
    static const char *const names[] = { "payload", "headers", "query", NULL };
    struct trigger_hook *h = item;
    struct err e = { 0 };
    bool verified = false;
    bool sound = false;

    JSON_EACH (m, v) {
        if (str_eqs(m->key, "name")) {
            trigger_doc_read_name(d, m, "name", h->name);
        } else if (str_eqs(m->key, "verify")) {
            verified = true;
            sound = record_parse_result(d, "verify", trigger_hook_rule_parse(m, &h->rule, &e), &e);
        } else if (str_eqs(m->key, "secret")) {
            trigger_doc_read_name(d, m, "secret", h->secret);
        } else if (str_eqs(m->key, "when")) {
            trigger_doc_read_condition(d, m, "when", names, &h->when);
        } else if (str_eqs(m->key, "headers")) {
            read_hook_headers(d, m, h);
        } else {
            trigger_doc_reject_field(d, m);
        }
    }
    if (!verified) {
        trigger_doc_add_problem(
            d, "verify",
            "is missing: github, gitlab, stripe, slack, standard, shopify, graph, basic, bearer, "
            "hmac, or none");
    } else if (sound && (h->rule.kind != TRIGGER_HOOK_NONE) != (h->secret[0] != '\0')) {
        trigger_doc_add_problem(d, "secret",
                                h->secret[0] == '\0'
                                    ? "is missing: the name of a secret (agent secret set)"
                                    : "has no use with verify none");
    }
}

void trigger_free_hook_fields(void *item)
{
    struct trigger_hook *h = item;

    trigger_free_condition(h->when);
    for (size_t i = 0; i < h->headers_len; i++) {
        mem_free(h->headers[i]);
    }
    mem_free(h->headers);
}

/* ---- sensors ---- */

void trigger_read_sensor(struct trigger_doc *d, const struct json *v, void *item)
{
    static const char *const names[] = { "payload", "value", "topic", "node", NULL };
    struct trigger_sensor_def *s = item;
    struct err e = { 0 };
    struct str when = { 0 };
    uint64_t qos = 1;

    JSON_EACH (m, v) {
        if (str_eqs(m->key, "name")) {
            trigger_doc_read_name(d, m, "name", s->name);
        } else if (str_eqs(m->key, "mqtt")) {
            trigger_doc_read_text(d, m, "mqtt", s->mqtt, sizeof s->mqtt);
            if (s->mqtt[0] != '\0') {
                (void)record_parse_result(d, "mqtt",
                                          trigger_check_topic_filter(str_of(s->mqtt), &e), &e);
            }
        } else if (str_eqs(m->key, "node")) {
            trigger_doc_read_name(d, m, "node", s->node);
        } else if (str_eqs(m->key, "when")) {
            trigger_doc_read_condition(d, m, "when", names, &s->when);
            (void)json_str(m, &when);
        } else if (str_eqs(m->key, "rearm")) {
            trigger_doc_read_condition(d, m, "rearm", names, &s->rearm);
        } else if (str_eqs(m->key, "for")) {
            trigger_doc_read_duration(d, m, "for", 0, 7 * DAY_MS, &s->rule.for_ms);
        } else if (str_eqs(m->key, "debounce")) {
            trigger_doc_read_duration(d, m, "debounce", 0, DAY_MS, &s->rule.debounce_ms);
        } else if (str_eqs(m->key, "every")) {
            trigger_doc_read_duration(d, m, "every", 0, 366 * DAY_MS, &s->rule.every_ms);
        } else if (str_eqs(m->key, "qos")) {
            (void)record_parse_result(d, "qos", trigger_parse_count_field(m, "qos", 0, 1, &qos, &e),
                                      &e);
        } else {
            trigger_doc_reject_field(d, m);
        }
    }
    s->qos = (unsigned)qos;
    if (s->mqtt[0] != '\0' && s->rearm == NULL && str_eqs(str_trim(when), "true")) {
        /* The condition "true" would never rearm the sensor. Use it as `rearm` too, so that the
         * sensor fires on every message. */
        (void)record_parse_result(d, "when", trigger_compile_condition(when, names, &s->rearm, &e),
                                  &e);
    }
    s->rule.has_rearm = s->rearm != NULL;
    if ((s->mqtt[0] != '\0') == (s->node[0] != '\0')) {
        trigger_doc_add_problem(
            d, "", "has to have one of mqtt (a topic filter) and node (a reading of the nodes)");
    }
    if (s->when == NULL) {
        trigger_doc_add_problem(d, "when",
                                "is missing: give the condition on which the sensor fires");
    }
}

void trigger_free_sensor_fields(void *item)
{
    struct trigger_sensor_def *s = item;

    trigger_free_condition(s->when);
    trigger_free_condition(s->rearm);
    mem_free(s->merged);
}

/* ---- events, after ---- */

void trigger_read_event(struct trigger_doc *d, const struct json *v, void *item)
{
    static const char *const names[] = { "payload", "event", NULL };
    struct trigger_event *t = item;

    JSON_EACH (m, v) {
        if (str_eqs(m->key, "name")) {
            trigger_doc_read_name(d, m, "name", t->name);
        } else if (str_eqs(m->key, "type")) {
            trigger_doc_read_text(d, m, "type", t->type, sizeof t->type);
        } else if (str_eqs(m->key, "source")) {
            trigger_doc_read_text(d, m, "source", t->source, sizeof t->source);
        } else if (str_eqs(m->key, "subject")) {
            trigger_doc_read_text(d, m, "subject", t->subject, sizeof t->subject);
        } else if (str_eqs(m->key, "when")) {
            trigger_doc_read_condition(d, m, "when", names, &t->when);
        } else {
            trigger_doc_reject_field(d, m);
        }
    }
    if (t->type[0] == '\0' && t->source[0] == '\0' && t->subject[0] == '\0' && t->when == NULL) {
        trigger_doc_add_problem(d, "type",
                                "is missing: select the events with type, source, subject or when");
    }
}

void trigger_free_event_fields(void *item)
{
    trigger_free_condition(((struct trigger_event *)item)->when);
}

static void read_preceding_job_names(struct trigger_doc *d, const struct json *m,
                                     struct trigger_after *a)
{
    bool one = m->type == JSON_STRING;
    const struct json *item = one ? m : m->type == JSON_ARRAY ? m->child : NULL;

    if (item == NULL || (!one && m->count > TRIGGER_AFTER_JOBS_MAX)) {
        trigger_doc_add_problem(d, "job", "must be a job's name, or an array of 1 to %d",
                                TRIGGER_AFTER_JOBS_MAX);
        return;
    }
    a->jobs_len = 0;
    for (; item != NULL; item = one ? NULL : item->next) {
        char *dst = a->jobs[a->jobs_len++];
        trigger_doc_read_name(d, item, "job", dst);
        if (str_eq(str_of(dst), d->job)) {
            trigger_doc_add_problem(d, "job", "is the job itself: it would never stop");
        }
    }
}

static void read_preceding_pipeline_name(struct trigger_doc *d, const struct json *m,
                                         struct trigger_after *a)
{
    a->of_pipeline = true;
    a->jobs_len = 1;
    trigger_doc_read_name(d, m, "pipeline", a->jobs[0]);
    if (str_eqs(d->job, a->jobs[0])) {
        trigger_doc_add_problem(d, "pipeline", "is the job itself: it would never stop");
    }
}

static void read_batch_rules(struct trigger_doc *d, const struct json *v, struct trigger_after *a)
{
    struct batch_rules rules;
    struct err e = { 0 };

    JSON_EACH (m, v) {
        if (!str_among(m->key, "concurrency stop_after")) {
            trigger_doc_add_problem(d, "batch", "takes only concurrency and stop_after");
            return;
        }
    }
    if (record_parse_result(d, "batch", batch_rules_read(v, &rules, &e), &e) && a->batch == NULL) {
        a->batch = mem_dup(&rules, sizeof rules);
    }
}

/* Records a problem for members that cannot work together. */
static void check_after_trigger_fields(struct trigger_doc *d, const struct json *v,
                                       const struct trigger_after *a)
{
    if (a->jobs_len == 0 && d->problems->n == 0) {
        trigger_doc_add_problem(d, "job", "is missing: name the job that this job follows");
    }
    if (a->of_pipeline) {
        JSON_EACH (m, v) {
            if (str_among(m->key, "job jobs payload each batch when rounds")) {
                trigger_doc_add_problem(d, m->key.p, "cannot be used together with pipeline");
            }
        }
        if (a->on == TRIGGER_AFTER_MISSED) {
            trigger_doc_add_problem(d, "on", "\"missed\" is for a job, not for a pipeline");
        }
    } else if (a->each && json_get(v, "payload") != NULL) {
        trigger_doc_add_problem(
            d, "payload",
            "cannot be used together with each: a run's payload is its line, file or item");
    } else if (a->each && a->jobs_len > 1) {
        trigger_doc_add_problem(d, "each", "is for one job, not for several");
    } else if (a->refuses_rounds && a->jobs_len == 1) {
        trigger_doc_add_problem(d, "rounds", "is for several jobs, not for one");
    } else if (!a->each && a->batch != NULL) {
        trigger_doc_add_problem(d, "batch", "has no use without each");
    } else if (a->payload && !a->files && !a->json && a->jobs_len > 1) {
        trigger_doc_add_problem(
            d, "payload",
            "\"output\" is for one job; several have several outputs: use \"json\" or \"files\"");
    }
    for (size_t i = 1; (a->payload || a->when != NULL) && i < a->jobs_len; i++) {
        for (size_t k = 0; k < i; k++) {
            if (strcmp(a->jobs[i], a->jobs[k]) == 0) {
                trigger_doc_add_problem(d, "job", "'%s' appears twice", a->jobs[i]);
                return;
            }
        }
    }
}

static const char *const after_variables[] = { "payload", "run", NULL };

struct trigger_when *trigger_after_copy_condition(const struct trigger_after *a)
{
    struct trigger_when *copy = NULL;

    (void)trigger_compile_condition(str_of(trigger_get_condition_text(a->when)), after_variables,
                                    &copy, NULL);
    return copy;
}

void trigger_read_after_trigger(struct trigger_doc *d, const struct json *v, void *item)
{
    static const char *const payloads[] = { "none", "output", "files", "json" };
    static const char *const items[] = { "line", "file", "json" };
    struct trigger_after *a = item;

    a->on = TRIGGER_AFTER_SUCCEEDED;
    JSON_EACH (m, v) {
        if (str_eqs(m->key, "job") || str_eqs(m->key, "jobs")) {
            read_preceding_job_names(d, m, a);
        } else if (str_eqs(m->key, "pipeline")) {
            read_preceding_pipeline_name(d, m, a);
        } else if (str_eqs(m->key, "on")) {
            a->on =
                (enum trigger_after_on)read_enum_field(d, m, "on", on_names, ARRAY_LEN(on_names));
        } else if (str_eqs(m->key, "payload")) {
            const size_t choice = read_enum_field(d, m, "payload", payloads, ARRAY_LEN(payloads));
            a->files = choice == 2;
            a->json = choice == 3;
            a->payload = choice == 1 || a->files || a->json;
        } else if (str_eqs(m->key, "each")) {
            const size_t choice = read_enum_field(d, m, "each", items, ARRAY_LEN(items));
            a->files = choice == 1;
            a->json = choice == 2;
            a->each = a->payload = true;
        } else if (str_eqs(m->key, "rounds")) {
            struct err e = { 0 };
            bool has_rounds = true;
            (void)record_parse_result(d, "rounds",
                                      trigger_parse_bool_field(m, "rounds", &has_rounds, &e), &e);
            a->refuses_rounds = !has_rounds;
        } else if (str_eqs(m->key, "batch")) {
            read_batch_rules(d, m, a);
        } else if (str_eqs(m->key, "when")) {
            trigger_doc_read_condition(d, m, "when", after_variables, &a->when);
        } else {
            trigger_doc_reject_field(d, m);
        }
    }
    check_after_trigger_fields(d, v, a);
}

void trigger_free_after_trigger_fields(void *item)
{
    struct trigger_after *a = item;

    trigger_free_condition(a->when);
    mem_free(a->batch);
}

/* ---- lists ---- */

struct trigger *trigger_get_by_index(const struct trigger_set *s, size_t kind, size_t i)
{
    const struct trigger_list *list = &s->lists[kind];

    return (struct trigger *)(void *)((char *)list->items + i * list->size);
}

struct trigger *trigger_find(const struct trigger_set *s, size_t kind, struct str name)
{
    for (size_t i = 0; s != NULL && i < s->lists[kind].len; i++) {
        struct trigger *t = trigger_get_by_index(s, kind, i);
        if (str_eqs(name, t->name)) {
            return t;
        }
    }
    return NULL;
}

/* Records a problem if two triggers of one kind have the same name. */
static void check_names_unique(struct trigger_doc *d, size_t kind, const char *member)
{
    const struct trigger_set *s = d->set;

    for (size_t i = 1; i < s->lists[kind].len; i++) {
        const char *name = trigger_get_by_index(s, kind, i)->name;
        for (size_t j = 0; j < i; j++) {
            if (strcmp(name, trigger_get_by_index(s, kind, j)->name) == 0) {
                (void)snprintf(d->where, sizeof d->where, "triggers.%s[%zu]", member, i);
                trigger_doc_add_problem(d, "name", "'%s' appears twice", name);
                return;
            }
        }
    }
}

static void read_triggers_of_kind(struct trigger_doc *d, const struct json *v, size_t kind,
                                  const char *member)
{
    const struct trigger_kind *k = d->set->kinds[kind];
    struct trigger_list *list = &d->set->lists[kind];

    d->kind = kind;
    (void)snprintf(d->where, sizeof d->where, "triggers.%s", member);
    if (v->type != JSON_ARRAY || v->count > TRIGGER_PER_JOB_MAX) {
        trigger_doc_add_problem(d, "", "must be an array of at most %d triggers",
                                TRIGGER_PER_JOB_MAX);
        return;
    }
    list->size = k->size;
    list->items = mem_calloc(v->count + 1, k->size);
    JSON_EACH (m, v) {
        struct trigger *t = trigger_get_by_index(d->set, kind, list->len);
        char *name = (char *)t + k->name_at;
        (void)snprintf(d->where, sizeof d->where, "triggers.%s[%zu]", member, list->len);
        if (!k->unnamed) {
            /* The default name is the trigger's index in its list. */
            (void)snprintf(name, TRIGGER_NAME_MAX + 1, "%zu", list->len);
        }
        t->name = name;
        list->len++;
        if (m->type != JSON_OBJECT) {
            trigger_doc_add_problem(d, "", "must be an object, not %s", json_type_name(m->type));
        } else {
            k->read(d, m, t);
        }
    }
    if (!k->unnamed) {
        check_names_unique(d, kind, member);
    }
}

static void read_triggers(struct trigger_doc *d, const struct json *v)
{
    static const char *const lists[] = {
#define MEMBER(number, list, type) #list,
        TRIGGER_KINDS(MEMBER)
#undef MEMBER
    };

    if (v->type != JSON_OBJECT) {
        (void)str_copy(d->where, sizeof d->where, STR("triggers"));
        trigger_doc_add_problem(d, "", "must be an object, not %s", json_type_name(v->type));
        return;
    }
    JSON_EACH (m, v) {
        const char *best = NULL;
        size_t kind = 0;
        while (kind < TRIGGER_KINDS_LEN && !str_eqs(m->key, lists[kind])) {
            best = str_nearer(m->key, best, lists[kind++]);
        }
        if (kind < TRIGGER_KINDS_LEN) {
            read_triggers_of_kind(d, m, kind, lists[kind]);
        } else {
            (void)str_copy(d->where, sizeof d->where, STR("triggers"));
            trigger_doc_report_unknown_field(
                d, m, best != NULL ? best : trigger_suggest_kind_name(m->key));
        }
    }
}

int trigger_parse_set(const struct trigger_kind *const *kinds, const struct json *triggers,
                      struct str job, struct trigger_set **ret, struct trigger_problems *problems)
{
    struct trigger_doc d = { .problems = problems, .job = job };

    problems->n = 0;
    d.set = mem_zalloc(sizeof *d.set);
    d.set->refs = 1;
    d.set->kinds = kinds;
    read_triggers(&d, triggers);
    if (problems->n != 0) {
        trigger_set_unref(d.set);
        return -EINVAL;
    }
    for (size_t k = 0; k < TRIGGER_KINDS_LEN; k++) {
        if (kinds[k]->pack != NULL && d.set->lists[k].len != 0) {
            kinds[k]->pack(d.set);
        }
    }
    *ret = d.set;
    return 0;
}

struct trigger_set *trigger_make_single_schedule_set(const struct trigger_schedule *schedule)
{
    struct trigger_set *s = mem_zalloc(sizeof *s);

    s->schedules = mem_dup(schedule, sizeof *schedule);
    s->refs = 1;
    s->schedules_len = 1;
    s->schedules_size = sizeof *schedule;
    return s;
}

struct trigger_set *trigger_set_ref(struct trigger_set *s)
{
    INSIST(s->refs != 0);
    s->refs++;
    return s;
}

struct trigger_set *trigger_set_unref(struct trigger_set *s)
{
    if (s == NULL || --s->refs != 0) {
        return NULL;
    }
    for (size_t k = 0; k < TRIGGER_KINDS_LEN; k++) {
        for (size_t i = 0; s->kinds != NULL && s->kinds[k]->forget != NULL && i < s->lists[k].len;
             i++) {
            s->kinds[k]->forget(trigger_get_by_index(s, k, i));
        }
        mem_free(s->lists[k].items);
    }
    trigger_options_release(s);
    mem_free(s->schedule_texts);
    mem_free(s->id_texts);
    return mem_free(s);
}
