/*
 * A replica node asks the witness of its replicas (ownership.h) whether it has the runs. The
 * witness sends the records that it has, and the runs that it lacks get a verdict (uv_judge.c). An
 * owner is asked only about the unfinished runs whose replicas differ (uv_digest.c).
 *
 * The owner is also asked about ended runs whose outbox (call-backs and `after` jobs) has an
 * overdue entry. A replica node that was away may have missed the update that marks the entry as
 * done, and would deliver it again after a failover.
 */
#include "agent/runs/replicas/uv_ownership.h"
#include "common/code_probe.h"
#include "common/sys/sys.h"

#define OVERDUE_US (INT64_C(60) * 1000000)
/* Ten days: longer than any call-back is retried. */
#define GIVE_UP_US (INT64_C(10) * 86400 * 1000000)

enum subject { UNFINISHED_AT_OWNER, OUTBOXES_AT_OWNER, UNFINISHED_AT_SUCCESSOR };

struct check {
    struct node *node;
    enum subject subject;
    uint32_t witness;
    uint64_t began_ms;
    struct runs_digest_search *search; /* NULL: the pages come from the store */
    struct ulid last;                  /* cursor in the store */
    bool more;
    bool is_unsettled; /* a run has got no verdict, so the witness has to be asked again */
    /* The current page: */
    size_t len;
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
    struct node *n = x->node;
    const uint64_t now = loop_now_ms(n->loop);

    if (x->subject == UNFINISHED_AT_OWNER && x->is_unsettled) {
        /* The pause grows with the time that the check took, so a slow owner gets a rest. */
        const uint64_t pause_ms = RUNS_ASK_AGAIN_MS + now - x->began_ms;
        runs_get_contact(n, x->witness)->asked_ms =
            pause_ms < CONTACT_ASK_MS ? now - CONTACT_ASK_MS + pause_ms : now;
    } else if (x->subject == UNFINISHED_AT_OWNER) {
        struct contact *owner = &runs_get_contact(n, x->witness)->core;
        owner->reported_ms = now;
        owner->has_sent_late_records &= owner->state != CONTACT_REACHABLE;
    } else if (x->subject == UNFINISHED_AT_SUCCESSOR && x->is_unsettled) {
        runs_schedule_replica_scan(n);
    }
    (void)scope_end(scope_of(x));
}

static void on_page_read(void *arg, int status, const struct run *runs, size_t len, bool more);

static void read_next_page(struct check *x)
{
    struct job_store *store = x->node->store;

    x->len = 0;
    x->runs = scope_free(x->runs);
    x->questions = scope_free(x->questions);
    if (!x->more) {
        finish_check(x);
    } else if (x->search != NULL) {
        runs_continue_digest_search(x->search);
    } else if (x->subject == OUTBOXES_AT_OWNER) {
        base_asked(job_store_open_replicas(store, scope_of(x), x->witness, x->last,
                                           PEER_MSG_CHECK_MAX, on_page_read, x));
    } else {
        base_asked(job_store_replicas(store, scope_of(x), x->witness, x->last, PEER_MSG_CHECK_MAX,
                                      on_page_read, x));
    }
}

static void on_page_judged(void *arg, const struct runs_judged *result)
{
    struct check *x = arg;

    x->is_unsettled |= result->undecided != 0;
    read_next_page(x);
}

static void on_witness_answered(void *arg)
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
        if (x->subject != OUTBOXES_AT_OWNER) {
            CODE_PROBE_IF(failover_owner_lacks_run, x->subject == UNFINISHED_AT_OWNER);
            CODE_PROBE_IF(failover_successor_lacks_replica, x->subject == UNFINISHED_AT_SUCCESSOR);
            x->runs[lacked++] = *run;
        } else if (is_outbox_given_up(x->node, run)) {
            runs_delete_replica(x->node, run->id); /* the owner has delivered and deleted it */
        }
    }
    runs_judge_replicas(x->node, scope_of(x), x->runs, lacked,
                        x->subject == UNFINISHED_AT_SUCCESSOR ? RUNS_JUDGE_SUCCESSOR_LACKS
                                                              : RUNS_JUDGE_OWNER_LACKS,
                        on_page_judged, x);
}

static void add_run_to_page(struct check *x, const struct run *run, size_t cap)
{
    if (x->len == 0) {
        x->runs = scope_alloc(scope_of(x), cap * sizeof *x->runs, NULL);
        x->questions = scope_alloc(scope_of(x), cap * sizeof *x->questions, NULL);
    }
    x->runs[x->len] = *run;
    x->questions[x->len] = inquiry_make_question(run);
    x->questions[x->len++].preferred = x->witness;
}

static void ask_witness(struct check *x)
{
    if (x->len == 0) {
        read_next_page(x);
    } else {
        runs_inquire_about_runs(x->node, scope_of(x), x->witness, x->questions, x->len,
                                on_witness_answered, x);
    }
}

static void on_page_read(void *arg, int status, const struct run *runs, size_t len, bool more)
{
    struct check *x = arg;

    x->is_unsettled |= status != 0;
    x->more = more && len != 0;
    for (size_t i = 0; i < len; i++) {
        x->last = runs[i].id;
        if (x->subject != OUTBOXES_AT_OWNER ||
            (run_is_ended(&runs[i]) && has_overdue_outbox_entry(&runs[i], sys_wall_us()))) {
            add_run_to_page(x, &runs[i], len);
        }
    }
    ask_witness(x);
}

static struct check *create_check(struct node *n, enum subject subject, uint32_t witness)
{
    struct check *x = scope_open(&n->scope, sizeof *x, NULL);

    *x = (struct check){ n, subject, witness, loop_now_ms(n->loop),
                         .more = subject != UNFINISHED_AT_SUCCESSOR };
    return x;
}

void runs_ask_owner_about_replicas(struct node *n, uint32_t owner)
{
    const struct member *m = member_find_live_by_id(n, owner);
    struct check *x = create_check(n, UNFINISHED_AT_OWNER, owner);

    runs_get_contact(n, owner)->asked_ms = loop_now_ms(n->loop);
    if (m != NULL) {
        x->search = runs_begin_digest_search(n, scope_of(x), owner, on_page_read, x);
    } else {
        read_next_page(x);
    }
    read_next_page(create_check(n, OUTBOXES_AT_OWNER, owner));
}

void runs_ask_successors_about_replicas(struct node *n, const struct run *runs,
                                        const uint32_t *successors, size_t len)
{
    for (size_t first = 0; first < len; first++) {
        const uint32_t id = successors[first];
        if (member_find_live_by_id(n, id) == NULL || runs_id_list_contains(successors, first, id)) {
            continue;
        }
        struct check *x = create_check(n, UNFINISHED_AT_SUCCESSOR, id);
        for (size_t i = first; i < len; i++) {
            if (successors[i] == id) {
                add_run_to_page(x, &runs[i], len - first);
            }
        }
        ask_witness(x);
    }
}
