/* Starts and closes the executor, and publishes this machine's capabilities. */
#include "agent/executor/uv_executor.h"

#include <fcntl.h>
#include <string.h>
#include <unistd.h>

#include "agent/cluster/rows.h"
#include "agent/executor/uv_executor_internal.h"
#include "agent/jobs/uv_store.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/sys/sys_file.h"
#include "common/version.h"

enum { PING_MS = 1000 };

void executor_set_owner(struct node *n, const struct executor_owner *owner)
{
    n->executor->owner = owner;
}

struct capacity *executor_capacity(const struct node *n)
{
    return n->executor->capacity;
}

const struct sandbox_hello *executor_hello(const struct node *n)
{
    return &n->executor->hello;
}

size_t executor_running(const struct node *n)
{
    size_t running = 0;

    LIST_EACH (pos, &n->executor->attempts) {
        running += LIST_ITEM(pos, struct attempt, link)->stage == ATTEMPT_RUNNING ? 1 : 0;
    }
    return running;
}

uint64_t executor_share_us(const struct executor *x, uint64_t from_us, uint64_t to_us)
{
    from_us = from_us > x->began_us ? from_us : x->began_us;
    return to_us > from_us ? to_us - from_us : 0;
}

uint64_t executor_mono_of(int64_t wall_us)
{
    int64_t ago = sys_wall_us() - wall_us;
    uint64_t now = sys_mono_us();

    return ago <= 0 ? now : (uint64_t)ago < now ? now - (uint64_t)ago : 0;
}

uint64_t executor_busy_us(const struct node *n)
{
    const uint64_t now = sys_mono_us();
    uint64_t sum = n->executor->busy_us;

    LIST_EACH (pos, &n->executor->attempts) {
        const struct attempt *a = LIST_ITEM(pos, struct attempt, link);
        sum += a->stage == ATTEMPT_RUNNING ? executor_share_us(n->executor, a->started_us, now) : 0;
    }
    return sum;
}

int executor_dir_of(const struct node_dirs *dirs, const char *name)
{
    return faccessat(dirs->answers, name, F_OK, 0) == 0 ? dirs->answers : dirs->runs;
}

bool executor_has_launched(const struct node *n, struct ulid run, uint32_t attempt)
{
    char name[SANDBOX_DIR_CAP];

    sandbox_dir_name(run, attempt, name);
    return faccessat(n->dirs.runs, name, F_OK, 0) == 0;
}

/* Adds the directory of the run's last attempt here, if any, to `unfinished`. It also looks for
 * higher attempt numbers than the run's record has, because the record may lag behind. */
static void name_unfinished(struct node *n, const struct run *run)
{
    char name[SANDBOX_DIR_CAP] = "";
    char last[SANDBOX_DIR_CAP] = "";

    for (uint32_t attempt = run->attempt; attempt <= RUN_ATTEMPT_MAX; attempt++) {
        sandbox_dir_name(run->id, attempt, name);
        if (faccessat(n->dirs.runs, name, F_OK, 0) == 0) {
            memcpy(last, name, sizeof last);
        } else if (attempt > run->attempt) {
            break;
        }
    }
    if (last[0] != '\0') {
        (void)buf_add(&n->executor->unfinished, last, sizeof last);
    }
}

void executor_adopt(struct node *n)
{
    struct executor *x = n->executor;

    LIST_EACH (pos, &x->attempts) {
        const struct attempt *a = LIST_ITEM(pos, struct attempt, link);
        char name[SANDBOX_DIR_CAP] = "";
        sandbox_dir_name(a->run.id, a->run.attempt, name);
        (void)buf_add(&x->unfinished, name, sizeof name);
    }
    if (sandbox_client_adopt(n->launcher, buf_str(&x->unfinished)) != 0) {
        n->on_broken(n->arg, "cannot get the list of running sandboxes from the launcher");
    }
    buf_release(&x->unfinished);
}

/* ---- this machine ---- */

static bool is_nat_unavailable(const struct settings *s)
{
    char text[8];

    return !s->sandbox.allow_nat ||
           (!s->sandbox.nat_forwarding &&
            sys_read_text(AT_FDCWD, "/proc/sys/net/ipv4/ip_forward", text, sizeof text) > 0 &&
            text[0] == '0');
}

bool executor_lacks_nat(const struct node *n)
{
    return n->executor->lacks_nat;
}

static void publish_capabilities(struct node *n, const struct facts_size *size)
{
    const struct facts *f = &n->executor->facts;
    AUTO_BUF struct buf out = BUF_INIT(16 * 1024);
    struct row_capability *c = mem_zalloc(sizeof(*c));

    c->size = *size;
    c->version = str_of(version_number);
    c->class_id = str_of(n->class_id);
    c->brand = str_of(n->facts.brand);
    c->price_milli = n->settings.node.price_milli;
    c->facts_len = f->len;
    memcpy(c->facts, f->v, f->len * sizeof(c->facts[0]));
    row_capability_write(&out, c);
    mem_free(c);
    if (buf_error(&out) == 0) {
        cluster_publish_node_row(n, TABLE_CAPABILITY, STR(""), buf_str(&out));
    }
}

/* Recomputes this node's capacity and facts, and publishes them. Runs may use nine tenths of the
 * machine's memory, unless node.memory is set. */
void executor_publish_capacity(struct node *n)
{
    const struct sandbox_hello *h = &n->executor->hello;
    const struct facts_size size = {
        .slots = h->slots + h->extra_slots,
        .memory_bytes =
            n->settings.node.memory != 0 ? n->settings.node.memory : h->memory_bytes / 10 * 9,
        .cpu_milli = h->cpus_milli,
        .cpu_room_milli = n->settings.node.slots == 0 ? h->slots * 1000 : 0,
    };

    if (n->settings.sandbox.memory > size.memory_bytes) {
        log_warn("sandbox.memory is more than this node has for runs: a job that sets no "
                 "memory limit gets all of it, %llu bytes",
                 (unsigned long long)size.memory_bytes);
        n->settings.sandbox.memory = size.memory_bytes;
    }
    n->executor->facts.len = n->executor->own_facts;
    if (n->settings.registry.docker_hub != SETTINGS_HUB_NO) {
        facts_add(&n->executor->facts, STR(FACT_HUB), STR("true"));
    }
    n->executor->lacks_nat = is_nat_unavailable(&n->settings);
    if (n->executor->lacks_nat) {
        facts_add(&n->executor->facts, STR(FACT_NAT), STR("false"));
    }
    if (base_is_runner(n) && n->settings.cluster.leave_when_idle_ms != UINT64_MAX) {
        facts_add(&n->executor->facts, STR(FACT_LEAVES), STR("true"));
    }
    executor_services_facts(n);
    inventory_facts(capacity_inventory(n->executor->capacity), &n->executor->facts);
    capacity_set(n->executor->capacity, &size, n->executor->facts.v, n->executor->facts.len);
    publish_capabilities(n, &size);
    executor_memory_publish(n);
}

void executor_refresh_nat(struct node *n)
{
    if (n->executor->said_hello && n->executor->lacks_nat != is_nat_unavailable(&n->settings)) {
        executor_publish_capacity(n);
        n->executor->owner->capacity(n);
    }
}

/* ---- start and end ---- */

static void on_ping(void *arg)
{
    struct node *n = arg;

    (void)sandbox_client_ping(n->launcher);
    executor_progress_tick(n);
    executor_data_tick(n);
    executor_refresh_nat(n);
}

static void sample_from_now(struct node *n)
{
    const uint64_t every = n->settings.telemetry.interval_ms;

    scope_timer_start(&n->scope, &n->executor->sample, every, every, executor_sample_all,
                      n->executor);
}

static int start(struct node *n, struct err *e)
{
    struct executor *x = mem_zalloc(sizeof *x);

    n->executor = x;
    x->node = n;
    x->began_us = sys_mono_us();
    list_init(&x->attempts);
    x->last_attempt_ms = n->started_ms;
    list_init(&x->services);
    executor_removals_init(n);
    job_store_on_body_kept(n->store, executor_on_body_kept, n);
    buf_init(&x->strays, SANDBOX_KEEP_MAX);
    buf_init(&x->unfinished, SANDBOX_KEEP_MAX);
    map_init(&x->by_run, SIZE_MAX, sys_random_u64(), sys_random_u64());
    facts_build_for_node(&n->settings, &n->facts, n->class_id, &x->facts);
    x->own_facts = x->facts.len;
    x->capacity = capacity_new(n->settings.node.name, sys_random_u64(), sys_random_u64());
    int rc = learn_start(n, e);
    rc = rc == 0 ? sandbox_client_start(n->loop, n->launcher_fd, &executor_launcher_events, n,
                                        &n->launcher, e)
                 : rc;
    if (rc == 0) {
        x->dns = sandbox_dns_start(n->loop, n->launcher, n->settings.sandbox.nat_resolvers);
    }
    if (rc == 0) {
        executor_data_start(n);
        scope_timer_start(&n->scope, &x->ping, PING_MS, PING_MS, on_ping, n);
        sample_from_now(n);
    }
    return rc;
}

bool executor_is_idle_too_long(const struct node *n, uint64_t limit_ms)
{
    const struct executor *x = n->executor;

    return base_is_runner(n) && list_empty(&x->attempts) &&
           loop_now_ms(n->loop) - x->last_attempt_ms >= limit_ms;
}

void executor_set_deadline(struct node *n, uint64_t in_ms)
{
    n->executor->deadline_ms = in_ms > UINT64_MAX / 2 ? 0 : loop_now_ms(n->loop) + in_ms + 1;
}

/* A run in a worker has no grace of its own, so only the drain stops it. */
static void stop_attempts_for_deadline(struct node *n)
{
    const uint64_t now_ms = loop_now_ms(n->loop);

    LIST_EACH (pos, &n->executor->attempts) {
        struct attempt *a = LIST_ITEM(pos, struct attempt, link);
        if (a->stage == ATTEMPT_RUNNING && a->invocation == NULL && !a->is_stopped_for_deadline &&
            now_ms + a->run.limits.grace_ms >= n->executor->deadline_ms) {
            a->is_stopped_for_deadline = true;
            attempt_stop(a);
        }
    }
}

/* Renews this node's lease, and gives or lifts the leases of its sandboxes. */
static void update_leases(struct node *n)
{
    executor_renew_lease_if_due(n);
    LIST_EACH_SAFE (pos, &n->executor->attempts) {
        struct attempt *a = LIST_ITEM(pos, struct attempt, link);
        const bool is_launching = a->stage == ATTEMPT_LAUNCHING;
        if (a->invocation == NULL && (is_launching || a->stage == ATTEMPT_RUNNING)) {
            executor_update_sandbox_lease(n, a->run.id, a->run.attempt, &a->run, a->confirmed_ms,
                                          &a->lease);
        } else if (is_launching && executor_lacks_lease(n, &a->run)) {
            /* The attempt has no worker yet, so the stop returns the run to its owner's queue. */
            attempt_stop(a);
        }
    }
    n->executor->hooks->update_leases(n);
}

static void tick(struct node *n)
{
    if (n->executor->deadline_ms != 0) {
        stop_attempts_for_deadline(n);
    }
    update_leases(n);
    executor_follow_demand(n);
    remote_attempts_tick(n);
    executor_orphans_tick(n);
    executor_removals_tick(n);
}

static void ready(struct node *n)
{
    remote_attempts_adopted(n);
    n->executor->walked_dir = n->dirs.runs;
    n->executor->walk = files_walk_new(n->dirs.runs);
    executor_orphans_tick(n);
}

void executor_announce_ready(struct node *n)
{
    (void)sandbox_client_ready(n->launcher, "accepting runs");
    n->on_ready(n->arg);
}

static void update_leases_if_ready(void *arg)
{
    struct node *n = arg;

    if (n->ready) {
        update_leases(n);
    }
}

static void reload(struct node *n)
{
    sample_from_now(n);
    update_leases_if_ready(n); /* at once, because the agent may be stopped next */
    if (n->executor->said_hello) {
        executor_publish_capacity(n); /* node.memory may have changed */
        n->executor->owner->capacity(n);
    }
}

/* A new concurrency or `overlap` gives running attempts a lease. The update is deferred, because
 * the parts that store those limits are notified after the executor. */
static void note_job_change(struct node *n, const struct job_news *news)
{
    scope_defer_post(&n->scope, &n->executor->lease.update, update_leases_if_ready, n);
}

static void job_gone(struct node *n, const char *name)
{
    (void)executor_forget_caches(n, str_of(name), STR(""));
}

static void client_closed(void *arg)
{
    struct base_closing *x = arg;
    struct executor *ex = x->node->executor;

    while (!list_empty(&ex->attempts)) {
        attempt_free(LIST_ITEM(ex->attempts.next, struct attempt, link));
    }
    base_closed(x);
}

static void dns_closed(void *arg)
{
    struct base_closing *x = arg;

    sandbox_client_close(x->node->launcher, client_closed, x);
}

static void close_all(struct node *n, void (*done)(struct node *n))
{
    struct sandbox_dns *dns = n->executor->dns;

    learn_publish_all(n);
    n->executor->dns = NULL;
    sandbox_dns_close(dns, dns_closed, base_closing_new(n, done));
}

static void release(struct node *n)
{
    struct executor *x = n->executor;

    executor_removals_free(n);
    files_walk_free(x->walk);
    buf_release(&x->unfinished);
    buf_release(&x->strays);
    learn_release(n);
    map_release(&x->by_run);
    capacity_free(x->capacity);
    n->executor = mem_free(x);
}

const struct node_part executor_part = {
    .start = start,
    .ready = ready,
    .tick = tick,
    .reload = reload,
    .member = remote_attempts_member,
    .run_deleted = remote_attempts_drop_deleted,
    .job = note_job_change,
    .job_gone = job_gone,
    .run_recovered = name_unfinished,
    .drained = learn_publish_all,
    .close = close_all,
    .release = release,
};
