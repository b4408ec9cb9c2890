/* Secrets. They are sealed (encrypted) with the cluster's key first, and the table stores and
 * replicates only the sealed form. The keys come from a managed cluster's keyring, or from a file
 * that every node has (secrets.key_file). A single node generates its own key. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/cluster/uv_cluster_internal.h"
#include "agent/sandbox/sandbox.h"
#include "common/log.h"
#include "common/map.h"
#include "common/mem.h"
#include "common/seal.h"
#include "common/sys/sys.h"
#include "common/sys/sys_keyring.h"
#include "common/text.h"

enum { RESEAL_MAX = 64 };

void cluster_secrets_set_keys(struct node *n, const struct seal_keys *keys,
                              const struct seal_keys *derive)
{
    n->cluster->secrets_keys = *keys;
    memcpy(n->cluster->derive_key, derive->v[0], SEAL_KEY_BYTES);
    n->cluster->secrets_checked = false;
}

static int create_key_file(const char *path, struct seal_keys *ret, struct err *e)
{
    char text[SEAL_KEYS_TEXT_CAP];

    ret->len = 1;
    sys_random(ret->v[0], SEAL_KEY_BYTES);
    (void)seal_keys_format(ret, text);
    int rc = sys_write_file_atomic(AT_FDCWD, path, text, strlen(text), 0600, e);
    mem_wipe(text, sizeof text);
    return rc;
}

int cluster_load_secret_keys(struct node *n, struct err *e)
{
    char own[SETTINGS_PATH_MAX + 24];
    const char *path = n->settings.secrets.key_file;
    struct seal_keys keys = { .len = 0 };
    struct err why = { 0 };

    if (n->settings.cluster.managed) {
        return 0; /* uv_keyring.c supplies the keys */
    }
    (void)snprintf(own, sizeof own, "%s/db/secrets.key", n->settings.node.data_dir);
    if (path[0] == '\0') {
        path = own;
    }
    int rc = sys_keyring_read_seal_keys(path, &keys, &why);
    if (rc == -ENOENT && path == own) {
        rc = create_key_file(path, &keys, e);
    } else if (rc == -EBADMSG) {
        rc = err_say(e, rc, "%s", err_text(&why));
    } else if (rc != 0) {
        return err_say(e, rc, "secrets.key_file: %s", err_text(&why));
    }
    cluster_secrets_set_keys(n, &keys, &keys);
    mem_wipe(&keys, sizeof keys);
    return rc;
}

int cluster_secret_get(struct node *n, struct str name, struct buf *out, struct err *e)
{
    struct table_row_view row;

    if (!table_get(table_core(n->table), TABLE_SECRET, STR(""), name, &row)) {
        return err_say(e, -ENOENT, "there is no secret '%.*s' (agent secret set)", STR_ARG(name));
    }
    int rc = seal_keys_open(&n->cluster->secrets_keys, name, row.value, out);
    if (rc == -EBADMSG) {
        return err_say(e, rc,
                       "cannot decrypt secret '%.*s': it was encrypted with another key "
                       "(secrets.key_file)",
                       STR_ARG(name));
    }
    return rc < 0 ? err_set(e, rc, "cannot decrypt secret '%.*s'", STR_ARG(name)) : 0;
}

int cluster_find_secret_key(const struct node *n, struct str name, struct str sealed)
{
    AUTO_BUF struct buf plain = BUF_INIT(CLUSTER_SECRET_MAX + SEAL_OVERHEAD);
    const int key = seal_keys_open(&n->cluster->secrets_keys, name, sealed, &plain);

    buf_wipe(&plain);
    return key;
}

const struct seal_keys *cluster_get_secret_keys(const struct node *n)
{
    return &n->cluster->secrets_keys;
}

static int seal_secret(const struct node *n, struct str name, struct str value, struct buf *out)
{
    uint8_t nonce[SEAL_NONCE_BYTES];

    sys_random(nonce, sizeof nonce);
    return seal_close(n->cluster->secrets_keys.v[0], nonce, name, value, out);
}

size_t cluster_count_secrets_with_old_key(const struct node *n)
{
    struct table_walk walk = { .type = TABLE_SECRET };
    struct table_row_view row;
    size_t len = 0;

    while (table_next(table_core(n->table), &walk, &row)) {
        len += cluster_find_secret_key(n, row.key, row.value) > 0 ? 1 : 0;
    }
    return len;
}

static void reseal_secret(struct node *n, struct str name)
{
    AUTO_BUF struct buf plain = BUF_INIT(CLUSTER_SECRET_MAX + SEAL_OVERHEAD);
    AUTO_BUF struct buf sealed = BUF_INIT(CLUSTER_SECRET_MAX + SEAL_OVERHEAD);
    struct err e = { .code = 0 };

    if (cluster_secret_get(n, name, &plain, &e) == 0 &&
        seal_secret(n, name, buf_str(&plain), &sealed) == 0 &&
        table_rewrite(n->table, TABLE_SECRET, name, buf_str(&sealed), &e) != 0 &&
        base_may_warn(n)) {
        log_warn("secret '%.*s' could not be encrypted with the new key, and keeps the old one: %s",
                 STR_ARG(name), err_text(&e));
    }
    buf_wipe(&plain);
}

void cluster_secrets_reseal(struct node *n)
{
    AUTO_BUF struct buf names = BUF_INIT((size_t)RESEAL_MAX * (TABLE_KEY_MAX + 1));
    struct table_walk walk = { .type = TABLE_SECRET };
    struct table_row_view row;

    for (size_t len = 0; len < RESEAL_MAX && table_next(table_core(n->table), &walk, &row);) {
        if (cluster_find_secret_key(n, row.key, row.value) > 0) {
            (void)buf_addf(&names, "%s%.*s", len++ != 0 ? "\n" : "", STR_ARG(row.key));
        }
    }
    for (struct str rest = buf_str(&names), name; rest.n != 0 && str_split(&rest, '\n', &name);) {
        reseal_secret(n, name);
    }
}

/* Returns an upper bound for the total size of the job's secrets after decryption. */
static size_t sum_encrypted_secret_sizes(struct node *n, const struct job *job)
{
    size_t sum = 1;

    for (size_t i = 0; i < job->secrets.n; i++) {
        struct table_row_view row;
        struct str name;
        (void)job_secret_file(job->secrets.v[i], &name);
        if (table_get(table_core(n->table), TABLE_SECRET, STR(""), name, &row)) {
            sum += row.value.n;
        }
    }
    return sum;
}

uint64_t cluster_hash_job_secrets(struct node *n, const struct job *job)
{
    uint64_t stamp = 0;

    for (size_t i = 0; i < job->secrets.n; i++) {
        struct table_row_view row;
        struct str name;
        (void)job_secret_file(job->secrets.v[i], &name);
        if (table_get(table_core(n->table), TABLE_SECRET, STR(""), name, &row)) {
            stamp = map_hash(stamp, i, row.value.p, row.value.n); /* hashes the sealed bytes */
        }
    }
    return stamp;
}

/* Converts a secret into the value of an environment variable: UTF-8 without a byte-order mark or a
 * final line break. Appends the text to `texts`, which must have enough space, and points *bytes at
 * it. */
static int convert_secret_to_env_value(struct str name, struct str *bytes, struct buf *texts,
                                       struct err *e)
{
    const size_t from = texts->len;

    if (text_to_utf8(*bytes, texts, NULL) == 0) {
        *bytes = str_slice(buf_str(texts), from, SIZE_MAX);
    }
    bytes->n -= str_ends(*bytes, "\n") ? 1 : 0;
    bytes->n -= str_ends(*bytes, "\r") ? 1 : 0;
    return str_find(*bytes, '\0') < 0
               ? 0
               : err_say(e, -EINVAL,
                         "secret '%.*s' has a zero byte, so it cannot be an environment variable",
                         STR_ARG(name));
}

int cluster_collect_job_secrets(struct node *n, const struct job *job,
                                const struct sandbox_secret *more, size_t more_len, struct buf *out,
                                struct err *e)
{
    AUTO_BUF struct buf plain =
        BUF_INIT(3 * JOB_SECRETS_MAX * (CLUSTER_SECRET_MAX + SEAL_OVERHEAD));
    struct sandbox_secret v[JOB_SECRETS_MAX];
    char variables[JOB_SECRETS_MAX][sizeof SANDBOX_SECRET_ENV + JOB_NAME_MAX];
    size_t from[JOB_SECRETS_MAX + 1] = { 0 };
    int rc = 0;
    size_t len = job->secrets.n;
    size_t more_bytes = 0;

    for (size_t i = 0; i < more_len && len < JOB_SECRETS_MAX; i++) {
        v[len++] = more[i];
        more_bytes += more[i].bytes.n;
    }
    if (len == 0) {
        return 0;
    }
    /* Reserve the final size now: a buffer that grows leaves unwiped copies of the secrets behind.
     */
    size_t room = sum_encrypted_secret_sizes(n, job);
    /* converting UTF-16 to UTF-8 grows a text by at most half */
    const size_t recoded = room * 3 / 2;
    if (buf_reserve(&plain, room + recoded) == NULL ||
        buf_reserve(out, SANDBOX_SECRETS_HEAD + recoded + more_bytes) == NULL) {
        return err_set(e, -ENOBUFS, "cannot collect the run's secrets");
    }
    for (size_t i = 0; rc == 0 && i < job->secrets.n && i < JOB_SECRETS_MAX; i++) {
        struct str name;
        v[i].file = job_secret_file(job->secrets.v[i], &name);
        v[i].mode = job_secret_mode(job, job->secrets.v[i]);
        rc = cluster_secret_get(n, name, &plain, e);
        from[i + 1] = plain.len;
    }
    for (size_t i = 0; i < job->secrets.n && i < JOB_SECRETS_MAX; i++) {
        struct str name;
        struct str env = job_secret_env(job->secrets.v[i]);
        v[i].bytes = (struct str){ plain.data + from[i], from[i + 1] - from[i] };
        if (rc == 0 && env.n != 0) {
            (void)job_secret_file(job->secrets.v[i], &name);
            (void)snprintf(variables[i], sizeof variables[i], SANDBOX_SECRET_ENV "%.*s",
                           STR_ARG(env));
            v[i].file = str_of(variables[i]);
            rc = convert_secret_to_env_value(name, &v[i].bytes, &plain, e);
        }
    }
    rc = rc == 0 ? sandbox_secrets_encode(v, len, out, e) : rc;
    buf_wipe(&plain);
    if (rc != 0) {
        buf_wipe(out);
    }
    return rc;
}

int cluster_secret_derive(const struct node *n, struct str purpose, uint8_t ret[HMAC_BYTES_MAX])
{
    const struct str key = { (const char *)n->cluster->derive_key, SEAL_KEY_BYTES };
    return hmac_of(HMAC_SHA256, key, &purpose, 1, ret);
}

/* ---- for the API ---- */

struct secret_write {
    struct query *query;
    /* sealed with a key that only this node has, although there are other members */
    bool ours_only;
};

static void on_secret_written(void *arg, int status)
{
    struct secret_write *x = arg;
    struct query *q = x->query;
    bool ours_only = x->ours_only;

    mem_free(x);
    if (status != 0) {
        query_not_durable(q, status);
        return;
    }
    (void)buf_adds(&q->text, ours_only ? "{\"warning\":\"only this node can open it: "
                                         "secrets.key_file is not set, and is to be the same on "
                                         "every node\"}"
                                       : "{}");
    query_text(q);
}

void cluster_secret_put(struct node *n, struct str name, struct str value, answer_text_fn *fn,
                        void *arg)
{
    struct query *q = query_new(n, fn, arg);
    struct secret_write *x = mem_zalloc(sizeof *x);
    AUTO_BUF struct buf sealed = BUF_INIT(CLUSTER_SECRET_MAX + SEAL_OVERHEAD);
    struct err e = { 0 };

    x->query = q;
    x->ours_only = n->settings.secrets.key_file[0] == '\0' && !n->settings.cluster.managed &&
                   !list_empty(&n->cluster->members);
    int rc = seal_secret(n, name, value, &sealed);
    if (rc == 0) {
        rc = table_write(n->table, TABLE_SECRET, name, buf_str(&sealed), on_secret_written, x, &e);
    }
    if (rc != 0) {
        mem_free(x);
        /* Pool: the shared table's space. The API has already checked, in the same step of the
         * loop, that the caller's tenant stays within its share. */
        query_refuse(q, rc == -EDQUOT || rc == -E2BIG ? ANSWER_QUEUE_FULL : ANSWER_INTERNAL, "%s",
                     e.code != 0 ? err_text(&e) : err_name(rc));
        return;
    }
    log_info("secret '%.*s' is set", STR_ARG(name));
}

void cluster_secret_delete(struct node *n, struct str name, answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);
    struct secret_write *x = mem_zalloc(sizeof *x);
    struct err e = { 0 };

    x->query = q;
    int rc = table_remove(n->table, TABLE_SECRET, name, on_secret_written, x, &e);
    if (rc != 0) {
        mem_free(x);
        if (rc == -ENOENT) {
            query_refuse(q, ANSWER_UNKNOWN_SECRET, "there is no secret '%.*s'", STR_ARG(name));
        } else {
            query_refuse(q, ANSWER_INTERNAL, "the secret was not deleted: %s", err_name(rc));
        }
        return;
    }
    log_info("secret '%.*s' is deleted", STR_ARG(name));
}

void cluster_secret_list(struct node *n, answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);
    struct table_walk walk = { .type = TABLE_SECRET };
    struct table_row_view row;
    struct json_w w;

    json_w_begin(&w, &q->text);
    json_kv_arr(&w, "secrets");
    while (table_next(table_core(n->table), &walk, &row)) {
        json_w_obj(&w);
        json_kv_str(&w, "name", row.key);
        json_kv_time(&w, "updated_at", row.written_ms * 1000);
        json_kv_str(&w, "by", row.writer);
        json_w_end(&w);
    }
    json_w_end(&w);
    json_w_end(&w);
    query_text(q);
}
