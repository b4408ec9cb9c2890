/* Streams a request body into spool/. */
#include <stdio.h>
#include <string.h>

#include "agent/api/api_internal.h"
#include "agent/base/uv_receiver.h"
#include "common/mem.h"

struct spool {
    struct api_call *call;
    api_spooled_fn *fn;
    struct receiver *receiver; /* NULL once fn was called: the rest of the body is dropped */
    uint64_t max;
};

void api_request_hash(struct digest_ctx *hash, const struct http1_head *head)
{
    digest_ctx_update(hash, head->method.p, head->method.n);
    digest_ctx_update(hash, "\n", 1);
    digest_ctx_update(hash, head->target.p, head->target.n);
    digest_ctx_update(hash, "\n", 1);
}

static void on_drain(void *arg)
{
    const struct spool *s = arg;
    http_req_resume(s->call->req);
}

static void on_received(void *arg, const struct receiver_result *result)
{
    struct spool *s = arg;
    struct api_payload p = { .name = result->name,
                             .memory = result->memory,
                             .bytes = result->bytes };
    memcpy(p.hash, result->digest.b, sizeof(p.hash));
    s->receiver = NULL;
    s->fn(s->call, result->rc, result->rc == 0 ? &p : NULL);
}

static void body_data(void *arg, struct http_req *req, struct str data)
{
    struct spool *s = arg;
    if (s->receiver == NULL || !receiver_add(s->receiver, data)) {
        http_req_pause(req);
    }
}

static size_t get_body_room(void *arg, size_t least, char **ret)
{
    struct spool *s = arg;
    return s->receiver != NULL ? receiver_get_room(s->receiver, least, ret) : 0;
}

static void body_end(void *arg, struct http_req *req, int status)
{
    struct spool *s = arg;
    if (s->receiver != NULL && api_payload_ok(s->call, status, s->max)) {
        receiver_finish(s->receiver);
    } else if (s->receiver != NULL) {
        (void)scope_end(scope_of(TAKE(s->receiver)));
    }
}

void api_spool(struct api_call *c, uint64_t max, enum api_spool_as as, bool hashes,
               api_spooled_fn *fn)
{
    struct api *a = c->api;
    struct spool *s = scope_alloc(c->scope, sizeof(*s), NULL);
    char name[64];
    struct receiver_args args = { .dirfd = a->node->dirs.spool,
                                  .name = name,
                                  .memory_max = as == API_SPOOL_PAYLOAD ? JOB_BODY_MAX : 0,
                                  .length = c->head->has_length ? c->head->length : 0,
                                  .min_free_bytes = a->node->settings.store.min_free_bytes,
                                  .syncs = as == API_SPOOL_DURABLE,
                                  .on_drain = on_drain,
                                  .on_done = on_received,
                                  .arg = s };
    a->receivers = a->receivers != NULL ? a->receivers : receiver_pool_new(&a->scope);
    if (hashes) {
        args.hash = digest_ctx_new(DIGEST_SHA256);
        api_request_hash(args.hash, c->head);
    }
    (void)snprintf(name, sizeof(name), "upload-%s-%llu", a->spool_salt,
                   (unsigned long long)a->spool_next++);
    *s = (struct spool){ c, fn, receiver_start(a->receivers, c->scope, &args), max };
    if (s->receiver == NULL) {
        api_fail(c, 503, "queue_full", "out of memory");
        return;
    }
    http_req_read(c->req, max, &(struct http_body_sink){ body_data, body_end, s, get_body_room });
}
