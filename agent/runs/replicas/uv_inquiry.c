/*
 * Carries the question of inquiry.h, and answers it for other nodes. Its two parts travel side by
 * side: POST /v1/peer/copies asks for records, and POST /v1/peer/check for attempts, which the
 * executor answers. A node that has a record that counts also sends it to the asking node.
 *
 * An owner that has refused a run says so, and the asking node deletes its replica. For that, an
 * owner is asked even if gossip calls it dead, provided that it has sent records since: when a
 * split ends, TCP may deliver a replica many seconds before gossip finds the owner again.
 */
#include <errno.h>

#include "agent/cluster/uv_ask.h"
#include "agent/runs/replicas/uv_ownership.h"
#include "common/code_probe.h"
#include "common/insist.h"

enum { RECORDS_MS = 3000, ATTEMPTS_MS = 1000, ONLY_MS = 30 * 1000 };

/* ---- asking about certain runs ---- */

struct part {
    struct asking *asking;
    enum inquiry_part kind;
    size_t len;
    struct inquiry *v[PEER_MSG_CHECK_MAX];
};

struct asking {
    struct list link; /* in runs_replicas.askings */
    struct scope_hook unlist;
    struct node *node;
    uint32_t only;
    void (*fn)(void *arg);
    void *arg;
    size_t pending;
    struct part parts[INQUIRY_PARTS];
};

static bool write_part(void *arg, const struct member *m, struct buf *body)
{
    const struct part *p = arg;
    struct peer_about asked[PEER_MSG_CHECK_MAX];

    for (size_t i = 0; i < p->len; i++) {
        asked[i] = inquiry_write_request(p->v[i], p->kind, m->id);
    }
    peer_write_attempt_list(body, asked, p->len);
    return true;
}

static void add_silence(const struct part *p, enum ownership_silence silence)
{
    for (size_t i = 0; i < p->len; i++) {
        inquiry_add_silence(p->v[i], silence);
    }
}

/* The refusal counts as a later record, so that the run is not taken over. */
static void apply_refusal(struct node *n, struct inquiry *q, uint32_t from,
                          const struct peer_about *said)
{
    if (said->is_refused && ulid_eq(said->id, q->about.id) && from == q->owner &&
        inquiry_may_be_refused(q)) {
        CODE_PROBE(late_replica_of_refused_run);
        inquiry_add_answer(q, INQUIRY_RECORD, from, true);
        runs_delete_replica(n, q->about.id);
    }
}

/* Is that missing node an owner that may have refused one of the runs? */
static bool may_have_refused_run(void *arg, uint32_t id)
{
    const struct part *p = arg;

    for (size_t i = 0; p->kind == INQUIRY_RECORD && i < p->len; i++) {
        if (p->v[i]->owner == id && inquiry_may_be_refused(p->v[i])) {
            return runs_get_contact(p->asking->node, id)->core.has_sent_late_records;
        }
    }
    return false;
}

static bool read_reply(void *arg, const struct cluster_reply *reply)
{
    const struct part *p = arg;
    struct node *n = p->asking->node;
    struct peer_about said[PEER_MSG_CHECK_MAX];
    size_t len = 0;

    if (reply->kind == CLUSTER_MISSING) {
        if (may_have_refused_run(arg, reply->id)) {
            /* The failover of its other runs does not wait for it again. */
            runs_get_contact(n, reply->id)->core.has_sent_late_records = false;
        }
        return false;
    }
    if (reply->kind == CLUSTER_SILENT ||
        peer_parse_attempt_list(reply->text, said, p->len, &len, NULL) != 0 || len != p->len) {
        struct contact *c = &runs_get_contact(n, reply->id)->core;
        add_silence(p, contact_note_silence(c, loop_now_ms(n->loop)));
        return false;
    }
    /* An owner that gossip calls missing is asked only to learn whether it has refused a run. */
    const bool counts =
        member_find_live_by_id(n, reply->id) != NULL || !may_have_refused_run(arg, reply->id);
    for (size_t i = 0; i < len; i++) {
        inquiry_add_answer(p->v[i], p->kind, reply->id,
                           counts && said[i].known && ulid_eq(said[i].id, p->v[i]->about.id));
        apply_refusal(n, p->v[i], reply->id, &said[i]);
    }
    return counts;
}

static void finish_part(void *arg, const struct cluster_tally *tally)
{
    const struct part *p = arg;
    struct asking *x = p->asking;

    if (x->only != 0 && tally->answered == 0) {
        add_silence(p, OWNERSHIP_NEW_SILENCE);
    }
    if (--x->pending == 0) {
        (void)scope_end(scope_of(x));
        x->fn(x->arg);
    }
}

static void unlist_asking(void *arg)
{
    list_remove(&((struct asking *)arg)->link);
}

void runs_inquire_about_runs(struct node *n, struct scope *scope, uint32_t only, struct inquiry *v,
                             size_t len, void (*fn)(void *arg), void *arg)
{
    struct asking *x = scope_open(scope, sizeof *x, NULL);

    REQUIRE(len <= PEER_MSG_CHECK_MAX);
    *x = (struct asking){ .node = n, .only = only, .fn = fn, .arg = arg };
    list_push_back(&n->replicas->askings, &x->link);
    scope_hook_add(scope_of(x), &x->unlist, unlist_asking, x);
    for (enum inquiry_part kind = 0; kind < INQUIRY_PARTS; kind++) {
        const bool is_record = kind == INQUIRY_RECORD;
        const uint64_t all_ms = is_record ? RECORDS_MS : ATTEMPTS_MS;
        const struct cluster_question question = {
            .target = is_record ? "/v1/peer/copies" : "/v1/peer/check",
            .deadline_ms = only != 0 ? ONLY_MS : all_ms,
            .only = only,
            .write_request = write_part,
            .on_reply = read_reply,
            .on_done = finish_part,
            .asks_missing_node = may_have_refused_run,
            .asks_runners = !is_record,
        };
        struct part *p = &x->parts[kind];
        p->asking = x;
        p->kind = kind;
        for (size_t i = 0; i < len; i++) {
            if (v[i].asks[kind]) {
                v[i].answers.were_asked = true;
                p->v[p->len++] = &v[i];
            }
        }
        if (p->len != 0) {
            x->pending++;
            cluster_ask_nodes(n, scope_of(x), &question, p);
        }
    }
    REQUIRE(x->pending != 0);
}

/* ---- POST /v1/peer/copies ---- */

struct answering {
    struct query *query;
    uint32_t asker;
    size_t len, pending;
    struct peer_about v[PEER_MSG_CHECK_MAX];
};

struct record_read {
    struct answering *all;
    struct peer_about *about;
};

static void respond_if_all_records_read(struct answering *x)
{
    if (--x->pending == 0) {
        peer_write_attempt_list(&x->query->text, x->v, x->len);
        query_text(x->query);
    }
}

/* Is this node taking the run over too, and goes before `asker`? */
static bool precede_other_successor(struct node *n, struct ulid id, uint32_t asker)
{
    bool goes_first = n->replicas->is_adopting(n, id);

    LIST_EACH (pos, &n->replicas->askings) {
        const struct part *p = &LIST_ITEM(pos, struct asking, link)->parts[INQUIRY_RECORD];
        for (size_t i = 0; i < p->len; i++) {
            goes_first |=
                ulid_eq(p->v[i]->about.id, id) && inquiry_settle_rivalry(p->v[i], n->id32, asker);
        }
    }
    return goes_first;
}

static void on_record_read(void *arg, int status, const struct run *run, bool own)
{
    const struct record_read *one = arg;
    struct answering *x = one->all;
    struct node *n = x->query->node;
    const struct runs_replication *c = runs_replication_find(n, one->about->id);

    one->about->is_refused =
        status == -ENOENT && (c == NULL || c->gone) && runs_was_run_refused(n, one->about->id);
    if (status == -ENOENT && c == NULL) {
        /* Release 0.6.0 ignores is_refused, and takes over a run that its owner does not know. */
        one->about->known = one->about->is_refused && one->about->epoch == 1;
    } else if (status != 0) {
        /* A read error, or a record that is still being written, is not reported as unknown. */
        one->about->known = status != -ENOENT || !c->ended || c->gone;
    } else if (inquiry_does_record_count(one->about, run, own, n->id32, x->asker)) {
        one->about->known = true;
        runs_replication_send_record(n, run, x->asker);
    } else if (!own && inquiry_is_from_successor(one->about, run, x->asker)) {
        one->about->known = precede_other_successor(n, run->id, x->asker);
    }
    respond_if_all_records_read(x);
}

void runs_serve_run_states(struct node *n, struct query *q, struct str from, struct str body)
{
    struct err e = { .code = 0 };

    if (peer_is_digest(body) || peer_is_hash_list(body)) {
        runs_serve_digest(n, q, cluster_hash_node_name(from), body);
        return;
    }
    struct answering *x = scope_alloc(scope_of(q), sizeof(*x), NULL);
    if (peer_parse_attempt_list(body, x->v, PEER_MSG_CHECK_MAX, &x->len, &e) != 0) {
        query_refuse(q, ANSWER_BAD_JSON, "%s", err_text(&e));
        return;
    }
    x->query = q;
    x->asker = cluster_hash_node_name(from);
    x->pending = 1;
    for (size_t i = 0; i < x->len; i++) {
        struct run now;
        x->v[i].known = job_core_run(get_run_queue(n), x->v[i].id, &now) && !run_is_ended(&now) &&
                        now.epoch >= x->v[i].epoch;
        if (x->v[i].known) {
            runs_replication_send_record(n, &now, x->asker);
            continue;
        }
        struct record_read *one = scope_alloc(scope_of(q), sizeof(*one), NULL);
        *one = (struct record_read){ x, &x->v[i] };
        x->pending++;
        job_store_get_known(n->store, scope_of(q), x->v[i].id, on_record_read, one);
    }
    respond_if_all_records_read(x);
}
