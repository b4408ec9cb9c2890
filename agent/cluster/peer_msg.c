#include "agent/cluster/peer_msg.h"

#include <errno.h>
#include <string.h>

#include "agent/jobs/job_retry.h"
#include "agent/routing/warm.h"
#include "common/base64.h"
#include "common/fields.h"
#include "common/insist.h"
#include "common/json.h"
#include "common/mem.h"

enum { SAMPLES_NODES_MAX = 500000 };

static const char *const says_names[] = {
    [PEER_SAYS_TAKEN] = "taken",       [PEER_SAYS_BUSY] = "busy",
    [PEER_SAYS_DRAINING] = "draining", [PEER_SAYS_IMPOSSIBLE] = "impossible",
    [PEER_SAYS_KEPT] = "kept",         [PEER_SAYS_STALE] = "stale",
    [PEER_SAYS_UNKNOWN] = "unknown",
};
_Static_assert(ARRAY_LEN(says_names) == PEER_SAYS_COUNT, "every answer has its word");

const char *peer_get_answer_code_name(enum peer_says s)
{
    REQUIRE((size_t)s < ARRAY_LEN(says_names));
    return says_names[s];
}

/* ---- helpers for parsing and writing ---- */

static int parse_message_object(struct str text, struct json_doc **ret, struct err *e)
{
    if (text.n > PEER_MSG_MAX) {
        return err_say(e, -EINVAL, "the peer's message is too large: %zu bytes", text.n);
    }
    int rc = json_parse(text.p, text.n, NULL, ret, e);
    if (rc == 0 && json_root(*ret)->type != JSON_OBJECT) {
        rc = err_say(e, -EINVAL, "another node sent invalid data: the message is not an object");
    }
    return rc == -E2BIG ? -EINVAL : rc;
}

static int parse_run(const struct json *root, struct run *ret, struct err *e)
{
    const struct json *v = json_get(root, "run");

    if (v == NULL) {
        return err_say(e, -EINVAL, "another node sent invalid data: the message has no run");
    }
    int rc = run_from_json(v, ret, e);
    if (rc == 0 && (ulid_is_zero(ret->id) || ret->attempt < 1 || ret->epoch < 1 ||
                    ret->attempt > RUN_ATTEMPT_MAX)) {
        rc = err_say(e, -EINVAL,
                     "another node sent invalid data: the run's epoch or attempt is out of range");
    }
    return rc;
}

/* Decodes the base64 field `key`. If the field is absent, *ret stays unchanged. */
static int decode_base64_field(const struct json *obj, const char *key, size_t max,
                               struct bytes *ret, struct err *e)
{
    const struct json *v = json_get(obj, key);
    struct str s;

    if (v == NULL) {
        return 0;
    }
    if (!json_str(v, &s) || s.n / 4 * 3 > max + 3) {
        return err_say(e, -EINVAL,
                       "another node sent invalid data: '%s' is not a string, or is too long", key);
    }
    int rc = base64_decode(s, &ret->p, &ret->n);
    return rc == 0 ? 0 : err_set(e, rc, "'%s'", key);
}

static void write_base64_field(struct json_w *w, const char *key, const void *p, size_t n)
{
    struct buf *out = w->out;

    json_kv_raw(w, key, STR("\""));
    (void)base64_encode(out, p, n);
    (void)buf_addc(out, '"');
}

/* ---- responses ---- */

bool peer_has_answer_load(enum peer_says says)
{
    return says <= PEER_SAYS_DRAINING;
}

static bool has_capacity_fields(const void *s)
{
    return peer_has_answer_load(((const struct peer_answer *)s)->says);
}

static void write_workers_field(struct json_w *w, const struct fields_row *f, const void *s)
{
    char text[ROUTE_WORKERS_TEXT_CAP];

    route_workers_format(&((const struct peer_answer *)s)->workers, ROUTE_WORKERS_MAX, text);
    json_kv_cstr(w, f->name.p, text);
}

static int read_workers_field(struct fields_reader *r, const struct json *v, void *s)
{
    if (v->type == JSON_STRING) {
        route_workers_parse(v->u.s, &((struct peer_answer *)s)->workers);
    }
    return 0;
}

#define ANSWER(...) FIELD(peer_answer, __VA_ARGS__)
#define WITH_ROOM .flags = FIELDS_OMIT, .has = has_capacity_fields

static const struct fields_row answer_fields[] = {
    ANSWER(says, "answer", ENUM, FIELDS_NAMES(peer_get_answer_code_name, PEER_SAYS_COUNT),
           .flags = FIELDS_REQUIRED),
    ANSWER(slots_free, "slots_free", UINT, WITH_ROOM),
    ANSWER(cpu.held_milli, "cpu_held_milli", UINT, WITH_ROOM),
    ANSWER(cpu.light_slots, "light_slots", UINT, WITH_ROOM),
    ANSWER(memory_free_bytes, "memory_free_bytes", UINT, WITH_ROOM),
    ANSWER(wait_us, "wait_us", UINT, WITH_ROOM),
    ANSWER(cpu.sharing, "sharing", OBJECT, .rows = facts_sharing_fields, .flags = FIELDS_OMIT),
    ANSWER(workers.len, "workers", CUSTOM, .flags = FIELDS_OMIT, .write = write_workers_field,
           .read = read_workers_field),
    FIELDS_END,
};

void peer_answer_write(struct buf *out, const struct peer_answer *a)
{
    struct peer_answer sent = *a;

    sent.slots_free -= a->cpu.light_slots;
    fields_format(out, answer_fields, &sent);
}

int peer_answer_parse(struct str text, struct peer_answer *ret, struct err *e)
{
    struct peer_answer a = { .slots_free = 0 };
    int rc = fields_parse(text, answer_fields, &a, NULL, "the answer", e);

    if (a.cpu.light_slots >= UINT32_MAX - a.slots_free) {
        a.cpu.light_slots = 0; /* the sum would overflow */
    }
    a.slots_free += a.cpu.light_slots;
    if (rc == 0) {
        *ret = a;
    }
    return rc;
}

/* ---- offer ---- */

#define NEEDED(s, member, ...) FIELD(s, member, #member, __VA_ARGS__, .flags = FIELDS_REQUIRED)
static const struct fields_row link_fields[] = {
    NEEDED(peer_link, run, ULID),
    NEEDED(peer_link, source, ULID),
    NEEDED(peer_link, attempt, UINT, .max = RUN_ATTEMPT_MAX),
    NEEDED(peer_link, bytes, UINT, .max = INT64_MAX),
    NEEDED(peer_link, ended_us, UINT, .max = INT64_MAX),
    NEEDED(peer_link, files, BOOL),
    FIELDS_END,
};

#define TURN(member, type) FIELD(route_turn, member, #member, type, .flags = FIELDS_OMIT)
static const struct fields_row turn_fields[] = {
    TURN(key, UINT),
    TURN(priority, UINT),
    TURN(alone_us, UINT),
    TURN(starting, UINT),
    TURN(cluster_milli, UINT),
    TURN(threads_min, UINT),
    TURN(is_short, BOOL),
    TURN(is_of_batch, BOOL),
    TURN(is_parent, BOOL),
    TURN(is_nested, BOOL),
    TURN(is_last, BOOL),
    TURN(is_urgent, BOOL),
    TURN(timeout_ms, UINT),
    TURN(disk_bytes, UINT),
    TURN(disk_milli, UINT),
    TURN(has_waited_long, BOOL),
    FIELDS_END,
};

void peer_write_run_offer(struct buf *out, const struct run *run, const struct job *job,
                          struct str payload)
{
    peer_write_placed_offer(out, run, job, payload, NULL, NULL);
}

void peer_write_placed_offer(struct buf *out, const struct run *run, const struct job *job,
                             struct str payload, const struct peer_link *link,
                             const struct route_turn *turn)
{
    AUTO_BUF struct buf text = BUF_INIT(JOB_TEXT_MAX);
    struct json_w w;

    job_to_text(job, &text);
    json_w_begin(&w, out);
    json_w_key(&w, "run");
    run_to_record(&w, run);
    json_kv_str(&w, "document", buf_str(&text));
    json_kv_u64(&w, "revision", job->revision);
    if (payload.p != NULL) {
        write_base64_field(&w, "payload", payload.p, payload.n);
    }
    if (link != NULL) {
        json_w_key(&w, "link");
        fields_write_object(&w, link_fields, link, FIELDS_INTERNAL);
    }
    if (turn != NULL) {
        json_w_key(&w, "turn");
        fields_write_object(&w, turn_fields, turn, FIELDS_INTERNAL);
    }
    json_w_end(&w);
    if (buf_error(&text) != 0 && out->error == 0) {
        out->error = buf_error(&text);
    }
}

/* Like job_parse_stored(), but also checks that the document can be serialized again. */
static int parse_job_document(struct str text, struct job **ret, struct err *e)
{
    AUTO_BUF struct buf again = BUF_INIT(JOB_TEXT_MAX);
    int rc = job_parse_stored(text, ret, e);

    if (rc != 0) {
        return rc;
    }
    job_to_text(*ret, &again);
    return buf_error(&again) == 0 ? 0
                                  : err_set(e, buf_error(&again),
                                            "cannot read the job document that another node sent");
}

int peer_parse_run_offer(struct str text, struct peer_offer *ret, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct peer_offer o = { .job = NULL };
    struct bytes payload = { NULL, 0 };
    struct str document;
    uint64_t revision = 0;
    int rc = parse_message_object(text, &doc, e);

    if (rc != 0 || (rc = parse_run(json_root(doc), &o.run, e)) != 0) {
        return rc;
    }
    if (o.run.state != RUN_QUEUED) {
        return err_say(
            e, -EINVAL,
            "another node sent an invalid run to execute: the offered run is not queued");
    }
    if (o.run.image_digest.algo == DIGEST_NONE) {
        return err_say(e, -EINVAL,
                       "another node sent an invalid run to execute: the offered run has no image");
    }
    if (!json_str(json_get(json_root(doc), "document"), &document)) {
        return err_say(e, -EINVAL,
                       "another node sent an invalid run to execute: the offer has no document");
    }
    rc = parse_job_document(document, &o.job, e);
    if (rc == 0) {
        (void)json_uint(json_get(json_root(doc), "revision"), UINT32_MAX, &revision);
        o.job->revision = (uint32_t)revision;
        rc = decode_base64_field(json_root(doc), "payload", PEER_MSG_PAYLOAD_MAX, &payload, e);
    }
    if (rc == 0 && payload.p != NULL && payload.n != o.run.payload_bytes) {
        rc = err_say(e, -EINVAL,
                     "another node sent invalid data: the payload has %zu bytes, not %llu",
                     payload.n, (unsigned long long)o.run.payload_bytes);
    }
    if (rc == 0 && json_get(json_root(doc), "link") != NULL) {
        rc = fields_read(json_get(json_root(doc), "link"), link_fields, &o.link, true, "", e);
    }
    if (rc == 0) {
        rc = fields_read(json_get(json_root(doc), "turn"), turn_fields, &o.turn, true, "", e);
    }
    o.has_payload = payload.p != NULL;
    o.payload = payload.p;
    o.payload_len = payload.n;
    if (rc != 0) {
        peer_free_run_offer(&o);
        return -EINVAL;
    }
    *ret = o;
    return 0;
}

void peer_free_run_offer(struct peer_offer *o)
{
    o->job = job_free(o->job);
    o->payload = mem_free(o->payload);
}

/* ---- the `started` and `end` messages: an executor reports on an attempt ---- */

void peer_write_attempt_report(struct buf *out, const struct peer_report *r)
{
    struct json_w w;

    json_w_begin(&w, out);
    json_w_key(&w, "run");
    run_to_record(&w, &r->run);
    json_kv_bool(&w, "innocent", r->uncharged);
    if (r->samples.p != NULL) {
        json_kv_str(&w, "samples", (struct str){ r->samples.p, r->samples.n });
    }
    for (size_t i = 0; i < OUTPUT_INSIDE; i++) {
        if (r->files[i].p != NULL) {
            write_base64_field(&w, files_output_names[i], r->files[i].p, r->files[i].n);
        }
    }
    json_w_end(&w);
}

static int parse_usage_samples(const struct json *root, struct bytes *ret, struct err *e)
{
    const struct json *v = json_get(root, "samples");
    AUTO_JSON struct json_doc *doc = NULL;
    struct str s;

    if (v == NULL) {
        return 0;
    }
    if (!json_str(v, &s) || s.n > PEER_MSG_SAMPLES_MAX) {
        return err_say(
            e, -EINVAL,
            "another node sent invalid data: the run's samples are not a string, or are too long");
    }
    /* Check that the samples are valid JSON, because clients get them unchanged. */
    int rc = json_parse(s.p, s.n, &(struct json_limits){ .nodes_max = SAMPLES_NODES_MAX }, &doc, e);
    if (rc != 0) {
        return rc;
    }
    ret->p = mem_strndup(s.p, s.n);
    ret->n = s.n;
    return 0;
}

int peer_parse_attempt_report(struct str text, struct peer_report *ret, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct peer_report r = { .uncharged = false };
    int rc = parse_message_object(text, &doc, e);

    if (rc != 0 || (rc = parse_run(json_root(doc), &r.run, e)) != 0) {
        return rc;
    }
    if (r.run.state != RUN_RUNNING && !run_is_ended(&r.run)) {
        return err_say(
            e, -EINVAL,
            "another node sent invalid data: the reported run is neither running nor ended");
    }
    const struct json *root = json_root(doc);
    r.uncharged = json_flag(root, "innocent");
    rc = parse_usage_samples(root, &r.samples, e);
    for (size_t i = 0; rc == 0 && i < OUTPUT_INSIDE; i++) {
        rc = decode_base64_field(root, files_output_names[i], FILES_GATHER_MAX, &r.files[i], e);
    }
    if (rc != 0) {
        peer_free_attempt_report(&r);
        return -EINVAL;
    }
    *ret = r;
    return 0;
}

void peer_free_attempt_report(struct peer_report *r)
{
    r->samples.p = mem_free(r->samples.p);
    for (size_t i = 0; i < OUTPUT_FILES; i++) {
        r->files[i].p = mem_free(r->files[i].p);
    }
}

void peer_convert_report_to_result(const struct peer_report *r, struct job_result *ret)
{
    const struct run *run = &r->run;

    *ret = (struct job_result){
        .reason = (enum run_reason)run->reason,
        .exit_code = run->exit_code,
        .signal = run->signal,
        .output_truncated = run->output_truncated != 0,
        .log_truncated = run->log_truncated != 0,
        .uncharged = r->uncharged,
        .is_start_unknown = run->launch_boot != 0,
        .output_bytes = run->output_bytes,
        .log_bytes = run->log_bytes,
        .files_bytes = run->files_bytes,
        .files_count = run->files_count,
        .started_us = run->started_us,
        .ended_us = run->ended_us,
        .usage = run->usage,
        .disk_learned = run->limits.disk_learned != 0,
        .disk_bytes = run->limits.on_disk ? run->limits.disk_bytes : 0,
        .progress = run->progress,
        .detail = run->detail,
    };
    if (run->limits.memory_learned) {
        const uint64_t reserved = run->limits.memory_reserve_bytes;
        ret->memory_bytes = run->limits.memory_bytes;
        ret->memory_reserve_bytes = reserved != 0 ? reserved : ret->memory_bytes;
    }
    if (run->retry_at_us > run->ended_us) {
        uint64_t ms = (uint64_t)(run->retry_at_us - run->ended_us) / 1000;
        ret->retry_after_ms = ms < JOB_RETRY_AFTER_MAX_MS ? ms : JOB_RETRY_AFTER_MAX_MS;
    }
}

/* ---- the `room` message: a run that has waited long reserves capacity on a node ---- */

static const struct fields_row device_fields[] = {
    NEEDED(needs_device, kind, TEXT),
    NEEDED(needs_device, count, UINT, .max = NEEDS_DEVICES_MAX),
    NEEDED(needs_device, names, TEXT),
    FIELDS_END,
};

static const struct fields_row room_fields[] = {
    NEEDED(peer_capacity, id, ULID),
    NEEDED(peer_capacity, since_us, INT),
    NEEDED(peer_capacity, lease_ms, UINT, .max = PEER_CAPACITY_LEASE_MAX_MS),
    NEEDED(peer_capacity, memory_bytes, UINT),
    NEEDED(peer_capacity, disk_bytes, UINT),
    NEEDED(peer_capacity, cores_milli, UINT),
    FIELD(peer_capacity, key, "key", UINT, .flags = FIELDS_OMIT),
    FIELD(peer_capacity, is_for_share, "is_for_share", BOOL, .flags = FIELDS_OMIT),
    FIELD(peer_capacity, devices, "devices", LIST, FIELDS_LEN(peer_capacity, devices, devices_len),
          .rows = device_fields, .flags = FIELDS_STRICT),
    FIELDS_END,
};

void peer_write_capacity_claim(struct buf *out, const struct peer_capacity *r)
{
    fields_format(out, room_fields, r);
}

int peer_parse_capacity_claim(struct str text, struct peer_capacity *ret, struct err *e)
{
    struct peer_capacity r = { .devices_len = 0 };
    int rc = fields_parse(text, room_fields, &r, NULL, "the claim", e);

    for (size_t i = 0; rc == 0 && i < r.devices_len; i++) {
        if (!needs_is_kind(str_of(r.devices[i].kind))) {
            rc = err_say(
                e, -EINVAL,
                "another node sent invalid data: devices[%zu] of the claim is not a valid device kind",
                i);
        }
    }
    if (rc == 0) {
        *ret = r;
    }
    return rc;
}

/* ---- the `about` message: the attempts to cancel or check ---- */

static const struct fields_row about_fields[] = {
    NEEDED(peer_about, id, ULID),
    NEEDED(peer_about, epoch, UINT),
    NEEDED(peer_about, attempt, UINT, .max = RUN_ATTEMPT_MAX),
    FIELD(peer_about, known, "known", BOOL),
    FIELD(peer_about, outbox, "outbox", UINT, .flags = FIELDS_OMIT),
    FIELD(peer_about, open_round, "open_round", UINT, .flags = FIELDS_OMIT),
    FIELD(peer_about, is_unstarted, "unstarted", BOOL, .flags = FIELDS_OMIT),
    FIELD(peer_about, is_refused, "refused", BOOL, .flags = FIELDS_OMIT),
    FIELDS_END,
};

void peer_write_attempt_list(struct buf *out, const struct peer_about *v, size_t n)
{
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_arr(&w, "runs");
    for (size_t i = 0; i < n; i++) {
        fields_write_object(&w, about_fields, &v[i], FIELDS_INTERNAL);
    }
    json_w_end(&w);
    json_w_end(&w);
}

int peer_parse_attempt_list(struct str text, struct peer_about *v, size_t max, size_t *ret_n,
                            struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    size_t n = 0;
    int rc = parse_message_object(text, &doc, e);

    if (rc != 0) {
        return rc;
    }
    const struct json *runs = json_get(json_root(doc), "runs");
    if (runs == NULL || runs->type != JSON_ARRAY) {
        return err_say(e, -EINVAL, "another node sent invalid data: the message has no runs");
    }
    if (runs->count > max) {
        return err_say(e, -E2BIG,
                       "another node sent invalid data: too many runs in one message: %zu",
                       runs->count);
    }
    JSON_EACH (item, runs) {
        struct peer_about a = { .known = false };
        if (fields_read(item, about_fields, &a, true, "", NULL) != 0) {
            return err_say(e, -EINVAL,
                           "another node sent invalid data: runs[%zu] is not a run's attempt", n);
        }
        v[n++] = a;
    }
    *ret_n = n;
    return 0;
}

void peer_write_file_link_request(struct buf *out, const struct peer_link *link)
{
    struct json_w w;

    json_w_init(&w, out, false);
    fields_write_object(&w, link_fields, link, FIELDS_INTERNAL);
}

int peer_parse_file_link_request(struct str text, struct peer_link *ret, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct peer_link link = { .files = false };
    int rc = parse_message_object(text, &doc, e);

    rc = rc == 0 ? fields_read(json_root(doc), link_fields, &link, true, "", e) : rc;
    if (rc == 0) {
        *ret = link;
    }
    return rc;
}
