/*
 * Holds: while all runs of a job are being cancelled, no node starts one. A cancelled run frees a
 * slot or a permit, which a waiting run would otherwise get before its own cancel has arrived.
 *
 *   the client's node holds the job ─> POST /v1/peer/hold: every member holds it ─> each node
 *   cancels its own runs, and then ends its hold
 *
 * A hold is a pause in one node's memory. A member's hold lapses if no cancel follows.
 */
#include "agent/cluster/uv_ask.h"
#include "agent/runs/uv_runs_internal.h"
#include "common/code_probe.h"

enum { ANSWER_MS = 2000 };

static struct runs_hold *find_hold_awaiting_cancel(const struct node *n, const char *job)
{
    LIST_EACH (l, &n->runs->holds) {
        struct runs_hold *h = LIST_ITEM(l, struct runs_hold, link);
        if (h->awaits_cancel && strcmp(h->job, job) == 0) {
            return h;
        }
    }
    return NULL;
}

static void unlink_hold(void *arg)
{
    list_remove(&((struct runs_hold *)arg)->link);
}

struct runs_hold *runs_hold_job(struct node *n, const char *job)
{
    struct runs_hold *h = find_hold_awaiting_cancel(n, job);

    if (h != NULL) {
        h->awaits_cancel = false;
        scope_timer_stop(&h->lapse);
        return h;
    }
    h = scope_open(&n->scope, sizeof *h, NULL);
    h->node = n;
    (void)str_copy(h->job, sizeof h->job, str_of(job));
    scope_hook_add(scope_of(h), &h->unlink, unlink_hold, h);
    list_push_back(&n->runs->holds, &h->link);
    runs_update_queue_pause(n, job);
    return h;
}

void runs_end_hold(struct runs_hold *h)
{
    struct node *n = h->node;
    char job[RUN_JOB_CAP];

    memcpy(job, h->job, sizeof job);
    (void)scope_end(scope_of(h));
    runs_update_queue_pause(n, job);
}

/* ---- a member asks this node ---- */

static void on_hold_lapsed(void *arg)
{
    CODE_PROBE(hold_lapsed);
    runs_end_hold(arg);
}

void runs_serve_hold(struct node *n, struct query *q, struct str from, struct str body)
{
    AUTO_JSON struct json_doc *doc = NULL;
    char job[RUN_JOB_CAP];
    struct str name;

    if (json_parse(body.p, body.n, NULL, &doc, NULL) != 0 ||
        !json_str(json_get(json_root(doc), "job"), &name) || !str_is_name(name) ||
        str_copy(job, sizeof job, name) != 0) {
        query_refuse(q, ANSWER_BAD_JSON, "the request has to name a job");
        return;
    }
    struct runs_hold *h = runs_hold_job(n, job);
    h->awaits_cancel = true;
    scope_timer_start(scope_of(h), &h->lapse, RUNS_HOLD_MS, 0, on_hold_lapsed, h);
    (void)buf_adds(&q->text, "{}");
    query_text(q);
}

/* ---- this node asks the members ---- */

struct asking {
    char job[RUN_JOB_CAP];
    void (*fn)(void *arg);
    void *arg;
};

static bool write_hold_request(void *arg, const struct member *m, struct buf *body)
{
    const struct asking *x = arg;
    struct json_w w;

    json_w_begin(&w, body);
    json_kv_cstr(&w, "job", x->job);
    json_w_end(&w);
    return member_takes_requests(m);
}

/* A member that stays silent does not stop the cancel, whose response names such members. */
static void on_members_asked(void *arg, const struct cluster_tally *tally)
{
    const struct asking *x = arg;

    (void)scope_end(scope_of(x));
    x->fn(x->arg);
}

void runs_hold_job_at_members(struct node *n, struct scope *scope, const char *job,
                              void (*fn)(void *arg), void *arg)
{
    static const struct cluster_question question = { "/v1/peer/hold", ANSWER_MS,
                                                      .write_request = write_hold_request,
                                                      .on_done = on_members_asked };
    struct asking *x = scope_open(scope, sizeof *x, NULL);

    *x = (struct asking){ .fn = fn, .arg = arg };
    (void)str_copy(x->job, sizeof x->job, str_of(job));
    cluster_ask_nodes(n, scope_of(x), &question, x);
}
