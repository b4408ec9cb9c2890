/* The event feed: a ring buffer of serialised events, and its readers. */
#include "agent/base/uv_feed.h"

#include <errno.h>
#include <stdio.h>

#include "agent/base/event.h"
#include "agent/base/uv_base_internal.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { EVENT_MAX = 64 * 1024, ID_CAP = 48, TYPE_CAP = 48 };

struct event {
    char id[ID_CAP];
    char type[TYPE_CAP];
    char job[RUN_JOB_CAP];
    char *text;
    size_t len;
};

struct feed_reader {
    struct list link;
    struct node *node;
    void (*fn)(void *arg);
    void *arg;
    bool reported; /* the current call of report() has already called fn */
};

struct feed {
    struct node *node;
    uint64_t start; /* this process's start time: the first half of an event id */
    uint64_t first; /* sequence number of the oldest buffered event */
    uint64_t next;  /* sequence number of the next event; the first is 1 */
    size_t bytes;
    struct list readers;
    unsigned readers_len;
    uint64_t warm_until_ms; /* without readers, events are buffered until this time */
    struct loop_defer report;
    struct buf text; /* the JSON of the event that is being written */
    struct json_w w;
    struct event *open;
    struct event ring[FEED_MAX];
};

static struct event *at(struct feed *v, uint64_t number)
{
    return &v->ring[number % FEED_MAX];
}

static void forget_first(struct feed *v)
{
    struct event *x = at(v, v->first++);

    v->bytes -= x->len;
    x->text = mem_free(x->text);
}

static void forget_all(struct feed *v)
{
    while (v->first < v->next) {
        forget_first(v);
    }
}

static bool warm(struct feed *v)
{
    if (v->readers_len != 0 || loop_now_ms(v->node->loop) < v->warm_until_ms) {
        return true;
    }
    forget_all(v);
    return false;
}

/* ---- emitting events ---- */

struct json_w *feed_event_begin(struct node *n, const char *type, const char *subject,
                                const char *job)
{
    struct feed *v = n->feed;
    char source[RUN_NODE_CAP + 16];

    if (!warm(v)) {
        /* Nobody reads the feed, so create no event. Use up its sequence number, so that a reader
         * that returns sees the gap. */
        v->first = ++v->next;
        return NULL;
    }
    INSIST(v->open == NULL);
    if (v->next - v->first == FEED_MAX) {
        forget_first(v);
    }
    struct event *x = at(v, v->next);
    (void)snprintf(x->id, sizeof x->id, "%llx-%llu", (unsigned long long)v->start,
                   (unsigned long long)v->next);
    (void)str_copy(x->type, sizeof x->type, str_of(type));
    (void)str_copy(x->job, sizeof x->job, str_of(job));
    (void)snprintf(source, sizeof source, "/v1/nodes/%.63s", n->settings.node.name);
    const struct event_head head = { .id = x->id,
                                     .source = source,
                                     .type = x->type,
                                     .subject = subject,
                                     .job = job,
                                     .time_us = sys_wall_us() };
    v->open = x;
    buf_reset(&v->text);
    json_w_init(&v->w, &v->text, false);
    event_open(&v->w, &head);
    return &v->w;
}

void feed_event_end(struct node *n)
{
    struct feed *v = n->feed;
    struct event *x = v->open;

    json_w_end(&v->w);
    v->open = NULL;
    if (buf_error(&v->text) != 0) {
        return; /* too long: drop the event; the next one takes its number */
    }
    x->text = mem_dup(v->text.data, v->text.len);
    x->len = v->text.len;
    v->bytes += x->len;
    v->next++;
    while (v->bytes > FEED_BYTES) {
        forget_first(v);
    }
    loop_defer_post(n->loop, &v->report);
}

static void feed_record(struct node *n, const char *type, const struct run *run)
{
    struct json_w *w = feed_event_begin(n, type, ULID_TEXT(run->id), run->job);

    if (w != NULL) {
        run_to_json(w, run);
        feed_event_end(n);
    }
}

void feed_run(struct node *n, const struct run *run)
{
    char type[TYPE_CAP];

    const char *id = ULID_TEXT(run->id);
    if (run->state == RUN_QUEUED && run->attempt == 1 && run->trigger != RUN_TRIGGER_API) {
        struct json_w *w = feed_event_begin(n, "agent.trigger.fired", id, run->job);
        if (w != NULL) {
            json_w_obj(w);
            json_kv_cstr(w, "kind", run_trigger_name((enum run_trigger)run->trigger));
            json_kv_cstr(w, "job", run->job);
            json_kv_cstr(w, "run", id);
            json_kv_time(w, "scheduled_at", run->scheduled_us);
            json_kv_raw(w, "cause", str_of(run->cause[0] != '\0' ? run->cause : "{}"));
            json_w_end(w);
            feed_event_end(n);
        }
    }
    (void)snprintf(type, sizeof type, "agent.run.%s", run_state_name((enum run_state)run->state));
    feed_record(n, type, run);
}

void feed_progress(struct node *n, const struct run *run)
{
    feed_record(n, "agent.run.progress", run);
}

void feed_member(struct node *n, const char *what, const char *name)
{
    char type[TYPE_CAP];

    (void)snprintf(type, sizeof type, "agent.node.%s", what);
    struct json_w *w = feed_event_begin(n, type, name, NULL);
    if (w != NULL) {
        json_w_obj(w);
        json_kv_cstr(w, "node", name);
        json_w_end(w);
        feed_event_end(n);
    }
}

static void event_of_job(struct node *n, const char *type, const char *job, uint32_t revision)
{
    struct json_w *w = feed_event_begin(n, type, job, job);

    if (w != NULL) {
        json_w_obj(w);
        json_kv_cstr(w, "job", job);
        json_kv_u64(w, "revision", revision);
        json_w_end(w);
        feed_event_end(n);
    }
}

void feed_job(struct node *n, const char *what, const char *job, uint32_t revision)
{
    char type[TYPE_CAP];

    (void)snprintf(type, sizeof type, "agent.job.%s", what);
    event_of_job(n, type, job, revision);
}

void feed_profile(struct node *n, const char *job, uint32_t revision)
{
    event_of_job(n, "agent.job.profile_updated", job, revision);
}

/* ---- reading ---- */

static void report(struct loop_defer *d)
{
    struct feed *v = CONTAINER_OF(d, struct feed, report);
    bool again = true;

    LIST_EACH (l, &v->readers) {
        LIST_ITEM(l, struct feed_reader, link)->reported = false;
    }
    /* A callback may close any reader, so the iteration restarts after each call. */
    while (again) {
        again = false;
        LIST_EACH (l, &v->readers) {
            struct feed_reader *r = LIST_ITEM(l, struct feed_reader, link);
            if (!r->reported) {
                r->reported = true;
                r->fn(r->arg);
                again = true;
                break;
            }
        }
    }
}

struct feed_reader *feed_open(struct node *n, void (*fn)(void *arg), void *arg)
{
    struct feed *v = n->feed;
    struct feed_reader *r = mem_zalloc(sizeof *r);

    (void)warm(v); /* drops the buffered events if they have expired */
    *r = (struct feed_reader){ .node = n, .fn = fn, .arg = arg, .reported = true };
    list_push_back(&v->readers, &r->link);
    v->readers_len++;
    return r;
}

struct feed_reader *feed_close(struct feed_reader *r)
{
    if (r != NULL) {
        struct feed *v = r->node->feed;
        if (--v->readers_len == 0) {
            v->warm_until_ms = loop_now_ms(r->node->loop) + FEED_WARM_MS;
        }
        list_remove(&r->link);
        mem_free(r);
    }
    return NULL;
}

uint64_t feed_begin(struct node *n, struct str last_id, bool *ret_whole)
{
    struct feed *v = n->feed;
    struct str start;
    uint64_t number = 0;
    uint64_t life = 0;

    *ret_whole = true;
    if (last_id.n == 0) {
        return v->next;
    }
    if (str_split(&last_id, '-', &start) && str_hex_u64(start, &life) == 0 && life == v->start &&
        str_u64(last_id, &number) == 0 && number < v->next && number + 1 >= v->first) {
        return number + 1;
    }
    *ret_whole = false;
    return v->first;
}

int feed_next(struct node *n, uint64_t *pos, struct feed_event *ret)
{
    struct feed *v = n->feed;

    if (*pos < v->first) {
        return -ESTALE;
    }
    if (*pos >= v->next) {
        return 0;
    }
    const struct event *x = at(v, (*pos)++);
    *ret = (struct feed_event){
        .id = x->id, .type = x->type, .job = x->job, .text = { x->text, x->len }
    };
    return 1;
}

/* ---- start and end ---- */

struct feed *feed_new(struct node *n)
{
    struct feed *v = mem_zalloc(sizeof *v);

    v->node = n;
    v->start = (uint64_t)sys_wall_us();
    v->first = v->next = 1;
    list_init(&v->readers);
    buf_init(&v->text, EVENT_MAX);
    loop_defer_init(&v->report, report);
    return v;
}

struct feed *feed_free(struct feed *v)
{
    if (v == NULL) {
        return NULL;
    }
    forget_all(v);
    LIST_EACH_SAFE (l, &v->readers) {
        mem_free(LIST_ITEM(l, struct feed_reader, link));
    }
    loop_defer_cancel(&v->report);
    buf_release(&v->text);
    return mem_free(v);
}
