/*
 * Finds the node that has a run. All members are asked, unless this node has a current record or
 * a replica. If no member shows a record, the run either does not exist, or may be on a node that
 * is silent or missing (may_run_be_out_of_reach()).
 */
#include <errno.h>
#include <stdio.h>

#include "agent/cluster/uv_ask.h"
#include "agent/cluster/uv_fitness.h"
#include "agent/cluster/uv_roster.h"
#include "agent/executor/uv_executor.h"
#include "agent/jobs/uv_store_tombstones.h"
#include "agent/runs/replicas/uv_ownership.h"
#include "common/code_probe.h"
#include "common/sys/sys.h"

#define WHERE_TARGET "/v1/peer/where"

enum { WHERE_MS = 2000 };

struct locating {
    struct node *node;
    struct ulid id;
    bool is_for_claim;   /* the search is for the run that an idempotency key names */
    bool awaits_missing; /* that run may exist while the nodes that could have it are down */
    runs_locate_fn *fn;
    void *arg;
    bool found, owned;
    char name[RUN_NODE_CAP];
    struct run run; /* the best record; without one, a member's tombstone if there is any */
    enum cluster_reply_kind entry; /* the reply of the run's entry node */
    bool is_being_accepted;
    bool may_exist;             /* the run may exist although no node has its record */
    bool may_be_only_copy;      /* a missing node had runs without replicas */
    char unheard[RUN_NODE_CAP]; /* a silent or missing node; the entry node if it is one of them */
};

static void report_location(struct locating *x, const char *name, const struct run *run)
{
    (void)scope_end(scope_of(x));
    x->fn(x->arg, name, run);
}

/* ---- has the run of a repeated idempotency key been accepted? ---- */

static void post_question(struct locating *x, struct scope *scope, const char *name,
                          bool does_owner_lack, peer_call_fn *fn)
{
    AUTO_BUF struct buf body = BUF_INIT(4096);

    peer_write_attempt_list(&body, &(struct peer_about){ x->id, .is_refused = does_owner_lack }, 1);
    peer_post(x->node, scope, name, WHERE_TARGET, &body, WHERE_MS, fn, x);
}

/* The node with the replica would notice only within a minute that the owner lacks the run. */
static void report_lack_to_replica_node(struct locating *x)
{
    if (cluster_hash_node_name(str_of(x->name)) == run_owner(&x->run)) {
        runs_ask_owner_soon(x->node, run_owner(&x->run)); /* the replica is here */
    } else {
        post_question(x, &x->node->scope, x->name, true, NULL);
    }
}

/* Handles the owner's response to the question whether it has accepted the run. An owner that does
 * not know the run has just refused it, or has lost its disk, and then a replica node soon takes
 * over. An owner that does not respond may have refused it too. In these cases the run is reported
 * as not accepted yet, and the caller asks again, until the owner confirms the run or it has failed
 * over. */
static void on_owner_response(void *arg, const struct peer_call_end *end)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct locating *x = arg;
    struct str have = STR("");

    CODE_PROBE_IF(claim_owner_does_not_respond, end->rc != 0);
    if (end->rc == 0 && json_parse(end->text.p, end->text.n, NULL, &doc, NULL) == 0) {
        have = json_slice(json_root(doc), "have");
    }
    if (str_eqs(have, "none")) {
        report_lack_to_replica_node(x);
    }
    report_location(x, x->name, str_eqs(have, "run") || str_eqs(have, "copy") ? &x->run : NULL);
}

/* Reports the run that was found. For a key it must have been accepted. A run's record and replicas
 * are written before the run is accepted, and are deleted if it is refused, so only the owner knows
 * the outcome. A run that was ever placed has been accepted. */
static void report_found_run(struct locating *x)
{
    struct node *n = x->node;
    const struct run *run = &x->run;
    const struct member *owner = member_find_live_by_id(n, run_owner(run));

    CODE_PROBE_IF(claim_of_run_that_a_member_has_deleted, x->is_for_claim && run->is_deleted);
    if (!x->is_for_claim || run->state != RUN_QUEUED || run->placed_us != 0 || run->attempt != 1) {
        report_location(x, x->name, run);
    } else if (owner != NULL) {
        post_question(x, scope_of(x), owner->name, false, on_owner_response);
    } else if (run_owner(run) != n->id32) {
        /* An owner that cannot be asked may still refuse the run. Otherwise the run fails over. */
        CODE_PROBE(claim_owner_taken_for_dead);
        report_location(x, x->name, NULL);
    } else if (x->name[0] != '\0') { /* only other nodes have the run: it was just refused here */
        report_lack_to_replica_node(x);
        report_location(x, x->name, NULL);
    } else {
        report_location(x, "", runs_is_acceptance_pending(n, x->id) ? NULL : run);
    }
}

static void on_tombstone_read(void *arg, int status, const struct run *tombstone,
                              const struct job *spec)
{
    struct locating *x = arg;

    if (status == 0) {
        CODE_PROBE(claim_of_deleted_run);
        report_location(x, "", tombstone);
        return;
    }
    /* This node may be the entry node, and still wait for dead arbiters or replica nodes. */
    const bool may_come = x->may_exist || runs_claim_is_pending(x->node, x->id) ||
                          runs_is_acceptance_pending(x->node, x->id);
    report_location(x, may_come ? "" : NULL, NULL);
}

static void report_unfound_run(struct locating *x)
{
    if (x->is_for_claim) {
        job_store_get_tombstone(x->node->store, scope_of(x), x->id, on_tombstone_read, x);
    } else {
        report_location(x, x->may_exist ? x->unheard : NULL, NULL);
    }
}

/* ---- the search ---- */

static bool write_location_request(void *arg, const struct member *m, struct buf *body)
{
    peer_write_attempt_list(body, &(struct peer_about){ .id = ((struct locating *)arg)->id }, 1);
    return true;
}

/* Keeps the winning record. With the same owner and epoch, the owner's record beats a replica.
 * Returns false if the answer is malformed. */
static bool merge_location_answer(struct locating *x, const struct cluster_reply *reply)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct run run;
    struct str have;

    if (json_parse(reply->text.p, reply->text.n, NULL, &doc, NULL) != 0 ||
        !json_str(json_get(json_root(doc), "have"), &have)) {
        return false;
    }
    if (str_eqs(have, RUNS_ACCEPTING)) {
        x->is_being_accepted = true;
    } else if (str_eqs(have, "none")) {
        if (!x->found && run_from_json(json_get(json_root(doc), "tombstone"), &run, NULL) == 0) {
            x->run = run;
        }
    } else if (run_from_json(json_get(json_root(doc), "run"), &run, NULL) != 0 ||
               !ulid_eq(run.id, x->id)) {
        return false;
    } else {
        const bool owned = str_eqs(have, "run");
        const bool is_same = run.epoch == x->run.epoch && run_owner(&run) == run_owner(&x->run);
        if (!x->found || (is_same ? owned && !x->owned : job_replica_cmp(&run, &x->run) > 0)) {
            x->found = true;
            x->owned = owned;
            x->run = run;
            (void)str_copy(x->name, sizeof(x->name), str_of(reply->name));
        }
    }
    return true;
}

static bool on_location_reply(void *arg, const struct cluster_reply *reply)
{
    struct locating *x = arg;
    const bool is_entry = reply->id == ulid_node(x->id);
    const bool is_missing = reply->kind == CLUSTER_MISSING;
    const bool is_usable = reply->kind == CLUSTER_ANSWERED && merge_location_answer(x, reply);

    if (is_entry && !is_missing) {
        x->entry = is_usable ? CLUSTER_ANSWERED : CLUSTER_SILENT;
    }
    if (!is_usable && (!is_missing || reply->counts) && (is_entry || x->unheard[0] == '\0')) {
        (void)str_copy(x->unheard, sizeof x->unheard, str_of(reply->name));
    }
    x->may_be_only_copy |=
        is_missing && reply->counts && runs_get_contact(x->node, reply->id)->lacked_replicas;
    return is_usable;
}

/* Has the entry node made this id after it went missing, by its own clock? Then it is running
 * beyond a split, where it may have found no replica node. */
static bool is_id_from_beyond_split(const struct node *n, struct ulid id)
{
    struct roster_absent absent;

    for (size_t pos = 0; roster_next_absent_node(n, &pos, &absent);) {
        if (absent.counts && cluster_hash_node_name(str_of(absent.name)) == ulid_node(id)) {
            return (int64_t)(ulid_ms(id) + absent.away_ms) > sys_wall_us() / 1000 + absent.ahead_ms;
        }
    }
    return false;
}

/* May a run that no member has shown be on the silent and missing nodes alone? It has
 * store.replicas copies, so if fewer nodes than that are unheard, another node would have shown it.
 * But a new run may be only on its entry node, and a minority lacks the majority's new runs. */
static bool may_run_be_out_of_reach(const struct locating *x, const struct cluster_tally *tally)
{
    const size_t copies = x->node->settings.store.replicas;
    const size_t unheard = tally->silent + tally->missing;

    if (copies == 1) { /* such a run moves only when its entry node leaves the cluster */
        return unheard != 0 && x->entry != CLUSTER_ANSWERED;
    }
    return unheard >= copies || unheard > tally->answered + 1 || x->entry == CLUSTER_SILENT ||
           is_id_from_beyond_split(x->node, x->id);
}

static void on_members_asked(void *arg, const struct cluster_tally *tally)
{
    struct locating *x = arg;

    if (x->found || (x->is_for_claim && x->run.is_deleted)) {
        report_found_run(x);
        return;
    }
    if (x->is_for_claim) {
        x->may_exist = x->is_being_accepted || tally->silent != 0 ||
                       (x->awaits_missing && may_run_be_out_of_reach(x, tally));
    } else {
        x->may_exist =
            !x->run.is_deleted && (x->may_be_only_copy || may_run_be_out_of_reach(x, tally));
    }
    report_unfound_run(x);
}

static void query_all_members(struct locating *x)
{
    static const struct cluster_question question = { WHERE_TARGET, WHERE_MS,
                                                      .write_request = write_location_request,
                                                      .on_reply = on_location_reply,
                                                      .on_done = on_members_asked };

    x->entry = ulid_node(x->id) == x->node->id32 ? CLUSTER_ANSWERED : CLUSTER_MISSING;
    cluster_ask_nodes(x->node, scope_of(x), &question, x);
}

static void compare_own_record(struct locating *x, const struct run *own)
{
    x->found = x->owned = true;
    x->run = *own;
    query_all_members(x);
}

/* May another node have adopted and retried this node's run while this node was away? The records
 * that this node is owed (uv_owed.c) arrive only some seconds after it has caught up. The time of
 * the run's end tells nothing, because it may be from another machine's clock. */
static bool may_have_missed_retry(const struct node *n, const struct run *run)
{
    return run_has_ended_unsuccessfully(run) &&
           (!fitness_is_active(n) || fitness_get_catch_up_age_ms(n) != 0);
}

static void on_local_record_read(void *arg, int status, const struct run *run, bool own)
{
    struct locating *x = arg;
    struct node *n = x->node;

    if (status == 0 && own && !x->is_for_claim && may_have_missed_retry(n, run)) {
        compare_own_record(x, run);
    } else if (status == 0) {
        const struct member *p = own ? NULL : member_find_live_by_id(n, run_owner(run));
        (void)str_copy(x->name, sizeof x->name, str_of(p != NULL ? p->name : ""));
        x->run = *run;
        report_found_run(x);
    } else if (status == -ENOENT) {
        query_all_members(x);
    } else {
        x->may_exist = true;
        report_unfound_run(x);
    }
}

static struct locating *create_search(struct node *n, struct scope *scope, struct ulid id,
                                      runs_locate_fn *fn, void *arg)
{
    struct locating *x = scope_open(scope, sizeof(*x), NULL);

    *x = (struct locating){ .node = n, .id = id, .fn = fn, .arg = arg };
    return x;
}

static void read_local_record(struct locating *x)
{
    job_store_get_known(x->node->store, scope_of(x), x->id, on_local_record_read, x);
}

void runs_locate_run(struct node *n, struct scope *scope, struct ulid id, runs_locate_fn *fn,
                     void *arg)
{
    read_local_record(create_search(n, scope, id, fn, arg));
}

void runs_find_winning_record(struct node *n, struct scope *scope, const struct run *own,
                              runs_locate_fn *fn, void *arg)
{
    compare_own_record(create_search(n, scope, own->id, fn, arg), own);
}

void runs_locate_accepted_run(struct node *n, struct scope *scope, struct ulid id,
                              bool awaits_missing, runs_locate_fn *fn, void *arg)
{
    struct locating *x = create_search(n, scope, id, fn, arg);

    x->is_for_claim = true;
    x->awaits_missing = awaits_missing;
    read_local_record(x);
}

/* ---- for the API ---- */

struct answer_error runs_describe_unfound_run(const struct node *n, const char *what,
                                              const char *name)
{
    struct answer_error e = { .code = ANSWER_STARTING, .retry_after_s = 1 };

    if (name == NULL) {
        return answer_of_store(-ENOENT, ANSWER_UNKNOWN_RUN, what);
    }
    (void)snprintf(e.detail, sizeof e.detail,
                   "the %s may be on node '%s', which does not answer: try again", what,
                   name[0] != '\0' ? name : n->settings.node.name);
    return e;
}

static void answer_with_node_name(void *arg, const char *name, const struct run *run)
{
    struct query *q = arg;
    struct run attempt; /* if the run executes here, this node can answer for it */

    if (run != NULL) {
        (void)buf_adds(&q->text, name);
    } else if (name != NULL && !executor_remote_attempt(q->node, q->id, &attempt)) {
        q->error = runs_describe_unfound_run(q->node, "run", name);
    }
    query_text(q);
}

void runs_find_node_of_run(struct node *n, struct ulid id, answer_text_fn *fn, void *arg)
{
    struct query *q = query_new_cancellable(n, fn, arg);

    q->id = id;
    runs_locate_run(n, scope_of(q), id, answer_with_node_name, q);
}

static void answer_with_record(void *arg, const char *name, const struct run *run)
{
    struct query *q = arg;
    const struct answer_error e = runs_describe_unfound_run(q->node, "run", name);

    query_answer_run(q, run == NULL ? &e : NULL, run, false);
}

void runs_get_record_from_any_node(struct node *n, struct ulid id, answer_run_fn *fn, void *arg)
{
    struct query *q = query_new_cancellable(n, NULL, arg);

    q->fn.run = fn;
    runs_locate_run(n, scope_of(q), id, answer_with_record, q);
}
