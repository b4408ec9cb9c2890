/*
 * Stores the small output of an ended attempt as a row of the store.
 *
 *   a worker's short run: never had files; its journal has staged the row (uv_journal.c)
 *   any other: directory read ─> row staged ─> committed with the record ─> directory removed
 */
#include "agent/base/uv_bodies.h"
#include "agent/executor/uv_executor_internal.h"

static struct job_body_key key_of(const struct attempt *a)
{
    return (struct job_body_key){ a->run.id, JOB_BODY_OUTPUT, a->run.attempt };
}

/* If the attempt's output is small, reads it and hands it to the store. The files were open a
 * moment ago, so reading them does not block the loop. If part of them has left the page cache, or
 * anything else fails, the directory is kept as for a large output. */
void attempt_keep_output(struct attempt *a, const struct job_result *result)
{
    AUTO_BUF struct buf row = BUF_INIT(SANDBOX_ROW_MAX);
    const struct node_dirs *dirs = &a->node->dirs;
    struct sandbox_output *o = NULL;

    if (a->output_is_row || result->files_bytes != 0 ||
        !bodies_output_is_small(result->output_bytes, result->log_bytes) ||
        (sandbox_output_open(dirs->runs, a->run.id, a->run.attempt, &o, NULL) != 0 &&
         sandbox_output_open(dirs->answers, a->run.id, a->run.attempt, &o, NULL) != 0)) {
        return;
    }
    if (sandbox_output_to_row(o, &row) == 0) {
        (void)job_store_stage_body(a->node->store, key_of(a), buf_str(&row), true);
    }
    sandbox_output_free(o);
}

void attempt_drop_output(struct attempt *a)
{
    if (a->output_is_row) {
        job_store_drop_body(a->node->store, key_of(a));
    }
}

void executor_on_body_kept(void *arg, struct job_body_key key)
{
    struct node *n = arg;

    /* while closing, leave the directory to executor_orphan_check() after the next start */
    if (!n->closing) {
        executor_remove(n, key.id, key.attempt);
    }
}

/* ---- the attempt's payload ---- */

void attempt_set_payload(struct attempt *a, struct str bytes)
{
    if (bytes.n != 0) {
        body_of_bytes(bytes, &a->payload);
    }
}

int attempt_open_payload(const struct attempt *a, struct body *ret)
{
    struct str bytes;

    if (!body_bytes(&a->payload, &bytes)) {
        return body_of_file(a->node->dirs.spool, ULID_TEXT(a->run.id), ret);
    }
    body_of_bytes(bytes, ret);
    return 0;
}
