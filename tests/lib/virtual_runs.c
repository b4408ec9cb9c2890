#include "tests/lib/virtual_runs.h"
#include "agent/base/uv_bodies.h"

#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "agent/cluster/peer_msg.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/map.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    DOUBLE_US = 60 * 1000000,
    SILENT_US = 120 * 1000000, /* holders ask an owner once a minute */
    CANCEL_US = 60 * 1000000,  /* nothing of a run begins so long after its cancel */
    BEGUN_MAX = 24,
    ANSWER_US = 5000,
};

/* An attempt as it was given to an executor. */
struct begun {
    uint32_t epoch, attempt, owner, executor;
    uint64_t life; /* the owner's */
    bool began;
};

/* What a node said of a run that it spoke for. */
struct said {
    uint32_t epoch;
    bool ended;
};

struct tracked {
    struct ulid id;
    bool accepted, fails, unwanted, ended;
    uint32_t epoch; /* the highest that an owner spoke of */
    uint64_t silent_us, double_us, cancelled_us;
    uint64_t seen_us; /* for the first time, or as it was tried again */
    uint32_t begun_len, times;
    struct begun begun[BEGUN_MAX]; /* the last ones */
    struct said *said;             /* by the host's number */
};

static struct {
    struct tracked *runs;
    uint32_t len, cap;
    struct map by_id;
    uint32_t *ids; /* the hosts', as in runs */
    struct virtual_runs_counts *counts;
} all;

bool (*virtual_runs_calm)(uint64_t since_us);

static struct tracked *find(struct ulid id)
{
    struct tracked *x = map_get(&all.by_id, ulid_key(&id));

    if (x == NULL && all.len < all.cap) {
        x = &all.runs[all.len++];
        x->id = id;
        x->seen_us = virtual_now_us();
        x->said = mem_calloc(virtual_hosts_len, sizeof *x->said);
        INSIST(x->said != NULL && map_add(&all.by_id, ulid_key(&x->id), x) == 0);
    }
    virtual_check(x != NULL, "there are more runs than anybody asked for");
    return x;
}

static const char *name_of(const struct tracked *x)
{
    static char text[ULID_TEXT_CAP];

    ulid_format(x->id, text);
    return text;
}

/* ---- what is seen ---- */

static void on_change(void *arg, const struct run *run)
{
    const struct virtual_host *h = arg;
    struct tracked *x = find(run->id);
    struct said *s = &x->said[h->i];

    log_debug("run %s, epoch %u, attempt %u: %s on '%s'", name_of(x), run->epoch, run->attempt,
              run_state_name((enum run_state)run->state), run->node);
    if (run_owner(run) != all.ids[h->i] || h->dying) {
        return; /* a guest, or the word of another */
    }
    virtual_check(run->epoch >= s->epoch, "run %s went back from epoch %u to %u at %s", name_of(x),
                  s->epoch, run->epoch, h->name);
    virtual_check(!s->ended || run_is_ended(run) || run->epoch > s->epoch,
                  "run %s had ended in epoch %u at %s and is %s again", name_of(x), s->epoch,
                  h->name, run_state_name((enum run_state)run->state));
    *s = (struct said){ .epoch = run->epoch, .ended = run_is_ended(run) };
    if (run->epoch > x->epoch) {
        all.counts->taken_over += x->epoch != 0 && ulid_node(run->id) != all.ids[h->i] ? 1 : 0;
        x->epoch = run->epoch;
        x->ended = false;
    }
    x->ended = x->ended || (run->epoch == x->epoch && run_is_ended(run));
}

void virtual_runs_watch(struct virtual_host *h)
{
    INSIST(watch_run(h->node, NULL, on_change, h) != NULL);
}

void virtual_runs_disk_lost(const struct virtual_host *h)
{
    for (uint32_t i = 0; i < all.len; i++) {
        all.runs[i].said[h->i] = (struct said){ .epoch = 0 };
    }
}

static void remember(struct tracked *x, const struct begun *b)
{
    if (x->begun_len == BEGUN_MAX) {
        memmove(&x->begun[0], &x->begun[1], (BEGUN_MAX - 1) * sizeof x->begun[0]);
        x->begun_len--;
    }
    x->begun[x->begun_len++] = *b;
}

/* An offer leaves. It may arrive late, and after its sender has gone. */
static void on_sent(const struct virtual_host *from, const struct virtual_host *to,
                    const char *target, struct str body)
{
    struct peer_offer o;

    if (strcmp(target, "/v1/peer/offer") == 0 && peer_parse_run_offer(body, &o, NULL) == 0) {
        log_debug("%s offers attempt %u of run %s (epoch %u)", from->name, o.run.attempt,
                  name_of(find(o.run.id)), o.run.epoch);
        remember(find(o.run.id), &(struct begun){ .epoch = o.run.epoch,
                                                  .attempt = o.run.attempt,
                                                  .owner = from->i,
                                                  .executor = to->i,
                                                  .life = virtual_node_life(from) });
        peer_free_run_offer(&o);
    }
}

static void on_began(const struct virtual_host *h, struct ulid run, uint32_t attempt)
{
    struct tracked *x = find(run);
    struct begun me = { .epoch = x->said[h->i].epoch,
                        .attempt = attempt,
                        .owner = h->i,
                        .executor = h->i,
                        .life = virtual_node_life(h) };
    struct begun *mine = NULL;
    struct run guest;
    bool is_guest = h->node != NULL && executor_remote_attempt(h->node, run, &guest);
    /* An heir may still be the executor of what another heir had offered it. */
    bool own = !is_guest && virtual_node_is_ready(h) && runs_is_in_local_queue(h->node, run);

    /* The offer that this node took, the last one that has not begun. When all have, it is the same
     * attempt again. Two owners may have offered it the same number: the guest says whose it is. */
    for (uint32_t i = x->begun_len; i-- > 0 && !own && (mine == NULL || mine->began);) {
        struct begun *b = &x->begun[i];
        bool refused = is_guest && all.ids[b->owner] != run_owner(&guest);
        if (b->executor == h->i && b->attempt == attempt && !refused &&
            (mine == NULL || !b->began)) {
            mine = b;
        }
    }
    if (mine == NULL) {
        remember(x, &me);
        mine = &x->begun[x->begun_len - 1];
    }
    for (uint32_t i = 0; i < x->begun_len; i++) {
        const struct begun *b = &x->begun[i];
        virtual_check(!b->began || b->epoch != mine->epoch || b->attempt != mine->attempt ||
                          b->owner != mine->owner || b->life != mine->life,
                      "attempt %u of run %s (epoch %u) begins on %s, and had begun on n%u", attempt,
                      name_of(x), mine->epoch, h->name, b->executor);
    }
    mine->began = true;
    log_debug("attempt %u of run %s begins", attempt, name_of(x));
    virtual_check(x->cancelled_us == 0 || virtual_now_us() - x->cancelled_us < CANCEL_US,
                  "run %s was cancelled and begins again on %s", name_of(x), h->name);
    virtual_check(x->times == 0 || !virtual_runs_calm(x->seen_us),
                  "run %s begins again on %s, and nothing had happened", name_of(x), h->name);
    all.counts->begun++;
    all.counts->forwarded += mine->owner != h->i ? 1 : 0;
    all.counts->twice += x->times++ == 1 ? 1 : 0;
}

/* ---- what clients were told ---- */

void virtual_run_accepted(struct ulid id, bool fails)
{
    struct tracked *x = find(id);

    x->accepted = true;
    x->fails = fails;
}

void virtual_run_cancelled(struct ulid id, bool answered)
{
    struct tracked *x = find(id);

    x->unwanted = true;
    x->cancelled_us = answered ? virtual_now_us() : x->cancelled_us;
}

void virtual_run_retried(struct ulid id)
{
    struct tracked *x = find(id);

    x->cancelled_us = 0;
    x->times = 0;
}

bool virtual_run_has_ended(struct ulid id)
{
    return find(id)->ended;
}

struct virtual_host *virtual_run_speaker(struct ulid id)
{
    for (uint32_t i = 0; i < virtual_hosts_len; i++) {
        struct virtual_host *h = &virtual_hosts[i];
        if (virtual_node_is_ready(h) && runs_is_in_local_queue(h->node, id)) {
            return h;
        }
    }
    return NULL;
}

/* ---- once a second ---- */

static void ask(struct virtual_host *h, struct tracked *x);

/* Its end may have been stored just before its node was killed: then nobody heard of it. */
static void ask_all(struct tracked *x)
{
    for (uint32_t i = 0; i < virtual_hosts_len; i++) {
        if (virtual_node_is_ready(&virtual_hosts[i])) {
            ask(&virtual_hosts[i], x);
        }
    }
}

static void look_at(struct tracked *x)
{
    const struct virtual_host *v[16];
    const struct virtual_host *a = virtual_hosts;
    const struct virtual_host *b = NULL; /* speaks for it, too, and a sees it */
    size_t n = 0;
    uint64_t now = virtual_now_us();

    for (uint32_t i = 0; i < virtual_hosts_len && n < ARRAY_LEN(v); i++) {
        const struct virtual_host *h = &virtual_hosts[i];
        if (!virtual_node_is_ready(h) || !runs_is_in_local_queue(h->node, x->id)) {
            continue;
        }
        for (size_t k = 0; k < n; k++) {
            if (virtual_node_sees(h, v[k]) && virtual_node_sees(v[k], h)) {
                a = v[k];
                b = h;
            }
        }
        v[n++] = h;
    }
    x->silent_us = n != 0 || x->ended ? 0 : x->silent_us != 0 ? x->silent_us : now;
    x->double_us = b == NULL ? 0 : x->double_us != 0 ? x->double_us : now;
    if (x->silent_us != 0 && now - x->silent_us > SILENT_US / 2) {
        ask_all(x);
    }
    virtual_check(x->silent_us == 0 || now - x->silent_us < SILENT_US,
                  "run %s was accepted and nobody speaks for it", name_of(x));
    virtual_check(x->double_us == 0 || now - x->double_us < DOUBLE_US, "%s and %s speak for run %s",
                  a->name, b != NULL ? b->name : "", name_of(x));
}

void virtual_runs_look(void)
{
    for (uint32_t i = 0; i < all.len; i++) {
        if (all.runs[i].accepted) {
            look_at(&all.runs[i]);
        }
    }
}

/* ---- when all is calm ---- */

struct question {
    const struct virtual_host *host;
    struct tracked *x; /* NULL: how busy it is */
};

static struct {
    uint32_t pending; /* questions */
    const char *why;
    bool asked; /* by virtual_runs_settled() */
} calm;

static void on_free(void *arg, const struct answer_error *error, struct str text)
{
    AUTO_MEM struct question *q = arg;
    struct peer_answer a = { .says = PEER_SAYS_BUSY };

    calm.pending--;
    if (error != NULL || peer_answer_parse(text, &a, NULL) != 0 ||
        a.slots_free != virtual_jobs.slots) {
        log_debug("%s: %s, %u slots are free", q->host->name, peer_get_answer_code_name(a.says),
                  a.slots_free);
        calm.why = "a node holds room for something";
    }
}

/* What a run wrote is where the record is that speaks for it. When it began more than once, two
 * owners may each have had an attempt of this number: then either's output may be there. */
static void look_at_output(const struct question *q, const struct run *run)
{
    struct sandbox_output *o = NULL;
    struct sandbox_output_stat st = { .total = 0 };

    if (run->output_bytes == 0 || run_owner(run) != all.ids[q->host->i] || q->x->times > 1) {
        return;
    }
    int rc = bodies_open_output(&q->host->node->dirs, run->id, run->attempt, &o, NULL);
    rc = rc == 0 ? sandbox_output_stat(o, SANDBOX_STDOUT, &st, NULL) : rc;
    virtual_check(rc == 0 && st.total == run->output_bytes,
                  "run %s wrote %llu bytes, %s has %llu (%s)", name_of(q->x),
                  (unsigned long long)run->output_bytes, q->host->name,
                  (unsigned long long)st.total, err_name(rc));
    (void)sandbox_output_free(o);
}

static void look_at_end(const struct question *q, const struct run *run)
{
    enum run_state s = (enum run_state)run->state;

    virtual_check(s == RUN_SUCCEEDED || (s == RUN_CANCELLED && q->x->unwanted) ||
                      (q->x->fails &&
                       (run->reason == RUN_REASON_EXIT || run->reason == RUN_REASON_NODE_LOST)),
                  "run %s ended as %s at %s: %s, %s", name_of(q->x), run_state_name(s),
                  q->host->name, run_reason_name((enum run_reason)run->reason), run->detail);
}

/* It has no record of the run. */
static void look_for_rests(const struct question *q)
{
    char path[64];

    (void)snprintf(path, sizeof path, "spool/%s", name_of(q->x));
    const struct job_body_key row = { q->x->id, JOB_BODY_PAYLOAD, 0 };
    if (faccessat(q->host->dir, path, F_OK, 0) == 0 ||
        job_bodies_read(q->host->node->dirs.rows, row, NULL) == 0) {
        log_debug("%s has %s", q->host->name, path);
        calm.why = "a payload is left of a run that is forgotten";
    }
    if (virtual_boxes_have(q->host, q->x->id, false)) {
        log_debug("%s has a directory of run %s", q->host->name, name_of(q->x));
        calm.why = "a directory is left of a run that is another node's";
    }
}

static void on_where(void *arg, const struct answer_error *error, struct str text)
{
    AUTO_MEM struct question *q = arg;
    AUTO_JSON struct json_doc *doc = NULL;
    struct run run;

    calm.pending--;
    if (error != NULL || json_parse(text.p, text.n, NULL, &doc, NULL) != 0) {
        calm.why = "a node does not answer";
        return;
    }
    const struct json *record = json_get(json_root(doc), "run");
    if (record == NULL) {
        look_for_rests(q);
        return;
    }
    INSIST(run_from_json(record, &run, NULL) == 0);
    if (!run_is_ended(&run)) {
        log_debug("%s has run %s as %s, epoch %u", q->host->name, name_of(q->x),
                  run_state_name((enum run_state)run.state), run.epoch);
        calm.why = "a node has a record of a run that has not ended";
        return;
    }
    q->x->ended = q->x->ended || run.epoch >= q->x->epoch || run.state != RUN_LOST;
    if (calm.asked && q->x->accepted) {
        look_at_end(q, &run);
        look_at_output(q, &run);
    }
}

static void ask(struct virtual_host *h, struct tracked *x)
{
    AUTO_BUF struct buf body = BUF_INIT(4096);
    struct question *q = mem_alloc(sizeof *q);
    struct virtual_host *was = virtual_be(h);

    INSIST(q != NULL);
    *q = (struct question){ .host = h, .x = x };
    if (x != NULL) {
        const struct peer_about about = { .id = x->id, .epoch = 1, .attempt = 1 };
        peer_write_attempt_list(&body, &about, 1);
    }
    calm.pending++;
    node_peer_asks(h->node, x != NULL ? NODE_ASK_WHERE : NODE_ASK_PROBE, STR("client"),
                   buf_str(&body), x != NULL ? on_where : on_free, q);
    (void)virtual_be(was);
}

static void await_answers(void)
{
    while (calm.pending != 0) {
        virtual_run(virtual_now_us() + ANSWER_US);
    }
}

static bool is_empty(const struct virtual_host *h, const char *path)
{
    int fd = sys_open_dir(h->dir, path, false);
    DIR *dir = fd >= 0 ? fdopendir(fd) : NULL;
    const struct dirent *entry;
    bool empty = dir != NULL;

    while (empty && (entry = readdir(dir)) != NULL) {
        empty = entry->d_name[0] == '.';
    }
    if (dir != NULL) {
        (void)closedir(dir);
    }
    return empty;
}

bool virtual_runs_settled(const char **ret_why)
{
    await_answers();
    calm.asked = true;
    calm.why = NULL;
    for (uint32_t i = 0; i < all.len; i++) {
        calm.why = all.runs[i].accepted && !all.runs[i].ended ? "a run has not ended" : calm.why;
    }
    for (uint32_t i = 0; i < virtual_hosts_len; i++) {
        struct virtual_host *h = &virtual_hosts[i];
        calm.why = !virtual_node_is_ready(h)         ? "a node is not ready"
                   : virtual_boxes_len(h, true) != 0 ? "something runs"
                   : !is_empty(h, "db/guests")       ? "a node has a guest"
                                                     : calm.why;
    }
    for (uint32_t i = 0; i < virtual_hosts_len && calm.why == NULL; i++) {
        ask(&virtual_hosts[i], NULL);
        for (uint32_t k = 0; k < all.len; k++) {
            ask(&virtual_hosts[i], &all.runs[k]);
        }
        await_answers();
    }
    calm.asked = false;
    log_debug("settled: %s", calm.why != NULL ? calm.why : "yes");
    *ret_why = calm.why;
    return calm.why == NULL;
}

/* ---- start and end ---- */

void virtual_runs_start(uint32_t runs, struct virtual_runs_counts *counts)
{
    all.cap = runs;
    all.len = 0;
    all.counts = counts;
    all.runs = mem_calloc(runs, sizeof *all.runs);
    all.ids = mem_calloc(virtual_hosts_len, sizeof *all.ids);
    INSIST(all.runs != NULL && all.ids != NULL);
    map_init(&all.by_id, SIZE_MAX, 1, 2);
    for (uint32_t i = 0; i < virtual_hosts_len; i++) {
        struct digest d;
        char name[16];
        int n = snprintf(name, sizeof name, "n%u", i);
        digest_of(DIGEST_SHA256, name, (size_t)n, &d);
        all.ids[i] =
            (uint32_t)d.b[0] << 24 | (uint32_t)d.b[1] << 16 | (uint32_t)d.b[2] << 8 | d.b[3];
    }
    virtual_sent = on_sent;
    virtual_box_began = on_began;
}

void virtual_runs_stop(void)
{
    for (uint32_t i = 0; i < all.len; i++) {
        mem_free(all.runs[i].said);
    }
    map_release(&all.by_id);
    all.runs = mem_free(all.runs);
    all.ids = mem_free(all.ids);
}
