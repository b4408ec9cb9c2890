/* Call-backs out: the deliveries that there are, and the receivers that want no more. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "agent/base/uv_feed.h"
#include "agent/triggers/uv_callbacks_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

const char *const callbacks_delivery_states[CALLBACKS_DELIVERY_STATES] = { "waiting", "delivered",
                                                                           "gone", "failed",
                                                                           "off" };

/* ---- deliveries ---- */

static void delivery_json(const struct callbacks_delivery *d, struct json_w *w)
{
    json_w_obj(w);
    json_kv_cstr(w, "id", d->id);
    json_kv_str(w, "run", str_slice(str_of(d->id), 0, ULID_TEXT_LEN));
    json_w_key(w, "job");
    if (d->job[0] != '\0') {
        json_w_cstr(w, d->job);
    } else {
        json_w_null(w);
    }
    json_kv_cstr(w, "url", d->url);
    json_kv_bool(w, "signed", d->secret[0] != '\0');
    json_kv_cstr(w, "event", d->type);
    json_kv_cstr(w, "state", callbacks_delivery_states[d->state]);
    json_kv_u64(w, "tries", d->tries);
    json_w_key(w, "status");
    if (d->status != 0) {
        json_w_int(w, d->status);
    } else {
        json_w_null(w);
    }
    json_kv_cstr(w, "detail", d->detail);
    json_kv_time(w, "created_at", d->created_us);
    json_kv_time(w, "next_at",
                 d->state == CALLBACKS_DELIVERY_WAITING && d->flight == NULL ? d->due_us : 0);
    json_kv_time(w, "done_at", d->done_us);
    json_w_end(w);
}

static struct str off_key(struct buf *b, const char *job, const char *url)
{
    (void)buf_addf(b, "%s\n%s", job, url);
    if (buf_error(b) != 0) {
        base_out_of_memory("a call-back");
    }
    return buf_str(b);
}

struct callbacks_off *callbacks_off_find(const struct callbacks *c, const char *job,
                                         const char *url)
{
    AUTO_BUF struct buf key = BUF_INIT(TRIGGER_URL_MAX + RUN_JOB_CAP + 2);

    return map_get(&c->offs, off_key(&key, job, url));
}

void callbacks_off_free(struct callbacks *c, struct callbacks_off *o)
{
    if (o != NULL) {
        (void)map_remove(&c->offs, str_of(o->key));
        list_remove(&o->link);
        mem_free(o->key);
        mem_free(o);
    }
}

/* Only for registered jobs: others have no later runs. */
void callbacks_off_set(struct callbacks *c, const struct callbacks_delivery *d)
{
    AUTO_BUF struct buf key = BUF_INIT(TRIGGER_URL_MAX + RUN_JOB_CAP + 2);

    if (d->job[0] == '\0' || d->revision == 0) {
        return;
    }
    callbacks_off_free(c, callbacks_off_find(c, d->job, d->url));
    if (c->offs.len == CALLBACKS_OFFS_MAX) {
        callbacks_off_free(c, LIST_ITEM(c->off_list.next, struct callbacks_off, link));
    }
    struct callbacks_off *o = mem_zalloc(sizeof *o);
    (void)off_key(&key, d->job, d->url);
    if (o == NULL || (o->key = buf_take(&key)) == NULL) {
        base_out_of_memory("a call-back");
    }
    o->revision = d->revision;
    list_init(&o->link);
    if (map_add(&c->offs, str_of(o->key), o) != 0) {
        base_out_of_memory("a call-back");
    }
    list_push_back(&c->off_list, &o->link);
}

void callbacks_delivery_dirty(struct callbacks *c, struct callbacks_delivery *d)
{
    if (list_empty(&d->dirty)) {
        list_push_back(&c->dirty, &d->dirty);
    }
}

void callbacks_delivery_free(struct callbacks_delivery *d)
{
    list_remove(&d->link);
    list_remove(&d->dirty);
    mem_free(d->url);
    mem_free(d->body);
    mem_free(d);
}

/* Forgets a finished delivery, and has its row removed. */
static void callbacks_delivery_drop(struct callbacks *c, struct callbacks_delivery *d)
{
    struct callbacks_drop *x = base_alloc(&c->node->scope, sizeof *x, NULL);

    memcpy(x->id, d->id, sizeof x->id);
    list_init(&x->link);
    list_push_back(&c->drops, &x->link);
    (void)map_remove(&c->ids, str_of(d->id));
    callbacks_delivery_free(d);
}

/* Makes room for a delivery: the one that ended first is forgotten. */
static bool make_room(struct callbacks *c)
{
    if (c->ids.len < CALLBACKS_MAX) {
        return true;
    }
    LIST_EACH (l, &c->over) {
        struct callbacks_delivery *d = LIST_ITEM(l, struct callbacks_delivery, link);
        if (!d->saving) {
            callbacks_delivery_drop(c, d);
            return true;
        }
    }
    return false;
}

void callbacks_delivery_wait(struct callbacks *c, struct callbacks_delivery *d, int64_t due_us)
{
    d->state = CALLBACKS_DELIVERY_WAITING;
    d->due_us = due_us;
    list_remove(&d->link);
    if (heap_push(&c->due, &d->due, (uint64_t)due_us) != 0) {
        base_out_of_memory("a call-back");
    }
}

void callbacks_delivery_over(struct callbacks *c, struct callbacks_delivery *d,
                             enum callbacks_delivery_state state)
{
    d->state = state;
    d->due_us = 0;
    d->done_us = sys_wall_us();
    c->ended_total[state]++;
    list_remove(&d->link);
    list_push_back(&c->over, &d->link);
    char type[32];
    (void)snprintf(type, sizeof type, "agent.callback.%s", callbacks_delivery_states[state]);
    struct json_w *w = feed_event_begin(c->node, type, d->id, d->job);
    if (w != NULL) {
        delivery_json(d, w);
        feed_event_end(c->node);
    }
}

static uint64_t place_of(const struct callbacks *c, const char *url)
{
    char text[EGRESS_NAME_CAP + 8];
    struct trigger_url u;

    if (trigger_callback_url(str_of(url), &u, NULL) != 0) {
        return 0;
    }
    int n = snprintf(text, sizeof text, "%s:%u", u.host, u.port);
    return map_hash(c->ids.k0, c->ids.k1, text, (size_t)n);
}

/* NULL: there is no room, or it is there already. */
struct callbacks_delivery *callbacks_delivery_new(struct callbacks *c, const char *id,
                                                  struct str url)
{
    unsigned hidden = 0;

    if (map_get(&c->ids, str_of(id)) != NULL) {
        return NULL;
    }
    if (!make_room(c)) {
        c->dropped_total++;
        if (log_limit_ok(&c->limit, loop_now_ms(c->node->loop), &hidden)) {
            log_error("call-back %s is dropped: %d others wait already", id, CALLBACKS_MAX);
        }
        return NULL;
    }
    struct callbacks_delivery *d = mem_zalloc(sizeof *d);
    if (d == NULL || (d->url = mem_strndup(url.p, url.n)) == NULL) {
        base_out_of_memory("a call-back");
    }
    list_init(&d->link);
    list_init(&d->dirty);
    heap_node_init(&d->due);
    (void)str_copy(d->id, sizeof d->id, str_of(id));
    d->place = place_of(c, d->url);
    if (map_add(&c->ids, str_of(d->id), d) != 0) {
        base_out_of_memory("a call-back");
    }
    return d;
}

void callbacks_deliveries_retain(struct callbacks *c)
{
    int64_t before = sys_wall_us() - (int64_t)c->node->settings.store.retention_ms * 1000;

    LIST_EACH_SAFE (l, &c->over) {
        struct callbacks_delivery *d = LIST_ITEM(l, struct callbacks_delivery, link);
        if (d->done_us >= before) {
            return;
        }
        if (!d->saving) {
            callbacks_delivery_drop(c, d);
        }
    }
}

/* ---- for the API ---- */

/* The newest run first, so that lists of several nodes can be merged. */
static int newest_first(const void *a, const void *b)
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

    if (found == NULL) {
        base_out_of_memory("a list of call-backs");
    }
    while ((d = map_next(&c->ids, &pos)) != NULL) {
        if (run_filter_has_job(job, str_of(d->job)) &&
            (state.n == 0 || str_eqs(state, callbacks_delivery_states[d->state]))) {
            found[len++] = d;
        }
    }
    qsort(found, len, sizeof(struct callbacks_delivery *), newest_first);
    json_w_init(&w, &q->text, false);
    json_w_obj(&w);
    json_kv_arr(&w, "callbacks");
    for (size_t i = 0; i < len && i < limit; i++) {
        delivery_json(found[i], &w);
    }
    json_w_end(&w);
    json_kv_bool(&w, "more", len > limit);
    json_w_end(&w);
    mem_free(found);
    query_text(q);
}

bool callbacks_is_here(const struct node *n, struct str id)
{
    return map_get(&n->callbacks->ids, id) != NULL;
}

const char *callbacks_job_of(const struct node *n, struct str id)
{
    const struct callbacks_delivery *d = map_get(&n->callbacks->ids, id);

    return d != NULL ? d->job : "";
}

bool callbacks_state_ok(struct str state)
{
    for (size_t i = 0; i < CALLBACKS_DELIVERY_STATES; i++) {
        if (str_eqs(state, callbacks_delivery_states[i])) {
            return true;
        }
    }
    return false;
}

void callbacks_retry(struct node *n, struct str id, answer_text_fn *fn, void *arg)
{
    struct callbacks *c = n->callbacks;
    struct query *q = query_new(n, fn, arg);
    struct callbacks_delivery *d = map_get(&c->ids, id);
    struct json_w w;

    if (d == NULL) {
        query_refuse(q, ANSWER_UNKNOWN_CALLBACK, "there is no call-back '%.*s' here",
                     STR_ARG(str_slice(id, 0, 60)));
        return;
    }
    if (d->flight != NULL || !d->stored) {
        query_refuse(q, ANSWER_CONFLICT, "it is being sent");
        return;
    }
    heap_remove(&c->due, &d->due);
    callbacks_off_free(c, callbacks_off_find(c, d->job, d->url));
    d->tries = 0;
    d->done_us = 0;
    callbacks_delivery_wait(c, d, sys_wall_us());
    callbacks_delivery_dirty(c, d);
    json_w_init(&w, &q->text, false);
    delivery_json(d, &w);
    query_text(q);
    scope_timer_start(&n->scope, &c->timer, 0, 0, callbacks_on_timer, c);
}

void callbacks_metrics(struct node *n, struct buf *out)
{
    static const char *const classes[] = { "none", "1xx", "2xx", "3xx", "4xx", "5xx" };
    const struct callbacks *c = n->callbacks;
    size_t waiting = c->ids.len;

    LIST_EACH (l, &c->over) {
        waiting--;
    }
    (void)buf_addf(out,
                   "# HELP agent_callbacks_waiting Call-backs that are not delivered yet.\n"
                   "# TYPE agent_callbacks_waiting gauge\nagent_callbacks_waiting %zu\n"
                   "# HELP agent_callbacks_total Call-backs that are over, by how they ended.\n"
                   "# TYPE agent_callbacks_total counter\n",
                   waiting);
    for (size_t i = CALLBACKS_DELIVERY_DELIVERED; i < CALLBACKS_DELIVERY_STATES; i++) {
        (void)buf_addf(out, "agent_callbacks_total{state=\"%s\"} %llu\n",
                       callbacks_delivery_states[i], (unsigned long long)c->ended_total[i]);
    }
    (void)buf_addf(out,
                   "agent_callbacks_total{state=\"dropped\"} %llu\n"
                   "# HELP agent_callback_answers_total Tries, by class of the answer's status.\n"
                   "# TYPE agent_callback_answers_total counter\n",
                   (unsigned long long)c->dropped_total);
    for (size_t i = 0; i < ARRAY_LEN(classes); i++) {
        (void)buf_addf(out, "agent_callback_answers_total{code=\"%s\"} %llu\n", classes[i],
                       (unsigned long long)c->answers_total[i]);
    }
}
