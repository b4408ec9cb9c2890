/*
 * A run's outbox lists what its end still has to deliver: call-backs and `after` jobs.
 *
 * A replica node can miss the update that marks an outbox entry as done: if the node was away and
 * the owner has restarted since. After a failover it would deliver that entry again. So it asks
 * the owner about overdue entries, and the owner sends its record.
 */
#include "agent/runs/replicas/uv_replication.h"
#include "common/sys/sys.h"

enum { ANSWER_MS = 30 * 1000 };
#define OVERDUE_US (INT64_C(60) * 1000000)
/* Ten days: longer than any call-back is retried. */
#define GIVE_UP_US (INT64_C(10) * 86400 * 1000000)

struct check {
    struct node *node;
    uint32_t owner;
    struct ulid last;
    bool more;
    size_t len;
    struct peer_about v[PEER_MSG_CHECK_MAX];
    /* the replica is past its retention time, and is kept only because its outbox has undelivered
     * entries */
    bool is_old[PEER_MSG_CHECK_MAX];
};

static bool has_overdue_outbox_entry(const struct run *run, int64_t now_us)
{
    for (size_t i = 0; i < run->outbox.len; i++) {
        const struct run_outbox_entry *e = &run->outbox.entries[i];
        if (e->state == RUN_OUTBOX_WAITING &&
            (e->at_us != 0 ? e->at_us : e->ended_us) < now_us - OVERDUE_US) {
            return true;
        }
    }
    return false;
}

static void on_replica_page_read(void *arg, int status, const struct run *runs, size_t len,
                                 bool more);

static void read_replica_page(struct check *x)
{
    if (!x->more) {
        (void)scope_end(scope_of(x));
        return;
    }
    base_asked(job_store_open_replicas(x->node->store, scope_of(x), x->owner, x->last,
                                       PEER_MSG_CHECK_MAX, on_replica_page_read, x));
}

/* Handles the owner's response, and deletes the old replicas whose runs the owner does not know: it
 * has then delivered the run's outbox and deleted the run. */
static void on_owner_response(void *arg, const struct peer_call_end *end)
{
    struct check *x = arg;
    struct peer_about said[PEER_MSG_CHECK_MAX];
    size_t len = 0;

    if (end->rc != 0 ||
        peer_parse_attempt_list(end->text, said, PEER_MSG_CHECK_MAX, &len, NULL) != 0 ||
        len != x->len) {
        (void)scope_end(scope_of(x));
        return;
    }
    for (size_t i = 0; i < len; i++) {
        if (!said[i].known && x->is_old[i] && ulid_eq(said[i].id, x->v[i].id)) {
            runs_failover_delete_replica(x->node, x->v[i].id);
        }
    }
    read_replica_page(x);
}

static void on_replica_page_read(void *arg, int status, const struct run *runs, size_t len,
                                 bool more)
{
    AUTO_BUF struct buf body = BUF_INIT(PEER_MSG_MAX);
    struct check *x = arg;
    const struct settings_store *keep = &x->node->settings.store;
    const uint64_t keep_ms = keep->retention_ms > keep->retention_failed_ms
                                 ? keep->retention_ms
                                 : keep->retention_failed_ms;
    const char *owner = member_get_name(x->node, x->owner);
    const int64_t now_us = sys_wall_us();

    x->more = more && owner != NULL;
    x->len = 0;
    for (size_t i = 0; i < len && owner != NULL; i++) {
        const struct run *run = &runs[i];
        x->last = run->id;
        if (run_is_ended(run) && has_overdue_outbox_entry(run, now_us)) {
            x->is_old[x->len] = run->ended_us < now_us - GIVE_UP_US - (int64_t)keep_ms * 1000;
            x->v[x->len++] =
                (struct peer_about){ run->id, run->epoch, run->attempt, .known = false };
        }
    }
    if (x->len == 0) {
        read_replica_page(x);
        return;
    }
    peer_write_attempt_list(&body, x->v, x->len);
    peer_post(x->node, scope_of(x), owner, "/v1/peer/copies", &body, ANSWER_MS, on_owner_response,
              x);
}

void runs_check_overdue_outboxes(struct node *n, uint32_t owner)
{
    struct check *x = base_open(&n->scope, sizeof *x, NULL);

    x->node = n;
    x->owner = owner;
    x->more = true;
    read_replica_page(x);
}
