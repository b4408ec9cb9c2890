/* Runs the table's core on the loop: stores records, sends messages, and calls watches. */
#include "agent/table/uv_table.h"

#include <errno.h>

#include "agent/table/table_internal.h"
#include "agent/table/uv_table_internal.h"
#include "common/insist.h"
#include "common/map.h"
#include "common/mem.h"
#include "common/sys/sys.h"

static int64_t wall_ms(void)
{
    return sys_wall_us() / 1000;
}

/* --- the disk --- */

static void begin_batch(struct table_shell *s);

/* One transaction of table.db. Its records are the first entries of table_shell.kept, which stay
 * unchanged until it ends. */
struct table_batch {
    struct table_db *db;
    uint64_t seq;
    struct table_db_incarnation life;
    int status;
    size_t len;
    const struct table_record *records[];
};

static void batch_work(void *p)
{
    struct table_batch *b = p;

    b->status = table_db_apply(b->db, b->records, b->len, &b->life);
}

static void answer_up_to(struct table_shell *s, uint64_t seq, int status)
{
    LIST_EACH_SAFE (i, &s->waiters) {
        struct table_waiter *w = LIST_ITEM(i, struct table_waiter, link);
        if (w->seq > seq) {
            break;
        }
        w->status = status;
        list_remove(i);
        list_push_back(w->needs_round && status == 0 ? &s->next_round : &s->answers, i);
    }
    if (!list_empty(&s->answers)) {
        loop_defer_post(s->loop, &s->answer);
    }
}

static void answers_run(struct loop_defer *d)
{
    struct table_shell *s = CONTAINER_OF(d, struct table_shell, answer);

    while (!list_empty(&s->answers)) {
        struct table_waiter *w = LIST_ITEM(s->answers.next, struct table_waiter, link);
        list_remove(&w->link);
        if (w->done != NULL) {
            w->done(w->arg, w->status);
        }
        mem_free(w);
    }
}

static void close_if_over(struct table_shell *s)
{
    if (!s->closing || s->writing || !list_empty(&s->kept)) {
        return;
    }
    loop_timer_close(&s->tick);
    loop_timer_close(&s->retry);
    loop_timer_close(&s->life);
    (void)scope_end(&s->scope);
    loop_owner_close(&s->owner);
}

static void write_later(struct table_shell *s, const struct table_later *l);

/* Drops all but the latest queued record of each row and stream. That is safe because the whole
 * queue is written in one transaction. */
static void keep_last_words(struct table_shell *s)
{
    struct map said[2]; /* the records seen so far: [0] of rows, [1] of streams */

    for (size_t i = 0; i < ARRAY_LEN(said); i++) {
        map_init(&said[i], SIZE_MAX, sys_random_u64(), sys_random_u64());
    }
    for (struct list *i = s->kept.prev, *before; i != &s->kept; i = before) {
        struct table_kept *k = LIST_ITEM(i, struct table_kept, link);
        bool of_stream = k->r.op == TABLE_STREAM_PUT || k->r.op == TABLE_STREAM_DROP;
        struct str name = { k->bytes, 2 + k->r.owner.n + k->r.key.n };
        if (of_stream) {
            name = (struct str){ (const char *)&k->r.stream, sizeof k->r.stream };
        }
        before = i->prev;
        if (map_add(&said[of_stream], name, k) == -EEXIST) {
            list_remove(i);
            mem_free(k);
            s->kept_len--;
        }
    }
    map_release(&said[0]);
    map_release(&said[1]);
}

static void batch_failed(struct table_shell *s, uint64_t seq, int status)
{
    unsigned more = 0;

    s->commit_failures++;
    if (log_limit_ok(&s->fail_limit, loop_now_ms(s->loop), &more)) {
        log_error("cannot write the cluster's shared state to disk at present: %s",
                  table_db_error(s->db));
    }
    answer_up_to(s, seq, status);
    if (s->closing) {
        /* The unwritten records are lost with this process; other nodes have most of them. */
        LIST_EACH_SAFE (i, &s->kept) {
            list_remove(i);
            mem_free(LIST_ITEM(i, struct table_kept, link));
        }
        answer_up_to(s, UINT64_MAX, status);
        return;
    }
    keep_last_words(s);
    s->urgent_seq = s->persist_seq;
    loop_timer_start(&s->retry, TABLE_RETRY_MS, 0);
}

static void batch_done(void *arg)
{
    struct table_shell *s = arg;
    const struct table_batch b = *s->batch;

    s->writing = false;
    s->batch = scope_free(s->batch);
    if (b.status != 0) {
        batch_failed(s, b.seq, b.status);
        close_if_over(s);
        return;
    }
    s->commits++;
    s->documents_due = s->documents_due && !b.life.has_documents;
    s->created_ms = 0;
    for (size_t i = 0; i < b.len; i++) {
        struct list *first = s->kept.next;
        list_remove(first);
        mem_free(LIST_ITEM(first, struct table_kept, link));
        s->kept_len--;
    }
    s->durable_seq = b.seq;
    answer_up_to(s, s->durable_seq, 0);
    struct table_event ev = { .type = TABLE_EV_PERSISTED, .persist_seq = s->durable_seq };
    table_shell_step(s, &ev);
    begin_batch(s);
    close_if_over(s);
}

/* Returns the record from which the next start computes how long this node was down. alive_ms is
 * written only if the node has missed no delete, or is alone. Otherwise a node that was down for
 * long and has not synchronized yet would look up to date after another restart. */
static struct table_db_incarnation life_now(const struct table_shell *s)
{
    const bool alone = s->was_alone && !s->had_peer;
    struct table_sizes sizes;

    table_sizes(s->core, &sizes);
    if (!s->life_due || (!sizes.settled && !alone)) {
        return (struct table_db_incarnation){ .created_ms = s->created_ms,
                                              .isolated_ms = (int64_t)sizes.isolated_ms };
    }
    return (struct table_db_incarnation){ .alive_ms = wall_ms(),
                                          .created_ms = (int64_t)sizes.created_ms,
                                          .isolated_ms = (int64_t)sizes.isolated_ms,
                                          .alone = alone };
}

static bool is_batch_due(const struct table_shell *s)
{
    return s->life_due || s->documents_due ||
           (!list_empty(&s->kept) &&
            (s->urgent_seq > s->durable_seq || s->kept_len > TABLE_LAZY_MAX || s->closing));
}

static void begin_batch(struct table_shell *s)
{
    if (s->db == NULL || s->writing || s->is_grouping || loop_timer_active(&s->retry) ||
        !is_batch_due(s)) {
        return;
    }
    s->batch =
        scope_alloc(&s->scope, sizeof *s->batch + s->kept_len * sizeof s->batch->records[0], NULL);
    s->batch->db = s->db;
    s->batch->seq = s->durable_seq;
    LIST_EACH (i, &s->kept) {
        const struct table_kept *k = LIST_ITEM(i, struct table_kept, link);
        s->batch->records[s->batch->len++] = &k->r;
        s->batch->seq = k->seq;
    }
    s->batch->life = life_now(s);
    s->batch->life.has_documents = s->documents_due;
    s->life_due = false;
    s->writing = true;
    SCOPE_WORK(&s->batch, batch_work, batch_done, s);
}

void table_begin_group(struct table_shell *s)
{
    s->is_grouping = true;
}

void table_end_group(struct table_shell *s)
{
    s->is_grouping = false;
    if (!s->closing) {
        begin_batch(s);
    }
}

static void on_retry(struct loop_timer *t)
{
    begin_batch(CONTAINER_OF(t, struct table_shell, retry));
}

static void on_incarnation(struct loop_timer *t)
{
    struct table_shell *s = CONTAINER_OF(t, struct table_shell, life);

    s->life_due = true;
    begin_batch(s);
}

/* May the record wait for a later transaction? A write of this node is followed by the record of
 * its own stream, which may not. */
static bool may_record_wait(const struct table_record *r)
{
    if (r->op == TABLE_ROW_PUT || r->op == TABLE_ROW_DROP) {
        return r->type == TABLE_PROFILE;
    }
    return r->kind == table_kind_of(table_type_info(TABLE_PROFILE)) && !r->own;
}

static void keep(struct table_shell *s, const struct table_record *r, uint64_t seq)
{
    struct table_kept *k =
        mem_alloc(sizeof *k + 2 + r->owner.n + r->key.n + r->writer.n + r->value.n);

    k->r = *r;
    k->seq = seq;
    struct str *slices[] = { &k->r.owner, &k->r.key, &k->r.writer, &k->r.value };
    char *p = k->bytes;
    *p++ = (char)r->type;
    *p++ = (char)r->owner.n;
    for (size_t i = 0; i < ARRAY_LEN(slices); i++) {
        memcpy(p, slices[i]->n != 0 ? slices[i]->p : "", slices[i]->n);
        slices[i]->p = p;
        p += slices[i]->n;
    }
    list_push_back(&s->kept, &k->link);
    s->kept_len++;
    s->urgent_seq = may_record_wait(r) ? s->urgent_seq : seq;
}

/* --- effects --- */

static void restore_lost_write(struct table_shell *s, const struct table_effect *fx)
{
    if (!fx->has_row || !fx->has_old || s->joins[fx->row.type] == NULL) {
        return;
    }
    AUTO_BUF struct buf joined = BUF_INIT(table_type_info(fx->row.type)->value_max);
    if (s->joins[fx->row.type](&fx->row, &fx->old, &joined) && buf_error(&joined) == 0) {
        (void)table_write(s, fx->row.type, fx->row.key, buf_str(&joined), NULL, NULL, NULL);
    }
}

static void notify_watches(struct table_shell *s, const struct table_effect *fx)
{
    const struct table_row_view *row = fx->has_row ? &fx->row : NULL;
    const struct table_row_view *old = fx->has_old ? &fx->old : NULL;
    unsigned type = fx->has_row ? fx->row.type : fx->old.type;

    for (size_t i = 0; i < s->watches_len; i++) {
        const struct table_watcher *w = &s->watches[i];
        if ((w->type == 0 || w->type == type) && (w->scope == NULL || !scope_ended(w->scope))) {
            w->fn(w->arg, row, old);
        }
    }
}

/* Carries out the writes that watch callbacks deferred. Each write calls the watches again. */
static void catch_up(struct table_shell *s)
{
    if (s->catching_up) {
        return;
    }
    s->catching_up = true;
    while (!list_empty(&s->later)) {
        struct table_later *l = LIST_ITEM(s->later.next, struct table_later, link);
        list_remove(&l->link);
        write_later(s, l);
        mem_free(l);
    }
    s->catching_up = false;
}

static void warn_of_late(struct table_shell *s, struct str peer)
{
    unsigned more = 0;

    if (log_limit_ok(&s->late_limit, loop_now_ms(s->loop), &more)) {
        log_warn("node '%.*s' has not acknowledged a write to the cluster's shared state "
                 "within %d s: until it does, writes do not wait for it",
                 STR_ARG(peer), TABLE_CONFIRM_MS / 1000);
    }
}

static void carry_out(struct table_shell *s, const struct table_effects *fx)
{
    uint64_t now = loop_now_ms(s->loop);
    uint64_t seq = s->persist_seq;

    s->telling = true;
    for (size_t i = 0; i < fx->n; i++) {
        switch (fx->v[i].type) {
        case TABLE_FX_SEND:
            if (fx->v[i].is_ack) {
                s->urgent_seq = seq;
                table_acks_add(s, &fx->v[i], seq);
            } else if (s->send != NULL) {
                s->send(s->send_arg, fx->v[i].peer, fx->v[i].bytes, fx->v[i].reliable);
            }
            break;
        case TABLE_FX_PERSIST:
            keep(s, &fx->v[i].record, ++seq);
            break;
        case TABLE_FX_LATE:
            warn_of_late(s, fx->v[i].peer);
            break;
        case TABLE_FX_CHANGED:
        default:
            restore_lost_write(s, &fx->v[i]);
            notify_watches(s, &fx->v[i]);
            break;
        }
    }
    s->telling = false;
    s->persist_seq = fx->persist_seq;
    begin_batch(s);
    uint64_t at = table_deadline_ms(s->core);
    loop_timer_start(&s->tick, at > now ? at - now : 1, 0);
    table_acks_send(s);
    catch_up(s);
    table_rounds_run(s);
}

static void check_clock(struct table_shell *s)
{
    int64_t off = table_clock_off_ms(s->core) / 1000;

    if ((off != 0) == s->clock_is_off) {
        return;
    }
    s->clock_is_off = off != 0;
    if (off != 0) {
        log_warn(
            "this machine's clock is %lld s %s most other nodes' clocks: schedules, tokens and "
            "times in records go by it",
            (long long)(off > 0 ? off : -off), off > 0 ? "behind" : "ahead of");
    } else {
        log_info("this machine's clock agrees with the other nodes' again");
    }
}

void table_shell_step(struct table_shell *s, struct table_event *ev)
{
    struct table_effects fx;

    REQUIRE(!s->telling);
    ev->now_ms = loop_now_ms(s->loop);
    ev->wall_ms = wall_ms();
    table_step(s->core, ev, &fx);
    check_clock(s);
    carry_out(s, &fx);
}

static void on_tick(struct loop_timer *t)
{
    struct table_event ev = { .type = TABLE_EV_TICK };

    table_shell_step(CONTAINER_OF(t, struct table_shell, tick), &ev);
}

static bool is_isolated(const struct table_shell *s)
{
    struct table_sizes sizes;

    table_sizes(s->core, &sizes);
    return sizes.isolated_ms != 0;
}

void table_on_member(struct table_shell *s, struct str name, enum table_member state, bool speaks)
{
    struct table_event ev = {
        .type = TABLE_EV_MEMBER, .peer = name, .member = state, .speaks = speaks
    };

    if (!s->closing) {
        s->had_peer = s->had_peer || (speaks && state == TABLE_MEMBER_UP);
        const bool was_isolated = is_isolated(s);
        table_shell_step(s, &ev);
        if (is_isolated(s) != was_isolated) {
            on_incarnation(&s->life);
        }
    }
}

void table_on_message(struct table_shell *s, struct str from, struct str bytes, bool is_current)
{
    struct table_event ev = {
        .type = TABLE_EV_MESSAGE, .peer = from, .bytes = bytes, .is_current = is_current
    };

    if (!s->closing) {
        table_shell_step(s, &ev);
    }
}

/* --- writes --- */

static int keep_for_later(struct table_shell *s, const struct table_later *what, struct str key,
                          struct str value)
{
    struct table_later *l = mem_alloc(sizeof *l + key.n + value.n);

    *l = *what;
    l->key_n = key.n;
    l->value_n = value.n;
    memcpy(l->bytes, key.n != 0 ? key.p : "", key.n);
    memcpy(l->bytes + key.n, value.n != 0 ? value.p : "", value.n);
    list_push_back(&s->later, &l->link);
    return 0;
}

int table_write_node(struct table_shell *s, unsigned type, struct str key, struct str value,
                     struct err *e)
{
    struct table_effects fx;

    if (s->closing) {
        return err_set(e, -ECANCELED, "cannot write to the cluster's shared state");
    }
    if (s->telling) {
        const struct table_later later = { .op = TABLE_LATER_NODE, .type = type };
        return keep_for_later(s, &later, key, value);
    }
    int rc = table_put_node(s->core, loop_now_ms(s->loop), wall_ms(), type, key, value, &fx, e);
    carry_out(s, &fx);
    return rc;
}

/* Queues the waiter until the records so far are durable, apart from those that may wait. */
static void wait_for_disk(struct table_shell *s, struct table_waiter *w)
{
    const uint64_t seq = s->urgent_seq;

    w->seq = seq;
    list_push_back(&s->waiters, &w->link);
    if (s->db == NULL || seq <= s->durable_seq) {
        answer_up_to(s, seq, 0);
        table_rounds_run(s);
    }
}

typedef int write_fn(struct table *t, uint64_t now_ms, int64_t wall, unsigned type, struct str key,
                     struct str value, struct table_effects *fx, struct err *e);

static int delete_row(struct table *t, uint64_t now_ms, int64_t wall, unsigned type, struct str key,
                      struct str value, struct table_effects *fx, struct err *e)
{
    return table_delete(t, now_ms, wall, type, key, fx, e);
}

static int write_shared(struct table_shell *s, write_fn *fn, unsigned type, struct str key,
                        struct str value, table_done_fn *done, void *arg, struct err *e)
{
    struct table_effects fx;

    if (s->closing) {
        return err_set(e, -ECANCELED, "cannot write to the cluster's shared state");
    }
    if (s->telling) {
        const struct table_later later = {
            .op = fn == table_put ? TABLE_LATER_PUT : TABLE_LATER_REMOVE,
            .type = type,
            .done = done,
            .arg = arg,
        };
        return keep_for_later(s, &later, key, value);
    }
    struct table_waiter *w = mem_zalloc(sizeof *w);
    list_init(&w->link);
    w->done = done;
    w->arg = arg;
    int rc = fn(s->core, loop_now_ms(s->loop), wall_ms(), type, key, value, &fx, e);
    carry_out(s, &fx);
    if (rc != 0) {
        mem_free(w);
        return rc;
    }
    w->needs_round = done != NULL && table_type_info(type)->is_confirmed;
    wait_for_disk(s, w);
    return 0;
}

int table_write(struct table_shell *s, unsigned type, struct str key, struct str value,
                table_done_fn *done, void *arg, struct err *e)
{
    return write_shared(s, table_put, type, key, value, done, arg, e);
}

int table_rewrite(struct table_shell *s, unsigned type, struct str key, struct str value,
                  struct err *e)
{
    REQUIRE(!s->telling);
    return write_shared(s, table_put_again, type, key, value, NULL, NULL, e);
}

int table_remove(struct table_shell *s, unsigned type, struct str key, table_done_fn *done,
                 void *arg, struct err *e)
{
    return write_shared(s, delete_row, type, key, (struct str){ NULL, 0 }, done, arg, e);
}

static int await_round(struct table_shell *s, bool needs_profiles, table_done_fn *done, void *arg)
{
    REQUIRE(!s->telling);
    if (s->closing) {
        return -ECANCELED;
    }
    struct table_waiter *w = mem_alloc(sizeof *w);
    *w = (struct table_waiter){
        .needs_round = true, .needs_profiles = needs_profiles, .done = done, .arg = arg
    };
    wait_for_disk(s, w);
    return 0;
}

int table_confirm(struct table_shell *s, table_done_fn *done, void *arg)
{
    return await_round(s, false, done, arg);
}

int table_confirm_all(struct table_shell *s, table_done_fn *done, void *arg)
{
    struct table_effects fx;

    REQUIRE(!s->telling);
    if (!s->closing) {
        table_flush(s->core, loop_now_ms(s->loop), wall_ms(), &fx);
        carry_out(s, &fx);
    }
    return await_round(s, true, done, arg);
}

int table_drop(struct table_shell *s, unsigned type, struct str owner, struct str key)
{
    struct table_effects fx;

    REQUIRE(!s->telling);
    if (s->closing) {
        return -ECANCELED;
    }
    const int rc = table_drop_row(s->core, loop_now_ms(s->loop), wall_ms(), type, owner, key, &fx);
    carry_out(s, &fx);
    return rc;
}

static void write_later(struct table_shell *s, const struct table_later *l)
{
    struct str key = { l->bytes, l->key_n };
    struct str value = { l->bytes + l->key_n, l->value_n };
    struct err e = { .code = 0 };
    int rc;

    if (l->op == TABLE_LATER_NODE) {
        rc = table_write_node(s, l->type, key, value, &e);
    } else {
        rc = write_shared(s, l->op == TABLE_LATER_PUT ? table_put : delete_row, l->type, key, value,
                          l->done, l->arg, &e);
    }
    if (rc == 0) {
        return;
    }
    if (l->done == NULL) {
        log_warn("cannot update the cluster's shared state: %s", err_text(&e));
        return;
    }
    struct table_waiter *w = mem_zalloc(sizeof *w);
    *w = (struct table_waiter){ .done = l->done, .arg = l->arg, .status = rc };
    list_push_back(&s->answers, &w->link);
    loop_defer_post(s->loop, &s->answer);
}

void table_forget(struct table_shell *s, const void *arg)
{
    struct list *lists[] = { &s->waiters, &s->next_round, &s->in_round, &s->answers };

    for (size_t i = 0; i < ARRAY_LEN(lists); i++) {
        LIST_EACH (k, lists[i]) {
            struct table_waiter *w = LIST_ITEM(k, struct table_waiter, link);
            w->done = w->arg == arg ? NULL : w->done;
        }
    }
    LIST_EACH (k, &s->later) {
        struct table_later *l = LIST_ITEM(k, struct table_later, link);
        l->done = l->arg == arg ? NULL : l->done;
    }
}

/* --- watching --- */

int table_watch(struct table_shell *s, struct scope *scope, unsigned type, table_watch_fn *fn,
                void *arg)
{
    REQUIRE(!s->telling);
    if (s->watches_len == TABLE_WATCHES_MAX) {
        return -ENOBUFS;
    }
    s->watches[s->watches_len++] = (struct table_watcher){ scope, type, fn, arg };
    return 0;
}

void table_keep_joined(struct table_shell *s, unsigned type, table_join_fn *join)
{
    REQUIRE(table_type_info(type)->ownership == TABLE_OF_CLUSTER && s->joins[type] == NULL);
    s->joins[type] = join;
}

const struct table *table_core(const struct table_shell *s)
{
    return s->core;
}

void table_reload(struct table_shell *s, uint64_t tombstone_ms, uint64_t bytes_per_s)
{
    table_set_limits(s->core, tombstone_ms, bytes_per_s);
}

void table_set_send(struct table_shell *s, table_send_fn *send, void *arg)
{
    s->send = send;
    s->send_arg = arg;
}

/* --- opening and closing --- */

struct loading {
    struct table_shell *s;
    uint64_t bad;
};

static int load_one(void *arg, const struct table_record *record)
{
    struct loading *l = arg;
    int rc = table_load(l->s->core, wall_ms(), record);

    if (rc == -EBADMSG) {
        l->bad++; /* skip the record: other members send it again */
        rc = 0;
    }
    return rc;
}

static int make_core(struct table_shell *s, const struct table_options *opt,
                     const struct table_db_incarnation *life, struct err *e)
{
    const bool is_new = s->db != NULL && life->alive_ms == 0;
    const int64_t away = wall_ms() - (is_new ? life->created_ms : life->alive_ms);
    struct table_config cfg = { .name = opt->name,
                                .node_id = opt->node_id,
                                .epoch = (uint64_t)sys_wall_us(),
                                .entropy = sys_random_u64(),
                                .seed = opt->seed != 0 ? opt->seed : sys_random_u64(),
                                .hash_k0 = sys_random_u64(),
                                .hash_k1 = sys_random_u64(),
                                .persist = s->db != NULL,
                                .is_restored = opt->is_restored,
                                .is_new = is_new,
                                .created_ms = (uint64_t)life->created_ms,
                                .isolated_ms = (uint64_t)life->isolated_ms,
                                .tombstone_ms = opt->tombstone_ms,
                                .bytes_per_s = opt->bytes_per_s };

    s->has_documents = life->has_documents;
    s->was_alone = life->alive_ms == 0 || life->alone;
    if (is_new && life->created_ms == 0) {
        cfg.absent_ms = UINT64_MAX;
    } else if (s->db != NULL && !life->alone && away > 0) {
        cfg.absent_ms = (uint64_t)away;
    }
    return table_new(&cfg, &s->core, e);
}

static int load_all(struct table_shell *s, const struct table_options *opt, struct err *e)
{
    struct table_db_incarnation life = { .alive_ms = 0 };
    struct loading l = { .s = s };
    bool kept = opt->dir != NULL && opt->dir[0] != '\0';
    int rc = kept ? table_db_open(opt->dir, &s->db, e) : 0;

    if (rc == 0 && s->db != NULL) {
        rc = table_db_incarnation(s->db, &life);
        rc = rc != 0 ? err_say(e, rc, "%s", table_db_error(s->db)) : 0;
    }
    if (life.is_empty) {
        s->created_ms = life.created_ms = wall_ms();
    }
    rc = rc != 0 ? rc : make_core(s, opt, &life, e);
    if (rc == 0 && s->db != NULL) {
        rc = table_db_load(s->db, load_one, &l);
        rc = rc != 0 ? err_say(e, rc, "%s", table_db_error(s->db)) : 0;
    }
    if (l.bad != 0) {
        log_warn("table.db: %llu invalid records were skipped", (unsigned long long)l.bad);
    }
    return rc;
}

static void shell_closed(struct loop_owner *o)
{
    struct table_shell *s = CONTAINER_OF(o, struct table_shell, owner);
    void (*on_closed)(void *) = s->on_closed;
    void *arg = s->closed_arg;

    answer_up_to(s, UINT64_MAX, s->db != NULL ? -ECANCELED : 0);
    loop_defer_cancel(&s->answer);
    answers_run(&s->answer);
    s->db = table_db_close(s->db);
    table_free(s->core);
    mem_free(s);
    if (on_closed != NULL) {
        on_closed(arg);
    }
}

int table_start(const struct table_options *opt, struct table_shell **ret, struct err *e)
{
    struct table_shell *s = mem_zalloc(sizeof *s);

    s->loop = opt->loop;
    s->send = opt->send;
    s->send_arg = opt->send_arg;
    s->fail_limit = (struct log_limit){ .period_ms = 60 * 1000, .burst = 1 };
    s->late_limit = (struct log_limit){ .period_ms = 60 * 1000, .burst = 5 };
    list_init(&s->kept);
    list_init(&s->waiters);
    list_init(&s->next_round);
    list_init(&s->in_round);
    list_init(&s->answers);
    list_init(&s->acks);
    list_init(&s->later);
    loop_defer_init(&s->answer, answers_run);
    int rc = load_all(s, opt, e);
    if (rc != 0) {
        table_db_close(s->db);
        table_free(s->core);
        mem_free(s);
        return rc;
    }
    loop_owner_init(&s->owner, s->loop, shell_closed);
    scope_init(&s->scope, &s->owner);
    loop_timer_init(&s->tick, &s->owner, on_tick);
    loop_timer_init(&s->retry, &s->owner, on_retry);
    loop_timer_init(&s->life, &s->owner, on_incarnation);
    loop_timer_start(&s->tick, 1, 0);
    loop_timer_start(&s->life, 1000, TABLE_LIFE_MS);
    *ret = s;
    return 0;
}

bool table_has_documents(const struct table_shell *s)
{
    return s->has_documents;
}

void table_set_has_documents(struct table_shell *s)
{
    s->has_documents = s->documents_due = true;
    begin_batch(s);
}

void table_close(struct table_shell *s, void (*on_closed)(void *arg), void *arg)
{
    struct table_effects fx;

    REQUIRE(!s->closing && !s->telling);
    table_flush(s->core, loop_now_ms(s->loop), wall_ms(), &fx);
    carry_out(s, &fx);
    s->on_closed = on_closed;
    s->closed_arg = arg;
    s->closing = true;
    table_acks_send(s);
    table_rounds_run(s);
    loop_timer_stop(&s->tick);
    loop_timer_stop(&s->life);
    loop_timer_stop(&s->retry);
    s->life_due = true;
    begin_batch(s);
    close_if_over(s);
}
