#include "tests/lib/virtual_firing.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/base/files.h"
#include "agent/cluster/uv_fitness.h"
#include "common/insist.h"
#include "common/log.h"
#include "tests/lib/virtual_play.h"
#include "tests/lib/virtual_split.h"

enum { READINGS_PER_TOPIC = 4, HIGH = 1000, REST_MAX_S = 300 };

static struct {
    struct virtual_cluster cluster;

    int64_t end_us, asked_us, applied_us;
    uint32_t revision;
    unsigned deployments, changes;
    struct script_answer answer;
    struct ulid submitted; /* zero once it has ended */
    enum firing_fault fault;
    unsigned faulty_hosts;
} all;

/* ---- requests ---- */

static bool is_active(struct virtual_host *h)
{
    struct virtual_host *was = virtual_be(h);
    const bool active = virtual_node_is_ready(h) && h->hung_until_us <= virtual_now_us() &&
                        fitness_get_own_state(h->node) == FITNESS_ACTIVE;

    (void)virtual_be(was);
    return active;
}

/* Returns a random active node, or NULL. */
static struct node *begin_request(void)
{
    const uint64_t first = virtual_between(0, virtual_hosts_len - 1);

    all.asked_us = due_now_us();
    all.revision = 0;
    all.answer = (struct script_answer){ .came = true, .code = ANSWER_STARTING };
    for (uint32_t i = 0; i < virtual_hosts_len; i++) {
        struct virtual_host *h = &virtual_hosts[(first + i) % virtual_hosts_len];
        if (is_active(h) && !h->is_offline) {
            all.answer.came = false;
            (void)virtual_be(h);
            return h->node;
        }
    }
    return NULL;
}

static bool await_answer(void)
{
    (void)virtual_be(NULL);
    SCRIPT_AWAIT(all.answer.came);
    return all.answer.code == ANSWER_OK;
}

static void on_written(void *arg, const struct answer_error *error, struct str text)
{
    all.answer.came = true;
    all.answer.code = error != NULL ? error->code : ANSWER_OK;
    if (error != NULL) {
        log_debug("client: refused: %s", error->detail);
        virtual_check(all.faulty_hosts != 0 || error->code == ANSWER_IGNORED,
                      "a healthy cluster refuses a request: %s", error->detail);
    }
}

static void on_applied(void *arg, const struct answer_error *error, const struct job *job,
                       bool created, bool changed)
{
    if (error == NULL && job != NULL) {
        all.revision = job->revision;
        all.applied_us = job->updated_us;
    }
    on_written(arg, error, STR(""));
}

static void on_submitted(void *arg, const struct answer_error *error, const struct run *run,
                         bool replayed)
{
    struct ulid *id = arg;

    if (error == NULL && id != NULL) {
        *id = run->id;
    }
    on_written(NULL, error, STR(""));
}

/* ---- drafts ---- */

bool firing_is_of_job(const struct due_trigger *t, const char *job)
{
    return !t->spec.is_removed && strcmp(t->spec.job, job) == 0;
}

static bool is_in_list(const struct due_trigger *t, const char *job, enum due_kind kind)
{
    return firing_is_of_job(t, job) && t->spec.kind != DUE_THEN &&
           strcmp(due_kind_name(t->spec.kind), due_kind_name(kind)) == 0;
}

/* The `after` triggers that follow one job share its name, and so their pause. */
static bool has_same_name(const struct due_trigger *a, const struct due_trigger *b)
{
    return firing_is_of_job(a, b->spec.job) && a->spec.kind == DUE_AFTER &&
           b->spec.kind == DUE_AFTER && strcmp(a->spec.prior, b->spec.prior) == 0;
}

void firing_move_to_top(struct due_trigger *t)
{
    for (struct due_trigger *o = due_triggers; o < due_triggers + due_triggers_len; o++) {
        o->spec.position +=
            is_in_list(o, t->spec.job, t->spec.kind) && o->spec.position < t->spec.position;
    }
    t->spec.position = 0;
}

struct due_trigger *firing_add(const struct due_spec *spec)
{
    REQUIRE(due_triggers_len < DUE_TRIGGERS_MAX);
    struct due_trigger *t = &due_triggers[due_triggers_len];
    *t = (struct due_trigger){ .number = (unsigned)due_triggers_len++, .spec = *spec };
    t->spec.position = DUE_TRIGGERS_MAX;
    firing_move_to_top(t);
    for (const struct due_trigger *o = due_triggers; o < t; o++) {
        t->spec.is_job_paused |= firing_is_of_job(o, spec->job) && o->spec.is_job_paused;
        t->spec.is_paused |= has_same_name(o, t) && o->spec.is_paused;
    }
    return t;
}

void firing_remove(struct due_trigger *t)
{
    t->spec.is_removed = true;
    for (struct due_trigger *o = due_triggers; o < due_triggers + due_triggers_len; o++) {
        o->spec.position -=
            is_in_list(o, t->spec.job, t->spec.kind) && o->spec.position > t->spec.position;
    }
}

static void add_version(struct due_trigger *t)
{
    static const struct due_version none;
    const struct due_version *last =
        t->versions_len != 0 ? &t->versions[t->versions_len - 1] : &none;

    if (!t->spec.is_cron && t->spec.period_s != last->spec.period_s) {
        t->spec.phase_s = (unsigned)(all.applied_us / DUE_SECOND_US % t->spec.period_s);
    }
    INSIST(t->versions_len < DUE_VERSIONS_MAX);
    t->versions[t->versions_len++] =
        (struct due_version){ .spec = t->spec,
                              .asked_us = all.asked_us,
                              .answered_us = due_now_us(),
                              .revision = all.revision != 0 ? all.revision : last->revision };
}

/* Waits for the answer to a write, and then records or discards the job's draft. */
static void finish_write(const char *job)
{
    const bool is_written = await_answer();

    for (size_t i = due_triggers_len; i-- > 0;) {
        struct due_trigger *t = &due_triggers[i];
        if (strcmp(t->spec.job, job) != 0) {
            continue;
        }
        if (is_written) {
            add_version(t);
        } else if (t->versions_len != 0) {
            t->spec = t->versions[t->versions_len - 1].spec;
        } else {
            due_triggers_len--;
        }
    }
}

/* ---- documents ---- */

static void write_seconds(struct json_w *w, const char *key, unsigned seconds)
{
    char text[16];

    if (seconds != 0) {
        (void)snprintf(text, sizeof text, "%us", seconds);
        json_kv_cstr(w, key, text);
    }
}

static void write_schedule(struct json_w *w, const struct due_trigger *t)
{
    static const char *const overlaps[] = { "allow", "forbid", "replace" };
    static const char *const catch_ups[] = { "none", "one", "all" };
    const struct due_spec *s = &t->spec;
    char cron[48];

    if (s->is_cron) {
        (void)snprintf(cron, sizeof cron, "%u-59/%u * * * * *", s->phase_s, s->period_s);
        json_kv_cstr(w, "cron", cron);
    } else {
        write_seconds(w, "run_every", s->period_s);
    }
    /* The milliseconds keep two unnamed schedules from being equal. */
    json_kv_time(w, "end_at", all.end_us + t->number * INT64_C(1000));
    write_seconds(w, "jitter", s->jitter_s);
    write_seconds(w, "start_deadline", s->deadline_s);
    json_kv_cstr(w, "overlap", overlaps[s->overlap]);
    json_kv_cstr(w, "catch_up", catch_ups[s->catch_up]);
    json_kv_bool(w, "paused", s->is_paused_by_document);
}

static void write_trigger(struct json_w *w, const struct due_trigger *t)
{
    static const char *const ons[] = { "succeeded", "failed", "ended", "missed" };
    const struct due_spec *s = &t->spec;
    char text[32];

    json_w_obj(w);
    if (s->is_named) {
        json_kv_cstr(w, "name", due_name(t, s));
    }
    if (s->kind == DUE_SCHEDULE) {
        write_schedule(w, t);
    } else if (s->kind == DUE_SENSOR) {
        (void)snprintf(text, sizeof text, "t%u/+", t->number);
        json_kv_cstr(w, "mqtt", text);
        write_seconds(w, "for", s->for_s);
        write_seconds(w, "every", s->every_s);
    } else if (s->kind == DUE_HOOK) {
        (void)snprintf(text, sizeof text, "[\"X-T%u\"]", t->number);
        json_kv_cstr(w, "verify", "none");
        json_kv_raw(w, "headers", str_of(text));
    } else if (s->kind == DUE_FAN_IN) {
        json_kv_raw(w, "job", STR("[\"left\",\"right\"]"));
        json_kv_cstr(w, "on", "ended");
    } else {
        json_kv_cstr(w, "job", s->prior);
        json_kv_cstr(w, "on", ons[s->on]);
    }
    if (s->threshold != 0) {
        (void)snprintf(text, sizeof text, "value > %u", s->threshold);
        json_kv_cstr(w, "when", text);
    }
    json_w_end(w);
}

static void write_list(struct json_w *w, const char *job, enum due_kind kind, const char *key)
{
    json_kv_arr(w, key);
    for (unsigned position = 0; position < due_triggers_len; position++) {
        for (const struct due_trigger *t = due_triggers; t < due_triggers + due_triggers_len; t++) {
            if (t->spec.position == position && is_in_list(t, job, kind)) {
                write_trigger(w, t);
            }
        }
    }
    json_w_end(w);
}

void firing_apply(const char *job)
{
    AUTO_BUF struct buf text = BUF_INIT(16384);
    struct node *n = begin_request();
    char command[32];
    struct json_w w;

    (void)snprintf(command, sizeof command, "[\"/job\",\"%u\"]", all.deployments++);
    json_w_begin(&w, &text);
    json_kv_cstr(&w, "image", VIRTUAL_IMAGE);
    json_kv_raw(&w, "command", str_of(command));
    json_kv_obj(&w, "triggers");
    write_list(&w, job, DUE_SCHEDULE, "schedules");
    write_list(&w, job, DUE_SENSOR, "sensors");
    write_list(&w, job, DUE_HOOK, "hooks");
    write_list(&w, job, DUE_AFTER, "after");
    json_w_end(&w);
    json_w_end(&w);
    if (n != NULL) {
        log_debug("client: applies %s: %.*s", job, STR_ARG(buf_str(&text)));
        node_job_put(n, CALLER_NODE, str_of(job), buf_str(&text), 0, on_applied, NULL);
    }
    finish_write(job);
}

void firing_delete_job(const char *job)
{
    struct node *n = begin_request();

    for (struct due_trigger *t = due_triggers; t < due_triggers + due_triggers_len; t++) {
        t->spec.is_removed |= firing_is_of_job(t, job);
    }
    if (n != NULL) {
        log_debug("client: deletes %s", job);
        node_job_delete(n, str_of(job), 0, on_applied, NULL);
    }
    finish_write(job);
}

static void write_pause(const char *job, const char *name, bool paused)
{
    struct node *n = begin_request();

    if (n != NULL) {
        log_debug("client: %s %s", paused ? "pauses" : "resumes", name);
        triggers_set_paused(n, CALLER_NODE, str_of(name), paused, on_written, NULL);
    }
    finish_write(job);
}

void firing_pause(struct due_trigger *t, bool paused)
{
    char name[96];

    (void)snprintf(name, sizeof name, "%s/%s/%s", t->spec.job, due_kind_name(t->spec.kind),
                   due_name(t, &t->spec));
    for (struct due_trigger *o = due_triggers; o < due_triggers + due_triggers_len; o++) {
        if (o == t || has_same_name(o, t)) {
            o->spec.is_paused = paused;
        }
    }
    write_pause(t->spec.job, name, paused);
}

void firing_pause_job(const char *job, bool paused)
{
    for (struct due_trigger *t = due_triggers; t < due_triggers + due_triggers_len; t++) {
        if (firing_is_of_job(t, job)) {
            t->spec.is_job_paused = paused;
        }
    }
    write_pause(job, job, paused);
}

/* ---- messages, web hooks and runs ---- */

void firing_publish(struct due_trigger *t)
{
    const unsigned per_topic =
        t->spec.threshold != 0 && t->spec.for_s == 0 ? READINGS_PER_TOPIC : 1;
    const unsigned step = t->inputs % per_topic;

    INSIST(t->inputs < DUE_READINGS_MAX);
    struct due_reading *r = &t->readings[t->inputs];
    struct virtual_message *m = &r->message;
    (void)snprintf(m->topic, sizeof m->topic, "t%u/%u", t->number, t->inputs / per_topic);
    (void)snprintf(m->payload, sizeof m->payload, "%*d", VIRTUAL_PAYLOAD_SMALL,
                   step == 2 ? 0 : HIGH);
    if (t->inputs == 0 && !virtual_broker_has_subscriber(m->topic)) {
        return;
    }
    virtual_check(virtual_broker_has_subscriber(m->topic), "%s has lost its subscriber", m->topic);
    log_debug("client: publishes reading %u of %s", step, m->topic);
    t->inputs++;
    r->is_low = step == 2;
    virtual_broker_publish(m);
}

void firing_call_hook(struct due_trigger *t)
{
    static const char body[VIRTUAL_PAYLOAD_SMALL];
    struct node *n = begin_request();
    char type[DUE_KEY_CAP];

    if (n == NULL) {
        return;
    }
    (void)snprintf(type, sizeof type, "text/t%u-%u", t->number, t->inputs++);
    const struct http1_header header = { STR("Content-Type"), str_of(type) };
    const struct triggers_hook_call call = { .job = str_of(t->spec.job),
                                             .hook = str_of(due_name(t, &t->spec)),
                                             .method = STR("POST"),
                                             .headers = &header,
                                             .headers_len = 1,
                                             .body = { body, sizeof body },
                                             .from = "192.0.2.1" };
    triggers_receive_hook(n, &call, on_submitted, NULL);
    if (await_answer() || all.answer.code == ANSWER_IGNORED) {
        due_add_firing(t, type, all.asked_us)->is_ignored = all.answer.code == ANSWER_IGNORED;
    }
}

bool firing_submit(const char *job)
{
    const struct runs_submit_args args = { .job = str_of(job) };
    struct node *n = begin_request();

    if (n != NULL) {
        runs_submit(n, &args, on_submitted, &all.submitted);
    }
    return await_answer();
}

void firing_submit_batch(void)
{
    static const char document[] = "{\"batch\":{\"count\":2,\"then\":\"then\"}}";
    const struct runs_submit_args args = { .job = STR("batch"),
                                           .spool_name = STR("batch"),
                                           .payload_bytes = strlen(document) };
    struct node *n = begin_request();

    if (n != NULL) {
        INSIST(files_write(n->dirs.spool, "batch", document, strlen(document)) == 0);
        runs_submit_batch(n, &args, RUNS_BATCH_ONE, STR(""), on_submitted, NULL);
    }
    (void)await_answer();
}

static void on_change(void *arg, const struct run *run)
{
    const int64_t planned_us = run->scheduled_us != 0 ? run->scheduled_us - virtual_wall_us(0) : 0;

    log_debug("run %s of %s, planned for %lld ms, is %s: %s", ULID_TEXT(run->id), run->job,
              (long long)planned_us / 1000, run_state_name((enum run_state)run->state), run->cause);
    all.changes++;
    due_note_run(run);
    if (run_is_ended(run) && ulid_eq(run->id, all.submitted)) {
        memset(&all.submitted, 0, sizeof all.submitted);
    }
}

unsigned firing_count_changes(void)
{
    return all.changes;
}

bool firing_has_submit_ended(void)
{
    return ulid_is_zero(all.submitted);
}

/* ---- faults ---- */

const char *firing_fault_name(enum firing_fault fault)
{
    static const char *const names[] = { "crash", "power", "restart",    "stop",
                                         "drain", "split", "full-queue", "no-image" };

    return names[fault];
}

static void set_draining(struct virtual_host *h, bool draining)
{
    (void)virtual_be(h);
    runs_set_draining(h->node, draining);
    (void)virtual_be(NULL);
}

static void begin_host_fault(struct virtual_host *h)
{
    if (all.fault == FIRING_CRASH || all.fault == FIRING_POWER) {
        due_note_exit(h, true);
        virtual_node_kill(h, all.fault == FIRING_POWER);
    } else if (all.fault == FIRING_RESTART) {
        due_note_exit(h, false);
        virtual_node_quit(h);
    } else if (all.fault == FIRING_STOP) {
        virtual_node_leave(h);
    } else if (all.fault == FIRING_DRAIN) {
        set_draining(h, true);
    }
}

void firing_begin_fault(enum firing_fault fault, unsigned hosts)
{
    static struct settings full;

    log_debug("fault: %s of the hosts %#x", firing_fault_name(fault), hosts);
    all.fault = fault;
    all.faulty_hosts = hosts;
    virtual_image_is_missing = fault == FIRING_NO_IMAGE;
    due_begin_fault(virtual_image_is_missing);
    if (fault == FIRING_SPLIT) {
        virtual_split_begin(hosts);
        due_note_split();
    } else if (fault == FIRING_FULL_QUEUE) {
        full = all.cluster.settings;
        full.store.max_queued = 0;
        virtual_cluster_reload(&full);
    }
    for (uint32_t i = 0; i < virtual_hosts_len; i++) {
        if ((hosts & BIT(i)) != 0) {
            begin_host_fault(&virtual_hosts[i]);
        }
    }
    for (uint32_t i = 0; i < virtual_hosts_len && fault <= FIRING_STOP; i++) {
        SCRIPT_AWAIT((hosts & BIT(i)) == 0 || virtual_node_is_down(&virtual_hosts[i]));
    }
}

void firing_end_fault(void)
{
    log_debug("fault: ends");
    if (all.fault == FIRING_SPLIT) {
        virtual_split_end();
    }
    virtual_image_is_missing = false;
    virtual_cluster_reload(&all.cluster.settings);
    for (struct virtual_host *h = virtual_hosts; h < virtual_hosts + virtual_hosts_len; h++) {
        if (virtual_node_is_down(h)) {
            virtual_node_start(h);
        } else if (all.fault == FIRING_DRAIN) {
            set_draining(h, false);
        }
    }
}

bool firing_has_recovered(void)
{
    for (struct virtual_host *h = virtual_hosts; h < virtual_hosts + virtual_hosts_len; h++) {
        if (!is_active(h) || roster_count_replica_nodes(h->node) != virtual_hosts_len) {
            return false;
        }
        for (uint32_t i = 0; i < virtual_hosts_len; i++) {
            if (!virtual_node_sees(h, &virtual_hosts[i])) {
                return false;
            }
        }
    }
    if (all.faulty_hosts != 0) {
        log_debug("fault: the cluster has recovered");
        all.faulty_hosts = 0;
        due_end_fault();
    }
    return true;
}

/* ---- the world ---- */

static void on_start(struct virtual_host *h)
{
    INSIST(watch_run(h->node, NULL, on_change, h) != NULL);
}

void firing_begin(uint64_t seed, uint32_t nodes, uint32_t seconds)
{
    struct settings *s = &all.cluster.settings;

    memset(&all, 0, sizeof all);
    all.cluster = (struct virtual_cluster){ .seed = seed, .nodes = nodes, .on_start = on_start };
    all.cluster.has_splits = true;
    settings_defaults(s);
    s->cluster.minority_wait_ms = VIRTUAL_MINORITY_WAIT_MS;
    s->store.retention_ms = s->store.retention_failed_ms = UINT64_C(30) * 86400 * 1000;
    (void)str_copy(s->mqtt.url, sizeof s->mqtt.url, STR(VIRTUAL_BROKER));
    virtual_network = (struct virtual_network){ .delay_max_us = 1000 };
    virtual_jobs = (struct virtual_jobs){ .run_min_us = 100000, .run_max_us = 900000, .slots = 8 };
    virtual_sent = NULL;
    virtual_box_began = NULL;
    if (getenv("SCRIPT_LOG") != NULL) {
        virtual_play_log("firing");
    }
    virtual_broker_reset();
    due_begin();
    virtual_cluster_start(&all.cluster);
    for (uint32_t i = 0; i < nodes; i++) {
        if (getenv("CLOCK_SKEW") == NULL) {
            virtual_hosts[i].wall_off_us %= DUE_SECOND_US / 10;
        }
        virtual_node_start(&virtual_hosts[i]);
    }
    SCRIPT_AWAIT(firing_has_recovered());
    all.end_us = (due_now_us() / DUE_SECOND_US + seconds) * DUE_SECOND_US;
}

bool firing_is_over(void)
{
    return due_now_us() - due_get_skew_us() > all.end_us;
}

struct due_totals firing_end(void)
{
    char topic[DUE_KEY_CAP];
    unsigned waited_s = 0;

    SCRIPT_AWAIT(firing_has_recovered());
    SCRIPT_AWAIT(firing_is_over());
    do {
        virtual_check(waited_s < REST_MAX_S, "a run does not end");
        script_pass(3ULL * DUE_SETTLE_S); /* longer than any jitter */
        waited_s += 3 * DUE_SETTLE_S;
    } while (!due_is_at_rest());
    for (const struct due_trigger *t = due_triggers; t < due_triggers + due_triggers_len; t++) {
        (void)snprintf(topic, sizeof topic, "t%u/0", t->number);
        virtual_check(t->spec.kind != DUE_SENSOR || t->spec.is_removed ||
                          virtual_broker_has_subscriber(topic),
                      "%s has no subscriber", topic);
    }
    const struct due_totals totals = due_check(all.end_us);
    virtual_cluster_stop();
    return totals;
}
