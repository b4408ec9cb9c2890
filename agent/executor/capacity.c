/* Tracks attempts' reservations, and decides whether another attempt fits on this machine. */
#include "agent/executor/capacity.h"

#include <errno.h>
#include <string.h>

#include "agent/executor/capacity_internal.h"
#include "agent/sandbox/sandbox.h"
#include "common/insist.h"
#include "common/map.h"
#include "common/mem.h"

struct capacity *capacity_new(const char *name, uint64_t k0, uint64_t k1)
{
    struct capacity *r = mem_zalloc(sizeof *r);

    r->stock = inventory_new();
    run_set_text(r->name, sizeof r->name, str_of(name));
    list_init(&r->order);
    map_init(&r->holds, SANDBOX_SLOTS_MAX, k0, k1);
    return r;
}

struct capacity *capacity_free(struct capacity *r)
{
    struct hold *h;

    for (size_t i = 0; r != NULL && (h = map_next(&r->holds, &i)) != NULL;) {
        mem_free(h->devices);
        mem_free(h);
    }
    if (r != NULL) {
        map_release(&r->holds);
        capacity_claims_release(&r->claims);
        inventory_free(r->stock);
    }
    return mem_free(r);
}

void capacity_set(struct capacity *r, const struct facts_size *size, const struct route_fact *facts,
                  size_t facts_len)
{
    r->size = *size;
    r->facts_len = facts_len < FACTS_MAX ? facts_len : FACTS_MAX;
    if (r->facts_len != 0) {
        memcpy(r->facts, facts, r->facts_len * sizeof r->facts[0]);
    }
    facts_read_machine_class(r->facts, r->facts_len, &r->class_of);
}

void capacity_set_foreign_memory(struct capacity *r, uint64_t bytes)
{
    r->memory_foreign = bytes;
}

static uint64_t subtract_foreign_memory(const struct capacity *r)
{
    return r->size.memory_bytes > r->memory_foreign ? r->size.memory_bytes - r->memory_foreign : 0;
}

uint64_t capacity_memory_alone(const struct capacity *r)
{
    return r->memory_foreign < r->size.memory_bytes / 4 ? r->size.memory_bytes
                                                        : subtract_foreign_memory(r);
}

uint64_t capacity_memory_room(const struct capacity *r)
{
    return r->slots_used == 0 ? capacity_memory_alone(r) : subtract_foreign_memory(r);
}

uint64_t capacity_reserve_of(const struct run_limits *l)
{
    return l->memory_reserve_bytes != 0 && l->memory_reserve_bytes < l->memory_bytes
               ? l->memory_reserve_bytes
               : l->memory_bytes;
}

uint64_t capacity_disk_of(const struct run_limits *l)
{
    return l->on_disk ? l->disk_bytes : 0;
}

uint32_t capacity_cores_of(const struct run_limits *l)
{
    return route_cores_of(&(struct route_request){ .cores_milli = l->cores_milli });
}

struct inventory *capacity_inventory(const struct capacity *r)
{
    return r->stock;
}

static void note_large_claims(struct capacity *r)
{
    if (r->claims.len != 0) {
        const struct route_candidate self = capacity_candidate(r);
        capacity_claims_note_large(&r->claims, r->stock, &self);
    }
}

/* A job that waits for its share is the first to hear of its run's end, and would keep that place
 * from the jobs that wait for room. */
static void note_passed_claims(struct capacity *r, const struct route_share *starter)
{
    if (r->claims.len != 0 && r->size.cpu_room_milli != 0) {
        struct route_sharing sharing = { .len = 0 };
        capacity_list_shares(r, &sharing);
        capacity_claims_note_passed(&r->claims, &sharing, starter);
    }
}

/* `threads` is capacity_threads.count. */
static int add_hold(struct capacity *r, struct ulid run, uint32_t attempt,
                    const struct route_request *req, uint32_t threads, enum run_cache cache)
{
    const struct route_share share = capacity_sum_share(r, req->turn.key);
    const uint32_t wanted = route_cores_of(req);
    const uint32_t cores_milli =
        threads != 0 && threads < (wanted + 999) / 1000 ? threads * 1000 : wanted;
    const uint32_t busy_milli = capacity_guess_busy(r, req, &share, cores_milli);
    const uint64_t memory_bytes = req->memory_bytes;
    struct hold *h = mem_zalloc(sizeof *h);

    *h = (struct hold){ .run = run,
                        .attempt = attempt,
                        .memory_bytes = memory_bytes,
                        .turn = req->turn,
                        .cores_milli = cores_milli,
                        .busy_milli = busy_milli,
                        .guess_milli = busy_milli,
                        .first_milli = cores_milli,
                        .most_milli = req->cpu_milli != 0 ? req->cpu_milli : r->size.cpu_milli,
                        .threads = threads,
                        .is_known = route_is_known(req),
                        .expected_us = req->turn.alone_us / cores_milli * wanted,
                        .cache = cache };
    int rc = map_add(&r->holds, ulid_key(&h->run), h);
    if (rc != 0) {
        mem_free(h);
        return rc;
    }
    (void)capacity_claims_drop(&r->claims, run);
    note_large_claims(r);
    note_passed_claims(r, &share);
    list_push_back(&r->order, &h->link);
    r->slots_used++;
    r->memory_used += memory_bytes;
    r->cpu_held_milli += cores_milli;
    r->cache_used[cache]++;
    capacity_hold_disk_time(r, h, req->needs);
    return 0;
}

int capacity_hold_again(struct capacity *r, const struct run *run, const struct job *job)
{
    if (map_get(&r->holds, ulid_key(&run->id)) != NULL) {
        return -EEXIST;
    }
    const struct route_request req = { .memory_bytes = capacity_reserve_of(&run->limits),
                                       .cpu_milli = (uint32_t)run->limits.cpus_milli,
                                       .cores_milli = run->limits.cores_milli,
                                       .turn = capacity_describe_turn(run, job),
                                       .needs = job != NULL ? job->needs : NULL };
    const uint8_t cache = run->limits.cache;
    return add_hold(r, run->id, run->attempt, &req, 0,
                    cache < RUN_CACHE_COUNT ? (enum run_cache)cache : RUN_CACHE_DEFAULT);
}

static void hold_unequip(struct capacity *r, struct hold *h)
{
    if (h->disk_bytes != 0 || h->devices != NULL) {
        inventory_release(r->stock, h->disk_bytes, str_of(h->devices));
    }
    h->disk_bytes = 0;
    h->devices = mem_free(h->devices);
}

void capacity_adopt_data(struct capacity *r, struct ulid run, uint64_t disk_bytes,
                         struct str devices)
{
    struct hold *h = map_get(&r->holds, ulid_key(&run));

    if (h == NULL || (disk_bytes == 0 && devices.n == 0)) {
        return;
    }
    hold_unequip(r, h);
    if (devices.n != 0) {
        h->devices = mem_strndup(devices.p, devices.n);
    }
    h->disk_bytes = disk_bytes;
    inventory_hold(r->stock, disk_bytes, devices);
}

int capacity_equip(struct capacity *r, struct ulid run, uint64_t disk_bytes,
                   const struct needs *needs, struct str job)
{
    AUTO_BUF struct buf devices = BUF_INIT(SANDBOX_DEVICES_MAX);

    if (capacity_devices_of(r, run) != NULL || (disk_bytes == 0 && needs == NULL)) {
        return 0;
    }
    if (inventory_choose(r->stock, needs, job, &devices) != 0) {
        return -EBUSY;
    }
    if (buf_error(&devices) != 0) {
        return buf_error(&devices);
    }
    capacity_adopt_data(r, run, disk_bytes, buf_str(&devices));
    return 0;
}

int capacity_hold_for(struct capacity *r, struct ulid run, uint32_t attempt,
                      const struct route_request *req)
{
    const uint32_t threads = req->turn.key != 0 ? capacity_choose_threads(r, req) : 0;
    int rc = add_hold(r, run, attempt, req, threads, capacity_cache_of(req));

    if (rc == 0 && (rc = capacity_equip(r, run, req->disk_bytes, req->needs, req->job)) != 0) {
        (void)capacity_release(r, run, attempt);
    }
    return rc;
}

uint64_t capacity_get_held_disk(const struct capacity *r, struct ulid run)
{
    const struct hold *h = map_get(&r->holds, ulid_key(&run));

    return h != NULL ? h->disk_bytes : 0;
}

const char *capacity_devices_of(const struct capacity *r, struct ulid run)
{
    const struct hold *h = map_get(&r->holds, ulid_key(&run));

    return h != NULL ? h->devices : NULL;
}

void capacity_set_memory(struct capacity *r, struct ulid run, uint32_t attempt,
                         uint64_t memory_bytes)
{
    struct hold *h = map_get(&r->holds, ulid_key(&run));

    if (h != NULL && h->attempt == attempt) {
        r->memory_used = r->memory_used - h->memory_bytes + memory_bytes;
        h->has_grown = h->has_grown || memory_bytes > h->memory_bytes;
        h->memory_bytes = memory_bytes;
    }
}

bool capacity_release(struct capacity *r, struct ulid run, uint32_t attempt)
{
    struct hold *h = map_get(&r->holds, ulid_key(&run));

    if (h == NULL || h->attempt != attempt) {
        return false;
    }
    (void)map_remove(&r->holds, ulid_key(&run));
    INSIST(r->slots_used > 0 && r->memory_used >= h->memory_bytes);
    r->last_demands[h->turn.key % CAPACITY_LAST_DEMANDS] =
        (struct capacity_last_demand){ h->turn.key, h->demand_milli };
    list_remove(&h->link);
    r->slots_used--;
    r->memory_used -= h->memory_bytes;
    r->cpu_held_milli -= h->cores_milli;
    r->cache_used[h->cache]--;
    capacity_release_disk_time(h);
    hold_unequip(r, h);
    mem_free(h);
    note_large_claims(r);
    return true;
}

/* Returns true if a queued run is waiting for capacity here. A run that only another node can take
 * does not count: otherwise nodes whose runs wait for each other would deadlock. */
static bool is_wanted(const struct capacity *r, uint64_t now_ms)
{
    return r->queue.wants && now_ms < r->queue.until_ms;
}

enum capacity_answer capacity_ask(struct capacity *r, struct ulid run, uint32_t attempt,
                                  const struct route_request *req, uint64_t now_ms)
{
    const struct hold *h = map_get(&r->holds, ulid_key(&run));
    const struct route_candidate self = capacity_candidate_for(r, &run, req);
    struct route_verdict verdict;
    struct route_decision decision;

    if (h != NULL) {
        return h->attempt == attempt ? CAPACITY_TAKEN : CAPACITY_BUSY;
    }
    route_decide(req, &self, 1, &verdict, &decision);
    if (verdict.kind == ROUTE_DRAINING) {
        return CAPACITY_DRAINING;
    }
    if (!decision.possible) {
        return CAPACITY_IMPOSSIBLE;
    }
    const bool its_turn = !is_wanted(r, now_ms) || capacity_claims_counts(&r->claims, run) ||
                          route_judge_room(req, &self) == ROUTE_ROOM_KEPT;
    return decision.chosen == 0 && its_turn && capacity_hold_for(r, run, attempt, req) == 0
               ? CAPACITY_TAKEN
               : CAPACITY_BUSY;
}

enum run_cache capacity_cache_of(const struct route_request *req)
{
    return req->pollutes ? RUN_CACHE_POLLUTER : RUN_CACHE_DEFAULT;
}

void capacity_set_queue(struct capacity *r, const struct capacity_queue *q)
{
    r->queue = *q;
}

void capacity_learn(struct capacity *r, uint64_t run_us)
{
    /* An exponential moving average, in which the new duration has a weight of 1/8. */
    r->run_us = r->run_us == 0 ? run_us : r->run_us - r->run_us / 8 + run_us / 8;
}

struct route_candidate capacity_candidate(const struct capacity *r)
{
    const uint64_t memory = capacity_memory_room(r);
    struct route_candidate c = {
        .node = str_of(r->name),
        .local = true,
        .draining = r->queue.draining,
        .memory_bytes = r->size.memory_bytes,
        .memory_free_bytes = memory > r->memory_used ? memory - r->memory_used : 0,
        .cpu_milli = r->size.cpu_milli,
        .cpu_held_milli = capacity_cpu_held(r),
        .cpu_room_milli = r->size.cpu_room_milli,
        .slots = r->size.slots,
        .slots_free = r->size.slots > r->slots_used ? r->size.slots - r->slots_used : 0,
        .polluters = r->cache_used[RUN_CACHE_POLLUTER],
        .stock = inventory_free_now(r->stock),
        .facts = r->facts,
        .facts_len = r->facts_len,
    };

    capacity_describe_sharing(r, &c);
    facts_copy_class_to_candidate(&r->class_of, &c);
    return c;
}

void capacity_fit_candidate(const struct capacity *r, const struct ulid *run,
                            const struct route_request *req, struct route_candidate *c)
{
    if (req != NULL) {
        const struct route_share share = capacity_sum_share(r, req->turn.key);
        route_list_share(&c->sharing, &share);
        capacity_describe_disk(r, req, &c->sharing);
    }
    if (req != NULL && req->needs != NULL) {
        c->devices_taken = (uint8_t)inventory_choose(r->stock, req->needs, req->job, NULL);
    }
    /* A run that waits for other programs' memory must not keep smaller runs from the node. */
    c->memory_bytes = capacity_memory_alone(r);
    capacity_claims_deduct(&r->claims, r->stock, run, req, c);
    c->memory_bytes = r->size.memory_bytes;
}

struct route_candidate capacity_candidate_for(const struct capacity *r, const struct ulid *run,
                                              const struct route_request *req)
{
    struct route_candidate c = capacity_candidate(r);

    capacity_fit_candidate(r, run, req, &c);
    return c;
}

struct capacity_claims *capacity_claims(struct capacity *r)
{
    return &r->claims;
}

int capacity_claim(struct capacity *r, const struct peer_capacity *claim, bool own, uint64_t now_ms)
{
    struct route_sharing sharing = { .len = 0 };

    if (map_get(&r->holds, ulid_key(&claim->id)) != NULL) {
        return 0;
    }
    const int rc = capacity_claims_set(&r->claims, claim, own, now_ms);
    if (r->size.cpu_room_milli != 0) {
        capacity_list_shares(r, &sharing);
        capacity_claims_favour_small_shares(&r->claims, &sharing);
    }
    return rc;
}

bool capacity_claim_ready(const struct capacity *r, struct ulid run)
{
    struct route_candidate self = capacity_candidate(r);

    capacity_list_shares(r, &self.sharing);
    return !self.draining && capacity_claims_ready(&r->claims, r->stock, run, &self);
}

/* Keeps the first three bits, so that a time that counts down rarely changes the load row. */
static uint64_t round_coarsely(uint64_t us)
{
    unsigned shift = 0;

    while (us >> shift >= 8) {
        shift++;
    }
    return us >> shift << shift;
}

void capacity_load_of(const struct capacity *r, uint64_t now_ms, struct capacity_load *ret)
{
    const struct route_candidate self = capacity_candidate_for(r, NULL, NULL);
    const unsigned used = self.slots - self.slots_free;
    const unsigned slots = facts_count_slots(&r->size, used, self.cpu_held_milli);
    const bool wanted = is_wanted(r, now_ms);
    const unsigned slots_free = wanted ? 0 : self.slots_free;
    const unsigned with_cpu = wanted ? 0 : slots - used;

    *ret = (struct capacity_load){
        .slots_free = slots_free,
        .cpu = { .held_milli = self.cpu_held_milli,
                 .light_slots = slots_free - with_cpu,
                 .sharing = self.sharing },
        .memory_free_bytes = self.memory_free_bytes,
        .queued = (unsigned)r->queue.waiting,
        .polluters = self.polluters,
        .draining = self.draining,
    };
    if (r->size.cpu_room_milli != 0) {
        capacity_list_shares(r, &ret->cpu.sharing);
    }
    if (with_cpu == 0 && slots != 0) {
        /* The mean of the ended runs is far too small beside long runs, which rarely end. */
        const uint64_t by_queue = r->run_us * (r->queue.waiting + 1) / slots;
        const uint64_t by_holds = round_coarsely(capacity_estimate_first_end_us(r));
        ret->wait_us = by_queue > by_holds ? by_queue : by_holds;
    }
}

const struct facts_size *capacity_size_of(const struct capacity *r)
{
    return &r->size;
}

unsigned capacity_slots(const struct capacity *r)
{
    return facts_count_slots(&r->size, r->slots_used, capacity_cpu_held(r));
}

uint32_t capacity_cpu_held(const struct capacity *r)
{
    return r->cpu_held_milli < UINT32_MAX ? (uint32_t)r->cpu_held_milli : UINT32_MAX;
}

unsigned capacity_slots_used(const struct capacity *r)
{
    return r->slots_used;
}

uint64_t capacity_memory_used(const struct capacity *r)
{
    return r->memory_used;
}
