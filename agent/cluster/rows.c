#include "agent/cluster/rows.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "agent/routing/warm.h"
#include "agent/sandbox/sandbox.h"
#include "common/fields.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/protocol.h"

/* ---- the load row: its field names are short, because this row is sent most often ---- */

/* Rounds down to two significant digits. An unchanged row is not sent again, so small changes of
 * the learned figures cause no traffic. */
static uint32_t round_to_two_digits(uint32_t v)
{
    uint32_t unit = 1;

    while (v / unit >= 100) {
        unit *= 10;
    }
    return v / unit * unit;
}

static bool has_cold_start_samples(const void *s)
{
    return ((const struct row_load *)s)->cold.runs != 0;
}

/* "dev" has two numbers for each kind of device: the kind's hash, and how many devices are free. */
static void write_device_kinds(struct json_w *w, const struct fields_row *f, const void *s)
{
    const struct route_stock *stock = &((const struct row_load *)s)->stock;

    json_kv_arr(w, f->name.p);
    for (size_t i = 0; i < stock->kinds_len; i++) {
        json_w_u64(w, stock->kinds[i].hash);
        json_w_u64(w, stock->kinds[i].free);
    }
    json_w_end(w);
}

static int read_device_kinds(struct fields_reader *r, const struct json *list, void *s)
{
    struct route_stock *stock = &((struct row_load *)s)->stock;
    const struct json *v = json_at(list, 0);
    int64_t hash;
    uint64_t free;

    while (stock->kinds_len < NEEDS_KINDS_MAX && json_int(v, &hash) &&
           json_uint(v->next, INT64_MAX, &free)) {
        stock->kinds[stock->kinds_len].hash = (uint32_t)hash;
        stock->kinds[stock->kinds_len++].free = (uint32_t)free;
        v = v->next->next;
    }
    return 0;
}

/* Writes the field "work", which lists the node's workers. It is the row's last field, and gets as
 * many workers as fit into the space that the other fields have left. */
static void write_workers_field(struct json_w *w, const struct fields_row *f, const void *s)
{
    const size_t used = w->out->len + strlen(",\"work\":\"\"}");
    char text[ROUTE_WORKERS_TEXT_CAP];

    route_workers_format(
        &((const struct row_load *)s)->workers,
        used < ROW_LOAD_BYTES ? (ROW_LOAD_BYTES - used) / ROUTE_WORKER_TEXT_LEN : 0, text);
    if (text[0] != '\0') {
        json_kv_cstr(w, f->name.p, text);
    }
}

static int read_workers_field(struct fields_reader *r, const struct json *v, void *s)
{
    if (v->type == JSON_STRING) {
        route_workers_parse(v->u.s, &((struct row_load *)s)->workers);
    }
    return 0;
}

#define LOAD(...) FIELD(row_load, __VA_ARGS__)
#define WITH_COLD .flags = FIELDS_OMIT, .has = has_cold_start_samples

static const struct fields_row load_fields[] = {
    LOAD(slots_free, "free", UINT, .max = SANDBOX_SLOTS_MAX, .flags = FIELDS_REQUIRED),
    LOAD(cpu.held_milli, "cpu", UINT),
    LOAD(cpu.light_slots, "light", UINT, .max = SANDBOX_SLOTS_MAX, .flags = FIELDS_OMIT),
    LOAD(memory_free_bytes, "mem", UINT, .flags = FIELDS_REQUIRED),
    LOAD(memory_foreign_bytes, "other", UINT, .flags = FIELDS_OMIT),
    LOAD(wait_us, "wait", UINT, .flags = FIELDS_REQUIRED),
    LOAD(running, "run", UINT),
    LOAD(active, "act", UINT),
    LOAD(queued, "q", UINT),
    LOAD(polluters, "pol", UINT, .max = SANDBOX_SLOTS_MAX, .flags = FIELDS_OMIT),
    LOAD(cold.base_us, "cold", UINT, .max = ROUTE_COLD_BASE_MAX_US, WITH_COLD),
    LOAD(cold.mib_us, "mib", UINT, .max = ROUTE_COLD_MIB_MAX_US, WITH_COLD),
    LOAD(cold.runs, "colds", UINT, .max = ROUTE_COLD_RUNS_MAX, WITH_COLD),
    LOAD(stock.disk_bytes, "disk", UINT, .flags = FIELDS_OMIT),
    LOAD(stock.kinds_len, "dev", CUSTOM, .flags = FIELDS_OMIT, .write = write_device_kinds,
         .read = read_device_kinds),
    LOAD(draining, "drain", BOOL, .flags = FIELDS_OMIT),
    LOAD(cpu.sharing, "sh", OBJECT, .rows = facts_sharing_fields, .flags = FIELDS_OMIT),
    LOAD(workers, "work", CUSTOM, .write = write_workers_field, .read = read_workers_field),
    FIELDS_END,
};

void row_write_node_load(struct buf *out, const struct row_load *l)
{
    struct row_load sent = *l;

    sent.slots_free -= l->cpu.light_slots;
    sent.cold = (struct route_cold_line){ round_to_two_digits(l->cold.base_us),
                                          round_to_two_digits(l->cold.mib_us),
                                          round_to_two_digits(l->cold.runs) };
    fields_format(out, load_fields, &sent);
}

void row_write_node_load_if_changed(struct buf *out, const struct row_load *l, struct str before)
{
    struct row_load steady = *l;
    struct row_load said;

    if (l->workers.len != 0 && before.n != 0 && row_parse_node_load(before, &said, NULL) == 0) {
        for (size_t i = 0; i < steady.workers.len; i++) {
            struct route_worker *now = &steady.workers.v[i];
            const struct route_worker *then = route_workers_find(&said.workers, now->job);
            if (then != NULL && then->wait_ms != 0 && now->wait_ms != 0) {
                now->wait_ms = then->wait_ms;
            }
        }
        row_write_node_load(out, &steady);
        if (str_eq(buf_str(out), before)) {
            return;
        }
        buf_reset(out);
    }
    row_write_node_load(out, l);
}

int row_parse_node_load(struct str text, struct row_load *ret, struct err *e)
{
    struct row_load l = { .cold = { .base_us = UINT32_MAX, .mib_us = UINT32_MAX } };
    int rc = fields_parse(text, load_fields, &l, NULL, "the load row", e);

    if (l.cold.base_us == UINT32_MAX || l.cold.mib_us == UINT32_MAX || l.cold.runs == 0) {
        l.cold = (struct route_cold_line){ .runs = 0 }; /* one of the three fields is missing */
    }
    l.slots_free += l.cpu.light_slots;
    if (rc == 0) {
        *ret = l;
    }
    return rc;
}

/* ---- runs ---- */

static void write_run_counts_by_state(struct json_w *w, const uint64_t by_state[RUN_STATE_COUNT])
{
    for (int s = 0; s < RUN_STATE_COUNT; s++) {
        json_kv_u64(w, run_state_name((enum run_state)s), by_state[s]);
    }
}

void row_write_fitness_json(struct json_w *w, enum fitness state)
{
    json_kv_cstr(w, "fitness", fitness_get_state_name(state));
    if (fitness_is_unfit(state)) {
        json_kv_cstr(w, "unfit_reason", fitness_get_reason_name(state));
    }
}

void row_write_job_json(struct json_w *w, struct str name, const struct job *job,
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
        json_kv_null(w, "image");
    }
    write_run_counts_by_state(w, by_state);
    json_kv_time(w, "last_run", last_us);
    json_w_end(w);
}

/* The warning bit for each setting that keeps a node from working in a cluster.
 * SETTINGS_OWN_SECRETS_KEY has no bit: it does no harm until there is a secret, and then
 * ROW_WARN_SECRETS_KEY is set. */
static const unsigned obstacle_bits[SETTINGS_OBSTACLES] = {
    [SETTINGS_TOKENS_WITHOUT_TLS] = ROW_WARN_TOKENS_WITHOUT_TLS,
    [SETTINGS_TLS_WITHOUT_CA] = ROW_WARN_TLS_WITHOUT_CA,
    [SETTINGS_HTTP_ON_LOOPBACK] = ROW_WARN_HTTP_ON_LOOPBACK,
    [SETTINGS_GOSSIP_ON_LOOPBACK] = ROW_WARN_GOSSIP_ON_LOOPBACK,
};

unsigned row_find_settings_warnings(const struct settings *s, bool has_members)
{
    unsigned bits = 0;

    for (unsigned o = 0; o < SETTINGS_OBSTACLES; o++) {
        if (settings_has_obstacle(s, (enum settings_obstacle)o, has_members)) {
            bits |= obstacle_bits[o];
        }
    }
    return bits;
}

/* A warning without a text has that of settings_obstacle_text(). */
static const struct row_warning_view warnings[] = {
    { ROW_WARN_TOKENS_WITHOUT_TLS, PROBLEM_SETTINGS_CONFLICT, "http.tls_cert", NULL },
    { ROW_WARN_TLS_WITHOUT_CA, PROBLEM_SETTINGS_CONFLICT, "http.tls_client_ca", NULL },
    { ROW_WARN_HTTP_ON_LOOPBACK, PROBLEM_SETTINGS_CONFLICT, "http.listen", NULL },
    { ROW_WARN_GOSSIP_ON_LOOPBACK, PROBLEM_SETTINGS_CONFLICT, "gossip.listen", NULL },
    { ROW_WARN_NO_CGROUP, PROBLEM_SANDBOX_LIMITED, "cgroup",
      "no cgroup controller is usable: limits are rlimits only" },
    { ROW_WARN_NO_MEMORY, PROBLEM_SANDBOX_LIMITED, "memory",
      "the memory controller is not usable: memory limits are rlimits only" },
    { ROW_WARN_INSECURE, PROBLEM_INSECURE, "",
      "auth.insecure = yes: anybody who reaches this port can run programs here" },
    { ROW_WARN_FULL, PROBLEM_DISK_FULL, "", "the disk is full: new runs are refused" },
    { ROW_WARN_NAME, PROBLEM_NODE_TWIN, "name",
      "another node has the same name: the cluster knows one of them only (node.name)" },
    { ROW_WARN_SHARED_IDS, PROBLEM_SANDBOX_LIMITED, "user_ids",
      "all jobs run under the same user ids: this kernel or file system has no id-mapped mounts" },
    { ROW_WARN_BROKER, PROBLEM_BROKER_UNREACHABLE, "",
      "the MQTT broker lets no messages through: 'agent trigger ls' and the log say why" },
    { ROW_WARN_BROKER_ALONE, PROBLEM_BROKER_UNREACHABLE, "alone",
      "this node cannot reach the MQTT broker, so others listen in its place: its log says why" },
    { ROW_WARN_OUTDATED, PROBLEM_MEMBER_OUTDATED, "",
      "a node of a release before " PROTOCOL_OLDEST_RELEASE
      " is refused: upgrade it (the log has its name)" },
    { ROW_WARN_BROKEN, PROBLEM_NODE_FAILS_JOBS, "",
      "several jobs fail on this node and succeed on others: 'agent runs --state failed' lists them" },
    { ROW_WARN_CERTIFICATE_ENDS, PROBLEM_CERTIFICATE_ENDS, "",
      "the certificate ends in less than 14 days: make a new one with 'agent ca issue'" },
    { ROW_WARN_CERTIFICATE_ENDED, PROBLEM_CERTIFICATE_ENDED, "",
      "the certificate has ended, so clients and nodes refuse it: make a new one with 'agent ca issue'" },
    { ROW_WARN_SECRETS_KEY, PROBLEM_SECRETS_KEY, "",
      "secrets were sealed with another key, so runs that need them fail here: give every node the same secrets.key_file, and set them again" },
    { ROW_WARN_GOSSIP_KEY, PROBLEM_GOSSIP_MISMATCH, "key",
      "gossip is dropped because its sender has another gossip.key_file, or only one side has a key: the log has the address" },
    { ROW_WARN_GOSSIP_LABEL, PROBLEM_GOSSIP_MISMATCH, "label",
      "gossip is dropped because its sender has another gossip.label: the log has the address" },
    { ROW_WARN_GOSSIP_VSN, PROBLEM_GOSSIP_MISMATCH, "vsn",
      "a node is refused because its gossip.vsn differs from this node's" },
};

bool row_get_next_warning(unsigned bits, size_t *pos, struct row_warning_view *ret)
{
    while (*pos < ARRAY_LEN(warnings) && (bits & warnings[*pos].bit) == 0) {
        ++*pos;
    }
    if (*pos == ARRAY_LEN(warnings)) {
        return false;
    }
    *ret = warnings[(*pos)++];
    for (unsigned o = 0; o < SETTINGS_OBSTACLES; o++) {
        if (obstacle_bits[o] == ret->bit) {
            ret->text = settings_obstacle_text((enum settings_obstacle)o);
        }
    }
    return true;
}

void row_warnings_write(struct json_w *w, unsigned bits)
{
    struct row_warning_view warning;

    for (size_t pos = 0; row_get_next_warning(bits, &pos, &warning);) {
        json_w_cstr(w, warning.text);
    }
}

#define REPORTED(...) FIELD(row_published, __VA_ARGS__)

static const struct fields_row store_fields[] = {
    REPORTED(store_bytes, "bytes", UINT),
    REPORTED(kept_bytes, "kept_bytes", UINT),
    REPORTED(runs, "runs", UINT),
    REPORTED(jobs, "jobs", UINT),
    FIELDS_END,
};

static const struct fields_row images_fields[] = {
    REPORTED(images, "count", UINT),
    REPORTED(image_bytes, "bytes", UINT),
    REPORTED(image_limit_bytes, "limit_bytes", UINT),
    FIELDS_END,
};

static const struct fields_row published_fields[] = {
    REPORTED(by_state, "states", LIST, FIELDS_ITEMS(row_published, by_state),
             .flags = FIELDS_REQUIRED),
    REPORTED(started_us, "start", INT),
    REPORTED(load_centi, "load", LIST, FIELDS_ITEMS(row_published, load_centi)),
    FIELD_KEY("store", TUPLE, .rows = store_fields),
    FIELD_KEY("images", TUPLE, .rows = images_fields),
    REPORTED(warnings, "warn", UINT, .flags = FIELDS_OMIT),
    REPORTED(lacking, "lacking", LIST, FIELDS_ITEMS(row_published, lacking)),
    REPORTED(jobs_left_out, "left_out", UINT, .flags = FIELDS_OMIT),
    FIELDS_END,
};

void row_write_run_status(struct json_w *w, const struct row_published *t)
{
    json_kv_obj(w, "runs");
    write_run_counts_by_state(w, t->by_state);
    json_w_end(w);
    json_w_key(w, "store");
    fields_write_object(w, store_fields, t, FIELDS_EXTERNAL);
}

void row_write_image_status(struct json_w *w, const struct row_published *t)
{
    json_w_key(w, "images");
    fields_write_object(w, images_fields, t, FIELDS_EXTERNAL);
}

void row_write_node_stats(struct buf *out, const struct row_published *t)
{
    fields_format(out, published_fields, t);
}

int row_parse_node_stats(struct str text, struct row_published *ret, struct err *e)
{
    struct row_published t = { 0 };
    int rc = fields_parse(text, published_fields, &t, NULL, "the row of runs", e);

    if (rc == 0) {
        *ret = t;
    }
    return rc;
}

static const struct fields_row job_published_fields[] = {
    FIELD(row_job_published, by_state, "states", LIST, FIELDS_ITEMS(row_job_published, by_state),
          .flags = FIELDS_REQUIRED),
    FIELD(row_job_published, last_us, "last", INT),
    FIELDS_END,
};

void row_write_job_stats(struct buf *out, const struct row_job_published *t)
{
    fields_format(out, job_published_fields, t);
}

int row_parse_job_stats(struct str text, struct row_job_published *ret, struct err *e)
{
    struct row_job_published t = { 0 };
    int rc = fields_parse(text, job_published_fields, &t, NULL, "the row of a job's runs", e);

    if (rc == 0) {
        *ret = t;
    }
    return rc;
}

static void write_failed_run(struct json_w *w, const struct run *r, bool sizes)
{
    json_w_obj(w);
    json_kv_ulid(w, "id", r->id);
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

/* Writes the failed runs as a JSON array, with their output and memory sizes if `sizes` is set.
 * Returns how many runs fitted into the row. */
static size_t write_failed_runs(struct buf *out, const struct run *runs, size_t n, bool sizes)
{
    size_t reported = 0;

    (void)buf_addc(out, '[');
    for (size_t i = 0; i < n && reported < ROW_FAILURES_MAX; i++) {
        AUTO_BUF struct buf one = BUF_INIT(ROW_FAILURES_BYTES);
        struct json_w w;
        json_w_init(&w, &one, false);
        write_failed_run(&w, &runs[i], sizes);
        if (buf_error(&one) == 0 && out->len + one.len + 2 <= ROW_FAILURES_BYTES) {
            (void)buf_addf(out, "%s", reported++ != 0 ? "," : "");
            (void)buf_addstr(out, buf_str(&one));
        }
    }
    (void)buf_addc(out, ']');
    return reported;
}

void row_write_failed_runs(struct buf *out, const struct run *runs, size_t n)
{
    size_t wanted = n < ROW_FAILURES_MAX ? n : ROW_FAILURES_MAX;

    buf_reset(out);
    /* With long names not all runs fit. Then leave out each run's output and memory sizes, rather
     * than whole runs. */
    if (write_failed_runs(out, runs, n, true) < wanted) {
        buf_reset(out);
        (void)write_failed_runs(out, runs, n, false);
    }
}

void row_append_failed_runs_json(struct json_w *w, struct str text)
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

static void write_slot_count(struct json_w *w, const struct fields_row *f, const void *s)
{
    json_kv_u64(w, f->name.p, facts_count_slots(&((const struct row_capability *)s)->size, 0, 0));
}

static bool has_cpu_capacity_field(const void *s)
{
    return ((const struct row_capability *)s)->size.cpu_room_milli != 0;
}

static void write_node_facts(struct json_w *w, const struct fields_row *f, const void *s)
{
    const struct row_capability *c = s;

    json_kv_obj(w, f->name.p);
    for (size_t i = 0; i < c->facts_len; i++) {
        json_w_keystr(w, c->facts[i].name);
        json_w_str(w, c->facts[i].value);
    }
    json_w_end(w);
}

static int read_node_facts(struct fields_reader *r, const struct json *v, void *s)
{
    struct row_capability *c = s;

    if (v->type != JSON_OBJECT) {
        return -EINVAL;
    }
    JSON_EACH (f, v) {
        if (c->facts_len < FACTS_MAX && f->type == JSON_STRING) {
            c->facts[c->facts_len++] = (struct route_fact){ f->key, f->u.s };
        }
    }
    return 0;
}

#define CAPABILITY(...) FIELD(row_capability, __VA_ARGS__)

/* The fields of a capability row. "slots" is the count that users see. "slots_max" fills the
 * same struct member, and overwrites that value because it is parsed later. */
static const struct fields_row capability_fields[] = {
    CAPABILITY(version, "version", STR),
    CAPABILITY(class_id, "class", STR),
    CAPABILITY(brand, "brand", STR),
    CAPABILITY(size.slots, "slots", UINT, .max = SANDBOX_SLOTS_MAX, .flags = FIELDS_REQUIRED,
               .write = write_slot_count),
    CAPABILITY(size.slots, "slots_max", UINT, .max = SANDBOX_SLOTS_MAX, .flags = FIELDS_OMIT,
               .has = has_cpu_capacity_field),
    CAPABILITY(size.cpu_room_milli, "cpu_room_milli", UINT, .flags = FIELDS_OMIT),
    CAPABILITY(size.memory_bytes, "memory_bytes", UINT, .flags = FIELDS_REQUIRED),
    CAPABILITY(size.cpu_milli, "cpu_milli", UINT, .flags = FIELDS_REQUIRED),
    CAPABILITY(price_milli, "price_milli", UINT, .max = SETTINGS_PRICE_MAX_MILLI,
               .flags = FIELDS_OMIT),
    CAPABILITY(facts, "facts", CUSTOM, .flags = FIELDS_REQUIRED, .write = write_node_facts,
               .read = read_node_facts),
    FIELDS_END,
};

void row_capability_write(struct buf *out, const struct row_capability *c)
{
    fields_format(out, capability_fields, c);
}

int row_capability_parse(struct str text, struct row_capability *ret, struct err *e)
{
    *ret = (struct row_capability){ .doc = NULL };
    int rc = fields_parse(text, capability_fields, ret, &ret->doc, "the capability row", e);
    if (rc != 0) {
        row_capability_release(ret);
    }
    return rc;
}

void row_capability_release(struct row_capability *c)
{
    c->doc = json_free(c->doc);
}

/* ---- images ---- */

static int compare_hashes(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a;
    uint64_t y = *(const uint64_t *)b;

    return x < y ? -1 : x > y;
}

void row_write_ready_images(struct buf *out, uint64_t *images, size_t n, size_t max)
{
    qsort(images, n, sizeof(*images), compare_hashes);
    for (size_t i = 0; i < n && (i + 1) * 16 <= max; i++) {
        (void)buf_addf(out, "%016llx", (unsigned long long)images[i]);
    }
}

size_t row_parse_ready_images(struct str text, uint64_t *images, size_t cap)
{
    size_t n = 0;

    for (size_t at = 0; at + 16 <= text.n && n < cap; at += 16) {
        if (str_hex_u64(str_slice(text, at, 16), &images[n]) == 0) {
            n++;
        }
    }
    return n;
}

static void write_image_programs(struct json_w *w, const struct fields_row *f, const void *s)
{
    json_w_keystr(w, f->name);
    image_programs_write(w, &((const struct row_tag *)s)->programs, true);
}

static int read_image_programs(struct fields_reader *r, const struct json *v, void *s)
{
    return image_programs_parse(v, &((struct row_tag *)s)->programs, NULL);
}

static const struct fields_row tag_fields[] = {
    FIELD(row_tag, digest, "digest", DIGEST, .flags = FIELDS_REQUIRED),
    FIELD(row_tag, pushed_us, "pushed_us", INT),
    FIELD(row_tag, bytes, "bytes", UINT, .flags = FIELDS_OMIT),
    FIELD(row_tag, programs, "programs", CUSTOM, FIELDS_IF(row_tag, has_programs, 1),
          .write = write_image_programs, .read = read_image_programs),
    FIELDS_END,
};

void row_write_image_tag(struct buf *out, const struct row_tag *t)
{
    fields_format(out, tag_fields, t);
}

int row_parse_image_tag(struct str text, struct row_tag *ret, struct err *e)
{
    struct row_tag t = { 0 };
    int rc = fields_parse(text, tag_fields, &t, NULL, "the image row", e);

    if (rc == 0) {
        *ret = t;
    }
    return rc;
}

/* ---- jobs ---- */

static const struct fields_row revision_fields[] = {
    FIELD(job, revision, "revision", UINT, .min = 1, .max = INT32_MAX, .flags = FIELDS_REQUIRED),
    FIELD(job, created_us, "created_us", INT),
    FIELD(job, updated_us, "updated_us", INT),
    FIELD(job, applied_by, "applied_by", TEXT, .flags = FIELDS_OMIT),
    FIELD(job, change_began_us, "change_began_us", INT, .flags = FIELDS_OMIT),
    FIELD(job, change_source, "change_source", UINT, .flags = FIELDS_OMIT),
    FIELDS_END,
};

static void write_revision(struct json_w *w, const struct job *job, struct buf *out)
{
    AUTO_BUF struct buf text = BUF_INIT(JOB_TEXT_MAX);

    job_to_text(job, &text);
    fields_write(w, revision_fields, job, FIELDS_INTERNAL);
    json_kv_raw(w, "document", buf_str(&text));
    if (buf_error(&text) != 0 && out->error == 0) {
        out->error = buf_error(&text);
    }
}

void row_job_write_with_loser(struct buf *out, const struct job *job, const struct job *loser)
{
    struct json_w w;

    json_w_begin(&w, out);
    write_revision(&w, job, out);
    if (loser != NULL) {
        json_kv_obj(&w, "loser");
        write_revision(&w, loser, out);
        json_w_end(&w);
    }
    json_w_end(&w);
}

void row_job_write(struct buf *out, const struct job *job)
{
    row_job_write_with_loser(out, job, NULL);
}

int row_job_parse(struct str name, struct str text, struct job **ret, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_BUF struct buf document = BUF_INIT(JOB_TEXT_MAX);
    struct json_w w;
    struct job *job = NULL;
    struct job head = { .revision = 0 };
    int rc = fields_parse(text, revision_fields, &head, &doc, "the job's row", e);

    if (rc != 0) {
        return rc;
    }
    const struct json *v = json_get(json_root(doc), "document");
    if (v == NULL) {
        return err_say(e, -EINVAL, "a stored job is invalid: its record has no job document");
    }
    json_w_init(&w, &document, false);
    json_w_value(&w, v);
    rc = job_parse_stored(buf_str(&document), &job, e);
    if (rc != 0) {
        return -EINVAL;
    }
    v = json_get(json_root(doc), "profile_key");
    if (v != NULL) {
        (void)job_take_profile_key(job, v);
    }
    job_take_trigger_options(job, json_get(json_root(doc), "trigger_options"));
    job_take_callers(job, json_get(json_root(doc), "callers"));
    job_take_rates(job, json_root(doc));
    if (!str_eqs(name, job->name)) {
        job_free(job);
        return err_say(e, -EINVAL,
                       "a stored job is invalid: the name in its document differs from the name "
                       "it is stored under");
    }
    job->revision = head.revision;
    job->created_us = head.created_us;
    job->updated_us = head.updated_us;
    job->change_began_us = head.change_began_us;
    job->change_source = head.change_source;
    memcpy(job->applied_by, head.applied_by, sizeof job->applied_by);
    *ret = job;
    return 0;
}

int row_job_parse_loser(struct str name, struct str text, struct job **ret)
{
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_BUF struct buf row = BUF_INIT(2 * (size_t)JOB_TEXT_MAX);
    struct json_w w;

    if (json_parse(text.p, text.n, NULL, &doc, NULL) != 0 ||
        json_get(json_root(doc), "loser") == NULL) {
        return -ENOENT;
    }
    json_w_init(&w, &row, false);
    json_w_value(&w, json_get(json_root(doc), "loser"));
    return row_job_parse(name, buf_str(&row), ret, NULL);
}

bool row_job_lacks_profile_key(struct str text)
{
    AUTO_JSON struct json_doc *doc = NULL;

    if (json_parse(text.p, text.n, NULL, &doc, NULL) != 0) {
        return false;
    }
    const struct json *document = json_get(json_root(doc), "document");
    return document != NULL && json_get(document, "concurrency_per_key") != NULL &&
           json_get(document, "profile_key") == NULL;
}

uint64_t row_hash_image_digest(const struct digest *d)
{
    uint64_t v = 0;

    for (size_t i = 0; i < 8; i++) {
        v = v << 8 | d->b[i];
    }
    return v;
}
