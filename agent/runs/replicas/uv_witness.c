/*
 * A replica node asks the owner of its replicas whether it has the runs. The owner sends the
 * records that it has, and the runs that it lacks get a verdict (uv_judge.c). It is asked only
 * about the unfinished runs whose replicas differ (uv_digest.c).
 *
 * The owner is also asked about ended runs whose outbox (call-backs and `after` jobs) has an
 * overdue entry. A replica node that was away may have missed the update that marks the entry as
 * done, and would deliver it again after a failover.
 */
#include <errno.h>

#include "agent/runs/replicas/uv_ownership.h"
#include "common/code_probe.h"
#include "common/sys/sys.h"

#define OVERDUE_US (INT64_C(60) * 1000000)
/* Ten days: longer than any call-back is retried. */
#define GIVE_UP_US (INT64_C(10) * 86400 * 1000000)

struct check {
    struct node *node;
    uint32_t owner;
    uint64_t began_ms;
    struct runs_digest_search *search; /* NULL: the check is about outboxes */
    struct ulid last;                  /* cursor in the store, for outboxes */
    bool more;
    bool is_unsettled; /* a run has got no verdict, so the owner has to be asked again */
    /* The current page: */
    size_t len, reads;
    struct run *runs;
    struct inquiry *questions;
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

/* Is the replica past its retention time, and kept only because of its outbox? */
static bool is_outbox_given_up(const struct node *n, const struct run *run)
{
    const struct settings_store *keep = &n->settings.store;
    const uint64_t keep_ms = keep->retention_ms > keep->retention_failed_ms
                                 ? keep->retention_ms
                                 : keep->retention_failed_ms;

    return run->ended_us < sys_wall_us() - GIVE_UP_US - (int64_t)keep_ms * 1000;
}

static void finish_check(struct check *x)
{
    struct runs_contact *owner = runs_get_contact(x->node, x->owner);
    const uint64_t now = loop_now_ms(x->node->loop);

    if (x->search != NULL && x->is_unsettled) {
        /* The pause grows with the time that the check took, so a slow owner gets a rest. */
        const uint64_t pause_ms = RUNS_ASK_AGAIN_MS + now - x->began_ms;
        owner->asked_ms = pause_ms < CONTACT_ASK_MS ? now - CONTACT_ASK_MS + pause_ms : now;
    } else if (x->search != NULL) {
        owner->core.reported_ms = now;
        owner->core.has_sent_late_records &= owner->core.state != CONTACT_REACHABLE;
    }
    (void)scope_end(scope_of(x));
}

static job_store_runs_fn on_outboxes_read;

static void read_next_page(struct check *x)
{
    x->len = 0;
    x->runs = scope_free(x->runs);
    x->questions = scope_free(x->questions);
    if (!x->more) {
        finish_check(x);
    } else if (x->search != NULL) {
        runs_continue_digest_search(x->search);
    } else {
        job_store_open_replicas(x->node->store, scope_of(x), x->owner, x->last, PEER_MSG_CHECK_MAX,
                                on_outboxes_read, x);
    }
}

static void on_page_judged(void *arg, const struct runs_judged *result)
{
    struct check *x = arg;

    x->is_unsettled |= result->undecided != 0;
    read_next_page(x);
}

static void on_owner_answered(void *arg)
{
    struct check *x = arg;
    size_t lacked = 0;

    if (x->questions[0].answers.silence != OWNERSHIP_NO_SILENCE) {
        x->is_unsettled = true;
        finish_check(x);
        return;
    }
    for (size_t i = 0; i < x->len; i++) {
        const struct run *run = &x->runs[i];
        if (x->questions[i].found_at[INQUIRY_RECORD] != 0) {
            continue;
        }
        if (x->search != NULL) {
            CODE_PROBE(failover_owner_lacks_run);
            x->runs[lacked++] = *run;
        } else if (is_outbox_given_up(x->node, run)) {
            runs_delete_replica(x->node, run->id); /* the owner has delivered and deleted it */
        }
    }
    runs_judge_replicas(x->node, scope_of(x), x->runs, lacked, RUNS_JUDGE_OWNER_LACKS,
                        on_page_judged, x);
}

static void begin_page(struct check *x, int status, size_t cap, bool more)
{
    x->is_unsettled |= status != 0;
    x->more = more;
    if (cap != 0) {
        x->runs = scope_alloc(scope_of(x), cap * sizeof *x->runs, NULL);
        x->questions = scope_alloc(scope_of(x), cap * sizeof *x->questions, NULL);
    }
}

static void add_run_to_page(struct check *x, const struct run *run)
{
    x->runs[x->len] = *run;
    x->questions[x->len++] = inquiry_make_question(run);
}

static void ask_owner(struct check *x)
{
    if (x->len == 0) {
        read_next_page(x);
    } else {
        runs_inquire_about_runs(x->node, scope_of(x), x->owner, x->questions, x->len,
                                on_owner_answered, x);
    }
}

static void on_outboxes_read(void *arg, int status, const struct run *runs, size_t len, bool more)
{
    struct check *x = arg;

    begin_page(x, status, len, more && len != 0);
    for (size_t i = 0; i < len; i++) {
        x->last = runs[i].id;
        if (run_is_ended(&runs[i]) && has_overdue_outbox_entry(&runs[i], sys_wall_us())) {
            add_run_to_page(x, &runs[i]);
        }
    }
    ask_owner(x);
}

static void on_replica_read(void *arg, int status, const struct run *run, bool own)
{
    struct check *x = arg;

    x->is_unsettled |= status != 0 && status != -ENOENT;
    /* The run may have ended, or have got another owner, since its replica was hashed. */
    if (status == 0 && !run_is_ended(run) && run_owner(run) == x->owner) {
        add_run_to_page(x, run);
    }
    if (--x->reads == 0) {
        ask_owner(x);
    }
}

static void read_differing_replicas(void *arg, int status, const struct ulid *ids, size_t len)
{
    struct check *x = arg;

    begin_page(x, status, len, len != 0);
    x->reads = len;
    for (size_t i = 0; i < len; i++) {
        job_store_get_known(x->node->store, scope_of(x), ids[i], on_replica_read, x);
    }
    if (len == 0) {
        finish_check(x);
    }
}

static struct check *create_check(struct node *n, uint32_t owner)
{
    struct check *x = scope_open(&n->scope, sizeof *x, NULL);

    *x = (struct check){ n, owner, loop_now_ms(n->loop), .more = true };
    return x;
}

void runs_ask_owner_about_replicas(struct node *n, uint32_t owner)
{
    if (member_find_live_by_id(n, owner) == NULL) {
        return;
    }
    struct check *x = create_check(n, owner);
    runs_get_contact(n, owner)->asked_ms = loop_now_ms(n->loop);
    x->search = runs_begin_digest_search(n, scope_of(x), owner, read_differing_replicas, x);
    read_next_page(create_check(n, owner));
}
