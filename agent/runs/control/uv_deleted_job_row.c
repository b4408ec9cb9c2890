/* The pause row "JOB:deleted", which says that a job was deleted while it was paused
 * (uv_deleted_job.c), and the runs to which it applies. */
#include <stdio.h>

#include "agent/runs/uv_runs_internal.h"
#include "common/sys/sys.h"

enum { KEY_CAP = RUN_JOB_CAP + sizeof(RUNS_DELETED_JOB_SUFFIX) };

static struct str format_deletion_key(char dst[KEY_CAP], const char *job)
{
    (void)snprintf(dst, KEY_CAP, "%s" RUNS_DELETED_JOB_SUFFIX, job);
    return str_of(dst);
}

int runs_write_deleted_job_row(struct node *n, const char *job, struct runs_deleted_job deleted)
{
    char key[KEY_CAP];
    char value[96];

    (void)snprintf(value, sizeof value, "{\"revision\":%u,\"deleted_us\":%lld,\"incarnation\":%u}",
                   deleted.revision, (long long)sys_wall_us(), deleted.incarnation);
    return table_write(n->table, TABLE_PAUSE, format_deletion_key(key, job), str_of(value), NULL,
                       NULL, NULL);
}

struct deletion {
    struct runs_deleted_job job;
    int64_t at_us;
};

static bool find_deletion(const struct node *n, const struct run *run, struct deletion *ret)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct table_row_view row;
    char key[KEY_CAP];

    if (run->revision == 0 ||
        !table_get(table_core(n->table), TABLE_PAUSE, STR(""), format_deletion_key(key, run->job),
                   &row) ||
        json_parse(row.value.p, row.value.n, NULL, &doc, NULL) != 0) {
        return false;
    }
    ret->job.revision = (uint32_t)json_count(json_root(doc), "revision");
    ret->job.incarnation = (uint32_t)json_count(json_root(doc), "incarnation");
    return json_int(json_get(json_root(doc), "deleted_us"), &ret->at_us) &&
           run->revision <= ret->job.revision;
}

/* The mark of a run that a user has asked for after the deletion. No job has an even incarnation.
 */
static uint32_t get_spared_incarnation(const struct deletion *d)
{
    return d->job.incarnation - 1;
}

void runs_spare_from_deletion(const struct node *n, struct run *run)
{
    struct deletion d;

    if (find_deletion(n, run, &d) && d.job.incarnation != 0) {
        run->incarnation = get_spared_incarnation(&d);
    }
}

/* Has a user retried, repeated or submitted the run since the deletion? The revision does not
 * always tell: a node that has never known the deleted job starts the numbers again. */
static bool is_run_wanted_since(const struct node *n, const struct run *run,
                                const struct deletion *d)
{
    const bool has_job =
        table_get(table_core(n->table), TABLE_JOB, STR(""), str_of(run->job), NULL);
    char parent[RUN_JOB_CAP];

    if (run->incarnation != 0 && d->job.incarnation != 0) {
        return run->incarnation == get_spared_incarnation(d) ||
               (has_job && run->incarnation != d->job.incarnation);
    }
    /* Release 0.6.0 has written the record or the row, so only the clocks can tell. */
    if (run->user_retries != 0 && run->queued_us > d->at_us) {
        return true;
    }
    const bool is_repeat = run->trigger == RUN_TRIGGER_API && run_read_parent_job(run, parent);
    return run->created_us > d->at_us && (is_repeat || has_job);
}

bool runs_is_cancelled_by_deletion(const struct node *n, const struct run *run)
{
    struct deletion d;
    struct run batch;

    if (!find_deletion(n, run, &d)) {
        return false;
    }
    /* A batch creates its runs late, so the batch counts for them. */
    const bool has_batch =
        run_is_of_batch(run) && job_core_run(get_run_queue(n), run_batch(run), &batch);
    return !is_run_wanted_since(n, has_batch ? &batch : run, &d);
}
