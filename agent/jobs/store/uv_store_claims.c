/* The store's operations on idempotency keys and their claims. */
#include "agent/jobs/uv_store_claims.h"

#include "agent/jobs/store/uv_store_internal.h"
#include "common/insist.h"
#include "common/mem.h"

struct claiming {
    job_store_claim_fn *fn;
    void *arg;
    struct store_name key;
    struct job_claim claim;
};

static int claim_key(struct job_db *db, void *op)
{
    struct claiming *x = op;

    return job_db_claim(db, store_name_str(&x->key), &x->claim);
}

static void report_claim(void *op, int status)
{
    const struct claiming *x = op;

    x->fn(x->arg, status, status == 0 ? &x->claim : NULL);
}

void job_store_claim(struct job_store *s, struct scope *scope, struct str key,
                     const struct job_claim *claim, job_store_claim_fn *fn, void *arg)
{
    struct claiming *x = STORE_OP(claiming, fn, arg, store_name_of(key), *claim);

    REQUIRE(key.n > 0);
    job_store_write(s, scope, claim_key, x, job_store_free_op, report_claim, x);
}

/* --- reading keys --- */

struct keys_read {
    job_store_keys_fn *fn;
    void *arg;
    enum job_store_keys which;
    struct store_name after;
    struct ulid run;
    int64_t now_us;
    struct buf keys; /* struct job_store_key */
};

static void report_keys(void *op, int status)
{
    const struct keys_read *x = op;

    x->fn(x->arg, status, (const void *)x->keys.data,
          status == 0 ? x->keys.len / sizeof(struct job_store_key) : 0);
}

static void free_keys_read(void *op)
{
    buf_release(&((struct keys_read *)op)->keys);
    mem_free(op);
}

static int list_keys(struct job_db *db, void *op)
{
    struct keys_read *x = op;

    if (x->which == JOB_STORE_EXPIRED) {
        return job_db_list_expired_runs(db, store_name_str(&x->after), &x->keys);
    }
    return job_db_keys(db, x->which == JOB_STORE_RUN_KEYS ? JOB_ST_RUN_KEYS : JOB_ST_CLAIMS,
                       store_name_str(&x->after), x->now_us, &x->keys);
}

void job_store_keys(struct job_store *s, struct scope *scope, enum job_store_keys which,
                    struct str after, int64_t now_us, job_store_keys_fn *fn, void *arg)
{
    struct keys_read *x =
        STORE_OP(keys_read, .fn = fn, .arg = arg, .which = which, .after = store_name_of(after),
                 .now_us = now_us, .keys = BUF_INIT(JOB_TEXT_MAX));

    job_store_read(s, scope, list_keys, x, free_keys_read, report_keys, x);
}

static int read_key(struct job_db *db, void *op)
{
    struct keys_read *x = op;

    return job_db_read_key(db, &x->run, x->now_us, &x->keys);
}

void job_store_read_key(struct job_store *s, struct scope *scope, const struct run *run,
                        job_store_keys_fn *fn, void *arg)
{
    struct keys_read *x = STORE_OP(keys_read, .fn = fn, .arg = arg, .run = run->id,
                                   .now_us = run->created_us, .keys = BUF_INIT(JOB_TEXT_MAX));

    job_store_read(s, scope, read_key, x, free_keys_read, report_keys, x);
}

static int put_expired(struct job_db *db, void *op)
{
    const struct job_store_key *k = op;

    return job_db_put_expired_run(db, &k->claim.run, str_of(k->tombstone));
}

void job_store_put_expired(struct job_store *s, struct scope *scope, const struct job_store_key *k,
                           job_store_done_fn *fn, void *arg)
{
    job_store_write(s, scope, put_expired, mem_dup(k, sizeof *k), job_store_free_op, fn, arg);
}
