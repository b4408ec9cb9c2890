/* Reference-counted copies of a fetch's sources. They outlive image_fetch_start(), and are shared
 * by the fetch and its blob transfers. */
#include <errno.h>
#include <string.h>

#include "agent/image/fetch/fetch_internal.h"
#include "common/loop/tls.h"
#include "common/mem.h"

static char *copy(const char *s)
{
    return s != NULL ? mem_strdup(s) : NULL;
}

static int copy_headers(const struct image_source *s, struct image_origin *o)
{
    if (s->headers_len > IMAGE_SOURCE_HEADERS_MAX) {
        return -EINVAL;
    }
    /* Control characters are not safe in an HTTP header. */
    for (size_t i = 0; i < s->headers_len; i++) {
        if (str_has_control(str_of(s->headers[i].name)) ||
            str_has_control(str_of(s->headers[i].value))) {
            return -EINVAL;
        }
        o->headers_len = i + 1;
        o->headers[i].name = copy(s->headers[i].name);
        o->headers[i].value = copy(s->headers[i].value);
    }
    return 0;
}

static int copy_source(const struct image_source *s, const char *repository, struct image_origin *o)
{
    repository = s->repository != NULL ? s->repository : repository;
    if (!image_name_ok(str_of(repository)) || s->target.host == NULL || s->target.port == 0 ||
        (s->user != NULL && s->password == NULL)) {
        return -EINVAL;
    }
    o->host = copy(s->target.host);
    o->tls_name = copy(s->target.tls_name);
    o->repository = copy(repository);
    o->user = copy(s->user);
    o->password = copy(s->user != NULL ? s->password : NULL);
    o->identity = copy(s->identity);
    o->nobody = copy(s->nobody);
    o->target = s->target;
    (void)tls_context_ref(o->target.tls);
    o->tls = tls_context_ref(s->target.tls != NULL ? s->target.tls : s->tls);
    o->target.host = o->host;
    o->target.tls_name = o->tls_name;
    return copy_headers(s, o);
}

int image_origins_new(const struct image_fetch_request *req, struct image_origins **ret)
{
    struct image_origins *o = mem_zalloc(sizeof(*o));
    int r = 0;
    o->refs = 1;
    o->image = req->digest;
    for (size_t i = 0; r == 0 && i < req->sources_len; i++) {
        o->n = i + 1;
        r = copy_source(&req->sources[i], req->repository, &o->v[i]);
    }
    if (r < 0) {
        image_origins_unref(o);
        return r;
    }
    *ret = o;
    return 0;
}

static bool is_same_server(const struct http_target *a, const struct http_target *b)
{
    return a->port == b->port && strcmp(a->host, b->host) == 0;
}

int image_origins_find(const struct image_origins *o, const struct http_target *target)
{
    for (size_t i = 0; i < o->n; i++) {
        if (is_same_server(&o->v[i].target, target)) {
            return (int)i;
        }
    }
    return -1;
}

struct image_origins *image_origins_relist(const struct image_fetcher *f,
                                           const struct image_origins *old, size_t keep)
{
    const struct image_origin *kept = &old->v[keep];
    struct http_target targets[IMAGE_SOURCES_MAX];
    struct image_header headers[IMAGE_SOURCE_HEADERS_MAX];
    struct image_source sources[IMAGE_SOURCES_MAX];
    struct image_fetch_request req = { .repository = kept->repository,
                                       .digest = old->image,
                                       .sources = sources };
    struct image_origins *fresh = NULL;
    const size_t len =
        f->opt.list_holders != NULL
            ? f->opt.list_holders(f->opt.holders_arg, kept->repository, &old->image, targets)
            : 0;
    if (len == 0) {
        return NULL;
    }
    for (size_t i = 0; i < kept->headers_len; i++) {
        headers[i] = (struct image_header){ kept->headers[i].name, kept->headers[i].value };
    }
    sources[req.sources_len++] = (struct image_source){ .target = kept->target,
                                                        .headers = headers,
                                                        .headers_len = kept->headers_len };
    for (size_t i = 0; i < len && req.sources_len < IMAGE_SOURCES_MAX; i++) {
        if (!is_same_server(&targets[i], &kept->target)) {
            sources[req.sources_len] = sources[0];
            sources[req.sources_len++].target = targets[i];
        }
    }
    /* image_origins_new() copies the headers, so `fresh` does not point into this stack frame. */
    /* NOLINTNEXTLINE(clang-analyzer-core.StackAddressEscape) */
    return image_origins_new(&req, &fresh) == 0 ? fresh : NULL;
}

struct image_origins *image_origins_ref(struct image_origins *o)
{
    o->refs++;
    return o;
}

/* Frees a string after wiping it, so that no secret stays in freed memory. */
static void free_secret(char *s)
{
    if (s != NULL) {
        mem_wipe(s, strlen(s));
        mem_free(s);
    }
}

struct image_origins *image_origins_unref(struct image_origins *o)
{
    if (o == NULL || --o->refs > 0) {
        return NULL;
    }
    for (size_t i = 0; i < o->n; i++) {
        struct image_origin *v = &o->v[i];
        for (size_t k = 0; k < v->headers_len; k++) {
            mem_free(v->headers[k].name);
            free_secret(v->headers[k].value);
        }
        v->target.tls = tls_context_unref(v->target.tls);
        v->tls = tls_context_unref(v->tls);
        mem_free(v->host);
        mem_free(v->tls_name);
        mem_free(v->repository);
        mem_free(v->user);
        mem_free(v->nobody);
        free_secret(v->password);
        free_secret(v->identity);
        free_secret(v->token);
    }
    mem_free(o);
    return NULL;
}
