/*
 * Limits the memory of all runs together (README.md, "Memory").
 *
 * The kernel enforces each sandbox's own limit, which for a job without "memory" is the most that
 * it may ever grow to. So no allocation waits for the launcher. The launcher enforces the node's
 * total: it polls the usage, more often as free memory shrinks, and when the total is exceeded it
 * kills the sandbox that is furthest above its reservation.
 */
#include <signal.h>
#include <sys/epoll.h>
#include <unistd.h>

#include "agent/sandbox/launcher/sys_launcher.h"
#include "common/log.h"

enum {
    TICK_MIN_MS = 10,
    TICK_MAX_MS = 1000,
    FILL_BYTES_PER_MS = 4 << 20, /* an upper bound on one CPU's allocation rate */
    COMMON_OOM_MS = 1000,        /* time for the kernel to count its OOM kill */
    MIB_SHIFT = 20,
};

static uint64_t lesser(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static bool has_run(const struct slot *s)
{
    return s->state == SLOT_SETUP || s->state == SLOT_RUNNING || s->state == SLOT_ADOPTED;
}

static int memory_group(const int fds[CG_COUNT])
{
    return fds[CG_MEMORY] >= 0 ? fds[CG_MEMORY] : fds[CG_V2];
}

static void read_into(int group, enum telemetry_file file, struct telemetry_reading *r)
{
    char text[8192];

    if (sys_read_text(group, telemetry_file_name(file), text, sizeof(text)) > 0) {
        (void)telemetry_parse(file, str_of(text), r);
    }
}

/* Returns a cgroup's memory use without page cache. If even the total is at most `enough`, returns
 * the total instead, which avoids reading the slower memory.stat. */
static uint64_t group_use(const struct launcher *l, int group, uint64_t enough)
{
    const bool v2 = l->cg.version == 2;
    struct telemetry_reading r = { 0 };

    read_into(group, v2 ? TELEMETRY_V2_MEMORY_CURRENT : TELEMETRY_V1_MEMORY_USAGE, &r);
    if (r.mem_bytes > enough) {
        read_into(group, v2 ? TELEMETRY_V2_MEMORY_STAT : TELEMETRY_V1_MEMORY_STAT, &r);
    }
    return telemetry_memory_used(&r);
}

void sandbox_memory_start(struct launcher *l)
{
    struct launcher_memory *m = &l->memory;
    struct cgroup_dirs all;

    m->total_bytes = sandbox_launcher_memory(l);
    m->fill_bytes_per_ms = FILL_BYTES_PER_MS * ((sandbox_cgroup_cpus(&l->cg) + 999) / 1000);
    /* Also below a container's limit: Kubernetes sets memory.oom.group, so at that limit the kernel
     * would kill the node and all its runs. */
    if (m->total_bytes != 0) {
        sandbox_cgroup_limit_all(&l->cg, m->total_bytes - m->total_bytes / 32);
    }
    for (size_t i = 0; i < CG_COUNT; i++) {
        all.fd[i] = l->cg.parent[i];
    }
    const int event = sandbox_cgroup_oom_event(&all);
    if (event >= 0) {
        (void)sandbox_launcher_watch(l, &m->oom, WATCH_COMMON_OOM, event, l, EPOLLIN);
    }
}

static void look_soon(struct launcher *l)
{
    const uint64_t soon = sys_mono_ms() + TICK_MIN_MS;

    if (l->memory.due_ms == 0 || l->memory.due_ms > soon) {
        l->memory.due_ms = soon;
    }
}

void sandbox_memory_set(struct launcher *l, uint64_t room_bytes, uint64_t idle_bytes)
{
    const uint64_t total = l->memory.total_bytes;

    /* Use at most 15/16 of the memory. That is below the kernel's limit, so the launcher picks the
     * run to kill before the kernel does. */
    l->memory.room_bytes =
        lesser(lesser(room_bytes, total) + lesser(idle_bytes, total), total - total / 16);
    look_soon(l);
}

void sandbox_memory_begin(struct slot *s, const struct sandbox_limits *limits)
{
    const uint64_t mib = (limits->memory_reserve_bytes >> MIB_SHIFT) + 1;

    s->file.reserved_mib = limits->memory_learned ? (uint32_t)lesser(mib, UINT32_MAX) : 0;
    if (s->file.reserved_mib != 0 && s->l->memory.due_ms == 0) {
        look_soon(s->l);
    }
}

/* Kills the slot's run as out of memory. Sends init the OOM order first, so that it knows why its
 * job dies. Then kills the job's processes directly, because init would wait for a kill by the
 * kernel while the job kept allocating. */
void sandbox_memory_kill(struct slot *s)
{
    pid_t pids[256];

    s->out_of_room = true;
    (void)sandbox_slot_order(s, INIT_OOM);
    const size_t n =
        sandbox_cgroup_list(&s->l->cg, &s->dirs, s->spawner_pid, pids, ARRAY_LEN(pids));
    for (size_t i = 0; i < n; i++) {
        if (pids[i] != s->file.pid) {
            (void)kill(pids[i], SIGKILL);
        }
    }
}

/* If all runs together use more than memory.room_bytes, kills the one that is furthest above its
 * memory reservation. The memory of killed or ended runs counts as free. */
static void make_room(struct launcher *l)
{
    struct slot *victim = NULL;
    uint64_t furthest = 0;
    uint64_t sum = 0;

    for (uint32_t i = 0; i < l->slots_len; i++) {
        struct slot *s = &l->slots[i];
        if (!has_run(s) || s->out_of_room) {
            continue;
        }
        const uint64_t used = group_use(l, memory_group(s->dirs.fd), 0);
        const uint64_t reserved = (uint64_t)s->file.reserved_mib << MIB_SHIFT;
        sum += used;
        if (reserved != 0 && s->init.fd >= 0 && used > reserved + furthest) {
            furthest = used - reserved;
            victim = s;
        }
    }
    if (sum > l->memory.room_bytes && victim != NULL) {
        log_warn("runs use %llu MiB, more than node.memory: killing the run in slot %u, "
                 "which is %llu MiB above its reservation",
                 (unsigned long long)(sum >> MIB_SHIFT), victim->box.slot,
                 (unsigned long long)(furthest >> MIB_SHIFT));
        sandbox_memory_kill(victim);
    }
}

/* Ends the runs in which the kernel has killed a process. When a parent cgroup's limit is hit,
 * cgroup v1 notifies every child cgroup, so only the OOM kill counters identify those runs. */
static void end_killed(struct launcher *l)
{
    for (uint32_t i = 0; i < l->slots_len; i++) {
        struct slot *s = &l->slots[i];
        struct telemetry_reading now = { 0 };
        if (has_run(s)) {
            read_into(s->dirs.fd[CG_MEMORY], TELEMETRY_V1_MEMORY_OOM_CONTROL, &now);
        }
        if (now.oom_kills > s->file.base.oom_kills) {
            (void)sandbox_slot_order(s, INIT_OOM);
        }
    }
}

bool sandbox_memory_common_oom(struct launcher *l)
{
    uint64_t count;

    if (l->memory.oom.fd >= 0 && read(l->memory.oom.fd, &count, sizeof(count)) > 0) {
        l->memory.oom_until_ms = sys_mono_ms() + COMMON_OOM_MS;
        look_soon(l);
    }
    return l->memory.oom_until_ms != 0;
}

static bool any_may_grow(const struct launcher *l)
{
    for (uint32_t i = 0; i < l->slots_len; i++) {
        if (has_run(&l->slots[i]) && l->slots[i].file.reserved_mib != 0) {
            return true;
        }
    }
    return false;
}

/* Checks memory use. Returns the milliseconds until the next check; 0: none is needed. */
static uint64_t look(struct launcher *l, uint64_t now)
{
    struct launcher_memory *m = &l->memory;
    uint64_t wait = 0;

    if (m->room_bytes != 0 && l->cg.can[CG_MEMORY] && any_may_grow(l)) {
        const uint64_t used = group_use(l, memory_group(l->cg.parent), m->room_bytes / 2);
        if (used > m->room_bytes) {
            make_room(l);
        }
        wait = (m->room_bytes - lesser(used, m->room_bytes)) / m->fill_bytes_per_ms;
        wait = wait < TICK_MIN_MS ? TICK_MIN_MS : lesser(wait, TICK_MAX_MS);
    }
    if (m->oom_until_ms != 0) {
        end_killed(l);
        m->oom_until_ms = now < m->oom_until_ms ? m->oom_until_ms : 0;
        wait = TICK_MIN_MS;
    }
    return wait;
}

int sandbox_memory_due(struct launcher *l, int ms)
{
    struct launcher_memory *m = &l->memory;
    const uint64_t now = m->due_ms != 0 ? sys_mono_ms() : 0;

    if (m->due_ms != 0 && now >= m->due_ms) {
        const uint64_t wait = look(l, now);
        m->due_ms = wait != 0 ? now + wait : 0;
    }
    const int left = m->due_ms != 0 ? (int)(m->due_ms - now) : -1;
    return left >= 0 && (ms < 0 || left < ms) ? left : ms;
}
