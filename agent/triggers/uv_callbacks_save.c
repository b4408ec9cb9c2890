/* Call-backs out: writing down what has changed, and reading what is to be sent. One trip to the
 * database at a time, on a pool thread. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>

#include "agent/triggers/uv_callbacks_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    AUTHORITIES_MAX = 4 << 20,
    AGAIN_MS = 1000, /* after a write that failed */
};

int callbacks_authorities(const char *file, struct tls_context **ret, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(AUTHORITIES_MAX);
    int rc = sys_read_file(AT_FDCWD, file, AUTHORITIES_MAX, &text, e);
    const struct tls_config config = { .foreign = true, .ca = buf_str(&text) };

    return rc == 0 ? tls_context_new(&config, ret, e) : rc;
}

static void trip_work(struct loop_work *w)
{
    struct callbacks_trip *t = CONTAINER_OF(w, struct callbacks_trip, work);
    struct callbacks *c = CONTAINER_OF(t, struct callbacks, trip);
    struct err e = { 0 };

    t->rc =
        t->n != 0 || t->seen_us != 0 ? callbacks_db_apply(c->db, t->changes, t->n, t->seen_us) : 0;
    LIST_EACH (l, &t->wants) {
        struct callbacks_flight *f = LIST_ITEM(l, struct callbacks_flight, want);
        f->rc = f->rc != 0 ? f->rc : callbacks_db_body(c->db, str_of(f->d->id), &f->body);
    }
    if (t->want_tls && callbacks_authorities(CALLBACKS_SYSTEM_CA, &t->tls, &e) != 0) {
        (void)str_copy(t->tls_error, sizeof t->tls_error, str_of(err_text(&e)));
    }
}

static void saved(struct callbacks *c, struct callbacks_trip *t)
{
    unsigned hidden = 0;

    for (size_t i = 0; i < t->n; i++) {
        struct callbacks_delivery *d = t->saved[i];
        t->dropped[i] = mem_free(t->dropped[i]);
        if (d == NULL) {
            continue; /* a removed row; one that stayed goes when the next start is over its cap */
        }
        d->saving = false;
        if (t->rc != 0) {
            callbacks_delivery_dirty(c, d);
        } else if (!d->stored) {
            d->stored = true;
            d->body = mem_free(d->body);
            if (d->state == CALLBACKS_DELIVERY_WAITING) {
                callbacks_delivery_wait(c, d, d->due_us);
            }
        }
    }
    if (t->rc != 0 && log_limit_ok(&c->limit, loop_now_ms(c->node->loop), &hidden)) {
        log_error("call-backs could not be written down: %s", callbacks_db_error(c->db));
    }
    c->again_ms = t->rc != 0 ? loop_now_ms(c->node->loop) + AGAIN_MS : 0;
    t->n = 0;
}

static void trip_over(struct loop_work *w, int status)
{
    struct callbacks_trip *t = CONTAINER_OF(w, struct callbacks_trip, work);
    struct callbacks *c = CONTAINER_OF(t, struct callbacks, trip);

    if (status != 0) {
        t->rc = status;
    }
    if (t->seen_us != 0 && t->rc == 0) {
        c->seen_us = t->seen_us;
    } else if (t->seen_us != 0) {
        c->want_seen = true; /* with the next trip */
    }
    saved(c, t);
    if (t->tls != NULL) {
        c->tls = t->tls;
        t->tls = NULL;
    }
    while (!list_empty(&t->wants)) {
        struct callbacks_flight *f = LIST_ITEM(t->wants.next, struct callbacks_flight, want);
        list_remove(&f->want);
        f->reading = false;
        f->rc = status != 0 ? status : f->rc;
        callbacks_flight_go(f);
    }
    t->busy = false; /* only now: a flight that fails at once asks for the next trip */
    callbacks_save(c);
    callbacks_pump(c);
}

static void take_row(struct callbacks_trip *t, struct callbacks_delivery *d)
{
    size_t i = t->n++;

    memcpy(t->details[i], d->detail, sizeof t->details[i]);
    t->saved[i] = d;
    t->changes[i] = (struct callbacks_change){
        .op = CALLBACKS_PUT,
        .row = { .id = str_of(d->id),
                 .job = str_of(d->job),
                 .url = str_of(d->url),
                 .secret = str_of(d->secret),
                 .type = str_of(d->type),
                 .detail = str_of(t->details[i]),
                 .body = str_of(d->body != NULL ? d->body : ""),
                 .revision = d->revision,
                 .state = d->state,
                 .tries = d->tries,
                 .status = d->status,
                 .created_us = d->created_us,
                 .due_us = d->due_us,
                 .done_us = d->done_us },
    };
    d->saving = true;
    list_remove(&d->dirty);
}

static void take_drops(struct callbacks *c, struct callbacks_trip *t)
{
    while (!list_empty(&c->drops) && t->n < CALLBACKS_TRIP_ROWS_MAX) {
        struct callbacks_drop *x = LIST_ITEM(c->drops.next, struct callbacks_drop, link);
        size_t i = t->n++;
        t->saved[i] = NULL;
        t->dropped[i] = x;
        t->changes[i] =
            (struct callbacks_change){ .op = CALLBACKS_DROP, .row = { .id = str_of(x->id) } };
        list_remove(&x->link);
    }
}

/* Begins the next trip, when there is something to write or to read. */
void callbacks_save(struct callbacks *c)
{
    struct callbacks_trip *t = &c->trip;
    uint64_t now = loop_now_ms(c->node->loop);
    bool may_write = c->again_ms == 0 || now >= c->again_ms;

    if (t->busy || c->closed) {
        return;
    }
    if (may_write) {
        c->again_ms = 0; /* this is the other try, though there may be nothing to write */
    }
    t->seen_us = 0;
    t->want_tls = false;
    if (may_write) {
        take_drops(c, t);
        while (!list_empty(&c->dirty) && t->n < CALLBACKS_TRIP_ROWS_MAX) {
            take_row(t, LIST_ITEM(c->dirty.next, struct callbacks_delivery, dirty));
        }
        /* `seen` moves on only when the ends of all runs have their rows. */
        if ((t->n != 0 || c->want_seen) && !c->earlier && list_empty(&c->readings) &&
            list_empty(&c->dirty)) {
            t->seen_us = sys_wall_us() - CALLBACKS_SEEN_MARGIN_US;
            c->want_seen = false;
        }
    }
    while (!list_empty(&c->wants)) {
        struct callbacks_flight *f = LIST_ITEM(c->wants.next, struct callbacks_flight, want);
        list_remove(&f->want);
        list_push_back(&t->wants, &f->want);
        f->reading = true;
        t->want_tls = t->want_tls || (f->url.tls && c->tls == NULL);
    }
    if (t->n == 0 && t->seen_us == 0 && list_empty(&t->wants)) {
        return;
    }
    t->busy = true;
    if (loop_work_start(&t->work, &c->node->owner, trip_work, trip_over) != 0) {
        base_out_of_memory("the call-backs");
    }
}
