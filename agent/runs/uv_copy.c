/*
 * Copies of this node's runs.
 *
 *   accepted ─┬─ store ──────────────────────┬─> both have it: the client is answered
 *             └─ holders, all at once ───────┘
 *                  └─ one is not there ─> the next in the run's order ─> none left: fewer copies,
 *                                         or, below store.replicas_min, refused and forgotten
 *   changed ──> holders, soon ── end stored ──> holders, at once ──> all know it: forgotten
 *   a holder is gone ──> another one gets record, document, payload
 */
#include <errno.h>
#include <string.h>

#include "agent/runs/uv_copy.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { RECORD_MAX = 64 * 1024, FILL_MAX = 1024 };

struct runs_copy *runs_copy_find(const struct node *n, struct ulid id)
{
    return map_get(&n->runs->copies.by_run, ulid_key(&id));
}

struct runs_copy_at *runs_copy_at_holder(struct runs_copy *c, uint32_t holder)
{
    for (unsigned i = 0; i < c->n; i++) {
        if (c->to[i].id == holder) {
            return &c->to[i];
        }
    }
    return NULL;
}

/* ---- the list ---- */

static void add_holder(struct runs_copy *c, uint32_t holder, bool has)
{
    /* Most runs of a node that is alone never have one, and a million of them may wait. */
    if (c->to == NULL && (c->to = mem_calloc(RUN_HOLDERS_MAX, sizeof(*c->to))) == NULL) {
        base_out_of_memory("a run's copies");
    }
    struct runs_copy_at *h = &c->to[c->n++];

    *h = (struct runs_copy_at){ .copy = c, .id = holder, .has = has };
    list_init(&h->link);
}

/* Who shall have it, as the record says. */
static void sync_holders(struct runs_copy *c, const struct run *run, bool has)
{
    for (size_t i = 0; i < run->holders_len; i++) {
        if (runs_copy_at_holder(c, run->holders[i]) != NULL) {
            continue;
        }
        if (c->n < RUN_HOLDERS_MAX) {
            add_holder(c, run->holders[i], has);
            continue;
        }
        /* The record puts it in the place of one that is not there. */
        for (unsigned k = 0; k < c->n; k++) {
            if (member_by_id(c->node, c->to[k].id) == NULL) {
                runs_send_unmark(&c->to[k]);
                c->to[k] = (struct runs_copy_at){ .copy = c, .id = run->holders[i], .has = has };
                list_init(&c->to[k].link);
                break;
            }
        }
    }
}

static struct runs_copy *runs_copy_new(struct node *n, const struct run *run, bool has)
{
    struct runs_copy *c = base_new(sizeof(*c), "a run's copies");

    c->node = n;
    c->id = run->id;
    c->batch_index = run->batch_index;
    buf_init(&c->record, RECORD_MAX);
    sync_holders(c, run, has);
    list_push_back(&n->runs->copies.list, &c->link);
    if (map_add(&n->runs->copies.by_run, ulid_key(&c->id), c) != 0) {
        base_out_of_memory("a run's copies");
    }
    return c;
}

void runs_copy_free(struct runs_copy *c)
{
    struct node *n = c->node;

    for (unsigned i = 0; i < c->n; i++) {
        runs_send_unmark(&c->to[i]);
    }
    if (c->ended) {
        n->runs->copies.owed--;
    }
    (void)map_remove(&n->runs->copies.by_run, ulid_key(&c->id));
    list_remove(&c->link);
    buf_release(&c->record);
    mem_free(c->run);
    mem_free(c->to);
    mem_free(c);
}

static void render(struct runs_copy *c, const struct run *run)
{
    struct json_w w;

    buf_reset(&c->record);
    json_w_init(&w, &c->record, false);
    run_to_record(&w, run);
    if (buf_error(&c->record) != 0) {
        base_out_of_memory("a run's record");
    }
    c->payload_bytes = run->payload_bytes;
    c->output_bytes = run->output_bytes;
    c->log_bytes = run->log_bytes;
    c->files_bytes = run->files_bytes;
    c->attempt = run->attempt;
}

static void mark_all(struct runs_copy *c, bool soon)
{
    for (unsigned i = 0; i < c->n; i++) {
        runs_send_mark(&c->to[i], soon);
    }
}

static bool all_told(const struct runs_copy *c)
{
    for (unsigned i = 0; i < c->n; i++) {
        if (c->to[i].dirty || c->to[i].sending) {
            return false;
        }
    }
    return true;
}

/* ---- accepting ---- */

/* The run's order: who could have a copy of it, slow ones behind all others. */
static size_t order_of(const struct node *n, struct ulid id, uint32_t *ret, size_t want)
{
    uint32_t live[MEMBER_IDS_MAX];
    size_t all = member_ids(n, live, MEMBER_IDS_MAX);
    size_t quick = runs_send_quick(n, live, all, RUNS_SLOW_MS);
    size_t len = job_replica_holders(id, n->id32, live, quick, ret, want);

    return len + job_replica_holders(id, n->id32, live + quick, all - quick, ret + len, want - len);
}

/* The first in the run's order that has no copy; behind `failed` when it is in it: who was asked
 * before that one is not asked again. 0: nobody. */
static uint32_t next_holder(struct runs_copy *c, uint32_t failed)
{
    struct node *n = c->node;
    uint32_t order[RUN_HOLDERS_MAX];
    size_t have = order_of(n, ulid_plus(c->id, -(int64_t)c->batch_index), order, RUN_HOLDERS_MAX);
    uint32_t next = 0;

    for (size_t i = 0; i < have; i++) {
        if (order[i] == failed) {
            next = 0;
        } else if (next == 0 && runs_copy_at_holder(c, order[i]) == NULL) {
            next = order[i];
        }
    }
    return next;
}

static void write_holders(const struct runs_copy *c, struct run *run)
{
    memset(run->holders, 0, sizeof(run->holders));
    run->holders_len = (uint8_t)c->n;
    for (unsigned i = 0; i < c->n; i++) {
        run->holders[i] = c->to[i].id;
    }
}

struct forgetting {
    struct node *node;
    struct ulid id;
    bool of_batch;
};

/* The payload goes when no record of the run is left: a record without one could never end. */
static void forgotten(void *arg, int status)
{
    struct forgetting f = *(struct forgetting *)arg;
    char id[ULID_TEXT_CAP];

    (void)scope_end(scope_of(arg));
    f.node->runs->batches.forgetting -= f.of_batch ? 1 : 0;
    if (status != 0) {
        log_error("a run that was not accepted is still in the store: %s", err_name(status));
    } else {
        files_remove(f.node->dirs.spool, base_id_text(f.id, id));
    }
}

static void forget(struct runs_copy *c)
{
    struct node *n = c->node;
    struct forgetting *f = base_open(&n->scope, sizeof(*f), NULL);

    *f = (struct forgetting){ .node = n, .id = c->id, .of_batch = c->batch_index != 0 };
    n->runs->batches.forgetting += f->of_batch ? 1 : 0;
    if (c->status == 0) {
        base_asked(job_store_forget(n->store, scope_of(f), c->id, forgotten, f));
    } else {
        forgotten(f, 0); /* it never got there */
    }
}

/* Nobody was told that it is accepted. */
static void give_up(struct runs_copy *c, int status)
{
    struct node *n = c->node;
    struct job_event ev = { .type = JOB_EV_STORED, .id = c->id, .seq = c->seq, .status = status };

    forget(c);
    c->run = mem_free(c->run);
    c->gone = c->ended = true;
    n->runs->copies.owed++;
    mark_all(c, true);
    if (c->n == 0) {
        runs_copy_free(c);
    }
    n->runs->copies.on_event(n, &ev);
}

/* Store and holders: has everybody answered? */
static void accept_settle(struct runs_copy *c)
{
    struct node *n = c->node;
    size_t have = 0;

    for (unsigned i = 0; i < c->n; i++) {
        if (!c->to[i].has && (c->status == 0 || !c->stored)) {
            return;
        }
        have += c->to[i].has ? 1 : 0;
    }
    if (!c->stored) {
        return;
    }
    if (c->status != 0) {
        give_up(c, c->status);
        return;
    }
    if (!job_replica_enough(have, n->settings.store.replicas_min)) {
        give_up(c, -EHOSTUNREACH);
        return;
    }
    struct job_event ev = { .type = JOB_EV_STORED, .id = c->id, .seq = c->seq };
    struct job_event holders = { .type = JOB_EV_HOLDERS, .id = c->id };
    struct run run = *c->run;
    bool moved = c->moved;
    write_holders(c, &run);
    c->run = mem_free(c->run);
    c->moved = false;
    if (all_told(c)) {
        buf_release(&c->record);
    }
    holders.run = &run;
    n->runs->copies.on_event(n, &ev);
    if (moved) {
        n->runs->copies.on_event(n, &holders);
    }
    c = runs_copy_find(n, run.id);
    if (c != NULL && !job_core_run(queue_of(n), run.id, &run)) {
        runs_copy_free(c); /* another node took the run over meanwhile, and speaks for it */
    }
}

void runs_copy_accept(struct node *n, const struct run *run, uint64_t seq)
{
    struct runs_copy *c = runs_copy_find(n, run->id);

    /* A refused line of a batch comes again under its id, perhaps before a slow holder has heard of
     * the refusal. The new record replaces that news. */
    if (c != NULL) {
        INSIST(c->run == NULL);
        runs_copy_free(c);
    }
    c = runs_copy_new(n, run, false);
    c->run = mem_dup(run, sizeof(*run));
    if (c->run == NULL) {
        base_out_of_memory("a run's copies");
    }
    c->seq = seq;
    if (c->n != 0) {
        render(c, run);
        mark_all(c, true);
    }
    /* Chosen before the key was claimed: nobody says again who has died since. */
    for (unsigned i = 0; i < c->n;) {
        if (member_by_id(n, c->to[i].id) == NULL) {
            runs_copy_failed(&c->to[i]);
        } else {
            i++;
        }
    }
}

void runs_copy_accepted(struct node *n, struct ulid id, int status)
{
    struct runs_copy *c = runs_copy_find(n, id);

    INSIST(c != NULL && c->run != NULL);
    c->stored = true;
    c->status = status;
    accept_settle(c);
}

bool runs_copy_is_accepting(const struct node *n, struct ulid id)
{
    const struct runs_copy *c = runs_copy_find(n, id);

    return c != NULL && c->run != NULL;
}

void runs_copy_acked(struct runs_copy_at *h)
{
    struct runs_copy *c = h->copy;

    h->has = true;
    if (c->run != NULL) {
        accept_settle(c);
    } else if (all_told(c)) {
        if (c->ended) {
            runs_copy_free(c);
        } else {
            buf_release(&c->record);
        }
    }
}

void runs_copy_failed(struct runs_copy_at *h)
{
    struct runs_copy *c = h->copy;

    if (c->run == NULL) {
        runs_send_mark(h, false); /* it is told when it is back */
        return;
    }
    runs_send_unmark(h);
    uint32_t next = next_holder(c, h->id);
    if (next != 0) {
        *h = (struct runs_copy_at){ .copy = c, .id = next };
        list_init(&h->link);
    } else {
        unsigned at = (unsigned)(h - c->to);
        for (unsigned i = at; i + 1 < c->n; i++) {
            struct runs_copy_at moved =
                c->to[i + 1]; /* with its answer, if that is still to come */
            runs_send_unmark(&c->to[i + 1]);
            c->to[i] = moved;
            list_init(&c->to[i].link);
            if (moved.dirty) {
                runs_send_mark(&c->to[i], true);
            }
        }
        c->n--;
    }
    c->moved = true;
    write_holders(c, c->run);
    render(c, c->run);
    if (next != 0) {
        runs_send_mark(h, true);
    } else {
        accept_settle(c);
    }
}

void runs_copy_choose(const struct node *n, struct run *run)
{
    run->holders_len =
        (uint8_t)order_of(n, run_batch(run), run->holders, (size_t)n->settings.store.replicas - 1);
}

bool runs_copy_enough(const struct node *n)
{
    size_t alive = 0;

    if (n->settings.store.replicas_min <= 1) {
        return true;
    }
    LIST_EACH (pos, member_list(n)) {
        const struct member *p = LIST_ITEM(pos, struct member, link);
        alive += p->alive && !p->hidden && !p->draining ? 1 : 0;
    }
    return job_replica_enough(alive, n->settings.store.replicas_min);
}

/* ---- changes ---- */

/* The run as others may know it. */
static bool run_now(const struct node *n, struct ulid id, struct run *ret)
{
    if (!job_core_run(queue_of(n), id, ret)) {
        return false;
    }
    if (run_is_ended(ret)) {
        run_before_end(ret); /* what is not durable here is not told */
    }
    return true;
}

void runs_copy_stored(struct node *n, const struct run *run)
{
    struct runs_copy *c = runs_copy_find(n, run->id);
    bool ended = run_is_ended(run);

    if (c == NULL && (run->holders_len != 0 || !ended)) {
        c = runs_copy_new(n, run, true);
    }
    if (c == NULL || c->run != NULL) {
        return;
    }
    sync_holders(c, run, false);
    if (ended != c->ended) {
        n->runs->copies.owed += ended ? 1 : (size_t)-1;
        c->ended = ended;
    }
    for (unsigned i = 0; i < c->n; i++) {
        c->to[i].files &= 1; /* of another attempt */
    }
    if (c->n != 0) {
        render(c, run);
        mark_all(c, ended);
    } else if (ended) {
        runs_copy_free(c);
    }
}

bool runs_copy_lacks_end(const struct node *n, const struct run *end)
{
    struct run now;

    return run_is_ended(end) && !runs_copy_is_accepting(n, end->id) &&
           job_core_run(queue_of(n), end->id, &now) && !run_is_ended(&now) &&
           now.epoch <= end->epoch;
}

void runs_copy_recovered(struct node *n, const struct run *run)
{
    struct runs_copy *c = runs_copy_find(n, run->id) == NULL ? runs_copy_new(n, run, true) : NULL;

    if (c != NULL && c->n != 0) {
        render(c, run);
        mark_all(c, true); /* they know whether it is still ours */
    }
}

void runs_copy_own(struct node *n, const struct run *run)
{
    struct runs_copy *c = runs_copy_find(n, run->id);

    c = c != NULL ? c : runs_copy_new(n, run, false);
    if (c->ended) { /* somebody was just told of the copy: that would have been all */
        c->ended = false;
        n->runs->copies.owed--;
    }
    sync_holders(c, run, false);
    if (c->n != 0) {
        render(c, run);
        mark_all(c, true);
    }
}

void runs_copy_tell(struct node *n, const struct run *run, uint32_t holder)
{
    struct runs_copy *c = runs_copy_find(n, run->id);

    if (c == NULL) {
        struct run only = *run;
        only.holders_len = 0;
        c = runs_copy_new(n, &only, true);
        c->ended = true; /* it goes as soon as it is told */
        n->runs->copies.owed++;
    }
    if (c->ended && !c->gone) {
        render(c, run);
    }
    struct runs_copy_at *h = runs_copy_at_holder(c, holder);
    if (h == NULL && c->n < RUN_HOLDERS_MAX) {
        add_holder(c, holder, true);
        h = &c->to[c->n - 1];
    }
    if (h != NULL && c->run == NULL && (c->record.len != 0 || !c->ended)) {
        struct run now;
        if (!c->ended && run_now(n, c->id, &now)) {
            render(c, &now);
        }
        if (c->record.len != 0) {
            runs_send_mark(h, true);
        }
    }
}

/* ---- members ---- */

/* Are there fewer live holders than there should be, and is somebody left? there: the ids of all
 * who could be one. */
static bool is_short(struct runs_copy *c, size_t want, const uint32_t *there, size_t len)
{
    size_t have = 0;

    for (unsigned i = 0; i < c->n; i++) {
        size_t at = 0;
        while (at < len && there[at] != c->to[i].id) {
            at++;
        }
        have += at < len ? 1 : 0;
    }
    return have < want && next_holder(c, 0) != 0;
}

/* Members as member_by_id() finds them. new_ones: how many may be asked for a new copy. */
static size_t members(const struct node *n, uint32_t ids[MEMBER_IDS_MAX], size_t *new_ones)
{
    size_t len = 0;

    *new_ones = 0;
    LIST_EACH (pos, member_list(n)) {
        const struct member *p = LIST_ITEM(pos, struct member, link);
        if (len < MEMBER_IDS_MAX && p->alive && !p->hidden) {
            ids[len++] = p->id;
            *new_ones += p->draining ? 0 : 1;
        }
    }
    return len;
}

static void fill_up(struct runs_copy *c)
{
    struct node *n = c->node;
    uint32_t live[MEMBER_IDS_MAX];
    struct run run;
    struct job_event ev = { .type = JOB_EV_HOLDERS, .id = c->id, .run = &run };
    uint32_t next = next_holder(c, 0);

    if (next == 0 || !job_core_run(queue_of(n), c->id, &run) || run_is_ended(&run)) {
        return;
    }
    size_t len = member_ids(n, live, MEMBER_IDS_MAX);
    if (job_replica_add_holder(&run, next, live, len)) {
        n->runs->copies.on_event(n, &ev);
    }
}

void runs_copy_look(struct node *n)
{
    size_t want = (size_t)n->settings.store.replicas - 1;
    struct ulid ids[FILL_MAX];
    uint32_t there[MEMBER_IDS_MAX];
    size_t new_ones;
    size_t there_len = members(n, there, &new_ones);
    size_t len = 0;

    /* No more than there are: a million runs may wait, and none looks for somebody in vain. */
    want = want < new_ones ? want : new_ones;
    if (want == 0 && n->runs->copies.owed <= RUNS_COPY_OWED_MAX) {
        return;
    }
    LIST_EACH_SAFE (pos, &n->runs->copies.list) {
        struct runs_copy *c = LIST_ITEM(pos, struct runs_copy, link);
        if (c->ended && n->runs->copies.owed > RUNS_COPY_OWED_MAX) {
            telemetry_count(n->metrics, TELEMETRY_DROPPED_TOTAL, TELEMETRY_LABELS("copies"), 1);
            runs_copy_free(c);
        } else if (want != 0 && c->run == NULL && !c->ended && len < FILL_MAX &&
                   is_short(c, want, there, there_len)) {
            ids[len++] = c->id;
        }
    }
    for (size_t i = 0; i < len; i++) {
        struct runs_copy *c = runs_copy_find(n, ids[i]);
        if (c != NULL) {
            fill_up(c);
        }
    }
}

/* A new run's holder is gone: another one is asked. */
static void replace_gone(struct node *n, uint32_t id)
{
    for (struct list *pos = n->runs->copies.list.prev;
         pos != &n->runs->copies.list;) { /* the new ones are the last */
        struct runs_copy *c = LIST_ITEM(pos, struct runs_copy, link);
        struct runs_copy_at *h = runs_copy_at_holder(c, id);
        pos = pos->prev;
        if (h != NULL && c->run != NULL && !h->has) {
            runs_copy_failed(h);
            pos = n->runs->copies.list.prev; /* whatever was next may be gone */
        }
    }
}

void runs_copy_member(struct node *n, uint32_t id, bool came)
{
    if (!came) {
        replace_gone(n, id);
        return;
    }
    LIST_EACH (pos, &n->runs->copies.list) {
        struct runs_copy *c = LIST_ITEM(pos, struct runs_copy, link);
        struct runs_copy_at *h = runs_copy_at_holder(c, id);
        struct run now;
        bool entry = ulid_node(c->id) == id; /* it has to hear that it is not the owner any more */
        if (h == NULL && !entry) {
            continue;
        }
        if (c->record.len == 0 && run_now(n, c->id, &now)) {
            render(c, &now);
        }
        if (h == NULL && c->n < RUN_HOLDERS_MAX) {
            add_holder(c, id, true);
            h = &c->to[c->n - 1];
        }
        if (h != NULL && c->record.len != 0) {
            runs_send_mark(h, true);
        }
    }
    runs_send_kick(n, id);
}

bool runs_copy_is_settled(const struct node *n)
{
    LIST_EACH (pos, &n->runs->copies.list) {
        const struct runs_copy *c = LIST_ITEM(pos, struct runs_copy, link);
        for (unsigned i = 0; i < c->n; i++) {
            if (c->to[i].dirty || c->to[i].sending) {
                return false;
            }
        }
    }
    return true;
}

void runs_copies_free(struct node *n)
{
    while (!list_empty(&n->runs->copies.list)) {
        runs_copy_free(LIST_ITEM(n->runs->copies.list.next, struct runs_copy, link));
    }
    map_release(&n->runs->copies.by_run);
}
