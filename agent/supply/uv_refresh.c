/*
 * Tags that may have moved at their upstream registry.
 *
 *   the upstream is asked for the tag's digest -> that digest is pulled -> the cluster's tag moves
 *
 * Runs use the earlier image until the last step. A tag that was pushed here is never touched.
 */
#include <stdio.h>

#include "agent/supply/uv_supply_internal.h"
#include "common/log.h"

enum {
    REFRESHES_MAX = 256,
    WAIT_LIMIT_MS = 500, /* how long after its start a refresh is waited for */
    TICK_MS = 5,
    FAILURE_KEPT_MS = 10000,
};

struct refresh {
    struct list link; /* in supply.refreshes */
    struct node *node;
    struct image_ref ref;
    char key[TABLE_KEY_MAX + 1];
    /* the tag's image before and after; new is DIGEST_NONE until the upstream names another */
    struct digest old, new;
    uint64_t started_ms;
    struct err failure;
    struct scope_timer forget;
};

static struct refresh *find(const struct node *n, const char *key)
{
    LIST_EACH (pos, &n->supply->refreshes) {
        struct refresh *r = LIST_ITEM(pos, struct refresh, link);
        if (strcmp(r->key, key) == 0) {
            return r;
        }
    }
    return NULL;
}

static void refresh_end(void *arg)
{
    struct refresh *r = arg;

    list_remove(&r->link);
    r->node->supply->refreshes_len--;
    (void)scope_end(scope_of(r));
}

/* Marks the refresh as failed. It stays in the list for FAILURE_KEPT_MS, so that
 * supply_refresh_wait() can report the failure. */
static void refresh_fail(struct refresh *r, int rc, const char *why)
{
    (void)err_say(&r->failure, rc, "%s", why);
    log_warn("the upstream's current image for %s could not be pulled: %s", r->key, why);
    scope_timer_start(scope_of(r), &r->forget, FAILURE_KEPT_MS, 0, refresh_end, r);
}

static void on_pulled(void *arg, int rc, const struct image_fetched *got, const char *why)
{
    struct refresh *r = arg;
    char text[DIGEST_TEXT_CAP];
    struct tag_state now;

    if (rc != 0) {
        refresh_fail(r, rc, why);
        return;
    }
    /* Move the tag to the new image, unless the tag was pushed or deleted during the pull. */
    if (supply_tag_latest(r->node, str_of(r->key), &now) && now.pulled &&
        digest_eq(&now.digest, &r->old)) {
        log_info("the tag %s has changed in its upstream registry, and names %s now", r->key,
                 digest_format(&r->new, text));
        supply_tag_pulled(r->node, &r->ref, &r->new);
        supply_retag(r->node, str_of(r->key));
        supply_retags_tick(r->node);
    }
    refresh_end(r);
}

static void on_digest(void *arg, int rc, const struct image_fetched *got, const char *why)
{
    struct refresh *r = arg;
    const struct image_layer_hook on_layer = { supply_unpack_early, r->node };
    struct image_ref by_digest = r->ref;
    struct err e = { .code = 0 };

    if (rc != 0) {
        refresh_fail(r, rc, why);
        return;
    }
    if (digest_eq(&got->digest, &r->old)) {
        refresh_end(r);
        return;
    }
    r->new = by_digest.digest = got->digest;
    by_digest.tag[0] = '\0';
    rc = image_pull_start(r->node->supply->puller, &by_digest, &on_layer, on_pulled, r, NULL, &e);
    if (rc != 0) {
        refresh_fail(r, rc, err_text(&e));
    }
}

void supply_refresh(struct node *n, const struct image_ref *ref)
{
    char key[TABLE_KEY_MAX + 1];
    struct err e = { .code = 0 };
    struct tag_state now;

    if (ref->digest.algo != DIGEST_NONE || !supply_has_upstream(n, ref->repository) ||
        !supply_tag_key(ref, key) || !supply_tag_latest(n, str_of(key), &now) || !now.pulled) {
        return;
    }
    struct refresh *r = find(n, key);
    if (r != NULL && r->failure.code == 0) {
        return; /* a refresh of this tag is already under way */
    }
    if (r != NULL) {
        refresh_end(r);
    }
    if (n->supply->refreshes_len == REFRESHES_MAX) {
        log_warn("%s is not refreshed: %d refreshes are already under way", key, REFRESHES_MAX);
        return;
    }
    r = base_open(&n->scope, sizeof *r, NULL);
    *r = (struct refresh){
        .node = n, .ref = *ref, .old = now.digest, .started_ms = loop_now_ms(n->loop)
    };
    memcpy(r->key, key, sizeof r->key);
    list_push_back(&n->supply->refreshes, &r->link);
    n->supply->refreshes_len++;
    const int rc = image_pull_digest_of(n->supply->puller, ref, on_digest, r, &e);
    if (rc != 0) {
        refresh_fail(r, rc, err_text(&e));
    }
}

/* ---- waiting ---- */

struct waiting {
    struct node *node;
    char key[TABLE_KEY_MAX + 1];
    struct scope_timer timer;
    supply_refreshed_fn *fn;
    void *arg;
};

static void tick(void *arg)
{
    struct waiting *w = arg;
    const struct refresh *r = find(w->node, w->key);
    char warning[ERR_TEXT_MAX] = "";

    if (r != NULL && r->failure.code != 0) {
        (void)snprintf(
            warning, sizeof warning,
            "runs use the copy that was pulled earlier, since its upstream failed: %.400s",
            err_text(&r->failure));
    } else if (r != NULL && loop_now_ms(w->node->loop) < r->started_ms + WAIT_LIMIT_MS) {
        return;
    } else if (r != NULL) {
        (void)snprintf(warning, sizeof warning,
                       "runs use the copy that was pulled earlier until %s",
                       r->new.algo != DIGEST_NONE ? "its upstream's newer image has come"
                                                  : "its upstream answers");
    }
    scope_timer_stop(&w->timer);
    w->fn(w->arg, warning);
}

void supply_refresh_wait(struct node *n, struct scope *scope, const struct image_ref *ref,
                         supply_refreshed_fn *fn, void *arg)
{
    struct waiting *w = base_alloc(scope, sizeof *w, NULL);

    *w = (struct waiting){ .node = n, .fn = fn, .arg = arg };
    if (ref->digest.algo == DIGEST_NONE) {
        (void)supply_tag_key(ref, w->key);
    }
    scope_timer_start(scope, &w->timer, 0, TICK_MS, tick, w);
}
