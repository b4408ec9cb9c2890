/* Finds the node that has a run. This node's own record or replica is used first; otherwise all
 * members are asked, AT_ONCE at a time. */
#include <errno.h>

#include "agent/jobs/uv_store_tombstones.h"
#include "agent/runs/replicas/uv_replication.h"
#include "common/code_probe.h"

enum { AT_ONCE = 64, WHERE_MS = 2000 };

struct locating {
    struct node *node;
    struct ulid id;
    bool far;             /* other members may be asked */
    bool takes_tombstone; /* a member's tombstone is reported if no member has a record */
    runs_locate_fn *fn;
    void *arg;
    struct scope_defer begin;
    struct asked *members; /* the members that were alive when the search began */
    size_t len, asked, answered;
    bool found, owned;
    char name[RUN_NODE_CAP];
    struct run run;
};

struct asked {
    struct locating *all;
    char name[RUN_NODE_CAP];
};

static void report_location(struct locating *x, const char *name, const struct run *run)
{
    (void)scope_end(scope_of(x));
    x->fn(x->arg, name, run);
}

static void query_next_members(struct locating *x);

static void on_location_response(void *arg, const struct peer_call_end *end)
{
    struct asked a = *(struct asked *)arg;
    struct locating *x = a.all;
    AUTO_JSON struct json_doc *doc = NULL;
    struct run run;
    struct str have;

    const bool has_responded = end->rc == 0 &&
                               json_parse(end->text.p, end->text.n, NULL, &doc, NULL) == 0 &&
                               json_str(json_get(json_root(doc), "have"), &have);
    if (has_responded && x->takes_tombstone && !x->found &&
        run_from_json(json_get(json_root(doc), "tombstone"), &run, NULL) == 0) {
        x->run = run;
    } else if (has_responded && !str_eqs(have, "none") &&
               run_from_json(json_get(json_root(doc), "run"), &run, NULL) == 0) {
        bool owned = str_eqs(have, "run");
        /* Keep the winning record. With the same owner and epoch, the owner's record beats a
         * replica. */
        const bool is_same = run.epoch == x->run.epoch && run_owner(&run) == run_owner(&x->run);
        if (ulid_eq(run.id, x->id) &&
            (!x->found || (is_same ? owned && !x->owned : job_replica_cmp(&run, &x->run) > 0))) {
            x->found = true;
            x->owned = owned;
            x->run = run;
            (void)str_copy(x->name, sizeof(x->name), str_of(a.name));
        }
    }
    x->answered++;
    query_next_members(x);
}

static void query_member_for_run(struct node *n, struct scope *scope, const char *name,
                                 struct ulid id, peer_call_fn *fn, void *arg)
{
    const struct peer_about about = { .id = id };
    AUTO_BUF struct buf body = BUF_INIT(4096);

    peer_write_attempt_list(&body, &about, 1);
    peer_post(n, scope, name, "/v1/peer/where", &body, WHERE_MS, fn, arg);
}

static void query_next_members(struct locating *x)
{
    if (x->answered == x->len) {
        const bool has_record = x->found || x->run.is_deleted;
        report_location(x, has_record ? x->name : NULL, has_record ? &x->run : NULL);
        return;
    }
    while (x->asked < x->len && x->asked - x->answered < AT_ONCE) {
        struct asked *a = &x->members[x->asked++];
        query_member_for_run(x->node, scope_of(x), a->name, x->id, on_location_response, a);
    }
}

static void query_all_members(struct locating *x)
{
    x->members = base_alloc(scope_of(x), (member_count(x->node) + 1) * sizeof *x->members, NULL);
    LIST_EACH (pos, member_list(x->node)) {
        const struct member *p = LIST_ITEM(pos, struct member, link);
        if (p->alive && !p->hidden) {
            struct asked *a = &x->members[x->len++];
            a->all = x;
            (void)str_copy(a->name, sizeof(a->name), str_of(p->name));
        }
    }
    query_next_members(x);
}

static void on_local_record_read(void *arg, int status, const struct run *run, bool own)
{
    struct locating *x = arg;
    struct node *n = x->node;

    if (status == 0) {
        const struct member *p = own ? NULL : member_find_live_by_id(n, run_owner(run));
        report_location(x, p != NULL ? p->name : "", run);
    } else if (status == -ENOENT && x->far) {
        query_all_members(x);
    } else {
        report_location(x, NULL, NULL);
    }
}

static struct locating *create_search(struct node *n, struct scope *scope, struct ulid id,
                                      runs_locate_fn *fn, void *arg)
{
    struct locating *x = base_open(scope, sizeof(*x), NULL);

    *x = (struct locating){ .node = n, .id = id, .far = true, .fn = fn, .arg = arg };
    return x;
}

static void read_local_record(struct locating *x)
{
    base_asked(job_store_get_known(x->node->store, scope_of(x), x->id, on_local_record_read, x));
}

void runs_locate_run(struct node *n, struct scope *scope, struct ulid id, bool far,
                     runs_locate_fn *fn, void *arg)
{
    struct locating *x = create_search(n, scope, id, fn, arg);

    x->far = far;
    read_local_record(x);
}

static void on_member_search_due(void *x)
{
    query_all_members(x);
}

void runs_locate_run_at_members(struct node *n, struct scope *scope, struct ulid id,
                                runs_locate_fn *fn, void *arg)
{
    struct locating *x = create_search(n, scope, id, fn, arg);

    scope_defer_post(scope_of(x), &x->begin, on_member_search_due, x);
}

/* ---- has the run of a repeated idempotency key been accepted? ---- */

struct settling {
    struct node *node;
    char name[RUN_NODE_CAP];
    struct run run;
    runs_locate_fn *fn;
    void *arg;
};

static void report_whether_run_accepted(struct settling *x, bool accepted)
{
    (void)scope_end(scope_of(x));
    x->fn(x->arg, x->name, accepted ? &x->run : NULL);
}

/* Handles the owner's response to the question whether it has accepted the run. An owner that does
 * not know the run has just refused it, or has lost its disk, and then a replica node soon takes
 * over. An owner that does not respond may have refused it too. In these cases the run is reported
 * as not accepted yet, and the caller asks again, until the owner confirms the run or it has failed
 * over. */
static void on_owner_response(void *arg, const struct peer_call_end *end)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct str have;

    if (end->rc != 0) {
        CODE_PROBE(claim_owner_does_not_respond);
        report_whether_run_accepted(arg, false);
        return;
    }
    report_whether_run_accepted(arg,
                                json_parse(end->text.p, end->text.n, NULL, &doc, NULL) != 0 ||
                                    !json_str(json_get(json_root(doc), "have"), &have) ||
                                    (!str_eqs(have, "none") && !str_eqs(have, RUNS_ACCEPTING)));
}

static void report_run_not_stored(struct settling *x, bool is_coming)
{
    (void)scope_end(scope_of(x));
    x->fn(x->arg, is_coming ? "" : NULL, NULL);
}

static void on_entry_node_response(void *arg, const struct peer_call_end *end)
{
    AUTO_JSON struct json_doc *doc = NULL;

    report_run_not_stored(arg, end->rc == 0 &&
                                   json_parse(end->text.p, end->text.n, NULL, &doc, NULL) == 0 &&
                                   !str_eqs(json_slice(json_root(doc), "have"), "none"));
}

/* No node has shown a record. But the run's entry node may still be waiting for dead arbiters or
 * replica nodes. */
static void query_entry_node(struct settling *x)
{
    struct node *n = x->node;
    const struct member *entry = member_find_live_by_id(n, ulid_node(x->run.id));

    if (entry != NULL) {
        query_member_for_run(n, scope_of(x), entry->name, x->run.id, on_entry_node_response, x);
    } else {
        report_run_not_stored(x, runs_claim_is_pending(n, x->run.id) ||
                                     runs_is_acceptance_pending(n, x->run.id));
    }
}

static void on_tombstone_read(void *arg, int status, const struct run *tombstone,
                              const struct job *spec)
{
    struct settling *x = arg;

    if (status != 0) {
        query_entry_node(x);
        return;
    }
    CODE_PROBE(claim_of_deleted_run);
    x->run = *tombstone;
    report_whether_run_accepted(x, true);
}

/* Decides whether the run that was found has been accepted. A run's record and replicas are written
 * before the run is accepted, and are deleted if it is refused, so only the owner knows the
 * outcome. A run that was ever placed has been accepted. */
static void on_run_located(void *arg, const char *name, const struct run *run)
{
    struct settling *x = arg;
    struct node *n = x->node;

    if (run == NULL) {
        base_asked(job_store_get_tombstone(n->store, scope_of(x), x->run.id, on_tombstone_read, x));
        return;
    }
    (void)str_copy(x->name, sizeof(x->name), str_of(name));
    x->run = *run;
    CODE_PROBE_IF(claim_of_run_that_a_member_has_deleted, run->is_deleted);
    const struct member *owner = member_find_live_by_id(n, run_owner(run));
    bool may_go = run->state == RUN_QUEUED && run->placed_us == 0 && run->epoch == 1;
    if (may_go && owner != NULL) {
        query_member_for_run(n, scope_of(x), owner->name, run->id, on_owner_response, x);
    } else if (may_go && run_owner(run) == n->id32) {
        /* A non-empty name means that only other nodes have the run: this node has just refused it.
         */
        report_whether_run_accepted(x, name[0] == '\0' && !runs_is_acceptance_pending(n, run->id));
    } else {
        /* An owner that cannot be asked may still refuse the run. Otherwise the run fails over. */
        CODE_PROBE_IF(claim_owner_taken_for_dead, may_go);
        report_whether_run_accepted(x, !may_go);
    }
}

void runs_locate_accepted_run(struct node *n, struct scope *scope, struct ulid id,
                              runs_locate_fn *fn, void *arg)
{
    struct settling *x = base_open(scope, sizeof(*x), NULL);

    *x = (struct settling){ .node = n, .run.id = id, .fn = fn, .arg = arg };
    struct locating *search = create_search(n, scope_of(x), id, on_run_located, x);
    search->takes_tombstone = true;
    read_local_record(search);
}

/* ---- for the API ---- */

static void answer_with_node_name(void *arg, const char *name, const struct run *run)
{
    struct query *q = arg;

    (void)buf_adds(&q->text, name != NULL ? name : "");
    query_text(q);
}

void runs_find_node_of_run(struct node *n, struct ulid id, bool far, answer_text_fn *fn, void *arg)
{
    struct query *q = query_new_cancellable(n, fn, arg);

    runs_locate_run(n, scope_of(q), id, far, answer_with_node_name, q);
}

static void answer_with_record(void *arg, const char *name, const struct run *run)
{
    const struct answer_error e = answer_of_store(-ENOENT, ANSWER_UNKNOWN_RUN, "run");

    query_answer_run(arg, run == NULL ? &e : NULL, run, false);
}

void runs_get_record_from_any_node(struct node *n, struct ulid id, answer_run_fn *fn, void *arg)
{
    struct query *q = query_new_cancellable(n, NULL, arg);

    q->fn.run = fn;
    runs_locate_run(n, scope_of(q), id, true, answer_with_record, q);
}
