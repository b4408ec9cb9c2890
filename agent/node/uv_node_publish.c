/*
 * Publishes figures about this node's runs in the shared table, and reads those of other members.
 * So GET /v1/status gives the same result on every node without any request to another node.
 *
 *   store ─ commits ─> counts, failures ─> rows of this node          checked four times a second
 *   rows of a member ─> its part of a Status                          for each status request
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/node/uv_node_internal.h"
#include "agent/routing/data.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    REPORT_MS = 250, /* minimum time between two reads of the store's statistics */
    JOBS_MAX = 200,
    JOB_ROW_MAX = 512,
    JOB_KEY_CAP = sizeof(ROW_JOB) + RUN_JOB_CAP,
    STALE_ROWS_MAX = 64, /* obsolete rows that are removed at a time */
    /* The load average is published again when it has changed by at least this many hundredths, and
     * by at least a quarter of the published value. */
    LOAD_STEP_CENTI = 50,
};

/* What this node last published about its runs, kept to detect changes. */
struct status {
    bool asking;
    uint64_t next_ms;
    uint64_t commits, images_stamp, failures;
    int64_t started_us;
    struct row_published row;
    int64_t warning_since_us[32]; /* by the number of a bit in row.warnings */
};

struct status *node_published_new(struct node *n)
{
    struct status *s = mem_zalloc(sizeof(*s));

    s->started_us = sys_wall_us() - (int64_t)(loop_now_ms(n->loop) - n->started_ms) * 1000;
    /* matches no real count, so that failures from before this start are published too */
    s->failures = UINT64_MAX;
    return s;
}

/* ---- this node's rows ---- */

static void load_read(uint32_t ret[3])
{
    double load[3] = { 0 };

    if (getloadavg(load, 3) != 3) {
        return;
    }
    for (size_t i = 0; i < 3; i++) {
        ret[i] = load[i] > 0 && load[i] < 1e6 ? (uint32_t)(load[i] * 100) : 0;
    }
}

static bool load_moved(const struct node *n)
{
    uint32_t now[3] = { 0 };
    uint32_t reported = n->status->row.load_centi[0];

    load_read(now);
    uint32_t far = now[0] > reported ? now[0] - reported : reported - now[0];
    return far >= LOAD_STEP_CENTI && far >= reported / 4;
}

static void on_failures(void *arg, int status, struct job_store_found *found)
{
    struct node *n = arg;
    AUTO_BUF struct buf out = BUF_INIT(ROW_FAILURES_BYTES + 1);

    if (status != 0) {
        return;
    }
    row_write_failed_runs(&out, found->runs, found->n);
    if (buf_error(&out) == 0) {
        cluster_publish_node_row(n, TABLE_RUNS, STR(ROW_FAILURES), buf_str(&out));
    }
}

static void report_failures(struct node *n, const struct job_store_stats *stats)
{
    const struct run_filter filter = {
        .states = RUN_STATES_FAILED,
        .limit = ROW_FAILURES_MAX,
    };
    uint64_t failures = 0;

    for (unsigned s = 0; s < RUN_STATE_COUNT; s++) {
        failures += (BIT(s) & RUN_STATES_FAILED) != 0 ? stats->by_state[s] + stats->batches[s] : 0;
    }
    if (failures != n->status->failures) {
        n->status->failures = failures;
        job_store_find(n->store, &n->scope, &filter, NULL, on_failures, n);
    }
}

/* Removes this node's "job:" rows for jobs that are not in `jobs`. */
static void jobs_forget(struct node *n, const struct job_store_job_stats *jobs, size_t len)
{
    struct table_walk walk = { .type = TABLE_RUNS, .owner = str_of(n->settings.node.name) };
    struct table_row_view row;
    char gone[STALE_ROWS_MAX][TABLE_KEY_MAX + 1];
    size_t gone_len = 0;

    while (gone_len < STALE_ROWS_MAX && table_next(table_core(n->table), &walk, &row)) {
        bool here = !str_starts(row.key, ROW_JOB);
        for (size_t i = 0; i < len && !here; i++) {
            here = str_eqs(str_slice(row.key, sizeof(ROW_JOB) - 1, row.key.n), jobs[i].job);
        }
        if (!here && str_copy(gone[gone_len], sizeof(gone[0]), row.key) == 0) {
            gone_len++;
        }
    }
    for (size_t i = 0; i < gone_len; i++) {
        (void)table_remove(n->table, TABLE_RUNS, str_of(gone[i]), NULL, NULL, NULL);
    }
}

static void job_row(const struct job_store_job_stats *job, char key[JOB_KEY_CAP], struct buf *value)
{
    struct row_job_published t = { .last_us = job->last_us };

    memcpy(t.by_state, job->by_state, sizeof(t.by_state));
    (void)snprintf(key, JOB_KEY_CAP, "%s%s", ROW_JOB, job->job);
    buf_reset(value);
    row_write_job_stats(value, &t);
}

/* Publishes the rows of the jobs that ran last, as many as fit. Returns how many it published. */
static size_t report_jobs(struct node *n, const struct job_store_job_stats *jobs, size_t len)
{
    AUTO_BUF struct buf value = BUF_INIT(JOB_ROW_MAX);
    char key[JOB_KEY_CAP];
    size_t capacity = ROW_JOBS_BYTES;
    size_t reported = 0;

    for (; reported < len; reported++) {
        job_row(&jobs[reported], key, &value);
        if (buf_error(&value) != 0 || strlen(key) + value.len > capacity) {
            break;
        }
        capacity -= strlen(key) + value.len;
    }
    jobs_forget(n, jobs, reported); /* remove old rows first, to free their space */
    for (size_t i = 0; i < reported; i++) {
        job_row(&jobs[i], key, &value);
        cluster_publish_node_row(n, TABLE_RUNS, str_of(key), buf_str(&value));
    }
    return reported;
}

void node_published_set_store(struct row_published *t, const struct job_store_stats *stats)
{
    memcpy(t->by_state, stats->by_state, sizeof(t->by_state));
    t->store_bytes = stats->file_bytes;
    t->kept_bytes = stats->kept_bytes;
    t->runs = stats->runs;
    t->jobs = stats->jobs;
}

void node_published_set_images(struct row_published *t, struct node *n)
{
    struct image_store_stats images;

    image_store_stats(n->images, &images);
    t->images = images.images;
    t->image_bytes = images.bytes;
    t->image_limit_bytes = images.limit_bytes;
}

static void on_stats(void *arg, int status, const struct job_store_stats *stats,
                     const struct job_store_job_stats *jobs, size_t jobs_len)
{
    struct node *n = arg;
    AUTO_BUF struct buf out = BUF_INIT(ROW_FAILURES_BYTES);
    struct row_published *t = &n->status->row;

    n->status->asking = false;
    if (status != 0) {
        return;
    }
    const unsigned warnings = node_warnings(n);
    for (unsigned begun = warnings & ~t->warnings; begun != 0; begun &= begun - 1) {
        n->status->warning_since_us[__builtin_ctz(begun)] = sys_wall_us();
    }
    *t = (struct row_published){ .started_us = n->status->started_us, .warnings = warnings };
    node_published_set_store(t, stats);
    node_published_set_images(t, n);
    roster_count_local_missing_replicas(n, t->lacking);
    load_read(t->load_centi);
    t->jobs_left_out = (unsigned)(jobs_len - report_jobs(n, jobs, jobs_len));
    row_write_node_stats(&out, t);
    if (buf_error(&out) == 0) {
        cluster_publish_node_row(n, TABLE_RUNS, STR(""), buf_str(&out));
    }
    report_failures(n, stats);
}

int64_t node_published_since_us(const struct node *n, enum row_warning bit)
{
    const struct status *s = n->status;

    return (s->row.warnings & bit) != 0 ? s->warning_since_us[__builtin_ctz(bit)] : 0;
}

uint64_t node_published_get_queued(const struct node *n)
{
    return n->status != NULL ? n->status->row.by_state[RUN_QUEUED] : 0;
}

void node_published_tick(struct node *n)
{
    struct job_store_counters store;
    uint64_t lacking[ROSTER_ITEMS];
    uint64_t now = loop_now_ms(n->loop);

    if (n->status->asking || now < n->status->next_ms) {
        return;
    }
    job_store_counters(n->store, &store);
    roster_count_local_missing_replicas(n, lacking);
    if (memcmp(lacking, n->status->row.lacking, sizeof lacking) == 0 &&
        n->status->commits == store.commits && n->status->images_stamp == supply_stamp(n) &&
        n->status->row.warnings == node_warnings(n) && !load_moved(n)) {
        return;
    }
    n->status->commits = store.commits;
    n->status->images_stamp = supply_stamp(n);
    n->status->next_ms = now + REPORT_MS;
    n->status->asking = true;
    job_store_stats(n->store, &n->scope, JOBS_MAX, on_stats, n);
}

/* ---- a member's part of a Status ---- */

struct member_rows {
    struct row_capability *is; /* the member's capability row; NULL: unknown */
    struct row_load load;
    struct row_published reported;
    bool has_load, has_reported;
    int64_t newest_ms; /* Unix time at which the member wrote its newest row */
};

static bool row_of(struct node *n, unsigned type, struct str owner, struct str key,
                   struct member_rows *m, struct table_row_view *row)
{
    if (!table_get(table_core(n->table), type, owner, key, row)) {
        return false;
    }
    m->newest_ms = row->written_ms > m->newest_ms ? row->written_ms : m->newest_ms;
    return true;
}

static void rows_read(struct node *n, struct str owner, struct member_rows *m)
{
    struct table_row_view row;

    if (row_of(n, TABLE_CAPABILITY, owner, STR(""), m, &row)) {
        m->is = mem_zalloc(sizeof(*m->is));
        if (row_capability_parse(row.value, m->is, NULL) != 0) {
            m->is = mem_free(m->is);
        }
    }
    m->has_load = row_of(n, TABLE_LOAD, owner, STR(""), m, &row) &&
                  row_parse_node_load(row.value, &m->load, NULL) == 0;
    m->has_reported = row_of(n, TABLE_RUNS, owner, STR(""), m, &row) &&
                      row_parse_node_stats(row.value, &m->reported, NULL) == 0;
}

static void rows_release(struct member_rows *m)
{
    if (m->is != NULL) {
        row_capability_release(m->is);
    }
    m->is = mem_free(m->is);
}

/* Returns how many seconds the member's rows may be out of date: the time since they were written.
 * For a live member it is at most the time since this node's table last matched another node's. */
static uint64_t age_of(struct node *n, const struct member *p, const struct member_rows *m)
{
    struct table_sizes sizes;
    int64_t age_ms = sys_wall_us() / 1000 - m->newest_ms;
    uint64_t now = loop_now_ms(n->loop);

    table_sizes(table_core(n->table), &sizes);
    if (p->alive && sizes.equal_ms != 0 && age_ms > (int64_t)(now - sizes.equal_ms)) {
        age_ms = (int64_t)(now - sizes.equal_ms);
    }
    return age_ms > 0 ? (uint64_t)age_ms / 1000 : 0;
}

static bool is_capability(struct str name, bool *ret_known)
{
    static const char *const own[] = { "node.name",
                                       "node.class",
                                       "node.cpus",
                                       "kubernetes.io/arch",
                                       "cpu-model.vendor_id",
                                       FACT_LLC,
                                       FACT_MHZ,
                                       FACT_LEVEL,
                                       FACT_MQTT,
                                       FACT_HUB,
                                       FACT_NAT,
                                       ROUTE_FACT_DISK };
    static const char *const families[] = { ROUTE_FACT_VOLUME, ROUTE_FACT_VOLUME_JOBS,
                                            ROUTE_FACT_VOLUME_ID, ROUTE_FACT_DEVICE,
                                            ROUTE_FACT_CACHE };
    enum hardware_cap cap;

    *ret_known = true;
    for (size_t i = 0; i < ARRAY_LEN(own); i++) {
        if (str_eqs(name, own[i])) {
            return false;
        }
    }
    for (size_t i = 0; i < ARRAY_LEN(families); i++) {
        if (str_starts(name, families[i])) {
            return false;
        }
    }
    bool is = hardware_cap_by_name(name, HARDWARE_ARCH_UNKNOWN, &cap) == 0 &&
              str_eqs(name, hardware_cap_name(cap));
    *ret_known = is;
    return is;
}

static void facts_write(struct json_w *w, const struct row_capability *c)
{
    bool known = false;

    json_kv_arr(w, "capabilities");
    for (size_t i = 0; i < c->facts_len; i++) {
        if (is_capability(c->facts[i].name, &known)) {
            json_w_str(w, c->facts[i].name);
        }
    }
    json_w_end(w);
    json_kv_obj(w, "labels");
    for (size_t i = 0; i < c->facts_len; i++) {
        (void)is_capability(c->facts[i].name, &known);
        if (!known) {
            json_w_keystr(w, c->facts[i].name);
            json_w_str(w, c->facts[i].value);
        }
    }
    json_w_end(w);
}

static uint64_t cpus_of(const struct row_capability *c)
{
    uint64_t cpus = 0;

    for (size_t i = 0; i < c->facts_len; i++) {
        if (str_eqs(c->facts[i].name, "node.cpus") && str_u64(c->facts[i].value, &cpus) == 0) {
            break;
        }
    }
    return cpus;
}

static void load_write(struct json_w *w, const struct member_rows *m)
{
    uint64_t memory = m->is != NULL ? m->is->size.memory_bytes : 0;
    uint64_t unused = m->load.memory_free_bytes + m->load.memory_foreign_bytes;

    if (memory != 0) {
        json_kv_u64(w, "memory_reserved_bytes", memory > unused ? memory - unused : 0);
    }
    json_kv_real(w, "cpus_reserved", m->load.cpu.held_milli / 1000.0, 3);
    json_kv_u64(w, "running", m->load.running);
    json_kv_u64(w, "active", m->load.active);
    json_kv_u64(w, "queued", m->has_reported ? m->reported.by_state[RUN_QUEUED] : m->load.queued);
}

const char *node_member_address(const struct member *m, char dst[NODE_ADDRESS_CAP])
{
    bool v6 = strchr(m->host, ':') != NULL;

    (void)snprintf(dst, NODE_ADDRESS_CAP, v6 ? "[%s]:%u" : "%s:%u", m->host, m->port);
    return dst;
}

/* Writes the member's fields into an open JSON object. */
static void show(struct node *n, struct json_w *w, const struct member *p, const char *state,
                 const struct member_rows *m)
{
    char address[NODE_ADDRESS_CAP];
    int64_t up_us = sys_wall_us() - m->reported.started_us;
    char id[17];

    (void)snprintf(id, sizeof(id), "%08x", cluster_hash_node_name(str_of(p->name)));
    json_kv_cstr(w, "name", p->name);
    json_kv_cstr(w, "id", id);
    json_kv_cstr(w, "address", p->port != 0 || p->hidden ? node_member_address(p, address) : "");
    json_kv_cstr(w, "state", state);
    json_kv_cstr(w, "role", p->is_runner ? "runner" : "full");
    if (member_is_alive(p) && !p->outdated) {
        row_write_fitness_json(w, p->fitness);
    }
    json_kv_str(w, "version", m->is != NULL ? m->is->version : STR(""));
    if (m->is != NULL) {
        json_kv_str(w, "class", m->is->class_id);
        json_kv_str(w, "brand", m->is->brand);
        json_kv_u64(w, "cpus", cpus_of(m->is));
        json_kv_u64(w, "memory_bytes", m->is->size.memory_bytes);
        const bool loaded = m->has_load && p->alive;
        json_kv_u64(w, "slots",
                    facts_count_slots(&m->is->size, loaded ? m->load.active : 0,
                                      loaded ? m->load.cpu.held_milli : 0));
        json_kv_u64(w, "slots_max", m->is->size.slots);
    }
    if (m->has_load && p->alive) {
        load_write(w, m);
    }
    if (m->has_reported && p->alive) {
        json_kv_arr(w, "load");
        for (size_t i = 0; i < 3; i++) {
            json_w_real(w, m->reported.load_centi[i] / 100.0, 2);
        }
        json_w_end(w);
        json_kv_u64(w, "uptime_seconds", up_us > 0 ? (uint64_t)up_us / 1000000 : 0);
    }
    if (m->newest_ms != 0) {
        json_kv_u64(w, "age_seconds", age_of(n, p, m));
    }
    if (m->is != NULL) {
        facts_write(w, m->is);
    }
}

static void jobs_write(struct node *n, struct json_w *w, struct str owner)
{
    struct table_walk walk = { .type = TABLE_RUNS, .owner = owner };
    struct table_row_view row;
    struct row_job_published t;

    json_kv_arr(w, "jobs");
    while (table_next(table_core(n->table), &walk, &row)) {
        if (!str_starts(row.key, ROW_JOB) || row_parse_job_stats(row.value, &t, NULL) != 0) {
            continue;
        }
        row_write_job_json(w, str_slice(row.key, sizeof(ROW_JOB) - 1, row.key.n), NULL, t.by_state,
                           t.last_us);
    }
    json_w_end(w);
}

static void published_write(struct node *n, struct json_w *w, struct str owner,
                            const struct row_published *t)
{
    struct table_row_view row;

    row_write_run_status(w, t);
    jobs_write(n, w, owner);
    json_kv_arr(w, "failures");
    if (table_get(table_core(n->table), TABLE_RUNS, owner, STR(ROW_FAILURES), &row)) {
        row_append_failed_runs_json(w, row.value);
    }
    json_w_end(w);
    row_write_image_status(w, t);
    json_kv_arr(w, "warnings");
    row_warnings_write(w, t->warnings);
    if (t->jobs_left_out != 0) {
        char text[96];
        (void)snprintf(text, sizeof(text),
                       "it has too many jobs: the cluster's run counts omit %u of them",
                       t->jobs_left_out);
        json_w_cstr(w, text);
    }
    json_w_end(w);
}

bool node_member_status(struct node *n, const struct member *p, struct buf *out)
{
    struct member_rows m = { .newest_ms = 0 };
    struct json_w w;

    if (!p->hidden) {
        rows_read(n, str_of(p->name), &m);
    }
    json_w_begin(&w, out);
    json_kv_arr(&w, "nodes");
    json_w_obj(&w);
    const bool draining = p->alive && (p->draining || m.load.draining);
    show(n, &w, p, draining ? "draining" : gossip_state_name(p->state), &m);
    json_w_end(&w);
    json_w_end(&w);
    bool whole = p->alive && m.is != NULL && m.has_load && m.has_reported;
    if (m.has_reported && p->alive) {
        published_write(n, &w, str_of(p->name), &m.reported);
    }
    json_w_end(&w);
    rows_release(&m);
    return whole;
}

void node_absent_status(struct node *n, const struct roster_absent *absent, struct buf *out)
{
    const struct member *known = member_find(n, str_of(absent->name));
    struct member p = known != NULL ? *known : (struct member){ .alive = false };
    struct member_rows m = { .is = mem_zalloc(sizeof *m.is) };
    struct json_w w;

    (void)str_copy(p.name, sizeof p.name, str_of(absent->name));
    if (row_capability_parse(roster_get_capabilities(n, absent->name), m.is, NULL) != 0) {
        m.is = mem_free(m.is);
    }
    json_w_begin(&w, out);
    json_kv_arr(&w, "nodes");
    json_w_obj(&w);
    const bool has_died = known != NULL && known->state == GOSSIP_DEAD;
    show(n, &w, &p, !absent->is_missing ? "left" : has_died ? "dead" : "missing", &m);
    json_kv_u64(&w, "age_seconds", absent->away_ms / 1000);
    if (absent->is_missing) {
        json_kv_u64(&w, "missing_seconds", absent->away_ms / 1000);
        json_kv_bool(&w, "replaced", !absent->counts);
    }
    json_w_end(&w);
    json_w_end(&w);
    json_w_end(&w);
    rows_release(&m);
}
