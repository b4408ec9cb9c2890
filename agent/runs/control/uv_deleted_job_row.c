/* The pause row "JOB:deleted", which says that a job was deleted while it was paused
 * (uv_deleted_job.c), and the runs to which it applies. */
#include <stdio.h>

#include "agent/cluster/rows.h"
#include "agent/runs/uv_runs_internal.h"
#include "common/sys/sys.h"

enum { KEY_CAP = RUN_JOB_CAP + sizeof(RUNS_DELETED_JOB_SUFFIX) };

static struct str format_deletion_key(char dst[KEY_CAP], const char *job)
{
    (void)snprintf(dst, KEY_CAP, "%s" RUNS_DELETED_JOB_SUFFIX, job);
    return str_of(dst);
}

int runs_write_deleted_job_row(struct node *n, const char *job, uint32_t revision)
{
    char key[KEY_CAP];
    char value[64];

    (void)snprintf(value, sizeof value, "{\"revision\":%u,\"deleted_us\":%lld}", revision,
                   (long long)sys_wall_us());
    return table_write(n->table, TABLE_PAUSE, format_deletion_key(key, job), str_of(value), NULL,
                       NULL, NULL);
}

/* Was the job applied anew before this run was accepted? The revision does not always tell: a node
 * that has never known the deleted job starts the numbers again. */
static bool is_run_of_new_job(const struct node *n, const struct run *run)
{
    struct table_row_view row;
    struct job *job = NULL;
    const bool is_new =
        table_get(table_core(n->table), TABLE_JOB, STR(""), str_of(run->job), &row) &&
        row_job_parse(row.key, row.value, &job, NULL) == 0 && job->created_us <= run->created_us;

    job_free(job);
    return is_new;
}

/* Has a user retried, repeated or submitted the run since the deletion? */
static bool is_run_wanted_since(const struct node *n, const struct run *run, int64_t deleted_us)
{
    char parent[RUN_JOB_CAP];

    if (run->user_retries != 0 && run->queued_us > deleted_us) {
        return true;
    }
    const bool is_repeat = run->trigger == RUN_TRIGGER_API && run_read_parent_job(run, parent);
    return run->created_us > deleted_us && (is_repeat || is_run_of_new_job(n, run));
}

bool runs_is_cancelled_by_deletion(const struct node *n, const struct run *run)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct table_row_view row;
    struct run batch;
    char key[KEY_CAP];
    int64_t deleted_us;

    if (run->revision == 0 ||
        !table_get(table_core(n->table), TABLE_PAUSE, STR(""), format_deletion_key(key, run->job),
                   &row) ||
        json_parse(row.value.p, row.value.n, NULL, &doc, NULL) != 0 ||
        !json_int(json_get(json_root(doc), "deleted_us"), &deleted_us) ||
        run->revision > json_count(json_root(doc), "revision")) {
        return false;
    }
    /* A batch creates its runs late, so the batch's times count for them. */
    const bool has_batch =
        run_is_of_batch(run) && job_core_run(get_run_queue(n), run_batch(run), &batch);
    return !is_run_wanted_since(n, has_batch ? &batch : run, deleted_us);
}
