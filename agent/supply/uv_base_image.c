/*
 * The base image of `agent push --from`: fetches it to this node and describes it to the client.
 *
 *   check at the upstream whether the tag has moved -> resolve the name to a digest
 *     -> the store reads the image's documents and mounts its layers -> respond
 *               |        ^
 *               v        |
 *        a missing manifest is fetched, from a member or from the upstream
 */
#include <errno.h>
#include <string.h>

#include "agent/cluster/facts.h"
#include "agent/supply/uv_supply_internal.h"
#include "common/mem.h"

struct base_image {
    struct query *query;
    struct image_ref ref;
    struct image_base_request request;
    struct digest fetched; /* the manifest that was fetched last */
    unsigned fetches;
    bool no_upstream, stores_nothing;
    struct scope_timer poll;
    char warning[ERR_TEXT_MAX];
};

static void fail(struct base_image *x, int rc, const char *why)
{
    query_refuse(x->query, rc == -ENOSPC ? ANSWER_DISK_FULL : ANSWER_UNKNOWN_IMAGE,
                 "base image '%s': %s", IMAGE_REF_TEXT(&x->ref), why);
}

static void refuse_to_fetch(struct base_image *x)
{
    query_refuse(x->query, ANSWER_CONFLICT,
                 "base image '%s' would have to be fetched, which needs the scope push",
                 IMAGE_REF_TEXT(&x->ref));
}

/* ---- the platforms of the cluster ---- */

static void platform_add(struct image_base_request *r, struct str arch, unsigned level)
{
    struct image_platform p = { .os = "linux" };

    (void)str_copy(p.architecture, sizeof p.architecture, arch);
    image_platform_level(&p, level);
    for (size_t i = 0; i < r->platforms_len; i++) {
        if (strcmp(r->platforms[i].architecture, p.architecture) == 0 &&
            strcmp(r->platforms[i].variant, p.variant) == 0) {
            return;
        }
    }
    /* nodes have at most five different platforms */
    if (r->platforms_len < IMAGE_BASE_PLATFORMS_MAX) {
        r->platforms[r->platforms_len++] = p;
    }
}

static void platforms_find(struct node *n, struct image_base_request *r)
{
    struct table_walk walk = { .type = TABLE_CAPABILITY };
    struct table_row_view row;
    struct image_platform host;

    image_platform_host(&host);
    platform_add(r, str_of(host.architecture), n->facts.microarch_level);
    while (table_next(table_core(n->table), &walk, &row)) {
        AUTO_MEM struct row_capability *is = mem_zalloc(sizeof *is);
        struct facts_class class;
        if (row.key.n == 0 && row_capability_parse(row.value, is, NULL) == 0) {
            facts_read_machine_class(is->facts, is->facts_len, &class);
            platform_add(r, class.arch, class.isa);
            row_capability_release(is);
        }
    }
}

/* ---- reading, and fetching what is missing ---- */

static void read_base(struct base_image *x);

static void on_fetched(void *arg, int rc, const struct image_fetched *got, const char *why)
{
    struct base_image *x = arg;

    if (rc != 0) {
        fail(x, rc, why);
    } else {
        read_base(x);
    }
}

/* Fetches a missing manifest. The manifest of one platform in an upstream's multi-platform index is
 * pulled from the upstream, because members do not publish which of those they have. */
static void fetch(struct base_image *x, const struct digest *d)
{
    struct node *n = x->query->node;
    struct image_ref part = { .digest = *d };
    struct err e = { .code = 0 };
    struct digest theirs;
    int rc;

    memcpy(part.repository, x->ref.repository, sizeof part.repository);
    x->fetched = *d;
    x->fetches++;
    if (!digest_eq(d, &x->request.digest) && supply_has_upstream(n, part.repository) &&
        !supply_in_cluster(n, &part, &theirs)) {
        rc = image_pull_start(n->supply->puller, &part, NULL, on_fetched, x, NULL, &e);
    } else {
        rc = supply_pull_digest(n, scope_of(x->query), part.repository, d, "", SUPPLY_PULL_UNPACK,
                                on_fetched, x, &e);
    }
    if (rc != 0) {
        fail(x, rc, err_text(&e));
    }
}

static void send_description(struct base_image *x, struct str object)
{
    struct query *q = x->query;

    (void)buf_addstr(&q->text, str_slice(object, 0, (size_t)str_rfind(object, '}')));
    if (x->warning[0] != '\0') {
        (void)buf_adds(&q->text, ",\"warning\":");
        json_w_init(&q->json, &q->text, false);
        json_w_cstr(&q->json, x->warning);
    }
    (void)buf_addc(&q->text, '}');
    query_text(q);
}

static void on_read(void *arg, int status, struct str text, const struct digest *missing,
                    const struct err *e)
{
    struct base_image *x = arg;

    if (status == 0) {
        send_description(x, text);
    } else if (status == -ENOENT && x->stores_nothing) {
        refuse_to_fetch(x);
    } else if (status == -ENOENT && !digest_eq(missing, &x->fetched) &&
               x->fetches <= IMAGE_BASE_PLATFORMS_MAX) {
        fetch(x, missing);
    } else {
        fail(x, status, err_text(e));
    }
}

static void read_base(struct base_image *x)
{
    image_store_base(x->query->node->images, scope_of(x->query), &x->request, on_read, x);
}

/* ---- from the name to the digest ---- */

/* Does the cluster know the image? If so, sets x->request.digest. For a tag, its row in the shared
 * table is enough, because that row arrives before any member reports holding the image. */
static bool is_elsewhere(struct base_image *x)
{
    struct node *n = x->query->node;

    return x->ref.digest.algo == DIGEST_NONE
               ? supply_tag(n, x->ref.repository, x->ref.tag, &x->request.digest)
               : supply_in_cluster(n, &x->ref, &x->request.digest);
}

static void on_resolved(void *arg, int status, struct image_resolved *image, const struct err *e)
{
    struct base_image *x = arg;
    const bool here = image != NULL; /* true even if this node's processor cannot run the image */

    if (here) {
        x->request.digest = image->digest;
    }
    image_resolved_free(image);
    if (here || (status == -ENOENT && is_elsewhere(x))) {
        read_base(x);
    } else if (status == -ENOENT && x->stores_nothing &&
               supply_has_upstream(x->query->node, x->ref.repository)) {
        refuse_to_fetch(x);
    } else {
        fail(x, status, err_text(e));
    }
}

static void resolve_name(struct base_image *x)
{
    if (!x->no_upstream) {
        (x->stores_nothing ? supply_lookup : supply_resolve)(x->query->node, scope_of(x->query),
                                                             &x->ref, on_resolved, x);
    } else if (is_elsewhere(x)) {
        read_base(x);
    } else {
        fail(x, -ENOENT, "the cluster has no such tag");
    }
}

static void await_refresh(void *arg)
{
    struct base_image *x = arg;
    struct supply_refresh_status s;

    supply_refresh_get_status(x->query->node, &x->ref, &s);
    if (s.state < SUPPLY_REFRESH_CURRENT) {
        scope_timer_start(scope_of(x->query), &x->poll, supply_refresh_get_poll_ms(&s), 0,
                          await_refresh, x);
    } else if (s.state == SUPPLY_REFRESH_FAILED) {
        fail(x, -EIO, s.why);
    } else {
        memcpy(x->warning, s.why, sizeof x->warning);
        resolve_name(x);
    }
}

void supply_base_image(struct node *n, const struct supply_base_args *args, answer_text_fn *fn,
                       void *arg)
{
    struct query *q = query_new(n, fn, arg);
    struct base_image *x = scope_alloc(scope_of(q), sizeof *x, NULL);
    struct err e = { .code = 0 };

    *x = (struct base_image){ .query = q,
                              .ref = *args->base,
                              .no_upstream = args->no_upstream,
                              .stores_nothing = args->stores_nothing };
    (void)str_copy(x->request.repository, sizeof x->request.repository, str_of(args->repository));
    platforms_find(n, &x->request);
    if (!args->refreshes) {
        resolve_name(x);
    } else if (supply_refresh_start(n, &x->ref, &e) == 0) {
        await_refresh(x);
    } else {
        fail(x, e.code, err_text(&e));
    }
}
