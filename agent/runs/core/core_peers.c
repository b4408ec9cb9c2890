/* The core's view of the other nodes. */
#include <stdlib.h>
#include <string.h>

#include "agent/routing/data.h"
#include "agent/routing/warm.h"
#include "agent/runs/core/core_internal.h"
#include "common/insist.h"
#include "common/mem.h"

enum { PEERS_FIRST = 16 };

/* Returns the index of the peer with this name, or the index at which to insert it. */
static size_t find_peer_index(const struct runs_core *c, struct str name, bool *ret_found)
{
    size_t from = 0;
    size_t to = c->peers_len;

    *ret_found = false;
    while (from < to) {
        size_t mid = from + (to - from) / 2;
        int order = str_cmp(str_of(c->peers[mid]->name), name);
        if (order == 0) {
            *ret_found = true;
            return mid;
        }
        if (order < 0) {
            from = mid + 1;
        } else {
            to = mid;
        }
    }
    return from;
}

struct runs_core_peer *runs_core_peer_find(const struct runs_core *c, struct str name)
{
    bool found;
    size_t at = find_peer_index(c, name, &found);

    return found ? c->peers[at] : NULL;
}

static void free_peer_facts(struct runs_core_peer *p)
{
    p->facts = mem_free(p->facts);
    p->facts_text = mem_free(p->facts_text);
    p->p.facts = NULL;
    p->p.facts_len = 0;
    p->class_of = (struct facts_class){ .isa = 0 };
}

static void free_peer_images(struct runs_core_peer *p)
{
    p->images = mem_free(p->images);
    p->p.images = NULL;
    p->p.images_len = 0;
}

static void peer_free(struct runs_core_peer *p)
{
    free_peer_facts(p);
    free_peer_images(p);
    runs_core_release_placements(&p->placements);
    mem_free(p);
}

void runs_core_free_peers(struct runs_core *c)
{
    for (size_t i = 0; i < c->peers_len; i++) {
        peer_free(c->peers[i]);
    }
    mem_free(c->peers);
    mem_free(c->candidates);
    mem_free(c->verdicts);
}

static void grow_peer_arrays(struct runs_core *c)
{
    size_t cap = c->peers_cap == 0 ? PEERS_FIRST : 2 * c->peers_cap;
    struct runs_core_peer **peers = mem_calloc(cap, sizeof(struct runs_core_peer *));
    struct route_candidate *candidates = mem_calloc(cap + 1, sizeof(*candidates));
    struct route_verdict *verdicts = mem_calloc(cap + 1, sizeof(*verdicts));

    if (c->peers_len != 0) {
        memcpy(peers, c->peers, c->peers_len * sizeof(struct runs_core_peer *));
    }
    mem_free(c->peers);
    mem_free(c->candidates);
    mem_free(c->verdicts);
    c->peers = peers;
    c->candidates = candidates;
    c->verdicts = verdicts;
    c->peers_cap = cap;
}

void runs_core_peers_init(struct runs_core *c)
{
    grow_peer_arrays(c);
}

static struct runs_core_peer *peer_add(struct runs_core *c, struct str name, size_t at)
{
    if (c->peers_len == RUNS_PEERS_MAX) {
        return NULL;
    }
    if (c->peers_len == c->peers_cap) {
        grow_peer_arrays(c);
    }
    struct runs_core_peer *p = mem_zalloc(sizeof(*p));
    run_set_text(p->name, sizeof(p->name), name);
    p->p.name = p->name;
    p->p.workers = &p->workers;
    p->p.state = RUNS_PEER_GONE;
    memmove(&c->peers[at + 1], &c->peers[at],
            (c->peers_len - at) * sizeof(struct runs_core_peer *));
    c->peers[at] = p;
    c->peers_len++;
    return p;
}

/* Copies the peer's facts. If memory is short the old facts stay, until the next event brings them
 * again. */
static void copy_peer_facts(struct runs_core_peer *to, const struct runs_peer *from)
{
    size_t n = from->facts_len < FACTS_MAX ? from->facts_len : FACTS_MAX;
    size_t bytes = 1;

    for (size_t i = 0; i < n; i++) {
        bytes += from->facts[i].name.n + from->facts[i].value.n;
    }
    struct route_fact *facts = mem_calloc(n + 1, sizeof(*facts));
    char *text = mem_alloc(bytes);
    size_t at = 0;
    for (size_t i = 0; i < n; i++) {
        const struct route_fact *f = &from->facts[i];
        facts[i].name = (struct str){ text + at, f->name.n };
        facts[i].value = (struct str){ text + at + f->name.n, f->value.n };
        if (f->name.n != 0) {
            memcpy(text + at, f->name.p, f->name.n);
        }
        if (f->value.n != 0) {
            memcpy(text + at + f->name.n, f->value.p, f->value.n);
        }
        at += f->name.n + f->value.n;
    }
    free_peer_facts(to);
    to->facts = facts;
    to->p.facts = facts;
    to->p.facts_len = n;
    to->facts_text = text;
    to->p.size = from->size;
    to->p.price_milli = from->price_milli;
    to->p.id = from->id;
    facts_read_machine_class(facts, n, &to->class_of);
}

static int compare_hashes(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a;
    uint64_t y = *(const uint64_t *)b;

    return x < y ? -1 : x > y;
}

static void copy_peer_images(struct runs_core_peer *to, const struct runs_peer *from)
{
    size_t n = from->images_len < RUNS_PEER_IMAGES_MAX ? from->images_len : RUNS_PEER_IMAGES_MAX;
    uint64_t *images = mem_calloc(n + 1, sizeof(*images));

    if (n != 0) {
        memcpy(images, from->images, n * sizeof(*images));
        qsort(images, n, sizeof(*images), compare_hashes);
    }
    free_peer_images(to);
    to->images = images;
    to->p.images = images;
    to->p.images_len = n;
}

static void copy_peer_workers(struct route_workers *to, const struct runs_peer *from)
{
    *to = from->workers != NULL ? *from->workers : (struct route_workers){ .len = 0 };
}

static const struct route_workers *get_peer_workers(const struct runs_core *c,
                                                    const struct runs_core_peer *p)
{
    const bool fresh = p->fresh_workers_ms != 0 &&
                       p->fresh_workers_ms + RUNS_ROW_HELD_MS >= p->seen_ms &&
                       c->now_ms - p->fresh_workers_ms <= RUNS_WORKERS_FRESH_MS;

    return fresh ? &p->fresh_workers : &p->workers;
}

bool runs_core_update_peer(struct runs_core *c, const struct runs_peer *p)
{
    bool found;
    size_t at = find_peer_index(c, str_of(p->name), &found);
    struct runs_core_peer *peer = found ? c->peers[at] : NULL;

    if (p->state == RUNS_PEER_GONE) {
        if (found) {
            /* The peer may only be restarting, so runs that only it can take wait for settle_ms
             * again before they are refused. */
            c->settled_ms = c->settled_ms != 0 ? c->now_ms + c->settle_ms : 0;
            c->peers_len--;
            memmove(&c->peers[at], &c->peers[at + 1],
                    (c->peers_len - at) * sizeof(struct runs_core_peer *));
            peer_free(peer);
        }
        return false;
    }
    if (peer == NULL && (peer = peer_add(c, str_of(p->name), at)) == NULL) {
        return false; /* the peer stays unknown until its next event */
    }
    bool more = peer->p.state != RUNS_PEER_ALIVE && p->state == RUNS_PEER_ALIVE;
    peer->p.state = p->state;
    if ((p->has & RUNS_PEER_HAS_FACTS) != 0) {
        copy_peer_facts(peer, p);
        more = true; /* the peer may have gained a volume or a device */
    }
    if ((p->has & RUNS_PEER_HAS_IMAGES) != 0) {
        copy_peer_images(peer, p);
    }
    if ((p->has & RUNS_PEER_HAS_LOAD) != 0) {
        more = more || p->slots_free > peer->p.slots_free ||
               p->cpu.held_milli < peer->p.cpu.held_milli ||
               route_sharing_has_eased(&peer->p.cpu.sharing, &p->cpu.sharing) ||
               p->memory_free_bytes > peer->p.memory_free_bytes ||
               route_stock_grew(&peer->p.stock, &p->stock);
        peer->p.stock = p->stock;
        copy_peer_workers(&peer->workers, p);
        peer->p.slots_free = p->slots_free;
        peer->p.cpu = p->cpu;
        peer->p.queued = p->queued;
        peer->p.memory_free_bytes = p->memory_free_bytes;
        peer->p.wait_us = p->wait_us;
        peer->p.cold = p->cold;
        peer->p.polluters = p->polluters;
        peer->seen_ms = c->now_ms > p->age_ms ? c->now_ms - p->age_ms : 0;
        peer->blocked_ms = 0;
        if (peer->seen_ms >= peer->answered_ms) {
            peer->answered_ms = 0; /* the row is newer than the last response */
        }
        runs_core_reserve_open_offers(c, peer, &peer->p);
    }
    return more && p->state == RUNS_PEER_ALIVE;
}

void runs_core_apply_answered_load(struct runs_core *c, const struct runs_peer *p)
{
    struct runs_core_peer *peer = runs_core_peer_find(c, str_of(p->name));

    if (peer == NULL) {
        return;
    }
    peer->answered = (struct runs_peer){ .size = peer->p.size,
                                         .slots_free = p->slots_free,
                                         .cpu = p->cpu,
                                         .memory_free_bytes = p->memory_free_bytes,
                                         .wait_us = p->wait_us };
    peer->answered_ms = c->now_ms;
    runs_core_reserve_open_offers(c, peer, &peer->answered);
    if (p->workers != NULL) {
        peer->fresh_workers = *p->workers;
        peer->fresh_workers_ms = peer->fresh_whole_ms = c->now_ms;
    }
}

void runs_core_peer_set_idle_workers(const struct runs_core *c, struct runs_core_peer *p,
                                     struct str job)
{
    if (get_peer_workers(c, p) == &p->workers || p->fresh_whole_ms < p->seen_ms) {
        p->fresh_workers = p->workers;
        p->fresh_whole_ms = p->seen_ms;
    }
    p->fresh_workers_ms = c->now_ms;
    route_workers_set_idle(&p->fresh_workers, route_kind_hash(job));
}

void runs_core_set_surplus(struct runs_core *c, struct str name, bool is_surplus)
{
    struct runs_core_peer *p = runs_core_peer_find(c, name);

    if (p != NULL) {
        p->is_surplus = is_surplus;
    }
}

void runs_core_set_excess(struct runs_core *c, struct str name, bool is_excess)
{
    struct runs_core_peer *p = runs_core_peer_find(c, name);

    if (p != NULL) {
        p->is_excess = is_excess;
    }
}

static bool has_image(const struct runs_core_peer *p, uint64_t image)
{
    return p->p.images_len != 0 &&
           bsearch(&image, p->images, p->p.images_len, sizeof(image), compare_hashes) != NULL;
}

static uint64_t get_age_ms(const struct runs_core *c, uint64_t since_ms)
{
    return c->now_ms > since_ms ? c->now_ms - since_ms : 0;
}

/* A row that arrives after a run's end may still count that run's disk and devices. */
static bool is_stock_stale(const struct runs_core_peer *p)
{
    return p->stock_freed_ms != 0 && p->seen_ms <= p->stock_freed_ms + RUNS_ROW_HELD_MS;
}

size_t runs_core_list_candidates(struct runs_core *c, uint64_t image, uint64_t image_bytes)
{
    const struct route_cold_line guess = route_cold_guess(ROUTE_COLD_AWAY);

    for (size_t i = 0; i < c->peers_len; i++) {
        const struct runs_core_peer *p = c->peers[i];
        bool blocked = p->blocked_ms > c->now_ms;
        bool probed = p->answered_ms != 0 && c->now_ms - p->answered_ms <= RUNS_ANSWER_FRESH_MS;
        const struct runs_peer *load = probed ? &p->answered : &p->p;
        c->candidates[i + 1] = (struct route_candidate){
            .node = str_of(p->name),
            .draining =
                p->p.state != RUNS_PEER_ALIVE || (p->is_excess && p->class_of.leaves_when_idle),
            .is_surplus = p->is_surplus && p->class_of.leaves_when_idle,
            .leaves_when_idle = p->class_of.leaves_when_idle,
            .price_milli = p->p.price_milli,
            .probed = probed,
            .image_warm = has_image(p, image),
            .memory_bytes = p->p.size.memory_bytes,
            .memory_free_bytes = load->memory_free_bytes,
            .cpu_milli = p->p.size.cpu_milli,
            .cpu_held_milli = load->cpu.held_milli,
            .cpu_room_milli = p->p.size.cpu_room_milli,
            .sharing = load->cpu.sharing,
            .slots = p->p.size.slots,
            .slots_free = blocked ? 0 : load->slots_free,
            .queued = p->p.queued,
            .wait_us = load->wait_us,
            .polluters = p->p.polluters,
            .cold_us = route_cold_us(p->p.cold.runs != 0 ? &p->p.cold : &guess, image_bytes),
            .cold_runs = p->p.cold.runs,
            .age_us = get_age_ms(c, probed ? p->answered_ms : p->seen_ms) * 1000,
            .stock = is_stock_stale(p) ? NULL : &p->p.stock,
            .workers = get_peer_workers(c, p),
            .facts = p->p.facts,
            .facts_len = p->p.facts_len,
        };
        if (blocked && !p->lets_pass) {
            c->candidates[i + 1].sharing.kept_slots = 0;
        }
    }
    return c->peers_len + 1;
}

/* ---- read access ---- */

static void copy_peer_state(const struct runs_core *c, const struct runs_core_peer *p,
                            struct runs_peer *ret)
{
    *ret = p->p;
    ret->age_ms = c->now_ms > p->seen_ms ? c->now_ms - p->seen_ms : 0;
}

bool runs_core_get_peer_state(const struct runs_core *c, struct str name, struct runs_peer *ret)
{
    const struct runs_core_peer *p = runs_core_peer_find(c, name);

    if (p != NULL) {
        copy_peer_state(c, p, ret);
    }
    return p != NULL;
}

void runs_core_set_absent_capacity(struct runs_core *c, uint64_t memory_bytes)
{
    c->absent_memory_bytes = memory_bytes;
}

uint64_t runs_core_get_largest_capacity(const struct runs_core *c)
{
    const uint64_t here = capacity_size_of(c->capacity)->memory_bytes;
    uint64_t most = here > c->absent_memory_bytes ? here : c->absent_memory_bytes;

    for (size_t i = 0; i < c->peers_len; i++) {
        uint64_t there = c->peers[i]->p.size.memory_bytes;
        most = there > most ? there : most;
    }
    return most;
}

size_t runs_core_count_peers(const struct runs_core *c)
{
    return c->peers_len;
}

bool runs_core_get_next_peer(const struct runs_core *c, size_t *pos, struct runs_peer *ret)
{
    if (*pos >= c->peers_len) {
        return false;
    }
    copy_peer_state(c, c->peers[(*pos)++], ret);
    return true;
}
