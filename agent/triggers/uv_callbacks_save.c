/* Call-backs out: writing down what has changed, and reading what is to be sent. Pool jobs in one
 * serial queue. */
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

/* ---- reading ---- */

static void trust_work(void *p)
{
    struct callbacks_trust *job = p;

    (void)callbacks_authorities(CALLBACKS_SYSTEM_CA, &job->tls, &job->error);
}

static void trust_read(void *arg)
{
    struct callbacks *c = arg;

    c->tls = TAKE(c->trust->tls);
    c->tls_error = c->trust->error;
}

static void trust_release(void *p)
{
    (void)tls_context_unref(((struct callbacks_trust *)p)->tls);
}

static void read_work(void *p)
{
    struct callbacks_read *job = p;

    job->rc = job->rc != 0 ? job->rc : callbacks_db_body(job->db, str_of(job->id), &job->body);
}

static void read_release(void *p)
{
    buf_release(&((struct callbacks_read *)p)->body);
}

void callbacks_flight_read(struct callbacks_flight *f, scope_fn *go)
{
    struct callbacks *c = f->c;

    f->read = base_alloc(scope_of(f), sizeof *f->read, read_release);
    f->read->db = c->db;
    memcpy(f->read->id, f->d->id, sizeof f->read->id);
    buf_init(&f->read->body, CALLBACKS_BODY_MAX);
    /* The row may be of an older version that took other URLs: then it has no host and fails. */
    f->read->rc = trigger_callback_url(str_of(f->d->url), &f->url, NULL);
    if (f->url.tls && c->tls == NULL && c->trust != NULL) {
        SCOPE_WORK_IN(&c->queue, &c->trust, trust_work, trust_read, c);
    }
    SCOPE_WORK_IN(&c->queue, &f->read, read_work, go, f);
}

/* ---- writing ---- */

static void write_work(void *p)
{
    struct callbacks_write *job = p;

    job->rc = callbacks_db_apply(job->db, job->changes, job->n, job->seen_us);
}

static void write_empty(void *p)
{
    struct callbacks_write *job = p;

    while (job->n != 0) {
        mem_free(job->texts[--job->n]);
    }
    job->seen_us = 0;
}

static void row_saved(struct callbacks *c, struct callbacks_delivery *d, int rc)
{
    d->saving = false;
    if (rc != 0) {
        callbacks_delivery_dirty(c, d);
    } else if (!d->stored) {
        d->stored = true;
        d->body = mem_free(d->body);
        if (d->state == CALLBACKS_DELIVERY_WAITING) {
            callbacks_delivery_wait(c, d, d->due_us);
        }
    }
}

static void written(void *arg)
{
    struct callbacks *c = arg;
    struct callbacks_write *job = c->write;
    unsigned hidden = 0;

    if (job->seen_us != 0 && job->rc == 0) {
        c->seen_us = job->seen_us;
    } else if (job->seen_us != 0) {
        c->want_seen = true; /* with the next write */
    }
    /* A row that could not be removed goes when the next start is over its cap. */
    for (size_t i = 0; i < job->n; i++) {
        if (job->changes[i].op == CALLBACKS_PUT) {
            row_saved(c, map_get(&c->ids, job->changes[i].row.id), job->rc);
        }
    }
    if (job->rc != 0 && log_limit_ok(&c->limit, loop_now_ms(c->node->loop), &hidden)) {
        log_error("call-backs could not be written down: %s", callbacks_db_error(c->db));
    }
    c->again_ms = job->rc != 0 ? loop_now_ms(c->node->loop) + AGAIN_MS : 0;
    write_empty(job);
    callbacks_pump(c);
}

/* With copies of the row's texts. */
static void add_change(struct callbacks_write *job, enum callbacks_op op, struct callbacks_row r)
{
    struct str *const texts[] = { &r.id, &r.job, &r.url, &r.secret, &r.type, &r.detail, &r.body };
    size_t size = 1;

    for (size_t i = 0; i < ARRAY_LEN(texts); i++) {
        size += texts[i]->n;
    }
    char *at = base_new(size, "a call-back");
    job->texts[job->n] = at;
    for (size_t i = 0; i < ARRAY_LEN(texts); i++) {
        texts[i]->p = texts[i]->n != 0 ? memcpy(at, texts[i]->p, texts[i]->n) : at;
        at += texts[i]->n;
    }
    job->changes[job->n++] = (struct callbacks_change){ op, r };
}

static void take_row(struct callbacks_write *job, struct callbacks_delivery *d)
{
    add_change(job, CALLBACKS_PUT,
               (struct callbacks_row){ .id = str_of(d->id),
                                       .job = str_of(d->job),
                                       .url = str_of(d->url),
                                       .secret = str_of(d->secret),
                                       .type = str_of(d->type),
                                       .detail = str_of(d->detail),
                                       .body = str_of(d->body),
                                       .revision = d->revision,
                                       .state = d->state,
                                       .tries = d->tries,
                                       .status = d->status,
                                       .created_us = d->created_us,
                                       .due_us = d->due_us,
                                       .done_us = d->done_us });
    d->saving = true;
    list_remove(&d->dirty);
}

void callbacks_save(struct callbacks *c)
{
    struct callbacks_write *job = c->write;

    if (job == NULL || loop_now_ms(c->node->loop) < c->again_ms) {
        return;
    }
    c->again_ms = 0; /* this is the other try, though there may be nothing to write */
    while (!list_empty(&c->drops) && job->n < CALLBACKS_WRITE_ROWS_MAX) {
        struct callbacks_drop *x = LIST_ITEM(c->drops.next, struct callbacks_drop, link);
        add_change(job, CALLBACKS_DROP, (struct callbacks_row){ .id = str_of(x->id) });
        list_remove(&x->link);
        scope_free(x);
    }
    while (!list_empty(&c->dirty) && job->n < CALLBACKS_WRITE_ROWS_MAX) {
        take_row(job, LIST_ITEM(c->dirty.next, struct callbacks_delivery, dirty));
    }
    /* `seen` moves on only when the ends of all runs have their rows. */
    if ((job->n != 0 || c->want_seen) && !c->earlier && c->readings == 0 && list_empty(&c->dirty)) {
        job->seen_us = sys_wall_us() - CALLBACKS_SEEN_MARGIN_US;
        c->want_seen = false;
    }
    if (job->n != 0 || job->seen_us != 0) {
        SCOPE_WORK_IN(&c->queue, &c->write, write_work, written, c);
    }
}

void callbacks_jobs_init(struct callbacks *c)
{
    c->trust = base_alloc(&c->node->scope, sizeof *c->trust, trust_release);
    c->write = base_alloc(&c->node->scope, sizeof *c->write, write_empty);
    c->write->db = c->db;
}
