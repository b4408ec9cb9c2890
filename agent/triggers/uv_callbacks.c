/* Call-backs out: what a document says, what a run's end means to it, start and end. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "agent/base/event.h"
#include "agent/triggers/cloudevent.h"
#include "agent/triggers/uv_callbacks_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { READ_AGAIN_MS = 5000 };

/* ---- ends of runs ---- */

static void body_make(const struct node *n, const struct callbacks_delivery *d,
                      const struct run *run, struct buf *out)
{
    char source[RUN_NODE_CAP + 16];
    char id[ULID_TEXT_CAP];
    struct json_w w;
    struct event_head head = { .id = d->id,
                               .source = source,
                               .type = d->type,
                               .subject = id,
                               .job = run->job,
                               .time_us = run->ended_us };

    ulid_format(run->id, id);
    (void)snprintf(source, sizeof source, "/v1/nodes/%.63s", n->settings.node.name);
    json_w_init(&w, out, false);
    event_open(&w, &head);
    run_to_json(&w, run);
    json_w_end(&w);
}

static void call_back(struct callbacks *c, const struct run *run, const struct trigger_callback *to,
                      size_t place)
{
    AUTO_BUF struct buf body = BUF_INIT(CALLBACKS_BODY_MAX);
    char run_id[ULID_TEXT_CAP];
    char id[CALLBACKS_DELIVERY_ID_CAP];

    ulid_format(run->id, run_id);
    (void)snprintf(id, sizeof id, "%s.%u.%zu", run_id, run->attempt % 100000, place % 100);
    struct callbacks_delivery *d = callbacks_delivery_new(c, id, str_of(to->url));
    if (d == NULL) {
        return;
    }
    (void)str_copy(d->job, sizeof d->job, str_of(run->job));
    (void)str_copy(d->secret, sizeof d->secret, str_of(to->secret));
    (void)snprintf(d->type, sizeof d->type, "agent.run.%s",
                   run_state_name((enum run_state)run->state));
    d->revision = run->revision;
    d->created_us = d->due_us = sys_wall_us();
    body_make(c->node, d, run, &body);
    d->body = buf_take(&body);
    if (d->body == NULL) {
        base_out_of_memory("a call-back");
    }
    const struct callbacks_off *o = callbacks_off_find(c, d->job, d->url);
    if (o != NULL && o->revision >= d->revision) {
        (void)str_copy(d->detail, sizeof d->detail,
                       STR("it has answered 410 before: apply the job anew, or send this again"));
        callbacks_delivery_over(c, d, CALLBACKS_DELIVERY_OFF);
    }
    callbacks_delivery_dirty(c, d);
}

/* -EINVAL: e says why. */
static int parse(const char *text, struct trigger_callbacks *ret, char field[64], struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    int rc = json_parse(text, strlen(text), NULL, &doc, e);

    (void)snprintf(field, 64, "callbacks");
    return rc == 0 ? trigger_callbacks_parse(json_root(doc), ret, field, e) : rc;
}

static void run_over(struct callbacks *c, const struct run *run, const struct job *job)
{
    unsigned bit =
        run->state == RUN_SUCCEEDED ? TRIGGER_CALLBACK_SUCCEEDED : TRIGGER_CALLBACK_FAILED;
    struct trigger_callbacks *list = base_new(sizeof *list, "a call-back");
    char field[64];
    struct err e = { 0 };

    if (parse(job->callbacks, list, field, &e) != 0) {
        log_error("job '%s': %s: %s: nobody is told of its run", run->job, field, err_text(&e));
        list->n = 0;
    }
    for (size_t i = 0; i < list->n; i++) {
        if ((list->items[i].on & bit) != 0) {
            call_back(c, run, &list->items[i], i);
        }
    }
    mem_free(list);
    callbacks_save(c);
}

/* An ended run whose document is being read. */
struct reading {
    struct callbacks *c;
    struct ulid id;
    struct scope_timer again;
};

static void ask_document(void *arg);

static void on_document(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct reading *x = arg;
    struct callbacks *c = x->c;
    bool is_final = status == 0 || status == -ENOENT || status == -EBADMSG;
    unsigned hidden = 0;

    if (status != 0 && status != -ENOENT &&
        log_limit_ok(&c->limit, loop_now_ms(c->node->loop), &hidden)) {
        log_error("a call-back's document could not be read: %s%s", err_name(status),
                  is_final ? "" : "; trying again");
    }
    if (!is_final) {
        /* `seen` stays before this end. */
        scope_timer_start(scope_of(x), &x->again, READ_AGAIN_MS, 0, ask_document, x);
        return;
    }
    c->readings--;
    (void)scope_end(scope_of(x));
    if (status == 0 && spec != NULL && spec->callbacks != NULL && run_is_ended(run)) {
        run_over(c, run, spec);
    }
    callbacks_save(c);
}

static void ask_document(void *arg)
{
    struct reading *x = arg;

    base_asked(job_store_get_run(x->c->node->store, scope_of(x), x->id, on_document, x));
}

static void read_document(struct callbacks *c, struct ulid id)
{
    struct reading *x = base_open(&c->node->scope, sizeof *x, NULL);

    x->c = c;
    x->id = id;
    c->readings++;
    ask_document(x);
}

void callbacks_ended(struct node *n, const struct run *run)
{
    struct callbacks *c = n->callbacks;
    char id[ULID_TEXT_CAP];

    if (run_is_of_batch(run)) {
        return; /* of a batch is told once */
    }
    c->want_seen = c->want_seen || c->seen_us + 2 * CALLBACKS_SEEN_MARGIN_US < sys_wall_us();
    ulid_format(run->id, id);
    struct doc *doc = runs_doc(n, run->id);
    if (doc == NULL) {
        read_document(c, run->id);
    } else if (doc->job->callbacks != NULL) {
        run_over(c, run, doc->job);
    }
    doc_unref(doc);
    callbacks_save(c);
}

static void read_earlier(void *arg);

static void on_earlier(void *arg, int status, const struct run *runs, size_t len, bool more)
{
    struct callbacks *c = arg;
    unsigned hidden = 0;

    if (status != 0) {
        if (log_limit_ok(&c->limit, loop_now_ms(c->node->loop), &hidden)) {
            log_error("the runs that ended before this start could not be read: %s: some call "
                      "nobody back until then; trying again",
                      err_name(status));
        }
        scope_timer_start(&c->node->scope, &c->again_timer, READ_AGAIN_MS, 0, read_earlier, c);
        return;
    }
    for (size_t i = 0; i < len; i++) {
        if (!run_is_of_batch(&runs[i])) {
            read_document(c, runs[i].id);
        }
    }
    if (more && len != 0) {
        base_asked(job_store_callers_after(c->node->store, &c->node->scope, runs[len - 1].ended_us,
                                           runs[len - 1].id, on_earlier, c));
        return;
    }
    c->earlier = false;
    callbacks_save(c);
}

static void read_earlier(void *arg)
{
    struct callbacks *c = arg;

    base_asked(job_store_callers_after(c->node->store, &c->node->scope, c->seen_us,
                                       (struct ulid){ { 0 } }, on_earlier, c));
}

void callbacks_applied(struct node *n, const char *job)
{
    struct callbacks *c = n->callbacks;

    LIST_EACH_SAFE (l, &c->off_list) {
        struct callbacks_off *o = LIST_ITEM(l, struct callbacks_off, link);
        size_t len = strlen(job);
        if (strncmp(o->key, job, len) == 0 && o->key[len] == '\n') {
            callbacks_off_free(c, o);
        }
    }
    /* In their rows, too: from a row that says GONE the next start would switch the receiver off.
     */
    LIST_EACH (l, &c->over) {
        struct callbacks_delivery *d = LIST_ITEM(l, struct callbacks_delivery, link);
        if (d->state == CALLBACKS_DELIVERY_GONE && strcmp(d->job, job) == 0) {
            d->state = CALLBACKS_DELIVERY_FAILED;
            callbacks_delivery_dirty(c, d);
        }
    }
    callbacks_save(c);
}

/* ---- documents ---- */

static int closed_here(const struct node *n, const char *url, struct err *e)
{
    struct trigger_url u;
    uint8_t addr[16];
    struct str host;
    bool closed = false;
    int rc = trigger_callback_url(str_of(url), &u, e);

    if (rc != 0 || n->settings.callbacks.allow_private) {
        return rc;
    }
    host = str_of(u.host);
    if (egress_ip4_parse(host, addr) == 0) {
        closed = !trigger_callback_public(EGRESS_IP4, addr);
    } else if (egress_ip6_parse(host, addr) == 0) {
        closed = !trigger_callback_public(EGRESS_IP6, addr);
    } else {
        closed = str_eqs(host, "localhost") || str_ends(host, ".localhost");
    }
    return closed ? err_say(e, -EINVAL, "'%.80s' is no public address (callbacks.allow_private)",
                            u.host)
                  : 0;
}

static int refuse(struct job_problems *problems, const char *field, struct err *e)
{
    job_problem_add(problems, field, err_text(e));
    return job_problems_say(problems, e);
}

int callbacks_check(struct node *n, struct job *job, struct job_problems *problems, struct err *e)
{
    struct trigger_callbacks *list;
    char field[64] = "callbacks";
    int rc;

    if (job->callbacks == NULL) {
        return 0;
    }
    list = mem_alloc(sizeof *list);
    rc = list == NULL ? -ENOMEM : parse(job->callbacks, list, field, e);
    for (size_t i = 0; rc == 0 && i < list->n; i++) {
        rc = closed_here(n, list->items[i].url, e);
        (void)snprintf(field, sizeof field, "callbacks[%zu].url", i);
    }
    mem_free(list);
    if (rc == -ENOMEM) {
        return err_set(e, rc, "callbacks");
    }
    return rc == 0 ? 0 : refuse(problems, field, e);
}

int callbacks_add(struct node *n, struct job *job, const char *url, const char *secret,
                  struct job_problems *problems, struct err *e)
{
    struct buf text = BUF_INIT(JOB_TRIGGERS_MAX);
    struct trigger_url u;
    struct json_w w;
    size_t had = job->callbacks != NULL ? strlen(job->callbacks) : 0;

    if (trigger_callback_url(str_of(url), &u, e) != 0 || closed_here(n, url, e) != 0) {
        return refuse(problems, "X-Callback-Url", e);
    }
    if (secret[0] != '\0' && !job_name_ok(str_of(secret))) {
        (void)err_say(e, -EINVAL, "must be the name of a secret");
        return refuse(problems, "X-Callback-Secret", e);
    }
    /* "[…" without its end, then one more. */
    (void)buf_add(&text, had > 2 ? job->callbacks : "[", had > 2 ? had - 1 : 1);
    (void)buf_adds(&text, had > 2 ? "," : "");
    json_w_init(&w, &text, false);
    json_w_obj(&w);
    json_kv_cstr(&w, "url", url);
    if (secret[0] != '\0') {
        json_kv_cstr(&w, "secret", secret);
    }
    json_w_end(&w);
    (void)buf_addc(&text, ']');
    char *whole = buf_take(&text);
    if (whole == NULL) {
        return err_set(e, -ENOMEM, "callbacks");
    }
    mem_free(job->callbacks);
    job->callbacks = whole;
    return callbacks_check(n, job, problems, e);
}

/* ---- start and end ---- */

static int load_row(void *arg, const struct callbacks_row *r)
{
    struct callbacks *c = arg;
    char id[CALLBACKS_DELIVERY_ID_CAP];

    if (r->state >= CALLBACKS_DELIVERY_STATES || r->id.n <= ULID_TEXT_LEN ||
        str_copy(id, sizeof id, r->id) != 0 || r->url.n > TRIGGER_URL_MAX) {
        return 0; /* this version writes no such row */
    }
    struct callbacks_delivery *d = callbacks_delivery_new(c, id, r->url);
    if (d == NULL) {
        return 0;
    }
    (void)str_copy(d->job, sizeof d->job, r->job);
    (void)str_copy(d->secret, sizeof d->secret, r->secret);
    (void)str_copy(d->type, sizeof d->type, r->type);
    (void)str_copy(d->detail, sizeof d->detail, r->detail);
    d->revision = r->revision;
    d->state = (enum callbacks_delivery_state)r->state;
    d->tries = r->tries;
    d->status = r->status;
    d->created_us = r->created_us;
    d->due_us = r->due_us;
    d->done_us = r->done_us;
    d->stored = true;
    if (d->state == CALLBACKS_DELIVERY_WAITING) {
        callbacks_delivery_wait(c, d, d->due_us);
    } else {
        list_push_back(&c->over, &d->link);
    }
    return 0;
}

static int by_end(const void *a, const void *b)
{
    const struct callbacks_delivery *const *x = a;
    const struct callbacks_delivery *const *y = b;

    if ((*x)->done_us != (*y)->done_us) {
        return (*x)->done_us < (*y)->done_us ? -1 : 1;
    }
    return strcmp((*x)->id, (*y)->id);
}

/* Replays finished deliveries, the oldest first: a receiver whose latest answer was 410 Gone stays
 * switched off. */
static void order(struct callbacks *c)
{
    struct callbacks_delivery **all =
        mem_calloc(c->ids.len + 1, sizeof(struct callbacks_delivery *));
    size_t n = 0;

    if (all == NULL) {
        base_out_of_memory("the call-backs");
    }
    LIST_EACH_SAFE (l, &c->over) {
        all[n++] = LIST_ITEM(l, struct callbacks_delivery, link);
        list_remove(l);
    }
    qsort(all, n, sizeof(struct callbacks_delivery *), by_end);
    for (size_t i = 0; i < n; i++) {
        list_push_back(&c->over, &all[i]->link);
        if (all[i]->state == CALLBACKS_DELIVERY_GONE) {
            callbacks_off_set(c, all[i]);
        } else if (all[i]->state == CALLBACKS_DELIVERY_DELIVERED) {
            callbacks_off_free(c, callbacks_off_find(c, all[i]->job, all[i]->url));
        }
    }
    mem_free(all);
}

static void init(struct callbacks *c, struct node *n, uint64_t k0, uint64_t k1)
{
    c->node = n;
    map_init(&c->ids, CALLBACKS_MAX, k0, k1);
    map_init(&c->offs, CALLBACKS_OFFS_MAX, k0, k1);
    heap_init(&c->due, CALLBACKS_MAX);
    list_init(&c->off_list);
    list_init(&c->over);
    list_init(&c->blocked);
    list_init(&c->dirty);
    list_init(&c->flights);
    list_init(&c->drops);
    c->limit = (struct log_limit){ .period_ms = 60000, .burst = 5 };
}

int callbacks_start(struct node *n, uint64_t k0, uint64_t k1, struct err *e)
{
    const struct http_client_options http = { .per_host_max = CALLBACKS_TO_ONE,
                                              .idle_max = CALLBACKS_FLYING,
                                              .idle_timeout_ms = 5000,
                                              .connect_timeout_ms = 10000,
                                              .response_timeout_ms = UINT_MAX,
                                              .user_agent = "agent",
                                              .may_connect = callbacks_may_connect,
                                              .arg = n };
    const char *ca = n->settings.callbacks.ca_file;
    char dir[SETTINGS_PATH_MAX + 16];
    struct callbacks *c = mem_zalloc(sizeof *c);
    int rc;

    if (c == NULL) {
        return err_set(e, -ENOMEM, "the call-backs");
    }
    n->callbacks = c;
    init(c, n, k0, k1);
    (void)snprintf(dir, sizeof dir, "%s/db", n->settings.node.data_dir);
    if (ca[0] != '\0' && callbacks_authorities(ca, &c->tls, e) != 0) {
        return err_prefix(e, "callbacks.ca_file '%s'", ca);
    }
    if ((rc = http_client_start(n->loop, &http, &c->http, e)) != 0 ||
        (rc = callbacks_db_open(dir, &c->db, e)) != 0) {
        return rc;
    }
    if ((rc = callbacks_db_load(c->db, load_row, c)) != 0 ||
        (rc = callbacks_db_seen(c->db, &c->seen_us)) != 0) {
        return err_say(e, rc, "%s", callbacks_db_error(c->db));
    }
    order(c);
    callbacks_jobs_init(c);
    if (c->seen_us != 0) {
        c->earlier = true;
        scope_timer_start(&n->scope, &c->again_timer, 0, 0, read_earlier, c);
    }
    c->want_seen = true;
    callbacks_pump(c);
    return 0;
}

void callbacks_close(struct node *n, void (*done)(struct node *n))
{
    http_client_close(TAKE(n->callbacks->http), base_closed, base_closing_new(n, done));
}

void callbacks_free(struct node *n)
{
    struct callbacks *c = n->callbacks;
    struct callbacks_delivery *d;
    size_t pos = 0;

    if (c == NULL) {
        return;
    }
    while ((d = map_next(&c->ids, &pos)) != NULL) {
        heap_remove(&c->due, &d->due);
        callbacks_delivery_free(d);
    }
    LIST_EACH_SAFE (l, &c->off_list) {
        callbacks_off_free(c, LIST_ITEM(l, struct callbacks_off, link));
    }
    map_release(&c->ids);
    map_release(&c->offs);
    heap_release(&c->due);
    c->tls = tls_context_unref(c->tls);
    c->db = callbacks_db_close(c->db);
    n->callbacks = mem_free(c);
}
