/*
 * Carries out the verdicts "adopt" and "attach": makes this node the owner of a run from its
 * replica.
 *
 *   read the replica ─> does the verdict still hold? ─> link the payload into spool/
 *   ─> store the run as ours, with epoch + 1 ─> notify the replica nodes
 *   ─> queue: the attempt continues, or is lost and placed again
 *
 * A leaving owner asks for that with POST /v1/peer/adopt.
 */
#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#include "agent/runs/leases/uv_limits.h"
#include "agent/runs/replicas/uv_ownership.h"
#include "common/code_probe.h"
#include "common/sys/sys.h"

enum { ANSWER_MS = 30 * 1000, WATCH_MS = 500 };

/* Links the large payload of a run that is taken over from db/copies into spool/. */
struct payload_job {
    struct node_dirs dirs;
    char id[ULID_TEXT_CAP];
    int rc;
};

struct successor {
    struct list link; /* in runs_replicas.adoptions */
    struct node *node;
    struct inquiry question;
    struct ownership_facts facts;
    struct run run; /* the record as it will be after the adoption */
    struct run before;
    bool adopted;
    runs_adopted_fn *fn;
    void *arg;
    struct doc *doc;
    struct payload_job *payload;
};

static void free_failover_state(void *p)
{
    doc_unref(((struct successor *)p)->doc);
}

static void finish_failover(struct successor *x)
{
    list_remove(&x->link);
    (void)scope_end(scope_of(x));
    x->fn(x->arg, x->adopted);
}

static void on_run_adopted(void *arg, int status)
{
    struct successor *x = arg;
    struct node *n = x->node;
    struct job_event ev = {
        .type = JOB_EV_TAKE, .id = x->run.id, .attempt = x->run.attempt, .run = &x->run
    };
    char id[ULID_TEXT_CAP];

    if (status != 0) {
        if (status != -ESTALE && status != -ENOENT) {
            log_error("run %s could not be taken over: %s", ulid_format(x->run.id, id),
                      err_name(status));
        }
        finish_failover(x);
        return;
    }
    x->adopted = true;
    if (run_is_ended(&x->run)) {
        CODE_PROBE(failover_of_ended_run);
        log_debug("ended run %s is adopted (epoch %u)", ulid_format(x->run.id, id), x->run.epoch);
        runs_announce_adoption(n, &x->run, &x->before);
        BASE_NOTIFY(n, adopted, n, &x->run);
        finish_failover(x);
        return;
    }
    telemetry_count(n->metrics, TELEMETRY_RUNS_TAKEN_OVER_TOTAL, TELEMETRY_NO_LABELS, 1);
    ev.handed_over = x->facts.owner == OWNERSHIP_OWNER_RELEASING &&
                     x->question.about.attempt == x->before.attempt;
    log_info("this node has taken over run %s (epoch %u): its previous owner is %s",
             ulid_format(x->run.id, id), x->run.epoch, ev.handed_over ? "leaving" : "gone");
    if (x->doc != NULL) {
        docs_put(&n->runs->docs, str_of(id), x->doc);
    }
    runs_replicate_adopted_run(n, &x->run);
    runs_announce_adoption(n, &x->run, &x->before);
    const struct member *there = member_find(n, str_of(x->run.node));
    if (run_is_batch(&x->run)) {
        /* a batch just continues; it needs no slot, so the queue treats it as running elsewhere */
        ev.elsewhere = true;
    } else if (x->run.state == RUN_PREPARING || x->run.state == RUN_RUNNING) {
        ev.here = executor_take_over(n, &x->run);
        ev.elsewhere = !ev.here && there != NULL && there->alive && !there->is_cut_off;
        if (!ev.here && !ev.elsewhere && !base_is_self(n, str_of(x->run.node))) {
            CODE_PROBE(failover_attempt_given_up);
            runs_add_replaced_attempt(n, &x->run, x->run.node, 0);
        }
    }
    CODE_PROBE_IF(failover_attempt_goes_on_here, ev.here);
    runs_count_adopted_run_in_rate_limits(n, &x->before, !ev.here && !ev.elsewhere);
    ev.node = x->run.node;
    if (ev.elsewhere && !run_is_batch(&x->run)) {
        CODE_PROBE(failover_attempt_goes_on_at_peer);
        runs_adopt_remote_attempt(n, &x->run);
    }
    runs_process_job_event(n, &ev);
    runs_batch_recover(n, &x->run);
    BASE_NOTIFY(n, adopted, n, &x->run);
    finish_failover(x);
}

static void link_payload_in_thread(void *p)
{
    struct payload_job *x = p;
    /* the payload is already in spool/ if this node owned the run before */
    const bool there = faccessat(x->dirs.spool, x->id, F_OK, 0) == 0;

    x->rc = there || linkat(x->dirs.copies, x->id, x->dirs.spool, x->id, 0) == 0 ? 0 : -errno;
    x->rc = x->rc == 0 ? sys_fsync_dir(x->dirs.spool) : x->rc;
}

static void adopt_run(struct successor *x)
{
    job_store_adopt(x->node->store, scope_of(x), &x->run, on_run_adopted, x);
}

static void on_payload_linked(void *arg)
{
    struct successor *x = arg;

    if (x->payload->rc != 0 && !(x->payload->rc == -ENOENT && run_is_ended(&x->run))) {
        log_error("cannot take over run %s, because its payload is unavailable: %s", x->payload->id,
                  err_name(x->payload->rc));
        finish_failover(x);
        return;
    }
    adopt_run(x);
}

/* Makes this node the owner in an ended run's record. The record may list only replica nodes that
 * have confirmed their replica, so none is added here: uv_repair.c does that later. An absent node
 * is not kept: it would count as having the new record, though it may even own the run by now. */
static void take_over_ended_run(const struct node *n, struct run *run)
{
    uint32_t kept[RUN_REPLICA_NODES_MAX];
    size_t len = 0;

    for (size_t i = 0; i < run->replica_nodes_len; i++) {
        const uint32_t id = run->replica_nodes[i];
        if (member_find_live_by_id(n, id) != NULL && roster_is_valid_replica_node(n, id)) {
            kept[len++] = id;
        }
    }
    job_replica_take_over(run, n->id32, kept, len);
}

static void take_over_unfinished_run(const struct node *n, struct run *run)
{
    struct run chosen = *run;

    runs_replication_choose_nodes(n, &chosen);
    if (chosen.replica_nodes_len < RUN_REPLICA_NODES_MAX &&
        !runs_id_list_contains(chosen.replica_nodes, chosen.replica_nodes_len, run_owner(run))) {
        /* List the old owner as a replica node, so that it gets the new record when it returns.
         */
        chosen.replica_nodes[chosen.replica_nodes_len++] = run_owner(run);
    }
    job_replica_take_over(run, n->id32, chosen.replica_nodes, chosen.replica_nodes_len);
}

/* Records the placement that the owner made but did not replicate. */
static void restore_placement(struct run *run, const char *executor)
{
    CODE_PROBE(failover_attempt_not_replicated);
    run_set_text(run->node, sizeof run->node, str_of(executor));
    job_run_advance(run, RUN_RUNNING, sys_wall_us()); /* stops at `preparing` */
}

/* The replica may have changed since the members were asked, and this node may have become the
 * executor. Returns the name of the node that has the record's attempt, or NULL. */
static const char *update_facts(struct successor *x, const struct run *run)
{
    struct node *n = x->node;
    const struct peer_about *asked = &x->question.about;
    const enum ownership_stage stage = ownership_get_stage(run);
    const char *executor = member_get_name(n, x->question.found_at[INQUIRY_ATTEMPT]);

    if (run->epoch != asked->epoch ||
        (stage == OWNERSHIP_ENDED) != (x->facts.stage == OWNERSHIP_ENDED)) {
        x->facts.answers.has_later_record = x->facts.owner != OWNERSHIP_OWNER_RELEASING;
    }
    if (stage == OWNERSHIP_QUEUED && (stage != x->facts.stage || run->attempt != asked->attempt)) {
        x->facts.answers.were_asked = false;
        executor = NULL;
    }
    if (executor_has_remote_attempt(n, run->id, run->attempt)) {
        executor = n->settings.node.name;
    }
    x->facts.stage = stage;
    x->facts.answers.has_attempt = executor != NULL;
    return executor;
}

static void on_replica_read(void *arg, int status, const struct run *run, const struct job *spec,
                            struct str payload)
{
    struct successor *x = arg;
    struct node *n = x->node;

    if (status != 0 || run_owner(run) != x->question.owner) {
        finish_failover(x);
        return;
    }
    const char *executor = update_facts(x, run);
    const enum ownership_verdict verdict = ownership_decide_run(&x->facts);
    x->before = *run;
    if (verdict == OWNERSHIP_ATTACH) {
        restore_placement(&x->before, executor);
    } else if (verdict != OWNERSHIP_ADOPT) {
        finish_failover(x);
        return;
    }
    x->run = x->before;
    if (run_is_ended(run)) {
        take_over_ended_run(n, &x->run);
    } else {
        x->doc = spec != NULL ? doc_new(job_dup(spec)) : NULL;
        take_over_unfinished_run(n, &x->run);
    }
    /* no payload, or a small one in the database: no file has to be linked */
    if (run->payload_bytes == payload.n) {
        adopt_run(x);
        return;
    }
    x->payload = scope_alloc(scope_of(x), sizeof(*x->payload), NULL);
    x->payload->dirs = n->dirs;
    ulid_format(run->id, x->payload->id);
    SCOPE_WORK(&x->payload, link_payload_in_thread, on_payload_linked, x);
}

bool runs_is_adopting_run(const struct node *n, struct ulid id)
{
    LIST_EACH (pos, &n->replicas->adoptions) {
        if (ulid_eq(LIST_ITEM(pos, struct successor, link)->question.about.id, id)) {
            return true;
        }
    }
    return false;
}

bool runs_adopt_run(struct node *n, const struct inquiry *q, const struct ownership_facts *facts,
                    runs_adopted_fn *fn, void *arg)
{
    if (runs_is_adopting_run(n, q->about.id)) {
        return false;
    }
    struct successor *x = scope_open(&n->scope, sizeof(*x), free_failover_state);
    *x = (struct successor){ .node = n, .question = *q, .facts = *facts, .fn = fn, .arg = arg };
    list_push_back(&n->replicas->adoptions, &x->link);
    job_store_get_replica(n->store, scope_of(x), q->about.id, on_replica_read, x);
    return true;
}

/* ---- runs of a leaving owner ---- */

struct adoption_requests {
    struct node *node;
    size_t pending;
    struct runs_moved result;
    runs_moved_fn *fn;
    void *arg;
};

struct adoption_request {
    struct adoption_requests *all;
    uint32_t successor;
    size_t len;
    struct scope_timer watch;
};

static void finish_adoption_request(void *arg, const struct peer_call_end *end)
{
    const struct adoption_request *r = arg;
    struct adoption_requests *all = r->all;

    (void)scope_end(scope_of(r));
    if (end->rc == 0) {
        all->result.done += r->len;
    } else {
        all->result.refused = r->successor;
    }
    if (--all->pending == 0) {
        (void)scope_end(scope_of(all));
        all->fn(all->arg, &all->result);
    }
}

/* A leave may have a deadline, so it does not await the timeout of a successor that has died. */
static void check_successor_alive(void *arg)
{
    const struct adoption_request *r = arg;

    if (member_find_live_by_id(r->all->node, r->successor) == NULL) {
        finish_adoption_request(arg, &(struct peer_call_end){ -ENOTCONN, .why = "it has gone" });
    }
}

/* Sends the first run, and the others that go to the same node. Clears their entries in `to`. */
static void send_adoption_request(struct adoption_requests *all, const struct peer_about *runs,
                                  uint32_t *to, size_t len)
{
    AUTO_BUF struct buf body = BUF_INIT(PEER_MSG_MAX);
    struct adoption_request *r = scope_open(scope_of(all), sizeof *r, NULL);
    const char *name = member_get_name(all->node, to[0]);
    struct peer_about asked[PEER_MSG_CHECK_MAX];

    *r = (struct adoption_request){ all, .successor = to[0] };
    for (size_t i = 0; i < len && r->len < PEER_MSG_CHECK_MAX; i++) {
        if (to[i] == r->successor) {
            asked[r->len++] = runs[i];
            to[i] = 0;
        }
    }
    all->pending++;
    peer_write_attempt_list(&body, asked, r->len);
    peer_post(all->node, scope_of(r), name != NULL ? name : "", "/v1/peer/adopt", &body, ANSWER_MS,
              finish_adoption_request, r);
    scope_timer_start(scope_of(r), &r->watch, WATCH_MS, WATCH_MS, check_successor_alive, r);
}

void runs_request_adoptions(struct node *n, const struct peer_about *runs, uint32_t *to, size_t len,
                            runs_moved_fn *fn, void *arg)
{
    struct adoption_requests *all = scope_open(&n->scope, sizeof *all, NULL);

    *all = (struct adoption_requests){ n, .fn = fn, .arg = arg };
    for (size_t i = 0; i < len; i++) {
        if (to[i] != 0) {
            send_adoption_request(all, runs + i, to + i, len - i);
        }
    }
    REQUIRE(all->pending != 0);
}

struct hand_over {
    struct query *query;
    size_t pending;
};

static void answer_if_all_adopted(void *arg, bool is_adopted)
{
    struct hand_over *h = arg;

    if (--h->pending == 0) {
        (void)buf_adds(&h->query->text, "{}");
        query_text(h->query);
    }
}

void runs_serve_adoption_request(struct node *n, struct query *q, struct str from, struct str body)
{
    struct peer_about asked[PEER_MSG_CHECK_MAX];
    struct err e = { .code = 0 };
    size_t len = 0;

    if (peer_parse_attempt_list(body, asked, PEER_MSG_CHECK_MAX, &len, &e) != 0) {
        query_refuse(q, ANSWER_BAD_JSON, "%s", err_text(&e));
        return;
    }
    if (runs_is_node_leaving(n)) {
        query_refuse(q, ANSWER_DRAINING,
                     "this node cannot take over runs: it is leaving the cluster");
        return;
    }
    const struct ownership_facts facts = { .owner = OWNERSHIP_OWNER_RELEASING };
    struct hand_over *h = scope_alloc(scope_of(q), sizeof *h, NULL);
    *h = (struct hand_over){ q, .pending = 1 };
    for (size_t i = 0; i < len; i++) {
        const struct inquiry run = { asked[i], .owner = cluster_hash_node_name(from) };
        h->pending += runs_adopt_run(n, &run, &facts, answer_if_all_adopted, h);
    }
    answer_if_all_adopted(h, false);
}
