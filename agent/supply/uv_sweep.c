/*
 * The sweep of unpacked layers: the launcher gets a list of layers to keep, and removes the others.
 * The list has the layers of the store's images, plus *recent* layers that the store's listing may
 * lack, because their image is still being fetched or was stored during the listing.
 */

#include "agent/supply/uv_supply_internal.h"
#include "common/log.h"
#include "common/mem.h"

enum { RECENT_MAX = 1024 };

struct recent_layer {
    struct digest diff_id;
    uint64_t until_ms; /* sweeps that begin after this time no longer spare the layer */
};

struct supply_sweep {
    bool listing; /* the store is listing its layers */
    size_t len;
    struct recent_layer recent[RECENT_MAX];
};

struct supply_sweep *supply_sweep_new(struct node *n)
{
    return scope_alloc(&n->scope, sizeof(struct supply_sweep), NULL);
}

/* Forgets the recent layers whose protection has expired. It forgets none while the store is
 * listing its layers, because that list may predate them. */
static void forget_expired(struct supply_sweep *s, uint64_t now_ms)
{
    size_t kept = 0;

    for (size_t i = 0; i < s->len; i++) {
        if (s->listing || s->recent[i].until_ms > now_ms) {
            s->recent[kept++] = s->recent[i];
        }
    }
    s->len = kept;
}

void supply_sweep_spare(struct node *n, const struct digest *diff_id, uint64_t for_ms)
{
    struct supply_sweep *s = n->supply->sweep;
    const uint64_t now_ms = loop_now_ms(n->loop);
    size_t i = 0;

    forget_expired(s, now_ms);
    while (i < s->len && !digest_eq(&s->recent[i].diff_id, diff_id)) {
        i++;
    }
    if (i < RECENT_MAX) {
        s->recent[i] = (struct recent_layer){ *diff_id, now_ms + for_ms };
        s->len += i == s->len ? 1 : 0;
    } else if (base_may_warn(n)) {
        log_warn("more than %d layers are being fetched: some may be unpacked twice", RECENT_MAX);
    }
}

static int send_kept(struct node *n, const struct digest *stored, size_t len)
{
    const struct supply_sweep *s = n->supply->sweep;
    struct digest *kept = mem_calloc(len + s->len, sizeof *kept);

    for (size_t i = 0; i < len + s->len; i++) {
        kept[i] = i < len ? stored[i] : s->recent[i - len].diff_id;
    }
    const int rc = sandbox_client_keep_layers(n->launcher, kept, len + s->len);
    mem_free(kept);
    return rc;
}

static void on_diff_ids(void *arg, int status, const struct digest *diff_ids, size_t len,
                        const struct err *e)
{
    struct node *n = arg;
    const int rc = status == 0 ? send_kept(n, diff_ids, len) : status;

    n->supply->sweep->listing = false;
    if (rc != 0) {
        log_warn("unused layers could not be removed: %s",
                 status != 0 && e != NULL ? err_text(e) : err_name(rc));
    }
}

void supply_sweep_layers(struct node *n)
{
    struct supply_sweep *s = n->supply->sweep;

    if (!s->listing) {
        forget_expired(s, loop_now_ms(n->loop));
        image_store_diff_ids(n->images, &n->scope, on_diff_ids, n);
        s->listing = true;
    }
}
