/* Outgoing call-backs: the deliveries in memory, and the receivers that are switched off. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "agent/base/uv_feed.h"
#include "agent/triggers/callbacks/uv_callbacks_internal.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

int callbacks_parse(const char *text, struct trigger_callbacks *ret, char field[64], struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    int rc = json_parse(text, strlen(text), NULL, &doc, e);

    (void)snprintf(field, 64, "callbacks");
    return rc == 0 ? trigger_callbacks_parse(json_root(doc), ret, field, e) : rc;
}

/* ---- deliveries ---- */

static const char *get_state_name(unsigned state)
{
    return run_outbox_state_name((enum run_outbox_state)state);
}

/* Writes the JSON member "detail", which says why the delivery failed. The outbox stores no
 * message, so after a restart or a failover it is derived from the HTTP status. */
static void write_failure_reason_json(const struct callbacks_delivery *d, struct json_w *w)
{
    const struct run_outbox_entry *e = &d->entry;
    char text[32] = "";

    if (e->state != RUN_OUTBOX_DELIVERED && e->status != 0) {
        (void)snprintf(text, sizeof text, "it answered %u", e->status);
    }
    json_kv_cstr(w, "detail",
                 e->state == RUN_OUTBOX_OFF
                     ? "the receiver has answered 410 before: apply the job again, or use 'agent "
                       "callback retry'"
                 : d->detail[0] != '\0'            ? d->detail
                 : e->status == 0 && e->tries != 0 ? "no answer came"
                                                   : text);
}

char *callbacks_format_webhook_id(const struct callbacks_delivery *d,
                                  char dst[CALLBACKS_WEBHOOK_ID_CAP])
{
    (void)snprintf(dst, CALLBACKS_WEBHOOK_ID_CAP, "%s%s%s", d->id, d->has_state_in_id ? "." : "",
                   d->has_state_in_id ? run_state_name((enum run_state)d->entry.end) : "");
    return dst;
}

static void write_delivery_json(const struct callbacks_delivery *d, struct json_w *w)
{
    const bool waits = d->entry.state == RUN_OUTBOX_WAITING;
    char webhook_id[CALLBACKS_WEBHOOK_ID_CAP];
    char type[32];

    (void)snprintf(type, sizeof type, "agent.run.%s", run_state_name((enum run_state)d->entry.end));
    json_w_obj(w);
    json_kv_cstr(w, "id", d->id);
    json_kv_cstr(w, "webhook_id", callbacks_format_webhook_id(d, webhook_id));
    json_kv_str(w, "run", str_slice(str_of(d->id), 0, ULID_TEXT_LEN));
    json_w_key(w, "job");
    if (d->job[0] != '\0') {
        json_w_cstr(w, d->job);
    } else {
        json_w_null(w);
    }
    json_kv_cstr(w, "url", d->url);
    json_kv_bool(w, "signed", d->secret[0] != '\0');
    json_kv_cstr(w, "event", type);
    json_kv_cstr(w, "state", get_state_name(d->entry.state));
    json_kv_u64(w, "tries", d->entry.tries);
    json_w_key(w, "status");
    if (d->entry.status != 0) {
        json_w_int(w, d->entry.status);
    } else {
        json_w_null(w);
    }
    write_failure_reason_json(d, w);
    json_kv_time(w, "created_at", d->entry.ended_us);
    json_kv_time(w, "next_at", waits && d->flight == NULL ? d->entry.at_us : 0);
    json_kv_time(w, "done_at", waits ? 0 : d->entry.at_us);
    json_w_end(w);
}

static struct str format_disabled_receiver_key(struct buf *b, const char *job, const char *url)
{
    (void)buf_addf(b, "%s\n%s", job, url);
    INSIST(buf_error(b) == 0);
    return buf_str(b);
}

struct callbacks_off *callbacks_find_disabled_receiver(const struct callbacks *c, const char *job,
                                                       const char *url)
{
    AUTO_BUF struct buf key = BUF_INIT(TRIGGER_URL_MAX + RUN_JOB_CAP + 2);

    return map_get(&c->offs, format_disabled_receiver_key(&key, job, url));
}

void callbacks_free_disabled_receiver(struct callbacks *c, struct callbacks_off *o)
{
    if (o != NULL) {
        (void)map_remove(&c->offs, str_of(o->key));
        list_remove(&o->link);
        mem_free(o->key);
        mem_free(o);
    }
}

/* Switches off the delivery's receiver, so that it gets no call-backs for later runs of the job.
 * Does nothing for one-off jobs, which have no later runs. */
void callbacks_disable_receiver(struct callbacks *c, const struct callbacks_delivery *d)
{
    AUTO_BUF struct buf key = BUF_INIT(TRIGGER_URL_MAX + RUN_JOB_CAP + 2);

    if (d->job[0] == '\0' || d->revision == 0) {
        return;
    }
    callbacks_free_disabled_receiver(c, callbacks_find_disabled_receiver(c, d->job, d->url));
    if (c->offs.len == CALLBACKS_OFFS_MAX) {
        callbacks_free_disabled_receiver(c,
                                         LIST_ITEM(c->off_list.next, struct callbacks_off, link));
    }
    struct callbacks_off *o = mem_zalloc(sizeof *o);
    (void)format_disabled_receiver_key(&key, d->job, d->url);
    o->key = buf_take(&key);
    o->revision = d->revision;
    list_init(&o->link);
    INSIST(map_add(&c->offs, str_of(o->key), o) == 0);
    list_push_back(&c->off_list, &o->link);
}

static void on_delivery_saved(void *arg, const struct run *run)
{
    struct callbacks_delivery *d = arg;

    d->saving = scope_end(d->saving);
    if (d->dirty) {
        callbacks_delivery_save(d);
    }
}

void callbacks_delivery_save(struct callbacks_delivery *d)
{
    struct node *n = d->c->node;

    d->dirty = d->saving != NULL;
    if (d->saving == NULL) {
        d->saving = scope_of(scope_open(&n->scope, 1, NULL));
        triggers_update_outbox(n, d->saving, d->run, JOB_OUTBOX_MARK, &d->entry, 1,
                               on_delivery_saved, d);
    }
}

void callbacks_delivery_free(struct callbacks_delivery *d)
{
    struct callbacks *c = d->c;

    REQUIRE(d->flight == NULL);
    if (map_get(&c->runs, ulid_key(&d->run)) == d) {
        struct callbacks_delivery *next =
            LIST_ITEM(d->siblings.next, struct callbacks_delivery, siblings);
        (void)map_remove(&c->runs, ulid_key(&d->run));
        if (next != d) {
            INSIST(map_add(&c->runs, ulid_key(&next->run), next) == 0);
        }
    }
    share_give(&d->waiting);
    (void)scope_end(d->saving);
    (void)map_remove(&c->ids, str_of(d->id));
    heap_remove(&c->due, &d->due);
    list_remove(&d->siblings);
    list_remove(&d->link);
    mem_free(d->url);
    mem_free(d);
}

/* If the table of deliveries is full, frees the one that finished first. Returns false if none can
 * be freed. */
static bool evict_finished_delivery_if_full(struct callbacks *c)
{
    if (c->ids.len < CALLBACKS_MAX) {
        return true;
    }
    LIST_EACH (l, &c->over) {
        struct callbacks_delivery *d = LIST_ITEM(l, struct callbacks_delivery, link);
        if (d->saving == NULL) {
            callbacks_delivery_free(d);
            return true;
        }
    }
    return false;
}

/* Counts the delivery as waiting. Returns false if memory has no room for it. */
static bool admit_delivery(struct callbacks *c, struct callbacks_delivery *d, int64_t due_us,
                           enum callbacks_source source)
{
    if (d->waiting.pool != NULL) {
        return true;
    }
    (void)str_copy(d->tenant, sizeof d->tenant, str_of(base_tenant_of(c->node, str_of(d->job))));
    return callbacks_claim_memory(c, &d->waiting, d->tenant, due_us, source);
}

void callbacks_schedule_delivery(struct callbacks *c, struct callbacks_delivery *d, int64_t due_us)
{
    d->entry.state = RUN_OUTBOX_WAITING;
    d->entry.at_us = due_us;
    list_remove(&d->link);
    if (due_us > sys_wall_us()) {
        list_push_back(&c->postponed, &d->link);
    }
    INSIST(heap_push(&c->due, &d->due, (uint64_t)due_us) == 0);
}

void callbacks_delivery_finish(struct callbacks *c, struct callbacks_delivery *d,
                               enum run_outbox_state state)
{
    if (d->is_chat && state != RUN_OUTBOX_DELIVERED) {
        callbacks_chat_clear_failure_state(c->node, d->job);
    }
    d->entry.state = (uint8_t)state;
    d->entry.at_us = sys_wall_us();
    c->ended_total[state]++;
    if (state != RUN_OUTBOX_DELIVERED) {
        callbacks_note_loss(c, d->job, d->run, d->entry.at_us);
    }
    share_give(&d->waiting);
    list_remove(&d->link);
    list_push_back(&c->over, &d->link);
    char type[32];
    (void)snprintf(type, sizeof type, "agent.callback.%s", get_state_name(state));
    struct json_w *w = feed_event_begin(c->node, type, d->id, d->job);
    if (w != NULL) {
        write_delivery_json(d, w);
        feed_event_end(c->node);
    }
}

static uint64_t hash_receiver_host(const struct callbacks *c, const struct trigger_callback *to)
{
    char text[EGRESS_NAME_CAP + 8];
    struct trigger_url u;
    struct trigger_callback resolved = *to;
    struct err e = { 0 };
    const int rc = callbacks_resolve_url(c->node, &resolved, &u, &e);

    mem_wipe(resolved.url, strlen(resolved.url));
    if (rc != 0) {
        return 0;
    }
    int n = snprintf(text, sizeof text, "%s:%u", u.host, u.port);
    return map_hash(c->ids.k0, c->ids.k1, text, (size_t)n);
}

struct callbacks_delivery *callbacks_delivery_find(const struct callbacks *c, struct ulid run,
                                                   const struct run_outbox_entry *entry,
                                                   char id[CALLBACKS_DELIVERY_ID_CAP])
{
    (void)snprintf(id, CALLBACKS_DELIVERY_ID_CAP, "%s.%u.%u", ULID_TEXT(run), entry->attempt,
                   entry->place % 100);
    return map_get(&c->ids, str_of(id));
}

struct callbacks_delivery *callbacks_delivery_new(struct callbacks *c, const struct run *run,
                                                  const struct run_outbox_entry *entry,
                                                  const struct trigger_callback *to,
                                                  enum callbacks_source source)
{
    const bool waits = entry->state == RUN_OUTBOX_WAITING;
    char label[sizeof CALLBACKS_SECRET_SCHEME + TRIGGER_NAME_MAX];
    const char *url = to->url[0] != '\0' ? to->url : label;

    (void)snprintf(label, sizeof label, CALLBACKS_SECRET_SCHEME "%s", to->url_secret);
    if (!waits && c->ids.len == CALLBACKS_MAX) {
        return NULL;
    }
    struct callbacks_delivery *d = mem_zalloc(sizeof *d);
    d->url = mem_strndup(url, strlen(url));
    (void)str_copy(d->job, sizeof d->job, str_of(run->job));
    if (waits &&
        (!admit_delivery(c, d, entry->at_us, source) || !evict_finished_delivery_if_full(c))) {
        share_give(&d->waiting);
        mem_free(d->url);
        return mem_free(d);
    }
    list_init(&d->link);
    list_init(&d->siblings);
    heap_node_init(&d->due);
    d->c = c;
    d->run = run->id;
    d->entry = *entry;
    d->revision = run->revision;
    d->place = hash_receiver_host(c, to);
    d->is_chat = to->is_chat;
    /* Two owners can end one attempt in different ways, and the receiver must not take the second
     * end for a repeat. */
    d->has_state_in_id = entry->end != RUN_SUCCEEDED;
    (void)callbacks_delivery_find(c, run->id, entry, d->id);
    (void)str_copy(d->secret, sizeof d->secret, str_of(to->secret));
    struct callbacks_delivery *first = map_get(&c->runs, ulid_key(&d->run));
    if (first != NULL) {
        list_push_back(&first->siblings, &d->siblings);
    }
    INSIST(map_add(&c->ids, str_of(d->id), d) == 0);
    if (first == NULL) {
        INSIST(map_add(&c->runs, ulid_key(&d->run), d) == 0);
    }
    if (waits) {
        callbacks_schedule_delivery(c, d, entry->at_us != 0 ? entry->at_us : sys_wall_us());
    } else {
        list_push_back(&c->over, &d->link);
    }
    return d;
}

void callbacks_on_job_applied(struct node *n, const char *job)
{
    struct callbacks *c = n->callbacks;

    LIST_EACH_SAFE (l, &c->off_list) {
        struct callbacks_off *o = LIST_ITEM(l, struct callbacks_off, link);
        size_t len = strlen(job);
        if (strncmp(o->key, job, len) == 0 && o->key[len] == '\n') {
            callbacks_free_disabled_receiver(c, o);
        }
    }
    /* Change the job's GONE deliveries to FAILED. Otherwise they would switch the receiver off
     * again when the node restarts. */
    LIST_EACH (l, &c->over) {
        struct callbacks_delivery *d = LIST_ITEM(l, struct callbacks_delivery, link);
        if (d->entry.state == RUN_OUTBOX_GONE && strcmp(d->job, job) == 0) {
            d->entry.state = RUN_OUTBOX_FAILED;
            callbacks_delivery_save(d);
        }
    }
}

void callbacks_free_expired_deliveries(struct callbacks *c)
{
    int64_t before = sys_wall_us() - (int64_t)c->node->settings.store.retention_ms * 1000;

    LIST_EACH_SAFE (l, &c->over) {
        struct callbacks_delivery *d = LIST_ITEM(l, struct callbacks_delivery, link);
        if (d->entry.at_us >= before) {
            return;
        }
        if (d->saving == NULL) {
            callbacks_delivery_free(d);
        }
    }
}

/* ---- for the API ---- */

/* Orders deliveries for qsort(): the newest run first, so that lists of several nodes can be
 * merged. */
static int compare_newest_first(const void *a, const void *b)
{
    const struct callbacks_delivery *const *x = a;
    const struct callbacks_delivery *const *y = b;

    return strcmp((*y)->id, (*x)->id);
}

void callbacks_list(struct node *n, struct str job, struct str state, size_t limit,
                    answer_text_fn *fn, void *arg)
{
    struct callbacks *c = n->callbacks;
    struct query *q = query_new(n, fn, arg);
    const struct callbacks_delivery **found =
        mem_calloc(c->ids.len + 1, sizeof(struct callbacks_delivery *));
    const struct callbacks_delivery *d;
    struct json_w w;
    size_t len = 0;
    size_t pos = 0;

    while ((d = map_next(&c->ids, &pos)) != NULL) {
        if (run_filter_has_job(job, str_of(d->job)) &&
            (state.n == 0 || str_eqs(state, get_state_name(d->entry.state)))) {
            found[len++] = d;
        }
    }
    qsort(found, len, sizeof(struct callbacks_delivery *), compare_newest_first);
    json_w_init(&w, &q->text, false);
    json_w_obj(&w);
    json_kv_arr(&w, "callbacks");
    for (size_t i = 0; i < len && i < limit; i++) {
        write_delivery_json(found[i], &w);
    }
    json_w_end(&w);
    json_kv_bool(&w, "more", len > limit);
    json_w_end(&w);
    mem_free(found);
    query_text(q);
}

/* Finds a delivery by its id or by its webhook-id. */
static struct callbacks_delivery *find_delivery_by_id(const struct callbacks *c, struct str id)
{
    struct callbacks_delivery *d = map_get(&c->ids, id);
    char webhook_id[CALLBACKS_WEBHOOK_ID_CAP];
    size_t dot = id.n;

    if (d != NULL) {
        return d;
    }
    while (dot > 0 && id.p[--dot] != '.') {
    }
    d = map_get(&c->ids, str_slice(id, 0, dot));
    return d != NULL && str_eqs(id, callbacks_format_webhook_id(d, webhook_id)) ? d : NULL;
}

bool callbacks_has_delivery(const struct node *n, struct str id)
{
    return find_delivery_by_id(n->callbacks, id) != NULL;
}

const char *callbacks_get_delivery_job(const struct node *n, struct str id)
{
    const struct callbacks_delivery *d = find_delivery_by_id(n->callbacks, id);

    return d != NULL ? d->job : "";
}

bool callbacks_is_state_name(struct str state)
{
    for (unsigned i = 0; i < RUN_OUTBOX_STATES; i++) {
        if (str_eqs(state, get_state_name(i))) {
            return true;
        }
    }
    return false;
}

void callbacks_retry(struct node *n, struct str id, answer_text_fn *fn, void *arg)
{
    struct callbacks *c = n->callbacks;
    struct query *q = query_new(n, fn, arg);
    struct callbacks_delivery *d = find_delivery_by_id(c, id);
    struct json_w w;

    if (d == NULL) {
        query_refuse(q, ANSWER_UNKNOWN_CALLBACK, "there is no call-back '%.*s' here",
                     STR_ARG(str_slice(id, 0, 60)));
        return;
    }
    if (d->flight != NULL) {
        query_refuse(q, ANSWER_CONFLICT, "the call-back is being sent right now");
        return;
    }
    if (!admit_delivery(c, d, 0, CALLBACKS_FROM_NEWS)) { /* Pool: shared by prefix. */
        query_refuse(q, ANSWER_JOB_QUEUE_FULL,
                     "tenant '%s' has used up its share of the queue of call-backs; try again "
                     "later",
                     d->tenant);
        return;
    }
    heap_remove(&c->due, &d->due);
    callbacks_free_disabled_receiver(c, callbacks_find_disabled_receiver(c, d->job, d->url));
    if (run_outbox_is_given_up(&d->entry)) {
        callbacks_retract_loss(c, d);
    }
    d->entry.tries = 0;
    callbacks_schedule_delivery(c, d, sys_wall_us());
    callbacks_delivery_save(d);
    json_w_init(&w, &q->text, false);
    write_delivery_json(d, &w);
    query_text(q);
    callbacks_schedule_sending(c);
}

void callbacks_write_metrics(struct node *n, struct buf *out)
{
    static const char *const classes[] = { "none", "1xx", "2xx", "3xx", "4xx", "5xx" };
    const struct callbacks *c = n->callbacks;
    size_t waiting = c->ids.len + (size_t)c->backlog.len;

    LIST_EACH (l, &c->over) {
        waiting--;
    }
    (void)buf_addf(out,
                   "# HELP agent_callbacks_waiting Call-backs that are not delivered yet.\n"
                   "# TYPE agent_callbacks_waiting gauge\nagent_callbacks_waiting %zu\n"
                   "# HELP agent_callbacks_backlog Waiting call-backs that are only on disk.\n"
                   "# TYPE agent_callbacks_backlog gauge\nagent_callbacks_backlog %llu\n"
                   "# HELP agent_callbacks_total Call-backs that are over, by how they ended.\n"
                   "# TYPE agent_callbacks_total counter\n",
                   waiting, (unsigned long long)c->backlog.len);
    for (unsigned i = RUN_OUTBOX_DELIVERED; i < RUN_OUTBOX_STATES; i++) {
        (void)buf_addf(out, "agent_callbacks_total{state=\"%s\"} %llu\n", get_state_name(i),
                       (unsigned long long)c->ended_total[i]);
    }
    (void)buf_addf(out,
                   "agent_callbacks_total{state=\"dropped\"} %llu\n"
                   "agent_callbacks_total{state=\"suppressed\"} %llu\n"
                   "# HELP agent_callback_answers_total Tries, by class of the answer's status.\n"
                   "# TYPE agent_callback_answers_total counter\n",
                   (unsigned long long)c->dropped_total, (unsigned long long)c->suppressed_total);
    for (size_t i = 0; i < ARRAY_LEN(classes); i++) {
        (void)buf_addf(out, "agent_callback_answers_total{code=\"%s\"} %llu\n", classes[i],
                       (unsigned long long)c->answers_total[i]);
    }
}
