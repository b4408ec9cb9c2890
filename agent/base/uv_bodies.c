/* Opens a run's payload or output from the store or from files; see uv_bodies.h. */
#include "agent/base/uv_bodies.h"

#include <errno.h>

int bodies_open_payload(const struct node_dirs *from, struct ulid id, struct body *ret)
{
    const int dirs[] = { from->spool, from->copies };
    char name[ULID_TEXT_CAP];
    int rc = job_bodies_read(from->rows, (struct job_body_key){ id, JOB_BODY_PAYLOAD, 0 }, ret);

    for (size_t i = 0; rc == -ENOENT && i < ARRAY_LEN(dirs); i++) {
        rc = body_of_file(dirs[i], base_id_text(id, name), ret);
    }
    return rc;
}

static int open_row(const struct node_dirs *from, struct job_body_key key, bool may_block,
                    struct sandbox_output **ret, struct err *e)
{
    AUTO_BODY struct body row = { .form = BODY_NONE };
    struct str bytes = { NULL, 0 };
    int rc =
        may_block ? job_bodies_read(from->rows, key, &row) : job_bodies_peek(from->rows, key, &row);

    if (rc == 0) {
        (void)body_bytes(&row, &bytes);
        rc = sandbox_output_of_row(bytes, ret);
    }
    return rc != 0 ? err_set(e, rc, "cannot read the run's output from the store") : 0;
}

/* Looks in the database first, because a power cut may leave an unsynced directory of the same
 * output beside the database row. Looks there again after the directories, because the row may have
 * been committed and the directory removed in between. */
int bodies_open_output(const struct node_dirs *from, struct ulid id, uint32_t attempt,
                       struct sandbox_output **ret, struct err *e)
{
    const struct job_body_key key = { id, JOB_BODY_OUTPUT, attempt };
    const int dirs[] = { from->runs, from->answers, from->outputs };
    int rc = open_row(from, key, true, ret, e);

    for (size_t i = 0; rc == -ENOENT && i < ARRAY_LEN(dirs); i++) {
        rc = sandbox_output_open(dirs[i], id, attempt, ret, e);
    }
    return rc == -ENOENT ? open_row(from, key, true, ret, e) : rc;
}

int bodies_open_stdout(const struct node_dirs *from, struct ulid id, uint32_t attempt,
                       uint64_t bytes)
{
    struct sandbox_output *o = NULL;
    int rc = bodies_open_output(from, id, attempt, &o, NULL);

    if (rc == 0) {
        const struct body *out = sandbox_output_part(o, SANDBOX_PART_STDOUT);
        rc = body_size(out) < bytes ? -ENOENT : body_open(out);
    }
    sandbox_output_free(o);
    return rc;
}

int bodies_peek_output(const struct node_dirs *from, struct ulid id, uint32_t attempt,
                       struct sandbox_output **ret)
{
    return open_row(from, (struct job_body_key){ id, JOB_BODY_OUTPUT, attempt }, false, ret, NULL);
}
