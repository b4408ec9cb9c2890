/*
 * A backup of the cluster: what users have written, as records of a name and a value.
 *
 * Records are read from the shared table, and restored as new writes. A value has the form that the
 * API takes, not the form of its row, so that later releases can restore it.
 */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "agent/node/uv_node_internal.h"
#include "agent/runs/leases/quota.h"
#include "agent/runs/pools/uv_pools.h"
#include "common/base64.h"
#include "common/mem.h"
#include "common/seal.h"
#include "common/sys/sys.h"

enum { PAGE_BYTES = 2 * 1024 * 1024, NAMES_MAX = 256 * 1024 * 1024 };

struct restoring {
    struct query *query;
    struct str name;
    const struct json *value;
    const struct json *fired; /* of a job: numbers of firings by schedule; may be NULL */
    bool check_only, replace;
    bool is_decrypted; /* of a secret: the value is not sealed */
};

struct node_backup_kind {
    const char *name;
    unsigned table; /* the row type; 0 for the key, and for images, which have only a name */
    /* selects the rows to back up; NULL: all rows */
    bool (*wanted)(const struct table_row_view *row);
    int (*write)(struct json_w *w, const struct table_row_view *row);
    /* Restores one record. Returns 0 if it sends the response to x->query, now or later; on an
     * error the caller responds. NULL for the kinds that other API routes restore. */
    int (*restore)(const struct restoring *x, struct err *e);
};

static int write_row(const struct restoring *x, unsigned type, struct str value, struct err *e)
{
    if (x->check_only) {
        query_written(x->query, 0);
        return 0;
    }
    return table_write(x->query->node->table, type, x->name, value, query_written, x->query, e);
}

static int text_of(const struct json *value, struct buf *out, struct err *e)
{
    json_format(out, value);
    return buf_error(out) == 0 ? 0 : err_say(e, -EINVAL, "value: is too long");
}

/* ---- pauses: of a job's queue, of all its triggers, or of one trigger ---- */

enum { PAUSE_CAP = 96 };

/* Selects the rows that say "paused". Pauses of batches, whose keys begin with a slash, are left
 * out because a backup has no batches. */
static bool pause_wanted(const struct table_row_view *row)
{
    AUTO_JSON struct json_doc *doc = NULL;

    return !str_starts(row->key, "/") &&
           json_parse(row->value.p, row->value.n, NULL, &doc, NULL) == 0 &&
           json_flag(json_root(doc), "paused");
}

static int pause_write(struct json_w *w, const struct table_row_view *row)
{
    json_w_bool(w, true);
    return 0;
}

/* is_precaution: the backup has no such pause, and the user is told to resume the schedule. */
static struct str pause_value(char dst[PAUSE_CAP], bool is_precaution)
{
    (void)snprintf(dst, PAUSE_CAP, "{\"paused\":true,\"since_us\":%lld%s}",
                   (long long)sys_wall_us(), is_precaution ? ",\"precaution\":true" : "");
    return str_of(dst);
}

static bool is_paused_by_user(const struct node *n, const char *key)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct table_row_view row;

    return table_get(table_core(n->table), TABLE_PAUSE, STR(""), str_of(key), &row) &&
           json_parse(row.value.p, row.value.n, NULL, &doc, NULL) == 0 &&
           json_flag(json_root(doc), "paused") && !json_flag(json_root(doc), "precaution");
}

static int pause_restore(const struct restoring *x, struct err *e)
{
    const ptrdiff_t slash = str_find(x->name, '/');
    char value[PAUSE_CAP];

    if (!job_name_ok(slash < 0 ? x->name : str_slice(x->name, 0, (size_t)slash))) {
        return err_say(e, -EINVAL, "name: does not begin with the name of a job");
    }
    if (x->value->type != JSON_BOOL || !x->value->u.b) {
        return err_say(e, -EINVAL, "value: must be true");
    }
    return write_row(x, TABLE_PAUSE, pause_value(value, false), e);
}

/* ---- jobs ---- */

static int job_write(struct json_w *w, const struct table_row_view *row)
{
    struct job *job = NULL;
    const int rc = row_job_parse(row->key, row->value, &job, NULL);

    if (rc == 0) {
        json_w_obj(w);
        job_to_json(w, job, NULL);
        json_w_end(w);
    }
    job_free(job);
    return rc;
}

/* Adds the member "fired" to a job's record, if a schedule of the job has run_times. */
static void write_firings(struct query *q, const char *job)
{
    const struct trigger_set *set = triggers_find(q->node, str_of(job));
    size_t written = 0;

    for (size_t i = 0; set != NULL && i < set->schedules_len; i++) {
        const char *schedule = set->schedules[i].common.name;
        if (set->schedules[i].times == 0) {
            continue;
        }
        if (written++ == 0) {
            json_kv_obj(&q->json, "fired");
        }
        json_kv_u64(&q->json, schedule,
                    triggers_count_firings(q->node, job, set->schedules[i].common.id));
    }
    if (written != 0) {
        json_w_end(&q->json);
    }
}

static int check_firings(const struct json *fired, struct err *e)
{
    int64_t count = 0;

    if (fired->type != JSON_OBJECT) {
        return err_say(e, -EINVAL, "fired: must be an object");
    }
    JSON_EACH (member, fired) {
        if (!json_int(member, &count) || count < 0) {
            return err_say(e, -EINVAL, "fired: each member must be a whole number, 0 or more");
        }
    }
    return 0;
}

/* Gives the job's triggers the ids that they will get when the job is applied. */
static void assign_ids(const struct node *n, struct job *job)
{
    struct table_row_view row;
    struct job *old = NULL;

    if (table_get(table_core(n->table), TABLE_JOB, STR(""), str_of(job->name), &row)) {
        (void)row_job_parse(row.key, row.value, &old, NULL);
    }
    triggers_assign_ids(n, old, job);
    job_free(old);
}

/* Restores how often each schedule has fired. Pauses the schedules that no user has
 * paused, and lists them in the response. */
static int restore_schedules(const struct restoring *x, const struct job *job, struct err *e)
{
    struct query *q = x->query;
    struct trigger_set *set = NULL;
    char key[TABLE_KEY_MAX + 1];
    char name[TABLE_KEY_MAX + 1];
    char value[PAUSE_CAP];
    int rc = triggers_parse(job, &set, e);

    json_w_begin(&q->json, &q->text);
    json_kv_arr(&q->json, "paused");
    for (size_t i = 0; rc == 0 && set != NULL && i < set->schedules_len; i++) {
        const struct trigger *t = &set->schedules[i].common;
        if (!x->check_only) {
            rc = triggers_restore_firing_count(q->node, job->name, t->id,
                                               json_count(x->fired, t->name), e);
        }
        (void)snprintf(key, sizeof key, "%s/schedule/%s", job->name, t->id);
        if (rc != 0 || t->paused_by_document || is_paused_by_user(q->node, job->name) ||
            is_paused_by_user(q->node, key)) {
            continue;
        }
        (void)snprintf(name, sizeof name, "%s/schedule/%s", job->name, t->name);
        json_w_cstr(&q->json, name);
        if (!x->check_only) {
            rc = table_write(q->node->table, TABLE_PAUSE, str_of(key), pause_value(value, true),
                             NULL, NULL, e);
        }
    }
    json_w_end(&q->json);
    json_w_end(&q->json);
    (void)trigger_set_unref(set);
    return rc;
}

static void on_job_put(void *arg, const struct answer_error *error, const struct job *job,
                       bool created, bool changed)
{
    struct query *q = arg;

    if (error != NULL) {
        q->error = *error;
    }
    query_answer(q);
}

/* Restores a job with its schedules paused. The pauses are written first, so they reach every node
 * before the job's document does. */
static int job_restore(const struct restoring *x, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(JOB_DOCUMENT_MAX);
    struct query *q = x->query;

    job_write_again(&text, x->value, &q->node->settings, NULL);
    int rc = buf_error(&text) == 0 ? 0 : err_say(e, -EINVAL, "value: is too long");
    rc = rc == 0 && x->fired != NULL ? check_firings(x->fired, e) : rc;
    if (rc != 0) {
        return rc;
    }
    q->problems = mem_zalloc(sizeof *q->problems);
    struct job *job = runs_job_parse(q->node, buf_str(&text), JOB_REGISTERED, x->name, NULL,
                                     q->problems, &q->error);
    if (job != NULL) {
        assign_ids(q->node, job);
        rc = restore_schedules(x, job, e);
    }
    if (rc == 0 && (job == NULL || x->check_only)) {
        query_text(q);
    } else if (rc == 0) {
        node_job_put(q->node, CALLER_NODE, x->name, buf_str(&text), 0, on_job_put, q);
    }
    job_free(job);
    return rc;
}

/* ---- secrets ---- */

static int secret_write(struct json_w *w, const struct table_row_view *row)
{
    AUTO_BUF struct buf text = BUF_INIT(2 * (CLUSTER_SECRET_MAX + SEAL_OVERHEAD));
    const int rc = base64_encode(&text, row->value.p, row->value.n);

    json_w_str(w, buf_str(&text));
    return rc;
}

/* Adds the member "other_key" to a secret's record, if this node cannot open the secret. */
static void mark_other_key(struct query *q, const char *secret)
{
    AUTO_WIPED struct buf plain = BUF_INIT(CLUSTER_SECRET_MAX + SEAL_OVERHEAD);

    if (cluster_secret_get(q->node, str_of(secret), &plain, NULL) != 0) {
        json_kv_bool(&q->json, "other_key", true);
    }
}

static void on_record_put(void *arg, const struct answer_error *error, struct str text)
{
    struct query *q = arg;

    (void)buf_addstr(&q->text, text);
    on_job_put(q, error, NULL, false, false);
}

/* Sets a secret that the cluster does not know. One that it has, or has deleted, may be newer than
 * the backup; the clocks of two clusters cannot tell. */
static void put_secret_unless_changed(const struct restoring *x, struct str value)
{
    AUTO_BUF struct buf now = BUF_INIT(CLUSTER_SECRET_MAX + SEAL_OVERHEAD);
    struct query *q = x->query;
    const bool is_known = table_clock_of(table_core(q->node->table), TABLE_SECRET, x->name) != 0;

    if (cluster_secret_get(q->node, x->name, &now, NULL) == 0 && str_eq(buf_str(&now), value)) {
        (void)buf_adds(&q->text, "{\"existed\":true}");
        query_text(q);
    } else if (is_known && !x->replace) {
        query_refuse(
            q, ANSWER_SECRET_CHANGED,
            "the cluster has changed or removed the secret '%.*s'; replace=true undoes that",
            STR_ARG(x->name));
    } else if (x->check_only) {
        query_written(q, 0);
    } else {
        cluster_secret_put(q->node, x->name, value, on_record_put, q);
    }
    buf_wipe(&now);
}

static int secret_restore(const struct restoring *x, struct err *e)
{
    AUTO_BUF struct buf plain = BUF_INIT(CLUSTER_SECRET_MAX + SEAL_OVERHEAD);
    AUTO_MEM char *bytes = NULL;
    struct str text;
    size_t len = 0;

    if (!job_name_ok(x->name) && !str_eqs(x->name, TRIGGER_DEFAULT_SECRET)) {
        return err_say(e, -EINVAL, "name: is not a valid name for a secret");
    }
    if (!json_str(x->value, &text) || base64_decode(text, &bytes, &len) != 0 ||
        len > (size_t)CLUSTER_SECRET_MAX + (x->is_decrypted ? 0 : SEAL_OVERHEAD)) {
        return err_say(e, -EINVAL, "value: must be a secret in base64");
    }
    const struct str value = { bytes, len };
    if (x->is_decrypted) {
        put_secret_unless_changed(x, value);
    } else if (seal_keys_open(cluster_get_secret_keys(x->query->node), x->name, value, &plain) >=
               0) {
        put_secret_unless_changed(x, buf_str(&plain));
    } else {
        query_refuse(x->query, ANSWER_OTHER_KEY,
                     "value: was encrypted with a key other than this cluster's; name the old "
                     "key's file (agent restore --secrets-key FILE)");
    }
    mem_wipe(bytes, len);
    buf_wipe(&plain);
    return 0;
}

/* Responds with one record, whose value is the text of a key file. */
static void send_key(struct query *q)
{
    char text[SEAL_KEYS_TEXT_CAP];

    json_w_begin(&q->json, &q->text);
    json_kv_arr(&q->json, "records");
    json_w_obj(&q->json);
    json_kv_cstr(&q->json, "name", "secrets");
    json_kv_cstr(&q->json, "value", seal_keys_format(cluster_get_secret_keys(q->node), text));
    json_w_end(&q->json);
    json_w_end(&q->json);
    json_kv_null(&q->json, "next");
    json_w_end(&q->json);
    mem_wipe(text, sizeof text);
    query_text(q);
}

/* ---- quotas ---- */

static void limit_write(struct json_w *w, const char *key, uint64_t limit)
{
    if (limit != QUOTA_NONE) {
        json_kv_u64(w, key, limit);
    }
}

static int quota_write(struct json_w *w, const struct table_row_view *row)
{
    struct quota quota;
    const int rc = quota_row_parse(row->value, QUOTA_NONE, &quota);

    if (rc == 0) {
        json_w_obj(w);
        limit_write(w, "runs", quota.active.runs);
        limit_write(w, "queued", quota.queued);
        limit_write(w, "memory", quota.active.memory_bytes);
        limit_write(w, "disk", quota.active.disk_bytes);
        json_w_end(w);
    }
    return rc;
}

static int quota_restore(const struct restoring *x, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(QUOTA_TEXT_MAX);
    char prefix[QUOTA_PREFIX_MAX + 1];
    struct quota quota;

    if (!str_is_name(x->name) || str_copy(prefix, sizeof prefix, x->name) != 0) {
        return err_say(e, -EINVAL, "name: is not a valid job name prefix");
    }
    int rc = text_of(x->value, &text, e);
    rc = rc == 0 ? quota_parse(buf_str(&text), &quota, e) : rc;
    if (rc == 0 && x->check_only) {
        query_written(x->query, 0);
    } else if (rc == 0) {
        runs_quota_put(x->query->node, prefix, buf_str(&text), on_record_put, x->query);
    }
    return rc;
}

/* ---- the maximums of pools; a record has the name of its row ---- */

static bool pool_wanted(const struct table_row_view *row)
{
    return str_starts(row->key, RUNS_POOL_KEY_MAXIMUM);
}

static int pool_write(struct json_w *w, const struct table_row_view *row)
{
    unsigned maximum;
    const int rc = runs_parse_pool_maximum(row->value, &maximum, NULL);

    if (rc == 0) {
        json_w_obj(w);
        json_kv_u64(w, "maximum", maximum);
        json_w_end(w);
    }
    return rc;
}

static int pool_restore(const struct restoring *x, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(256);
    const struct str name = str_slice(x->name, strlen(RUNS_POOL_KEY_MAXIMUM), x->name.n);
    char pool[STR_NAME_MAX + 1];
    unsigned maximum;

    if (!str_starts(x->name, RUNS_POOL_KEY_MAXIMUM) || !str_is_name(name) ||
        str_copy(pool, sizeof pool, name) != 0) {
        return err_say(e, -EINVAL, "name: is not \"" RUNS_POOL_KEY_MAXIMUM "\" and a pool's name");
    }
    int rc = text_of(x->value, &text, e);
    rc = rc == 0 ? runs_parse_pool_maximum(buf_str(&text), &maximum, e) : rc;
    if (rc == 0 && x->check_only) {
        query_written(x->query, 0);
    } else if (rc == 0) {
        runs_set_pool_maximum(x->query->node, pool, buf_str(&text), on_record_put, x->query);
    }
    return rc;
}

/* ---- tokens: lines as in auth.tokens_file, with hashes ---- */

static int token_write(struct json_w *w, const struct table_row_view *row)
{
    json_w_str(w, row->value);
    return 0;
}

/* ---- all kinds of records ---- */

static const struct node_backup_kind kinds[] = {
    { "jobs", TABLE_JOB, NULL, job_write, job_restore },
    { "images", 0, NULL, NULL, NULL },
    { "secrets", TABLE_SECRET, NULL, secret_write, secret_restore },
    { "tokens", TABLE_TOKEN, NULL, token_write, NULL },
    { "quotas", TABLE_QUOTA, NULL, quota_write, quota_restore },
    { "pools", TABLE_ROSTER, pool_wanted, pool_write, pool_restore },
    { "pauses", TABLE_PAUSE, pause_wanted, pause_write, pause_restore },
    { "key", 0, NULL, NULL, NULL },
};

const struct node_backup_kind *node_backup_kind(struct str name)
{
    for (size_t i = 0; i < ARRAY_LEN(kinds); i++) {
        if (str_eqs(name, kinds[i].name)) {
            return &kinds[i];
        }
    }
    return NULL;
}

/* The names of the records that sort after the cursor `after`, each terminated by a NUL. */
struct names {
    struct buf text;
    size_t len;
    const char *after;
};

static void names_add(struct names *names, struct str name)
{
    char text[IMAGE_REF_CAP];

    if (str_copy(text, sizeof text, name) != 0 || strcmp(text, names->after) <= 0) {
        return;
    }
    INSIST(buf_add(&names->text, text, name.n + 1) == 0);
    names->len++;
}

/* Adds an image's name to the struct names in `arg`. Skips an image that a job names by digest if
 * no node has it: it may exist only in an upstream registry. */
static void image_add(struct node *n, const struct image_ref *ref, void *arg)
{
    char text[IMAGE_REF_CAP];
    struct digest d;

    if (ref->tag[0] != '\0' || supply_has(n, &ref->digest) || supply_in_cluster(n, ref, &d)) {
        names_add(arg, str_of(image_ref_format(ref, text)));
    }
}

static void names_find(struct node *n, const struct node_backup_kind *kind, struct names *names)
{
    struct table_walk walk = { .type = kind->table };
    struct table_row_view row;

    if (kind->table == 0) {
        supply_each_named(n, image_add, names);
        return;
    }
    while (table_next(table_core(n->table), &walk, &row)) {
        if (str_find(row.key, '\0') < 0 && (kind->wanted == NULL || kind->wanted(&row))) {
            names_add(names, row.key);
        }
    }
}

static int by_name(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

static int record_write(struct query *q, const struct node_backup_kind *kind, const char *name)
{
    struct table_row_view row;
    int rc = 0;

    json_w_obj(&q->json);
    json_kv_cstr(&q->json, "name", name);
    if (kind->table != 0 &&
        table_get(table_core(q->node->table), kind->table, STR(""), str_of(name), &row)) {
        json_w_key(&q->json, "value");
        rc = kind->write(&q->json, &row);
    }
    if (rc == 0 && kind->table == TABLE_JOB) {
        write_firings(q, name);
    }
    if (rc == 0 && kind->table == TABLE_SECRET) {
        mark_other_key(q, name);
    }
    if (rc == 0) {
        json_w_end(&q->json);
    }
    return rc;
}

static void page_write(struct query *q, const struct node_backup_kind *kind, const char **sorted,
                       size_t len)
{
    size_t i = 0;

    json_w_begin(&q->json, &q->text);
    json_kv_arr(&q->json, "records");
    for (; i < len && q->text.len < PAGE_BYTES; i++) {
        if (i > 0 && strcmp(sorted[i], sorted[i - 1]) == 0) {
            continue; /* a duplicate: several jobs name the same image */
        }
        const int rc = record_write(q, kind, sorted[i]);
        if (rc != 0) {
            query_refuse(q, ANSWER_INTERNAL, "%s: this node cannot read '%s': %s", kind->name,
                         sorted[i], err_name(rc));
            return;
        }
    }
    json_w_end(&q->json);
    json_kv_cstr_or_null(&q->json, "next", i < len ? sorted[i - 1] : "");
    if (kind->table == TABLE_JOB) {
        json_kv_u64(&q->json, "iron_schedules",
                    table_count(table_core(q->node->table), TABLE_IRON));
    }
    json_w_end(&q->json);
    query_text(q);
}

void node_backup_page(struct node *n, const struct node_backup_kind *kind, const char *after,
                      answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);
    struct names names = { .text = BUF_INIT(NAMES_MAX), .after = after };

    if (!n->ready) {
        query_refuse(q, ANSWER_STARTING, "this node is starting");
        return;
    }
    /* A node that has not joined its cluster refuses: its backup would look complete, but be empty.
     */
    if (roster_find_identity_problem(n) >= ROSTER_NOT_JOINED) {
        query_refuse(q, ANSWER_STARTING,
                     "this node cannot make a complete backup, so ask another node: %s",
                     roster_describe_identity_problem(roster_find_identity_problem(n)));
        return;
    }
    if (strcmp(kind->name, "key") == 0) {
        send_key(q);
        return;
    }
    names_find(n, kind, &names);
    AUTO_MEM const char **sorted = mem_zalloc((names.len + 1) * sizeof *sorted);
    for (size_t i = 0, at = 0; i < names.len; i++) {
        sorted[i] = names.text.data + at;
        at += strlen(sorted[i]) + 1;
    }
    qsort((void *)sorted, names.len, sizeof *sorted, by_name);
    page_write(q, kind, sorted, names.len);
    buf_release(&names.text);
}

void node_backup_restore(struct node *n, const struct node_backup_kind *kind, struct str name,
                         const struct json *record, struct node_restore_options options,
                         answer_text_fn *fn, void *arg)
{
    const struct restoring x = { .query = query_new(n, fn, arg),
                                 .name = name,
                                 .value = json_get(record, "value"),
                                 .fired = json_given(record, "fired"),
                                 .check_only = options.check_only,
                                 .replace = options.replace,
                                 .is_decrypted = json_flag(record, "decrypted") };
    struct err e = { 0 };

    if (!n->ready) {
        query_refuse(x.query, ANSWER_STARTING, "this node is starting");
        return;
    }
    const int rc =
        kind->restore != NULL
            ? kind->restore(&x, &e)
            : err_say(&e, -EINVAL, "%s cannot be restored by this request: use agent restore",
                      kind->name);
    if (rc != 0) {
        query_refuse(x.query,
                     rc == -EINVAL || rc == -E2BIG ? ANSWER_INVALID_DOCUMENT
                     : rc == -EDQUOT               ? ANSWER_DISK_FULL
                                                   : ANSWER_INTERNAL,
                     "%s", err_text(&e));
    }
}
