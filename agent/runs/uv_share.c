/*
 * What this node tells of the places that jobs with a `concurrency` take here, and what the others'
 * rows leave to it (share.h).
 *
 * Rows can be seconds old, so they only say how many places are due to a node. A node gives places
 * up at once, but takes more only after it has asked everybody who may hold some: the members whose
 * rows name the job, those it lately talked to about it, and the job's first member in rendezvous
 * order, which names the others that have asked lately. Each answers how many places it keeps, and
 * takes no more before it has asked in its turn. A job's first run at a node asks while its record
 * is written. A member with more jobs than its row can name is asked about every job.
 */
#include "agent/cluster/rows.h"
#include "agent/runs/share.h"
#include "agent/runs/uv_runs_internal.h"
#include "common/mem.h"
#include "common/rendezvous.h"
#include "common/sys/sys.h"

/* Places that cannot be dealt out evenly change hands every TURN_US. Who loses one lets it go at
 * once, who gets it waits HANDOVER_US, in which the others' rows arrive. */
enum { TURN_US = 10000000, HANDOVER_US = 1000000 };

enum {
    SETTLE_MS = 1000,   /* answers count for more than rows, which may be older */
    REMEMBER_MS = 5000, /* until a member's row names the job, also on a busy cluster */
    ANSWER_MS = 250,
    CONTACTS_MAX = 4096,
};

/* A member that lately had runs of a job. Of this node itself: it has just had its answers. */
struct contact {
    struct list link;
    uint32_t job, node;
    uint64_t until_ms;
};

/* The others are being asked. */
struct asking {
    struct list link;
    struct node *node;
    uint32_t job, limit;
    uint32_t most; /* this node takes no more, whatever the answers are */
    bool waits;    /* a run waits for a place; else the node has none to spare */
    uint64_t kept; /* by those that have answered */
    size_t pending;
    size_t asked_len;
    struct asked {
        struct asking *all;
        uint32_t member;
        bool lately; /* it had runs a moment ago, of which its row may not tell yet */
    } asked[SHARE_RIVALS_MAX];
};

struct limited {
    char name[RUN_JOB_CAP];
    uint32_t limit;
    uint32_t held; /* places that this node may fill */
    struct share_use own;
    struct share all;
};

static bool is_limited(const struct job_job_counts *job)
{
    return job->concurrency != 0 && job->job[0] != '\0';
}

static void limited_init(const struct node *n, const struct job_job_counts *job, struct limited *l)
{
    *l = (struct limited){ .limit = job->concurrency,
                           .held = job->share,
                           .own = { .job = cluster_id_of(str_of(job->job)),
                                    .active = (uint32_t)job->active,
                                    .wants = job->wants } };
    (void)str_copy(l->name, sizeof(l->name), str_of(job->job));
    l->all.v[l->all.len++] = (struct share_rival){ n->id32, l->own.active };
}

/* All jobs with a limit that have runs here, for the caller to free; NULL when there is none. */
static struct limited *jobs_here(const struct node *n, size_t *ret_len)
{
    const void *pos = NULL;
    struct job_job_counts job;
    size_t len = 0;

    while (job_core_each(queue_of(n), &pos, &job)) {
        len += is_limited(&job) ? 1 : 0;
    }
    struct limited *v = len != 0 ? base_new(len * sizeof *v, "the jobs with a limit") : NULL;
    pos = NULL;
    for (size_t i = 0; i < len && job_core_each(queue_of(n), &pos, &job);) {
        if (is_limited(&job)) {
            limited_init(n, &job, &v[i++]);
        }
    }
    *ret_len = len;
    return v;
}

static void tell(struct node *n, const struct limited *v, size_t len)
{
    struct share_use own[SHARE_JOBS_MAX];
    AUTO_BUF struct buf out = BUF_INIT(SHARE_BYTES);

    for (size_t i = 0; i < len && i < SHARE_JOBS_MAX; i++) {
        own[i] = v[i].own;
    }
    share_uses_write(&out, own, len);
    if (buf_error(&out) == 0) {
        cluster_write(n, TABLE_RUNS, STR(ROW_SHARES), buf_str(&out));
    }
}

/* What a member's row says; the number of jobs in v. */
static size_t row_read(const struct node *n, const struct member *m, struct share_use *v)
{
    struct table_row_view row;

    return table_get(table_core(n->table), TABLE_RUNS, str_of(m->name), STR(ROW_SHARES), &row)
               ? share_uses_parse(row.value, v)
               : 0;
}

/* May a live member hold places of jobs that its row does not name? */
static bool has_unnamed_jobs(const struct node *n, const struct member *m)
{
    struct table_row_view row;

    return m != NULL && m->alive && !m->hidden &&
           table_get(table_core(n->table), TABLE_RUNS, str_of(m->name), STR(ROW_SHARES), &row) &&
           share_uses_truncated(row.value);
}

static bool are_rows_complete(const struct node *n)
{
    LIST_EACH (pos, member_list(n)) {
        if (has_unnamed_jobs(n, LIST_ITEM(pos, struct member, link))) {
            return false;
        }
    }
    return true;
}

/* What the members' rows say of the jobs that have runs here. */
static void hear(const struct node *n, struct limited *v, size_t len)
{
    struct share_use uses[SHARE_JOBS_MAX];

    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        size_t uses_len = m->alive && !m->hidden ? row_read(n, m, uses) : 0;
        for (size_t i = 0; i < uses_len; i++) {
            for (size_t k = 0; k < len; k++) {
                if (uses[i].job == v[k].own.job) {
                    share_add(&v[k].all, &uses[i], m->id);
                }
            }
        }
    }
}

static uint32_t share_now(const struct node *n, struct limited *l)
{
    uint64_t now = (uint64_t)sys_wall_us();
    uint32_t share = share_of(&l->all, l->limit, n->id32, now / TURN_US);
    uint32_t before = share_of(&l->all, l->limit, n->id32, (now - HANDOVER_US) / TURN_US);

    return share < before ? share : before;
}

static uint32_t least(uint32_t a, uint32_t b)
{
    return a < b ? a : b;
}

static void hold(struct node *n, struct limited *l, uint32_t places)
{
    struct job_event ev = { .type = JOB_EV_SHARE, .job = l->name, .share = places };

    l->held = places;
    runs_step_job(n, &ev);
}

/* Finds one job among those with runs here, with what the rows say of it. */
static bool job_here(const struct node *n, uint32_t job, struct limited *ret)
{
    const void *pos = NULL;
    struct job_job_counts counts;

    while (job_core_each(queue_of(n), &pos, &counts)) {
        if (is_limited(&counts) && cluster_id_of(str_of(counts.job)) == job) {
            limited_init(n, &counts, ret);
            hear(n, ret, 1);
            return true;
        }
    }
    return false;
}

static struct asking *asking_of(const struct node *n, uint32_t job)
{
    LIST_EACH (l, &n->runs->shares.asking) {
        struct asking *a = LIST_ITEM(l, struct asking, link);
        if (a->job == job) {
            return a;
        }
    }
    return NULL;
}

/* ---- whom this node has talked to ---- */

static bool is_current(const struct node *n, const struct contact *c, uint32_t job)
{
    return c->job == job && c->until_ms > loop_now_ms(n->loop);
}

static bool has_just_asked(const struct node *n, uint32_t job)
{
    LIST_EACH (l, &n->runs->shares.contacts) {
        const struct contact *c = LIST_ITEM(l, struct contact, link);
        if (is_current(n, c, job) && c->node == n->id32) {
            return true;
        }
    }
    return false;
}

static void remember(struct node *n, uint32_t job, uint32_t member, uint64_t ms)
{
    struct list *all = &n->runs->shares.contacts;
    uint64_t now = loop_now_ms(n->loop);
    size_t len = 0;

    LIST_EACH_SAFE (l, all) {
        struct contact *old = LIST_ITEM(l, struct contact, link);
        if (old->until_ms <= now || (old->job == job && old->node == member)) {
            list_remove(l);
            mem_free(old);
        } else {
            len++;
        }
    }
    struct contact *c = len < CONTACTS_MAX ? mem_alloc(sizeof *c) : NULL;
    if (c != NULL) { /* else only its row names the member */
        *c = (struct contact){ .job = job, .node = member, .until_ms = now + ms };
        list_push_back(all, &c->link);
    }
}

/* ---- another node asks ---- */

/* Gives up what is not due to this node beside `member`, and returns the places that it keeps. If
 * runs wait there and none here, half of the empty places go, too. */
static uint32_t keep_places(struct node *n, struct limited *l, uint32_t member, bool waits)
{
    const struct share_use newcomer = { .job = l->own.job, .wants = true };
    const uint32_t active = l->own.active;
    struct asking *a = asking_of(n, l->own.job);

    share_add(&l->all, &newcomer, member);
    const uint32_t due = share_now(n, l);
    uint32_t kept = least(l->held, due);
    if (a == NULL && waits && !l->own.wants && kept > active) {
        kept = active + (kept - active) / 2;
    }
    if (a != NULL) {
        a->most = least(a->most, due);
    }
    const uint32_t most = a != NULL && a->most > kept ? a->most : kept;
    hold(n, l, kept);
    return most > active ? most : active;
}

/* {"<job>":[0, whether a run waits]} asks; the answer is {"<node>":[places that it keeps, 1], …}:
 * this node if it has runs of the job, and the others that lately had some. */
void runs_asked_for_places(struct node *n, struct query *q, struct str from, struct str body)
{
    struct share_use uses[SHARE_JOBS_MAX];
    struct limited here;
    const uint32_t member = cluster_id_of(from);
    size_t told = 0;

    if (share_uses_parse(body, uses) != 1) {
        query_refuse(q, ANSWER_BAD_JSON, "one job is wanted");
        return;
    }
    const struct share_use asked = uses[0];
    struct asking *own = asking_of(n, asked.job);
    if (job_here(n, asked.job, &here)) {
        uses[told++] =
            (struct share_use){ n->id32, keep_places(n, &here, member, asked.wants), true };
    } else if (own != NULL) {
        own->most = 0; /* its runs are over, and this answer says that it keeps nothing */
    }
    struct list *all = &n->runs->shares.contacts;
    for (struct list *l = all->prev; l != all && told < SHARE_JOBS_MAX; l = l->prev) {
        const struct contact *c = LIST_ITEM(l, struct contact, link); /* the newest first */
        if (is_current(n, c, asked.job) && c->node != member && c->node != n->id32) {
            uses[told++] = (struct share_use){ c->node, 0, true };
        }
    }
    remember(n, asked.job, member, REMEMBER_MS);
    share_uses_write(&q->text, uses, told);
    query_text(q);
}

/* ---- this node asks ---- */

static void ask(struct asking *a, uint32_t member, bool lately);

static void asked_enough(struct asking *a)
{
    struct node *n = a->node;
    struct limited here;
    const uint32_t job = a->job;
    const uint32_t places = least(a->most, a->kept < a->limit ? a->limit - (uint32_t)a->kept : 0);

    list_remove(&a->link);
    (void)scope_end(scope_of(a));
    if (job_here(n, job, &here) && places > here.held) {
        remember(n, job, n->id32, SETTLE_MS);
        hold(n, &here, places);
    }
}

/* A member that does not answer is of an older release, or away: its row has to do. */
static void keep_by_row(struct asking *a, uint32_t member)
{
    struct share_use uses[SHARE_JOBS_MAX];
    const struct member *m = member_by_id(a->node, member);
    size_t len = m != NULL && m->alive ? row_read(a->node, m, uses) : 0;

    for (size_t i = 0; i < len; i++) {
        a->kept += uses[i].job == a->job ? uses[i].active : 0;
    }
}

static void on_answer(void *arg, const struct peer_call_end *end)
{
    const struct asked *one = arg;
    struct asking *a = one->all;
    struct share_use uses[SHARE_JOBS_MAX];
    size_t len = end->rc == 0 ? share_uses_parse(end->text, uses) : 0;

    for (size_t i = 0; i < len; i++) {
        if (uses[i].job == one->member) {
            a->kept += uses[i].active;
            remember(a->node, a->job, one->member, REMEMBER_MS);
        } else {
            ask(a, uses[i].job, true);
        }
    }
    if (end->rc != 0 &&
        (one->lately || has_unnamed_jobs(a->node, member_by_id(a->node, one->member)))) {
        a->most = 0; /* it may hold all places */
    } else if (end->rc != 0) {
        keep_by_row(a, one->member);
    }
    if (--a->pending == 0) {
        asked_enough(a);
    }
}

static void ask(struct asking *a, uint32_t member, bool lately)
{
    const struct share_use use = { .job = a->job, .wants = a->waits };
    const struct member *m = member_by_id(a->node, member);
    AUTO_BUF struct buf body = BUF_INIT(SHARE_BYTES);

    for (size_t i = 0; i < a->asked_len; i++) {
        m = a->asked[i].member == member ? NULL : m;
    }
    if (m == NULL || !m->alive || a->asked_len == ARRAY_LEN(a->asked)) {
        return;
    }
    struct asked *one = &a->asked[a->asked_len++];
    *one = (struct asked){ a, member, lately };
    a->pending++;
    share_uses_write(&body, &use, 1);
    peer_post(a->node, scope_of(a), m->name, "/v1/peer/places", &body, ANSWER_MS, on_answer, one);
}

static void ask_those_with_runs(struct asking *a)
{
    struct share_use uses[SHARE_JOBS_MAX];

    LIST_EACH (pos, member_list(a->node)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        size_t len = m->alive ? row_read(a->node, m, uses) : 0;
        for (size_t i = 0; i < len; i++) {
            if (uses[i].job == a->job) {
                ask(a, m->id, false);
            }
        }
        if (has_unnamed_jobs(a->node, m)) {
            ask(a, m->id, false);
        }
    }
}

/* Asks for up to `most` places in all. */
static void ask_all(struct node *n, const struct limited *l, uint32_t most, bool waits)
{
    struct asking *a = base_open(&n->scope, sizeof *a, NULL);
    uint32_t ids[MEMBER_IDS_MAX];
    uint32_t first = n->id32;

    *a = (struct asking){
        .node = n, .job = l->own.job, .limit = l->limit, .most = most, .waits = waits
    };
    list_push_back(&n->runs->shares.asking, &a->link);
    LIST_EACH (pos, &n->runs->shares.contacts) {
        const struct contact *c = LIST_ITEM(pos, struct contact, link);
        if (is_current(n, c, a->job)) {
            ask(a, c->node, true);
        }
    }
    (void)rendezvous_pick(rendezvous_key(str_of(l->name)), ids, member_ids(n, ids, MEMBER_IDS_MAX),
                          &first, 1);
    ask(a, first, false);
    ask_those_with_runs(a);
    if (a->pending == 0) {
        asked_enough(a);
    }
}

void runs_share_first(struct node *n, const char *job)
{
    struct limited here;

    if (!job_here(n, cluster_id_of(str_of(job)), &here)) {
        return;
    }
    hold(n, &here, 0);
    /* The answers for an earlier run may still be under way, and then count for this one. */
    if (asking_of(n, here.own.job) == NULL) {
        ask_all(n, &here, here.limit, true);
    }
}

void runs_share_init(struct node *n)
{
    list_init(&n->runs->shares.asking);
    list_init(&n->runs->shares.contacts);
}

void runs_share_free(struct node *n)
{
    LIST_EACH_SAFE (l, &n->runs->shares.contacts) {
        mem_free(LIST_ITEM(l, struct contact, link));
    }
}

/* ---- all the time ---- */

/* Gives up the places that are not due any more, or asks for those that are. */
static void adjust(struct node *n, struct limited *l)
{
    /* A queue that began without asking, as after a restart, goes by the rows if they tell all. */
    if (l->held == UINT32_MAX && !are_rows_complete(n)) {
        hold(n, l, 0);
    }
    const uint32_t due = share_now(n, l);
    const bool full = l->own.active != 0 && l->own.active >= l->held;

    if (due < l->held && (l->held == UINT32_MAX || !has_just_asked(n, l->own.job))) {
        hold(n, l, due);
    } else if (due > l->held && (l->own.wants || full) && asking_of(n, l->own.job) == NULL) {
        ask_all(n, l, due, l->own.wants);
    }
}

void runs_share_look(struct node *n)
{
    size_t len = 0;
    AUTO_MEM struct limited *v = jobs_here(n, &len);

    if (len == 0 && !n->runs->shares.told) {
        return;
    }
    tell(n, v, len);
    n->runs->shares.told = len != 0;
    hear(n, v, len);
    for (size_t i = 0; i < len; i++) {
        adjust(n, &v[i]);
    }
}
