/*
 * All orders of events for one run on four nodes with store.replicas = 2, against the laws of
 * agent/runs/replicas/README.md.
 *
 * The verdicts, the members' answers and the join are the product's. Who sends what to whom is a
 * model of the uv_ files, which each function names. A request and its response are one step, and
 * so are an inquiry and its verdict. Not modelled: attempts, cancels, reclaims, outboxes, retention
 * and restored disks.
 */
#include <stdio.h>
#include <string.h>

#include "agent/jobs/replica.h"
#include "agent/runs/replicas/inquiry.h"
#include "agent/runs/replicas/ownership.h"
#include "common/map.h"
#include "tests/lib/cases.h"
#include "tests/lib/explorer.h"

#define ONE_OWNER "a run has one owner when the cluster is calm"
#define REPLICA_AGREES "its replica node has the owner's record when the cluster is calm"
#define SUCCESS_STAYS "a success that two nodes had stays"
#define NO_RESTART "an owner that no witness confirms does not go on with a run that has ended"

enum { NODES = 4, NOBODY = NODES, ENTRY = 0, EPOCH_MAX = 7, SEQ_MAX = 7 };
enum status { ACTIVE, LEAVING, CATCHING_UP, DOWN, LEFT };
enum stage { RUNNING, FAILED, SUCCEEDED };

union record {
    struct {
        unsigned epoch : 3; /* 0: no record */
        unsigned owner : 2;
        unsigned replica : 3, second : 3; /* the replica nodes; `second` is a former owner */
        unsigned stage : 2;
        unsigned ended_in : 3; /* the epoch of the end, which stands for its time */
        unsigned retries : 1;
        unsigned seq : 3;
    };
    uint32_t bits;
};

struct node_state {
    uint8_t status : 3;
    uint8_t is_owner : 1;
    uint8_t must_resend : 1;     /* the store no longer counts its replica node */
    uint8_t owner_lost_disk : 1; /* of a replica */
    uint8_t side : 1;            /* of a split */
    uint8_t : 1;
    uint8_t unsent : 4; /* the nodes to which it is sending its record; a crash forgets them */
    uint8_t owed : 4;   /* the nodes that it owes its record, on its disk */
};

struct budget {
    uint8_t faults; /* crashes, splits, lost disks and late messages together */
    uint8_t splits, disks, late, leaves, retries;
};

struct world {
    union record record[NODES];
    union record late; /* in a request that has timed out, and may still arrive */
    struct node_state node[NODES];
    struct budget left;
    uint8_t late_to;
    uint8_t was_success_copied;
};

/* What is played. The flags undo rules of the product. */
struct rules {
    struct budget budget;
    bool trusts_lacking_witness; /* no inquiry if a replica node lacks the run */
    bool trusts_absent_witness;  /* no inquiry if it has left */
    bool only_adopter_owes;      /* a replica node that sees a new owner stores nothing */
    bool owes_no_end;            /* nor does an owner whose new replica node has not confirmed */
    bool has_notices;            /* release 0.6.0: one request, only about ended runs */
    uint8_t order[NODES];        /* the roster's order for the run */
};

struct play {
    struct explorer *explorer;
    const struct rules *rules;
    const struct world *from;
    bool is_calm; /* no repair is possible */
};

/* ---- the product's functions ---- */

static void expand_record(union record r, struct run *ret)
{
    static const enum run_state states[] = { RUN_RUNNING, RUN_FAILED, RUN_SUCCEEDED };

    run_init(ret, (struct ulid){ { 1 } }, 1);
    ret->epoch = r.epoch;
    ret->owner = r.owner + 1U;
    ret->state = (uint8_t)states[r.stage];
    ret->ended_us = r.ended_in;
    ret->user_retries = r.retries;
    ret->seq = r.seq;
    run_set_replica_nodes(ret, (uint32_t[]){ r.replica + 1U, r.second + 1U }, 2);
    ret->size = r.bits; /* by which the result of a join is recognised */
}

/* A struct run has kilobytes, so the results are kept. */
struct memo {
    uint64_t key;
    uint32_t value;
};

static struct memo *find_memo(uint64_t key)
{
    static struct memo memos[1 << 18];

    return &memos[map_hash(0, 0, &key, sizeof key) % ARRAY_LEN(memos)];
}

static union record join(union record have, union record come)
{
    const uint64_t key = (uint64_t)have.bits << 20 | come.bits;
    struct memo *memo = find_memo(key);
    static struct run a, b;

    if (memo->key != key) {
        expand_record(have, &a);
        expand_record(come, &b);
        (void)job_replica_join(&a, &b);
        *memo = (struct memo){ key, (uint32_t)a.size };
    }
    return (union record){ .bits = memo->value };
}

/* Does node k answer "known" to node i's question about its replica? (uv_inquiry.c) */
static bool does_record_count(const struct world *w, unsigned i, unsigned k, bool is_owner_replaced)
{
    const bool is_own = w->node[k].is_owner;
    const uint64_t how = 1U << 6 | i << 4 | k << 2 | (unsigned)is_own << 1 | is_owner_replaced;
    const uint64_t key = how << 40 | (uint64_t)w->record[i].bits << 20 | w->record[k].bits;
    struct memo *memo = find_memo(key);
    static struct run mine, theirs;

    if (w->record[k].epoch == 0) {
        return false;
    }
    if (memo->key != key) {
        expand_record(w->record[i], &mine);
        expand_record(w->record[k], &theirs);
        struct inquiry q = inquiry_make_question(&mine);
        q.is_owner_replaced = is_owner_replaced;
        const struct peer_about asked = inquiry_write_request(&q, INQUIRY_RECORD, k + 1);
        *memo =
            (struct memo){ key, inquiry_does_record_count(&asked, &theirs, is_own, k + 1, i + 1) };
    }
    return memo->value != 0;
}

/* ---- the cluster ---- */

static bool reaches(const struct world *w, unsigned i, unsigned k)
{
    return k != NOBODY && k != i && w->node[k].status < DOWN && w->node[i].side == w->node[k].side;
}

static bool is_in_minority(const struct world *w, unsigned i)
{
    int lead = 0;

    for (unsigned k = 0; k < NODES; k++) {
        if (w->node[k].status != LEFT) {
            lead += w->node[k].side == w->node[i].side ? 1 : -1;
        }
    }
    return lead < 0;
}

static unsigned choose_replica_node(const struct play *p, const struct world *w, unsigned i)
{
    for (unsigned place = 0; place < NODES; place++) {
        const unsigned k = p->rules->order[place];
        if (reaches(w, i, k) && w->node[k].status != LEAVING) {
            return k;
        }
    }
    return NOBODY;
}

static unsigned list_replica_nodes(union record r)
{
    return (1U << r.replica | 1U << r.second) & ~(1U << NOBODY);
}

static bool is_listed(union record r, unsigned k)
{
    return k == r.replica || k == r.second;
}

static void queue_record(struct world *w, unsigned i, unsigned nodes)
{
    w->node[i].unsent |= nodes & ~(1U << i) & 15;
}

/* Forgets at once the messages that would change nothing. That spares most states. It hides no
 * fault, because such a message could only repair something if it left later. */
static void skip_idle_messages(struct world *w)
{
    for (unsigned i = 0; i < NODES; i++) {
        for (unsigned k = 0; k < NODES && (w->node[i].unsent | w->node[i].owed) != 0; k++) {
            const bool is_idle = w->record[k].bits == w->record[i].bits ||
                                 (w->record[k].epoch == 0 && !w->node[i].is_owner);
            if (w->node[k].status == LEFT || (is_idle && reaches(w, i, k))) {
                w->node[i].unsent &= ~(1U << k) & 15;
                w->node[i].owed &= ~(1U << k) & 15;
            }
        }
    }
}

static void offer_event(struct play *p, struct world *w, const char *action, unsigned i)
{
    unsigned successes = 0;

    for (unsigned k = 0; k < NODES; k++) {
        successes += w->record[k].stage == SUCCEEDED;
    }
    w->was_success_copied |= successes >= 2;
    skip_idle_messages(w);
    explorer_offer(p->explorer, w, action, (int)i);
}

static void offer_repair(struct play *p, struct world *w, const char *action, unsigned i)
{
    if (memcmp((const char *)w, (const char *)p->from, sizeof *w) != 0) {
        p->is_calm = false;
        offer_event(p, w, action, i);
    }
}

/* ---- records on their way ---- */

static void owe_record(const struct play *p, struct world *w, unsigned i, union record replaced)
{
    if (replaced.owner != i && (!p->rules->has_notices || replaced.stage != RUNNING)) {
        w->node[i].owed |= 1U << replaced.owner & 15;
    }
}

/* sys_db_replica.c and uv_replica_node.c. Only an owner has the document that a new replica needs.
 */
static void receive(const struct play *p, struct world *w, unsigned i, union record come,
                    bool has_document)
{
    const union record have = w->record[i];
    struct node_state *n = &w->node[i];

    if (come.owner == i && (have.epoch == 0 || come.stage == RUNNING)) {
        return;
    }
    if (have.epoch == 0) {
        w->record[i].bits = has_document ? come.bits : 0;
        return;
    }
    if (join(have, come).bits == have.bits) {
        return;
    }
    if (come.owner == i && n->is_owner && come.epoch <= have.epoch &&
        (come.epoch < have.epoch || come.ended_in == have.ended_in)) {
        return; /* restore_end() */
    }
    w->record[i] = join(have, come);
    n->owner_lost_disk = false;
    if (have.owner == come.owner) {
        return;
    }
    if (n->is_owner) { /* uv_yield.c */
        n->is_owner = n->must_resend = false;
        n->unsent = 0;
        queue_record(w, i, list_replica_nodes(have) & ~(1U << come.owner));
        return;
    }
    queue_record(w, i, 1U << have.owner);
    if (!p->rules->only_adopter_owes) {
        owe_record(p, w, i, have);
    }
}

/* uv_send.c: a node that refuses a record returns the one that wins. */
static void exchange(const struct play *p, struct world *w, unsigned i, unsigned k,
                     bool has_document)
{
    const union record theirs = w->record[k];
    const union record mine = w->record[i];

    w->node[i].unsent &= ~(1U << k) & 15;
    receive(p, w, k, mine, has_document);
    if (theirs.epoch != 0 && mine.owner != k) {
        receive(p, w, i, theirs, false);
    }
}

static void send_records(struct play *p, unsigned i)
{
    const struct world *from = p->from;

    for (unsigned k = 0; k < NODES; k++) {
        struct world w = *from;
        if (!reaches(from, i, k) || (from->node[i].unsent >> k & 1) == 0) {
            continue;
        }
        exchange(p, &w, i, k, from->node[i].is_owner);
        offer_repair(p, &w, "sends", i);
        if (from->left.faults != 0 && from->left.late != 0 && from->node[i].is_owner) {
            w = *from;
            w.left.faults--;
            w.left.late--;
            w.late = w.record[i];
            w.late_to = (uint8_t)k;
            offer_event(p, &w, "times_out", i);
        }
    }
}

/* uv_owed.c */
static void send_owed_records(struct play *p, unsigned i)
{
    for (unsigned k = 0; k < NODES; k++) {
        struct world w = *p->from;
        if (!reaches(&w, i, k) || (w.node[i].owed >> k & 1) == 0) {
            continue;
        }
        w.node[i].owed &= ~(1U << k) & 15;
        if (p->rules->has_notices) {
            w.node[k].must_resend |= w.node[k].is_owner && is_listed(w.record[k], i);
        } else if (w.record[i].epoch != 0) {
            exchange(p, &w, i, k, w.node[i].is_owner);
        }
        offer_repair(p, &w, "sends_owed", i);
    }
}

/* ---- a replica ---- */

/* uv_adopt.c */
static void adopt(const struct play *p, struct world *w, unsigned i)
{
    const union record before = w->record[i];
    union record *r = &w->record[i];

    assert_true(before.epoch < EPOCH_MAX);
    r->epoch++;
    r->owner = i & 3;
    r->seq = 0;
    if (before.stage == RUNNING) {
        r->replica = choose_replica_node(p, w, i) & 7;
        r->second = before.owner != r->replica ? before.owner : NOBODY;
        queue_record(w, i, list_replica_nodes(*r));
    } else {
        r->replica = reaches(w, i, before.replica) ? before.replica : NOBODY;
        r->second = reaches(w, i, before.second) ? before.second : NOBODY;
        if (!p->rules->owes_no_end) {
            w->node[i].owed |= list_replica_nodes(*r) & 15;
        }
    }
    for (unsigned k = 0; k < NODES; k++) {
        if (reaches(w, i, k) && (k == before.owner || is_listed(before, k))) {
            queue_record(w, i, 1U << k);
        }
    }
    w->node[i].is_owner = true;
    w->node[i].owner_lost_disk = false;
    owe_record(p, w, i, before);
}

/* uv_judge.c. Any node with a replica counts as the successor, as it does after a while. */
static void judge_replica(struct play *p, unsigned i)
{
    struct world w = *p->from;
    const union record r = w.record[i];
    const bool is_ended = r.stage != RUNNING;
    struct ownership_facts f = {
        .owner = OWNERSHIP_OWNER_GONE,
        .stage = is_ended ? OWNERSHIP_ENDED : OWNERSHIP_PLACED,
        .may_take_over = w.node[i].status != CATCHING_UP && !is_in_minority(&w, i),
        .is_successor = true,
    };

    if (r.owner == i || (reaches(&w, i, r.owner) && !(is_ended && w.node[i].owner_lost_disk))) {
        f.owner = OWNERSHIP_OWNER_PRESENT;
    }
    if (f.owner == OWNERSHIP_OWNER_PRESENT && !is_ended && r.owner != i) { /* uv_witness.c */
        f.witness = OWNERSHIP_WITNESS_LACKS;
        if (does_record_count(&w, i, r.owner, false)) {
            f.witness = OWNERSHIP_WITNESS_KNOWS;
            exchange(p, &w, r.owner, i, false);
        }
    }
    if (ownership_decide_run(&f) == OWNERSHIP_ASK) {
        const bool is_owner_replaced = f.owner == OWNERSHIP_OWNER_GONE && !is_ended;
        f.answers.were_asked = true;
        for (unsigned k = 0; k < NODES; k++) {
            if (reaches(&w, i, k) && does_record_count(p->from, i, k, is_owner_replaced)) {
                f.answers.has_later_record = true;
                exchange(p, &w, k, i, false);
            }
        }
    }
    if (ownership_decide_run(&f) == OWNERSHIP_ADOPT) {
        adopt(p, &w, i);
        offer_repair(p, &w, "adopts", i);
    } else {
        offer_repair(p, &w, "asks", i);
    }
}

/* ---- an owner ---- */

static enum ownership_witness hear_witness(const struct play *p, struct world *w, unsigned i,
                                           unsigned k)
{
    if (w->node[k].status == LEFT) {
        return p->rules->trusts_absent_witness ? OWNERSHIP_WITNESS_VOID : OWNERSHIP_WITNESS_LACKS;
    }
    if (!reaches(w, i, k)) {
        return OWNERSHIP_WITNESS_AWAITED;
    }
    if (w->record[k].epoch == 0) {
        return OWNERSHIP_WITNESS_LACKS;
    }
    exchange(p, w, i, k, false);
    return OWNERSHIP_WITNESS_KNOWS;
}

static bool has_run_ended_in_reach(const struct world *w, unsigned i)
{
    for (unsigned k = 0; k < NODES; k++) {
        if (reaches(w, i, k) && w->record[k].stage != RUNNING &&
            w->record[k].retries >= w->record[i].retries) {
            return true;
        }
    }
    return false;
}

/* uv_compare.c and uv_old_disk.c */
static void catch_up(struct play *p, unsigned i)
{
    struct world w = *p->from;
    const union record r = w.record[i];
    struct ownership_facts f = { .owner = OWNERSHIP_OWNER_SELF,
                                 .stage = OWNERSHIP_PLACED,
                                 .answers.were_asked = p->rules->trusts_lacking_witness };

    if (w.node[i].is_owner && r.stage == RUNNING && list_replica_nodes(r) != 0) {
        for (unsigned k = 0; k < NODES; k++) {
            const enum ownership_witness said =
                is_listed(r, k) ? hear_witness(p, &w, i, k) : OWNERSHIP_WITNESS_UNASKED;
            f.witness = said > f.witness ? said : f.witness;
        }
        if (ownership_decide_run(&f) == OWNERSHIP_ASK) {
            f.answers.were_asked = true;
            for (unsigned k = 0; k < NODES; k++) {
                if (reaches(&w, i, k)) {
                    (void)hear_witness(p, &w, i, k);
                }
            }
        }
        f.answers.has_later_record = w.record[i].bits != r.bits;
        const enum ownership_verdict verdict = ownership_decide_run(&f);
        if (verdict == OWNERSHIP_WAIT) {
            return;
        }
        if (verdict == OWNERSHIP_KEEP && f.witness != OWNERSHIP_WITNESS_KNOWS) {
            explorer_require(p->explorer, !has_run_ended_in_reach(&w, i), NO_RESTART);
        }
        for (unsigned k = 0; k < NODES && verdict == OWNERSHIP_KEEP; k++) {
            if (is_listed(r, k) && w.record[k].bits != r.bits) {
                queue_record(&w, i, 1U << k);
            }
        }
    }
    w.node[i].status = ACTIVE;
    offer_repair(p, &w, "is_active", i);
}

/* drop_surplus_replicas() in uv_move.c, and job_db_replicate() */
static void drop_surplus_replica(const struct play *p, struct world *w, unsigned i, unsigned k)
{
    const union record mine = w->record[i];
    const union record theirs = w->record[k];

    if (!reaches(w, i, k) || k == ENTRY) {
        queue_record(w, i, 1U << k);
        return;
    }
    w->node[i].unsent &= ~(1U << k) & 15;
    if (theirs.epoch == 0) {
        return;
    }
    if (w->node[k].is_owner || theirs.epoch > mine.epoch ||
        (theirs.epoch == mine.epoch && theirs.owner != i) ||
        (theirs.owner != i && join(mine, theirs).bits == theirs.bits)) {
        receive(p, w, i, theirs, false);
    } else if (w->node[k].status == LEAVING && theirs.ended_in == mine.ended_in) {
        receive(p, w, k, mine, false);
    } else {
        w->record[k].bits = 0;
        w->node[k].unsent = w->node[k].owed = 0;
        w->node[k].owner_lost_disk = false;
    }
}

/* uv_repair.c and uv_move.c */
static void repair_replicas(struct play *p, unsigned i)
{
    struct world w = *p->from;
    const union record before = w.record[i];
    const unsigned chosen = choose_replica_node(p, &w, i);
    const bool has_replica =
        reaches(&w, i, before.replica) && w.node[before.replica].status != LEAVING;

    if (chosen == NOBODY ||
        (before.stage == RUNNING ? has_replica
                                 : is_listed(before, chosen) && !w.node[i].must_resend)) {
        return;
    }
    assert_true(before.seq < SEQ_MAX);
    w.record[i].seq++;
    w.record[i].replica = chosen & 7;
    if (before.stage != RUNNING || before.second == chosen) {
        w.record[i].second = NOBODY;
    }
    if (before.stage == RUNNING) {
        queue_record(&w, i, list_replica_nodes(before) | 1U << chosen);
    } else {
        w.node[i].must_resend = false;
        exchange(p, &w, i, chosen, true);
        for (unsigned k = 0; k < NODES; k++) {
            if (w.node[i].is_owner && k != chosen && is_listed(before, k)) {
                drop_surplus_replica(p, &w, i, k);
            }
        }
    }
    offer_repair(p, &w, "moves_replica", i);
}

static void end_run(struct play *p, unsigned i, enum stage stage)
{
    struct world w = *p->from;

    w.record[i].stage = stage & 3;
    w.record[i].ended_in = w.record[i].epoch;
    w.record[i].seq = 0;
    w.node[i].must_resend = false;
    queue_record(&w, i, list_replica_nodes(w.record[i]));
    for (unsigned k = 0; k < NODES && !p->rules->owes_no_end; k++) {
        if (is_listed(w.record[i], k) &&
            (w.record[k].epoch != w.record[i].epoch || w.record[k].owner != i)) {
            w.node[i].owed |= 1U << k & 15; /* it has not confirmed this epoch */
        }
    }
    offer_event(p, &w, stage == FAILED ? "fails" : "succeeds", i);
}

/* control/uv_retry.c: the members are asked first. */
static void retry_run(struct play *p, unsigned i)
{
    struct world w = *p->from;
    union record *r = &w.record[i];

    for (unsigned k = 0; k < NODES; k++) {
        if (reaches(&w, i, k) && w.record[k].epoch != 0 &&
            join(*r, w.record[k]).ended_in != r->ended_in) {
            return;
        }
    }
    w.left.retries--;
    r->epoch++;
    r->retries = 1;
    r->stage = RUNNING;
    r->ended_in = r->seq = 0;
    queue_record(&w, i, list_replica_nodes(*r));
    offer_event(p, &w, "retries", i);
}

/* uv_leave.c */
static void go_on_leaving(struct play *p, unsigned i)
{
    struct world w = *p->from;
    const unsigned successor = choose_replica_node(p, &w, i);

    if (successor == NOBODY || is_in_minority(&w, i)) {
        return;
    }
    if (w.node[i].is_owner) {
        exchange(p, &w, i, successor, true);
        if (w.node[i].is_owner && w.record[successor].owner == i) {
            adopt(p, &w, successor);
            exchange(p, &w, successor, i, false);
        }
        offer_repair(p, &w, "hands_over", i);
        return;
    }
    if (w.record[i].epoch != 0 &&
        (!reaches(&w, i, w.record[i].owner) || w.node[i].owner_lost_disk)) {
        return;
    }
    for (unsigned k = 0; k < NODES; k++) {
        const bool depends = w.record[k].replica == i || w.record[k].replica == NOBODY ||
                             (w.node[k].unsent >> w.record[k].replica & 1) != 0;
        if (reaches(&w, i, k) && w.node[k].is_owner && depends) {
            return;
        }
    }
    w.record[i].bits = 0;
    w.node[i] = (struct node_state){ .status = LEFT };
    offer_repair(p, &w, "has_left", i);
}

/* ---- faults ---- */

/* runs_replication_on_member_changed() */
static void greet_member(struct world *w, unsigned i, unsigned member)
{
    if (w->node[i].status < DOWN && w->node[i].is_owner && w->record[i].stage == RUNNING &&
        (member == ENTRY || is_listed(w->record[i], member))) {
        queue_record(w, i, 1U << member);
    }
}

static void crash(struct play *p, unsigned i)
{
    struct world w = *p->from;

    w.left.faults--;
    w.node[i].status = DOWN;
    w.node[i].unsent = 0;
    offer_event(p, &w, "crashes", i);
    if (w.left.disks == 0) {
        return;
    }
    w.left.disks--;
    w.record[i].bits = 0;
    if (w.late.owner == i) { /* no request is under way for as long as a new disk takes */
        w.late.bits = w.late_to = 0;
    }
    w.node[i] = (struct node_state){ .status = DOWN, .side = w.node[i].side };
    for (unsigned k = 0; k < NODES; k++) { /* job_db_note_disk() */
        if (w.node[k].is_owner) {
            w.node[k].must_resend |= is_listed(w.record[k], i);
        } else if (w.record[k].epoch != 0 && w.record[k].owner == i) {
            w.node[k].owner_lost_disk = true;
        }
    }
    offer_event(p, &w, "loses_disk", i);
}

/* Only the owner of an unfinished run has something to compare. */
static enum status get_status_after_absence(const struct world *w, unsigned i)
{
    return w->node[i].is_owner && w->record[i].stage == RUNNING ? CATCHING_UP : ACTIVE;
}

static void restart(struct play *p, unsigned i)
{
    struct world w = *p->from;

    w.node[i].status = get_status_after_absence(&w, i) & 7;
    for (unsigned k = 0; k < NODES; k++) {
        greet_member(&w, k, i);
    }
    offer_repair(p, &w, "returns", i);
}

static void split_or_heal(struct play *p)
{
    const struct world *from = p->from;
    struct world w = *from;

    for (unsigned i = 0; i < NODES; i++) {
        if (w.node[i].status == ACTIVE && is_in_minority(from, i)) {
            w.node[i].status = get_status_after_absence(&w, i) & 7;
        }
        for (unsigned k = 0; k < NODES; k++) {
            if (from->node[i].side != from->node[k].side) {
                greet_member(&w, i, k);
            }
        }
        w.node[i].side = 0;
    }
    offer_repair(p, &w, "heals", 0);
    for (unsigned sides = 1; sides < 8 && from->left.faults != 0 && from->left.splits != 0;
         sides++) {
        w = *from;
        w.left.faults--;
        w.left.splits--;
        for (unsigned i = 0; i < NODES; i++) {
            w.node[i].side = sides >> i & 1;
        }
        offer_event(p, &w, "splits", sides);
    }
}

/* ---- the exploration ---- */

static void play_node(struct play *p, unsigned i)
{
    const struct world *from = p->from;
    const struct node_state n = from->node[i];
    const union record r = from->record[i];

    send_records(p, i);
    send_owed_records(p, i);
    if (!n.is_owner && r.epoch != 0) {
        judge_replica(p, i);
    }
    if (n.status == LEAVING) {
        go_on_leaving(p, i);
        return;
    }
    if (from->left.faults != 0) {
        crash(p, i);
    }
    if (n.status == CATCHING_UP) {
        catch_up(p, i);
        return;
    }
    if (from->left.leaves != 0 && r.epoch != 0) {
        struct world w = *from;
        w.left.leaves--;
        w.node[i].status = LEAVING;
        offer_event(p, &w, "leaves", i);
    }
    if (n.is_owner) {
        repair_replicas(p, i);
    }
    if (n.is_owner && r.stage == RUNNING) {
        end_run(p, i, SUCCEEDED);
        if (from->left.retries != 0 && !is_in_minority(from, i)) {
            end_run(p, i, FAILED);
        }
    }
    if (n.is_owner && r.stage == FAILED && from->left.retries != 0) {
        retry_run(p, i);
    }
}

static bool agrees(const struct world *w, union record r, unsigned k)
{
    return k != NOBODY && w->record[k].epoch != 0 && w->record[k].stage == r.stage &&
           w->record[k].ended_in == r.ended_in;
}

static void check_calm_cluster(const struct play *p)
{
    const struct world *w = p->from;
    unsigned owners = 0;
    unsigned records = 0;

    for (unsigned i = 0; i < NODES; i++) {
        owners += w->node[i].is_owner;
        records += w->record[i].epoch != 0;
    }
    /* The run may have been on one disk only, while it lacked a replica. */
    const bool may_be_gone = w->left.disks != p->rules->budget.disks && !w->was_success_copied;
    explorer_require(p->explorer, owners == 1 || (records == 0 && may_be_gone), ONE_OWNER);
    for (unsigned i = 0; i < NODES; i++) {
        const union record r = w->record[i];
        if (w->node[i].is_owner) {
            explorer_require(p->explorer, agrees(w, r, r.replica) || agrees(w, r, r.second),
                             REPLICA_AGREES);
            explorer_require(p->explorer,
                             !w->was_success_copied || r.stage == SUCCEEDED || r.retries != 0,
                             SUCCESS_STAYS);
        }
    }
}

static void expand_world(struct explorer *e, const void *state, void *arg)
{
    const struct world *from = state;
    struct play p = { e, arg, from, .is_calm = true };

    for (unsigned i = 0; i < NODES; i++) {
        if (from->node[i].status == DOWN) {
            restart(&p, i);
        } else if (from->node[i].status != LEFT) {
            play_node(&p, i);
        }
    }
    split_or_heal(&p);
    if (from->late.epoch != 0 && from->node[from->late_to].status < DOWN) {
        struct world w = *from;
        receive(&p, &w, w.late_to, w.late, true);
        w.late.bits = w.late_to = 0;
        offer_event(&p, &w, "gets_late_message", from->late_to);
    }
    if (p.is_calm) {
        check_calm_cluster(&p);
    }
}

/* Node 0 has accepted the run, and node 1 has its replica. Returns the first broken law, or "". */
static const char *find_broken_law(struct rules rules)
{
    const union record accepted = { .epoch = 1, .owner = ENTRY, .replica = 1, .second = NOBODY };
    struct world first = { .node[ENTRY].is_owner = true, .left = rules.budget };
    size_t states = 0;

    first.record[ENTRY].bits = first.record[1].bits = accepted.bits;
    for (unsigned entry_place = 0; entry_place < NODES; entry_place++) {
        for (unsigned place = 0; place < NODES; place++) {
            rules.order[place] =
                (uint8_t)(place == entry_place ? ENTRY : place + (place < entry_place));
        }
        const struct exploration found = explore(&first, sizeof first, expand_world, &rules);
        states += found.states;
        if (found.broken_law != NULL) {
            printf("broken after %zu states, with node 0 at place %u: %s\n    %s\n", states,
                   entry_place, found.broken_law, found.trace);
            return found.broken_law;
        }
    }
    printf("%zu states\n", states);
    return "";
}

static void assert_broken_law(struct rules rules, const char *law)
{
    assert_string_equal(find_broken_law(rules), law);
}

TEST(the_laws_hold_through_three_crashes)
{
    assert_broken_law((struct rules){ .budget = { .faults = 3 } }, "");
}

TEST(the_laws_hold_through_two_faults_of_any_kind)
{
    assert_broken_law(
        (struct rules){ .budget = { .faults = 2, .splits = 1, .disks = 1, .late = 1 } }, "");
}

TEST(the_laws_hold_through_two_crashes_and_a_retry)
{
    assert_broken_law((struct rules){ .budget = { .faults = 2, .retries = 1 } }, "");
}

TEST(the_laws_hold_through_two_crashes_and_a_leave)
{
    assert_broken_law((struct rules){ .budget = { .faults = 2, .leaves = 1 } }, "");
}

TEST(the_laws_hold_through_any_fault_with_a_leave_and_a_retry)
{
    const struct budget all = { 1, 1, 1, 1, 1, 1 };

    assert_broken_law((struct rules){ .budget = all }, "");
}

/* ---- the model finds the fault when a rule is undone ---- */

TEST(an_owner_has_to_ask_all_members_if_its_replica_node_lacks_the_run)
{
    assert_broken_law(
        (struct rules){ .budget = { .faults = 2, .disks = 1 }, .trusts_lacking_witness = true },
        NO_RESTART);
}

TEST(an_owner_has_to_ask_all_members_if_its_replica_node_has_left)
{
    assert_broken_law(
        (struct rules){ .budget = { .faults = 1, .leaves = 1 }, .trusts_absent_witness = true },
        NO_RESTART);
}

TEST(a_replica_node_has_to_tell_a_former_owner_too)
{
    assert_broken_law(
        (struct rules){ .budget = { .faults = 2, .leaves = 1 }, .only_adopter_owes = true },
        ONE_OWNER);
}

TEST(the_one_time_notices_of_release_0_6_0_do_not_suffice)
{
    assert_broken_law(
        (struct rules){ .budget = { .faults = 2 }, .has_notices = true, .owes_no_end = true },
        ONE_OWNER);
}

TEST(an_end_has_to_be_owed_to_a_replica_node_that_lacks_its_epoch)
{
    assert_broken_law(
        (struct rules){ .budget = { .faults = 1, .retries = 1 }, .owes_no_end = true },
        REPLICA_AGREES);
}
