/*
 * paper_workers - one worker made of paper, of the job "encrypt"; its log is paper->text.
 * Definitions, as in paper_node.h, which includes it.
 */
#ifndef TESTS_UNIT_PAPER_WORKERS_H
#define TESTS_UNIT_PAPER_WORKERS_H

#define WORKER_ID "01JDCB000000000000000000W1"

static bool paper_worker_stopped;

const struct member *member_find(const struct node *n, struct str name)
{
    const bool is_other = member_count(n) != 0 && str_eqs(name, "other");

    return is_other ? LIST_ITEM(member_list(n)->next, struct member, link) : NULL;
}

bool member_has_older_release(const struct member *m, enum protocol_level level)
{
    return m->level < level;
}

const struct member *member_find_live_by_id(const struct node *n, uint32_t id)
{
    return NULL;
}

static void paper_worker_write(struct json_w *w)
{
    json_w_obj(w);
    json_kv_cstr(w, "id", WORKER_ID);
    json_kv_cstr(w, "job", "encrypt");
    json_kv_cstr(w, "state", paper_worker_stopped ? "ending" : "idle");
    json_w_end(w);
}

void executor_workers_json(struct node *n, struct str job, bool ended, struct json_w *w)
{
    if (job.n == 0 || str_eqs(job, "encrypt")) {
        paper_worker_write(w);
    }
}

bool executor_worker_json(struct node *n, struct ulid id, struct json_w *w)
{
    char text[ULID_TEXT_CAP];

    ulid_format(id, text);
    if (strcmp(text, WORKER_ID) != 0) {
        return false;
    }
    paper_worker_write(w);
    return true;
}

bool executor_worker_stop(struct node *n, struct ulid id)
{
    paper_worker_stopped = true;
    return true;
}

int executor_worker_log(struct node *n, struct ulid id, struct sandbox_output **ret, struct err *e)
{
    return bodies_open_output(&n->dirs, id, 1, ret, e);
}

void executor_set_sockets(struct node *n, const struct executor_sockets *sockets)
{
}

void executor_run_token(const struct node *n, struct ulid run, uint32_t attempt,
                        char dst[TOKEN_TEXT_CAP])
{
    dst[0] = '\0';
}

bool runs_is_revision_outdated(struct node *n, const struct run *run, char why[ERR_TEXT_MAX])
{
    return false;
}

#endif
