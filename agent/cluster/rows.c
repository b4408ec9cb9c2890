#include "agent/cluster/rows.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "agent/routing/warm.h"
#include "agent/sandbox/sandbox.h"
#include "common/insist.h"
#include "common/mem.h"

static bool u64_of(const struct json *obj, const char *key, uint64_t max, uint64_t *ret)
{
    int64_t v;

    if (!json_int(json_get(obj, key), &v) || v < 0 || (uint64_t)v > max) {
        return false;
    }
    *ret = (uint64_t)v;
    return true;
}

static int object_of(struct str text, struct json_doc **ret, struct err *e)
{
    int rc = json_parse(text.p, text.n, NULL, ret, e);

    if (rc == 0 && json_root(*ret)->type != JSON_OBJECT) {
        rc = err_say(e, -EINVAL, "the row is not an object");
    }
    return rc == -E2BIG ? -EINVAL : rc;
}

/* ---- load: short names, since it is the row that travels most ---- */

/* A row that says the same is not sent again: what is learned says it when it matters. */
static uint64_t two_digits(uint64_t v)
{
    uint64_t unit = 1;

    while (v / unit >= 100) {
        unit *= 10;
    }
    return v / unit * unit;
}

/* Runs 0 unless all of it is there and makes sense. */
static struct route_cold_line cold_of(const struct json *root)
{
    uint64_t base = 0;
    uint64_t mib = 0;
    uint64_t runs = 0;

    if (!u64_of(root, "cold", ROUTE_COLD_BASE_MAX_US, &base) ||
        !u64_of(root, "mib", ROUTE_COLD_MIB_MAX_US, &mib) ||
        !u64_of(root, "colds", ROUTE_COLD_RUNS_MAX, &runs)) {
        return (struct route_cold_line){ .runs = 0 };
    }
    return (struct route_cold_line){ (uint32_t)base, (uint32_t)mib, (uint32_t)runs };
}

/* "dev" has a kind's hash and how many of it are free, for each kind. */
static void stock_write(struct json_w *w, const struct route_stock *s)
{
    if (s->disk_bytes != 0) {
        json_kv_u64(w, "disk", s->disk_bytes);
    }
    if (s->kinds_len != 0) {
        json_kv_arr(w, "dev");
        for (size_t i = 0; i < s->kinds_len; i++) {
            json_w_u64(w, s->kinds[i].hash);
            json_w_u64(w, s->kinds[i].free);
        }
        json_w_end(w);
    }
}

static void stock_read(const struct json *root, struct route_stock *s)
{
    const struct json *v = json_first(root, "dev");
    int64_t hash;
    int64_t free;

    (void)u64_of(root, "disk", INT64_MAX, &s->disk_bytes);
    while (s->kinds_len < NEEDS_KINDS_MAX && json_int(v, &hash) && json_int(v->next, &free) &&
           free >= 0) {
        s->kinds[s->kinds_len].hash = (uint32_t)hash;
        s->kinds[s->kinds_len++].free = (uint32_t)free;
        v = v->next->next;
    }
}

static void cpu_write(struct json_w *w, const struct facts_cpu *cpu)
{
    if (cpu->told) {
        json_kv_u64(w, "cpu", cpu->held_milli);
    }
    if (cpu->light_slots != 0) {
        json_kv_u64(w, "light", cpu->light_slots);
    }
}

static struct facts_cpu cpu_of(const struct json *root)
{
    uint64_t held = 0;
    uint64_t light = 0;
    const bool told = u64_of(root, "cpu", UINT32_MAX, &held);

    (void)u64_of(root, "light", SANDBOX_SLOTS_MAX, &light);
    return (struct facts_cpu){ told, (uint32_t)held, (unsigned)light };
}

/* "work" comes last, and takes the room that the other members have left. */
static void workers_write(struct json_w *w, const struct route_workers *workers, size_t written)
{
    const size_t used = written + strlen(",\"work\":\"\"}");
    char text[ROUTE_WORKERS_TEXT_CAP];

    route_workers_format(
        workers, used < ROW_LOAD_BYTES ? (ROW_LOAD_BYTES - used) / ROUTE_WORKER_TEXT_LEN : 0, text);
    if (text[0] != '\0') {
        json_kv_cstr(w, "work", text);
    }
}

void row_load_write(struct buf *out, const struct row_load *l)
{
    struct json_w w;

    json_w_init(&w, out, false);
    json_w_obj(&w);
    json_kv_u64(&w, "free", l->slots_free - l->cpu.light_slots);
    cpu_write(&w, &l->cpu);
    json_kv_u64(&w, "mem", l->memory_free_bytes);
    json_kv_u64(&w, "wait", l->wait_us);
    json_kv_u64(&w, "run", l->running);
    json_kv_u64(&w, "act", l->active);
    json_kv_u64(&w, "q", l->queued);
    if (l->polluters != 0) {
        json_kv_u64(&w, "pol", l->polluters);
    }
    if (l->cold.runs != 0) {
        json_kv_u64(&w, "cold", two_digits(l->cold.base_us));
        json_kv_u64(&w, "mib", two_digits(l->cold.mib_us));
        json_kv_u64(&w, "colds", two_digits(l->cold.runs));
    }
    stock_write(&w, &l->stock);
    if (l->draining) {
        json_kv_bool(&w, "drain", true);
    }
    workers_write(&w, &l->workers, out->len);
    json_w_end(&w);
}

void row_load_write_after(struct buf *out, const struct row_load *l, struct str before)
{
    struct row_load steady = *l;
    struct row_load said;

    if (l->workers.len != 0 && before.n != 0 && row_load_parse(before, &said, NULL) == 0) {
        for (size_t i = 0; i < steady.workers.len; i++) {
            struct route_worker *now = &steady.workers.v[i];
            const struct route_worker *then = route_workers_find(&said.workers, now->job);
            if (then != NULL && then->wait_ms != 0 && now->wait_ms != 0) {
                now->wait_ms = then->wait_ms;
            }
        }
        row_load_write(out, &steady);
        if (str_eq(buf_str(out), before)) {
            return;
        }
        buf_reset(out);
    }
    row_load_write(out, l);
}

int row_load_parse(struct str text, struct row_load *ret, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct row_load l = { .draining = false };
    uint64_t v[5] = { 0 };
    int rc = object_of(text, &doc, e);

    if (rc != 0) {
        return rc;
    }
    const struct json *root = json_root(doc);
    if (!u64_of(root, "free", SANDBOX_SLOTS_MAX, &v[0]) ||
        !u64_of(root, "mem", INT64_MAX, &l.memory_free_bytes) ||
        !u64_of(root, "wait", INT64_MAX, &l.wait_us)) {
        return err_say(e, -EINVAL, "the load has no free, mem or wait");
    }
    (void)u64_of(root, "run", UINT32_MAX, &v[1]);
    (void)u64_of(root, "act", UINT32_MAX, &v[2]);
    (void)u64_of(root, "q", UINT32_MAX, &v[3]);
    (void)u64_of(root, "pol", SANDBOX_SLOTS_MAX, &v[4]);
    (void)json_bool(json_get(root, "drain"), &l.draining);
    l.cold = cold_of(root);
    stock_read(root, &l.stock);
    route_workers_parse(str_of(json_text(root, "work")), &l.workers);
    l.cpu = cpu_of(root);
    l.slots_free = (unsigned)v[0] + l.cpu.light_slots;
    l.running = (unsigned)v[1];
    l.active = (unsigned)v[2];
    l.queued = (unsigned)v[3];
    l.polluters = (unsigned)v[4];
    *ret = l;
    return 0;
}

/* ---- runs ---- */

static void counts_write(struct json_w *w, const uint64_t by_state[RUN_STATE_COUNT])
{
    for (int s = 0; s < RUN_STATE_COUNT; s++) {
        json_kv_u64(w, run_state_name((enum run_state)s), by_state[s]);
    }
}

void row_told_show_runs(struct json_w *w, const struct row_told *t)
{
    json_kv_obj(w, "runs");
    counts_write(w, t->by_state);
    json_w_end(w);
    json_kv_obj(w, "store");
    json_kv_u64(w, "bytes", t->store_bytes);
    json_kv_u64(w, "kept_bytes", t->kept_bytes);
    json_kv_u64(w, "runs", t->runs);
    json_kv_u64(w, "jobs", t->jobs);
    json_w_end(w);
}

void row_told_show_images(struct json_w *w, const struct row_told *t)
{
    json_kv_obj(w, "images");
    json_kv_u64(w, "count", t->images);
    json_kv_u64(w, "bytes", t->image_bytes);
    json_kv_u64(w, "limit_bytes", t->image_limit_bytes);
    json_w_end(w);
}

void row_job_show(struct json_w *w, struct str name, const struct job *job,
                  const uint64_t by_state[RUN_STATE_COUNT], int64_t last_us)
{
    json_w_obj(w);
    json_kv_str(w, "name", name);
    json_w_key(w, "revision");
    if (job != NULL) {
        json_w_u64(w, job->revision);
        json_kv_cstr(w, "image", job->image);
    } else {
        json_w_null(w);
        json_w_key(w, "image");
        json_w_null(w);
    }
    counts_write(w, by_state);
    json_kv_time(w, "last_run", last_us);
    json_w_end(w);
}

void row_warnings_write(struct json_w *w, unsigned bits)
{
    static const struct {
        enum row_warning bit;
        const char *text;
    } warnings[] = {
        { ROW_WARN_NO_CGROUP, "no cgroup controller is usable: limits are rlimits only" },
        { ROW_WARN_NO_MEMORY,
          "the memory controller is not usable: memory limits are rlimits only" },
        { ROW_WARN_INSECURE,
          "auth.insecure = yes: anybody who reaches this port can run programs here" },
        { ROW_WARN_FULL, "the disk is full: new runs are refused" },
        { ROW_WARN_NAME,
          "another node has the same name: the cluster knows one of them only (node.name)" },
        { ROW_WARN_SHARED_IDS,
          "all jobs run under the same user ids: this kernel or file system maps none" },
        { ROW_WARN_BROKER,
          "the MQTT broker lets no messages through: 'agent trigger ls' and the log say why" },
        { ROW_WARN_OUTDATED,
          "a node of a release before 0.3.0 is refused: upgrade it (the log has its name)" },
        { ROW_WARN_BROKEN,
          "several jobs fail on this node and succeed on others: 'agent runs --state failed' lists them" },
    };

    for (size_t i = 0; i < ARRAY_LEN(warnings); i++) {
        if ((bits & warnings[i].bit) != 0) {
            json_w_cstr(w, warnings[i].text);
        }
    }
}

static void numbers_write(struct json_w *w, const char *key, const uint64_t *v, size_t n)
{
    json_kv_arr(w, key);
    for (size_t i = 0; i < n; i++) {
        json_w_u64(w, v[i]);
    }
    json_w_end(w);
}

/* As many as there are: what an older or newer node does not say stays as it was. */
static void numbers_of(const struct json *obj, const char *key, uint64_t *v, size_t n)
{
    const struct json *at = json_get(obj, key);
    size_t i = 0;

    at = at != NULL && at->type == JSON_ARRAY ? at->child : NULL;
    for (int64_t one; at != NULL && i < n; at = at->next, i++) {
        if (json_int(at, &one) && one > 0) {
            v[i] = (uint64_t)one;
        }
    }
}

void row_told_write(struct buf *out, const struct row_told *t)
{
    const uint64_t load[3] = { t->load_centi[0], t->load_centi[1], t->load_centi[2] };
    const uint64_t store[4] = { t->store_bytes, t->kept_bytes, t->runs, t->jobs };
    const uint64_t images[3] = { t->images, t->image_bytes, t->image_limit_bytes };
    struct json_w w;

    json_w_init(&w, out, false);
    json_w_obj(&w);
    numbers_write(&w, "states", t->by_state, RUN_STATE_COUNT);
    json_kv_int(&w, "start", t->started_us);
    numbers_write(&w, "load", load, ARRAY_LEN(load));
    numbers_write(&w, "store", store, ARRAY_LEN(store));
    numbers_write(&w, "images", images, ARRAY_LEN(images));
    if (t->warnings != 0) {
        json_kv_u64(&w, "warn", t->warnings);
    }
    if (t->jobs_left_out != 0) {
        json_kv_u64(&w, "left_out", t->jobs_left_out);
    }
    json_w_end(&w);
}

int row_told_parse(struct str text, struct row_told *ret, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct row_told t = { .started_us = 0 };
    uint64_t load[3] = { 0 };
    uint64_t store[4] = { 0 };
    uint64_t images[3] = { 0 };
    uint64_t warnings = 0;
    uint64_t left_out = 0;
    int rc = object_of(text, &doc, e);

    if (rc != 0) {
        return rc;
    }
    const struct json *root = json_root(doc);
    if (json_get(root, "states") == NULL) {
        return err_say(e, -EINVAL, "the row of runs has no states");
    }
    numbers_of(root, "states", t.by_state, RUN_STATE_COUNT);
    numbers_of(root, "load", load, ARRAY_LEN(load));
    numbers_of(root, "store", store, ARRAY_LEN(store));
    numbers_of(root, "images", images, ARRAY_LEN(images));
    (void)json_int(json_get(root, "start"), &t.started_us);
    (void)u64_of(root, "warn", UINT32_MAX, &warnings);
    (void)u64_of(root, "left_out", UINT32_MAX, &left_out);
    for (size_t i = 0; i < ARRAY_LEN(load); i++) {
        t.load_centi[i] = load[i] < UINT32_MAX ? (uint32_t)load[i] : UINT32_MAX;
    }
    t.store_bytes = store[0];
    t.kept_bytes = store[1];
    t.runs = store[2];
    t.jobs = store[3];
    t.images = images[0];
    t.image_bytes = images[1];
    t.image_limit_bytes = images[2];
    t.warnings = (unsigned)warnings;
    t.jobs_left_out = (unsigned)left_out;
    *ret = t;
    return 0;
}

void row_job_told_write(struct buf *out, const struct row_job_told *t)
{
    struct json_w w;

    json_w_init(&w, out, false);
    json_w_obj(&w);
    numbers_write(&w, "states", t->by_state, RUN_STATE_COUNT);
    json_kv_int(&w, "last", t->last_us);
    json_w_end(&w);
}

int row_job_told_parse(struct str text, struct row_job_told *ret, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct row_job_told t = { .last_us = 0 };
    int rc = object_of(text, &doc, e);

    if (rc != 0) {
        return rc;
    }
    if (json_get(json_root(doc), "states") == NULL) {
        return err_say(e, -EINVAL, "the row of a job's runs has no states");
    }
    numbers_of(json_root(doc), "states", t.by_state, RUN_STATE_COUNT);
    (void)json_int(json_get(json_root(doc), "last"), &t.last_us);
    *ret = t;
    return 0;
}

static void failure_write(struct json_w *w, const struct run *r, bool sizes)
{
    char id[ULID_TEXT_CAP];

    ulid_format(r->id, id);
    json_w_obj(w);
    json_kv_cstr(w, "id", id);
    if (r->job[0] != '\0') {
        json_kv_cstr(w, "job", r->job);
    } else {
        json_kv_cstr(w, "image", r->image);
    }
    json_kv_cstr(w, "state", run_state_name((enum run_state)r->state));
    json_kv_cstr(w, "reason", run_reason_name((enum run_reason)r->reason));
    if (r->exit_code >= 0) {
        json_kv_int(w, "exit_code", r->exit_code);
    }
    if (r->signal != 0) {
        json_kv_int(w, "signal", r->signal);
    }
    json_kv_cstr(w, "node", r->node);
    json_kv_time(w, "created_at", r->created_us);
    if (r->started_us != 0) {
        json_kv_time(w, "started_at", r->started_us);
    }
    json_kv_time(w, "ended_at", r->ended_us);
    if (sizes) {
        json_kv_u64(w, "output_bytes", r->output_bytes);
    }
    if (sizes && r->usage.measured && (r->usage.lacks & RUN_LACKS_MEMORY_PEAK) == 0) {
        json_kv_obj(w, "resources");
        json_kv_u64(w, "memory_peak_bytes", r->usage.memory_peak_bytes);
        json_w_end(w);
    }
    json_w_end(w);
}

/* How many found room. */
static size_t failures_write(struct buf *out, const struct run *runs, size_t n, bool sizes)
{
    size_t told = 0;

    (void)buf_addc(out, '[');
    for (size_t i = 0; i < n && told < ROW_FAILURES_MAX; i++) {
        AUTO_BUF struct buf one = BUF_INIT(ROW_FAILURES_BYTES);
        struct json_w w;
        json_w_init(&w, &one, false);
        failure_write(&w, &runs[i], sizes);
        if (buf_error(&one) == 0 && out->len + one.len + 2 <= ROW_FAILURES_BYTES) {
            (void)buf_addf(out, "%s", told++ != 0 ? "," : "");
            (void)buf_addstr(out, buf_str(&one));
        }
    }
    (void)buf_addc(out, ']');
    return told;
}

void row_failures_write(struct buf *out, const struct run *runs, size_t n)
{
    size_t wanted = n < ROW_FAILURES_MAX ? n : ROW_FAILURES_MAX;

    buf_reset(out);
    if (failures_write(out, runs, n, true) < wanted) { /* long names: better all runs than sizes */
        buf_reset(out);
        (void)failures_write(out, runs, n, false);
    }
}

void row_failures_show(struct json_w *w, struct str text)
{
    AUTO_JSON struct json_doc *doc = NULL;
    size_t n = 0;

    if (json_parse(text.p, text.n, NULL, &doc, NULL) != 0 || json_root(doc)->type != JSON_ARRAY) {
        return;
    }
    JSON_EACH (one, json_root(doc)) {
        struct ulid id;
        struct str s;
        if (n < ROW_FAILURES_MAX && json_str(json_get(one, "id"), &s) && ulid_parse(s, &id) == 0) {
            json_w_value(w, one);
            n++;
        }
    }
}

/* ---- capability ---- */

void row_capability_write(struct buf *out, const struct row_capability *c)
{
    struct json_w w;

    json_w_init(&w, out, false);
    json_w_obj(&w);
    json_kv_str(&w, "version", c->version);
    json_kv_str(&w, "class", c->class_id);
    json_kv_str(&w, "brand", c->brand);
    json_kv_u64(&w, "slots", facts_slots(&c->size, 0, 0));
    if (c->size.cpu_room_milli != 0) {
        json_kv_u64(&w, "slots_max", c->size.slots);
        json_kv_u64(&w, "cpu_room_milli", c->size.cpu_room_milli);
    }
    json_kv_u64(&w, "memory_bytes", c->size.memory_bytes);
    json_kv_u64(&w, "cpu_milli", c->size.cpu_milli);
    if (c->price_milli != 0) {
        json_kv_u64(&w, "price_milli", c->price_milli);
    }
    json_kv_obj(&w, "facts");
    for (size_t i = 0; i < c->facts_len; i++) {
        json_w_keystr(&w, c->facts[i].name);
        json_w_str(&w, c->facts[i].value);
    }
    json_w_end(&w);
    json_w_end(&w);
}

int row_capability_parse(struct str text, struct row_capability *ret, struct err *e)
{
    struct json_doc *doc = NULL;
    uint64_t slots = 0;
    uint64_t cpus = 0;
    uint64_t cpu_room = 0;
    int rc = object_of(text, &doc, e);

    if (rc != 0) {
        json_free(doc);
        return rc;
    }
    const struct json *root = json_root(doc);
    const struct json *facts = json_get(root, "facts");
    *ret = (struct row_capability){ .doc = doc };
    if (!u64_of(root, "slots", SANDBOX_SLOTS_MAX, &slots) ||
        !u64_of(root, "memory_bytes", INT64_MAX, &ret->size.memory_bytes) ||
        !u64_of(root, "cpu_milli", UINT32_MAX, &cpus) || facts == NULL ||
        facts->type != JSON_OBJECT) {
        ret->doc = json_free(doc);
        return err_say(e, -EINVAL, "the capability row has no slots, memory, processors or facts");
    }
    if (u64_of(root, "cpu_room_milli", UINT32_MAX, &cpu_room)) {
        (void)u64_of(root, "slots_max", SANDBOX_SLOTS_MAX, &slots);
    }
    ret->size.cpu_room_milli = (uint32_t)cpu_room;
    ret->size.slots = (unsigned)slots;
    ret->size.cpu_milli = (uint32_t)cpus;
    (void)json_str(json_get(root, "version"), &ret->version);
    (void)json_str(json_get(root, "class"), &ret->class_id);
    (void)json_str(json_get(root, "brand"), &ret->brand);
    (void)u64_of(root, "price_milli", SETTINGS_PRICE_MAX_MILLI, &ret->price_milli);
    JSON_EACH (f, facts) {
        struct str value;
        if (ret->facts_len < FACTS_MAX && json_str(f, &value)) {
            ret->facts[ret->facts_len++] = (struct route_fact){ f->key, value };
        }
    }
    return 0;
}

void row_capability_release(struct row_capability *c)
{
    c->doc = json_free(c->doc);
}

/* ---- images ---- */

static int by_hash(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a;
    uint64_t y = *(const uint64_t *)b;

    return x < y ? -1 : x > y;
}

void row_ready_write(struct buf *out, uint64_t *images, size_t n, size_t max)
{
    qsort(images, n, sizeof(*images), by_hash);
    for (size_t i = 0; i < n && (i + 1) * 16 <= max; i++) {
        (void)buf_addf(out, "%016llx", (unsigned long long)images[i]);
    }
}

size_t row_ready_parse(struct str text, uint64_t *images, size_t cap)
{
    size_t n = 0;

    for (size_t at = 0; at + 16 <= text.n && n < cap; at += 16) {
        if (str_hex_u64(str_slice(text, at, 16), &images[n]) == 0) {
            n++;
        }
    }
    return n;
}

void row_tag_write(struct buf *out, const struct row_tag *t)
{
    char text[DIGEST_TEXT_CAP];
    struct json_w w;

    json_w_init(&w, out, false);
    json_w_obj(&w);
    json_kv_cstr(&w, "digest", digest_format(&t->digest, text));
    json_kv_int(&w, "pushed_us", t->pushed_us);
    if (t->bytes != 0) {
        json_kv_u64(&w, "bytes", t->bytes);
    }
    if (t->has_programs) {
        json_w_key(&w, "programs");
        image_programs_write(&w, &t->programs, true);
    }
    json_w_end(&w);
}

int row_tag_parse(struct str text, struct row_tag *ret, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct row_tag t = { .pushed_us = 0 };
    struct str digest;
    int rc = object_of(text, &doc, e);

    if (rc != 0) {
        return rc;
    }
    if (!json_str(json_get(json_root(doc), "digest"), &digest)) {
        return err_say(e, -EINVAL, "the image row has no digest");
    }
    rc = digest_parse(digest, &t.digest, e);
    (void)json_int(json_get(json_root(doc), "pushed_us"), &t.pushed_us);
    (void)u64_of(json_root(doc), "bytes", INT64_MAX, &t.bytes);
    t.has_programs =
        image_programs_parse(json_get(json_root(doc), "programs"), &t.programs, NULL) == 0;
    if (rc == 0) {
        *ret = t;
    }
    return rc;
}

/* ---- jobs ---- */

void row_job_write(struct buf *out, const struct job *job)
{
    AUTO_BUF struct buf text = BUF_INIT(JOB_TEXT_MAX);
    struct json_w w;

    job_to_wire(job, &text);
    json_w_init(&w, out, false);
    json_w_obj(&w);
    json_kv_u64(&w, "revision", job->revision);
    json_kv_int(&w, "created_us", job->created_us);
    json_kv_int(&w, "updated_us", job->updated_us);
    if (job->profile_key != NULL) { /* job_to_wire() leaves it out as a rule */
        json_kv_cstr(&w, "profile_key", job->profile_key);
    }
    if (job->trigger_options != NULL) {
        json_w_key(&w, "trigger_options");
        json_w_raw(&w, str_of(job->trigger_options));
    }
    if (job->has_callers) {
        json_kv_arr(&w, "callers");
        for (size_t i = 0; i < job->callers.n; i++) {
            json_w_cstr(&w, job->callers.v[i]);
        }
        json_w_end(&w);
    }
    job_w_rates(&w, job);
    json_w_key(&w, "document");
    json_w_raw(&w, buf_str(&text));
    json_w_end(&w);
    if (buf_error(&text) != 0 && out->error == 0) {
        out->error = buf_error(&text);
    }
}

int row_job_parse(struct str name, struct str text, struct job **ret, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_BUF struct buf document = BUF_INIT(JOB_TEXT_MAX);
    struct json_w w;
    struct job *job = NULL;
    uint64_t revision = 0;
    int rc = object_of(text, &doc, e);

    if (rc != 0) {
        return rc;
    }
    const struct json *v = json_get(json_root(doc), "document");
    if (v == NULL || !u64_of(json_root(doc), "revision", INT32_MAX, &revision) || revision == 0) {
        return err_say(e, -EINVAL, "the job's row has no document or no revision");
    }
    json_w_init(&w, &document, false);
    json_w_value(&w, v);
    rc = job_parse_stored(buf_str(&document), &job, e);
    if (rc != 0) {
        return rc == -ENOMEM ? rc : -EINVAL;
    }
    v = json_get(json_root(doc), "profile_key");
    rc = v != NULL ? job_take_profile_key(job, v) : 0;
    if (rc == -ENOMEM ||
        job_take_trigger_options(job, json_get(json_root(doc), "trigger_options")) != 0 ||
        job_take_callers(job, json_get(json_root(doc), "callers")) != 0) {
        job_free(job);
        return err_set(e, -ENOMEM, "the job's row");
    }
    job_take_rates(job, json_root(doc));
    if (!str_eqs(name, job->name)) {
        job_free(job);
        return err_say(e, -EINVAL, "the job's row is for another name");
    }
    job->revision = (uint32_t)revision;
    (void)json_int(json_get(json_root(doc), "created_us"), &job->created_us);
    (void)json_int(json_get(json_root(doc), "updated_us"), &job->updated_us);
    *ret = job;
    return 0;
}

bool row_job_halved(struct str text)
{
    AUTO_JSON struct json_doc *doc = NULL;

    if (object_of(text, &doc, NULL) != 0) {
        return false;
    }
    const struct json *document = json_get(json_root(doc), "document");
    return document != NULL && json_get(document, "concurrency_per_key") != NULL &&
           json_get(document, "profile_key") == NULL;
}

uint64_t row_image_hash(const struct digest *d)
{
    uint64_t v = 0;

    for (size_t i = 0; i < 8; i++) {
        v = v << 8 | d->b[i];
    }
    return v;
}
