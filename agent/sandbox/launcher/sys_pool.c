/*
 * Sandboxes built ahead of time. Runs that the same sandbox fits are of one "kind". Each kind in
 * use has a struct box_key with the spec that its sandboxes are built from, without anything
 * specific to one run. A free slot builds a sandbox when a kind has fewer than it needs. A run
 * takes a sandbox of its kind, or else a slot without a sandbox, or else has a sandbox of another
 * kind discarded.
 */
#include <errno.h>
#include <fcntl.h>
#include <sys/mman.h>
#include <unistd.h>

#include "agent/sandbox/launcher/sys_launcher.h"
#include "agent/sandbox/network/sys_nat.h"
#include "common/log.h"

static bool boxed(const struct slot *s)
{
    return s->state == SLOT_PREPARING || s->state == SLOT_READY;
}

static void key_release(struct launcher *l, struct box_key *k)
{
    for (uint32_t i = 0; i < l->slots_len; i++) {
        struct slot *s = &l->slots[i];
        if (s->key != k) {
            continue;
        }
        if (boxed(s)) {
            sandbox_slot_drop(s);
        }
        s->key = NULL;
    }
    k->fd = fd_close(k->fd);
    sandbox_spec_release(&k->spec);
    buf_release(&k->blob);
}

/* Stores a copy of the spec in k, to build sandboxes ahead from. The copy lacks the run's
 * arguments, environment and payload, which other runs must not see. */
static int key_fill(struct box_key *k, const struct sandbox_spec *spec)
{
    static const char *const argv[] = { "-" };
    struct sandbox_spec bare = *spec;
    struct err e = { 0 };
    bare.argv = argv;
    bare.argv_len = 1;
    bare.env = NULL;
    bare.env_len = 0;
    bare.payload = false;
    bare.job = NULL;
    bare.egress = (struct sandbox_egress){ .limited = false };
    buf_init(&k->blob, SANDBOX_SPEC_MAX);
    int rc = sandbox_spec_encode(&bare, &k->blob, &e);
    if (rc == 0) {
        rc = sandbox_spec_decode(k->blob.data, k->blob.len, &k->spec, &e);
    }
    k->fd = rc == 0 ? memfd_create("kind", MFD_CLOEXEC) : -1;
    rc = rc == 0 && k->fd < 0 ? -errno : rc;
    return rc == 0 ? sys_write_full(k->fd, k->blob.data, k->blob.len) : rc;
}

struct box_key *sandbox_pool_key(struct launcher *l, const struct sandbox_spec *spec)
{
    struct box_key *oldest = &l->keys[0];
    for (size_t i = 0; i < BOX_KEYS_MAX; i++) {
        struct box_key *k = &l->keys[i];
        if (k->fd >= 0 && sandbox_pool_same(&k->spec, spec)) {
            return k;
        }
        if (oldest->fd >= 0 && (k->fd < 0 || k->use.used_ms < oldest->use.used_ms)) {
            oldest = k;
        }
    }
    if (oldest->fd >= 0) {
        key_release(l, oldest);
    }
    *oldest = (struct box_key){ .fd = -1, .limits = spec->limits };
    if (key_fill(oldest, spec) < 0) {
        key_release(l, oldest);
        return NULL;
    }
    return oldest;
}

/* Makes the inits of all ended runs exit, because a new run needs a slot now. */
static void pool_hurry(struct launcher *l)
{
    for (uint32_t i = 0; i < l->slots_len; i++) {
        if (l->slots[i].state == SLOT_ENDED) {
            sandbox_slot_let_go(&l->slots[i]);
        }
    }
}

/* May cleaning this slot replace its memory cgroup? That happens only under cgroup v1, where the
 * slot has a CG_MEMORY directory. Limits set meanwhile would go to the old cgroup, so a run must
 * wait until the spawner reports CLEANED. */
static bool changes_groups(const struct slot *s)
{
    return s->dirs.fd[CG_MEMORY] >= 0;
}

/* Does the slot's spawner have an outdated /etc/resolv.conf? Nothing is built ahead in such a slot,
 * so that sandbox_slot_trim() finds it free and ends the spawner. */
static bool is_stale(const struct slot *s)
{
    return s->resolv_seen != s->l->resolv_changes;
}

/* May cleaning this slot be slow? It may if its memory cgroup can be replaced, or if its last run
 * had a disk, mounts or devices: freeing a large disk takes seconds. */
static bool cleans_long(const struct slot *s)
{
    return changes_groups(s) || s->outfitted;
}

/* May an extra slot be added for a run, or for a worker if `worker` is set? Only when live
 * sandboxes fill as many slots as there normally are, not when slots are just being cleaned. */
static bool may_add_slot(const struct launcher *l, bool worker)
{
    uint32_t live = 0;
    for (uint32_t i = 0; i < l->slots_len && l->slots_len < l->slots_max; i++) {
        const enum slot_state state = l->slots[i].state;
        const bool lives = state == SLOT_SETUP || state == SLOT_RUNNING || state == SLOT_ADOPTED;
        live += lives && sandbox_launcher_is_worker_slot(l, i) == worker ? 1 : 0;
    }
    return live >= (worker ? l->extra_at - l->run_slots : l->run_slots);
}

struct slot *sandbox_pool_choose(struct launcher *l, const struct sandbox_spec *spec,
                                 const struct box_key *key)
{
    /* How suitable a slot is for the run, from worst to best. */
    enum { NONE, OTHERS, SOON, DIRTY, EMPTY, FREE, FITTING, COMING, READY };
    bool nat = spec->limits.network == SANDBOX_NETWORK_NAT;
    struct slot *best = NULL;
    int worth = NONE;
    const bool worker = sandbox_door_is_workers(spec->door);
    const uint32_t end = may_add_slot(l, worker) ? l->slots_max : l->slots_len;
    /* An extra slot is added only when no other slot is free or about to be. */
    for (uint32_t i = 0; i < end && worth < READY && (i < l->slots_len || worth <= OTHERS); i++) {
        if (sandbox_launcher_is_worker_slot(l, i) != worker) {
            continue;
        }
        sandbox_launcher_add_slots(l, i + 1);
        struct slot *s = &l->slots[i];
        bool ours = key != NULL && s->key == key;
        int w = s->state == SLOT_READY       ? (ours ? READY : OTHERS)
                : s->state == SLOT_PREPARING ? (ours ? COMING : OTHERS)
                : s->state == SLOT_FREE      ? (sandbox_nat_ready(s) == nat ? FITTING : FREE)
                : s->state == SLOT_EMPTY     ? EMPTY
                : s->state == SLOT_DIRTY     ? DIRTY
                /* Usable soon: a build request can wait briefly in the spawner's socket. */
                : s->state == SLOT_MAKING || (s->state == SLOT_CLEANING && !cleans_long(s)) ? SOON
                                                                                            : NONE;
        if (w > worth) {
            worth = w;
            best = s;
        }
    }
    if (worth == OTHERS) {
        sandbox_slot_drop(best);
        return NULL;
    }
    if (worth == NONE) {
        pool_hurry(l);
    }
    struct err e = { 0 };
    if (worth == DIRTY && !sandbox_slot_skip_cleaning(best)) {
        sandbox_slot_clean(best);
        best = changes_groups(best) ? NULL : best;
    }
    if (worth == EMPTY && sandbox_slot_make(best, &e) < 0) {
        log_error("slot %u: %s", best->box.slot, e.text);
        return NULL;
    }
    return best;
}

static uint32_t boxes_of(const struct launcher *l, const struct box_key *k)
{
    uint32_t n = 0;
    for (uint32_t i = 0; i < l->slots_len; i++) {
        n += boxed(&l->slots[i]) && (k == NULL || l->slots[i].key == k) ? 1 : 0;
    }
    return n;
}

/* Returns the kind of sandbox that lacks the most prepared sandboxes, or NULL if none lacks any. A
 * kind with none at all comes first, or a busier kind would get every slot that becomes free. */
static struct box_key *key_wanted(struct launcher *l, uint64_t now)
{
    struct box_key *best = NULL;
    uint32_t most = 0;
    for (size_t i = 0; i < BOX_KEYS_MAX; i++) {
        struct box_key *k = &l->keys[i];
        uint32_t wanted =
            k->fd < 0 || now < k->bad_until_ms ? 0 : sandbox_pool_wanted(&k->use, now);
        uint32_t have = wanted == 0 ? 0 : boxes_of(l, k);
        uint32_t lack = wanted > have ? wanted - have + (have == 0 ? SANDBOX_SLOTS_MAX : 0) : 0;
        if (lack > most) {
            most = lack;
            best = k;
        }
    }
    return best;
}

bool sandbox_pool_refill(struct launcher *l, bool busy)
{
    uint64_t now = sys_mono_ms();
    struct slot *s = NULL;
    for (uint32_t i = 0; i < l->slots_len && s == NULL; i++) {
        s = l->slots[i].state == SLOT_FREE && !is_stale(&l->slots[i]) &&
                    !sandbox_launcher_is_worker_slot(l, i)
                ? &l->slots[i]
                : NULL;
    }
    if (s == NULL || l->pressed || l->stopping || !list_empty(&l->waiting) ||
        boxes_of(l, NULL) >= l->settings->sandbox.prepared) {
        return false;
    }
    struct err e = { 0 };
    struct box_key *k = key_wanted(l, now);
    if (busy && k != NULL && boxes_of(l, k) > 0) {
        return false;
    }
    if (k != NULL && sandbox_slot_build(s, k, NULL, &e) < 0) {
        log_warn("slot %u: cannot prepare a sandbox in advance: %s", s->box.slot, e.text);
        k->bad_until_ms = now + POOL_BAD_MS;
    }
    return k != NULL;
}

void sandbox_pool_trim(struct launcher *l)
{
    struct buf AUTO_BUF text = BUF_INIT(16384);
    uint64_t now = sys_mono_ms();
    bool before = l->pressed;
    l->pressed = sys_read_file(AT_FDCWD, "/proc/meminfo", 16383, &text, NULL) == 0 &&
                 sandbox_pool_pressed(buf_str(&text));
    if (l->pressed && !before) {
        log_info("memory is low: no sandboxes are built ahead until more is free");
    }
    for (uint32_t i = 0; i < l->slots_len; i++) {
        struct slot *s = &l->slots[i];
        if (boxed(s) && (l->pressed || s->key == NULL || is_stale(s) ||
                         boxes_of(l, s->key) > sandbox_pool_wanted(&s->key->use, now))) {
            sandbox_slot_drop(s);
        }
    }
}

void sandbox_pool_forget_layer(struct launcher *l, const struct digest *id)
{
    for (size_t i = 0; i < BOX_KEYS_MAX; i++) {
        struct box_key *k = &l->keys[i];
        for (size_t j = 0; k->fd >= 0 && j < k->spec.layers_len; j++) {
            if (digest_eq(&k->spec.layers[j], id)) {
                key_release(l, k);
            }
        }
    }
}

void sandbox_pool_release(struct launcher *l)
{
    for (size_t i = 0; i < BOX_KEYS_MAX; i++) {
        if (l->keys[i].fd >= 0) {
            key_release(l, &l->keys[i]);
        }
    }
}
