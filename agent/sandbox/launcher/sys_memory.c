/*
 * Limits the memory of all runs together (RESOURCES.md, "Memory").
 *
 * The kernel enforces each sandbox's own limit, which for a job without "memory" is the most that
 * it may ever grow to. So no allocation waits for the launcher. The launcher enforces the node's
 * total: it polls the usage, more often as free memory shrinks, and when the total is exceeded it
 * kills the sandbox that is furthest above its reservation. With node.memory = auto, that total is
 * at most what the machine's other programs leave.
 */
#include <fcntl.h>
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

static uint64_t pick_greater(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

/* Returns a - b, or 0 if b is greater. */
static uint64_t subtract_bytes(uint64_t a, uint64_t b)
{
    return a - lesser(a, b);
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

/* Sets the kernel's limit for all sandboxes together. It is below a container's limit too:
 * Kubernetes sets memory.oom.group, so at that limit the kernel would kill the node and all its
 * runs. It is also below what other programs leave, so that the kernel kills none of those for a
 * run. The limit is never lowered below the present use, which would kill a run at once. */
static void limit_all_sandboxes(struct launcher *l)
{
    struct launcher_memory *m = &l->memory;
    uint64_t limit = m->total_bytes - m->total_bytes / 32;

    if (m->yields && m->left_bytes < m->size_bytes) {
        const uint64_t used = group_use(l, memory_group(l->cg.parent), m->left_bytes);
        limit = lesser(limit, pick_greater(m->left_bytes, used) + m->total_bytes / 64);
    }
    if (limit != m->kernel_limit_bytes) {
        m->kernel_limit_bytes = limit;
        sandbox_cgroup_limit_all(&l->cg, limit);
    }
}

void sandbox_memory_start(struct launcher *l)
{
    struct launcher_memory *m = &l->memory;
    struct cgroup_dirs all;

    m->total_bytes = sandbox_launcher_memory(l);
    m->fill_bytes_per_ms = FILL_BYTES_PER_MS * ((sandbox_cgroup_cpus(&l->cg) + 999) / 1000);
    limit_all_sandboxes(l);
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

void sandbox_memory_set(struct launcher *l, uint64_t room_bytes, uint64_t idle_bytes, bool yields,
                        uint64_t first_bytes)
{
    struct launcher_memory *m = &l->memory;

    m->size_bytes = lesser(room_bytes, m->total_bytes);
    m->idle_bytes = lesser(idle_bytes, m->total_bytes);
    m->yields = yields;
    m->first_bytes = first_bytes;
    limit_all_sandboxes(l);
    look_soon(l);
}

/* Returns the memory that all sandboxes together may use. That is at most 15/16 of the total, and
 * so below the kernel's limit: the launcher picks the run to kill before the kernel does. */
static uint64_t compute_room(const struct launcher_memory *m)
{
    const uint64_t for_runs = m->yields ? lesser(m->size_bytes, m->left_bytes) : m->size_bytes;

    return lesser(for_runs + m->idle_bytes, m->total_bytes - m->total_bytes / 16);
}

/* ---- other programs ---- */

/* Returns the memory of a cgroup's processes and of its files in a tmpfs. The kernel's own memory
 * is left out, because much of it may be caches that cgroup v1 does not show separately. */
static uint64_t read_process_memory(const struct launcher *l, int group)
{
    struct telemetry_reading r = { 0 };

    read_into(group, l->cg.version == 2 ? TELEMETRY_V2_MEMORY_STAT : TELEMETRY_V1_MEMORY_STAT, &r);
    return r.mem_anon + r.mem_shmem;
}

/* Returns the least memory that is available in the machine, and in any cgroup with a limit above
 * the sandboxes. Page cache counts as available. */
static uint64_t read_available_memory(const struct launcher *l)
{
    char text[8192];
    const struct sandbox_meminfo machine = sandbox_meminfo_parse(
        sys_read_text(AT_FDCWD, "/proc/meminfo", text, sizeof text) > 0 ? str_of(text) : STR(""));
    uint64_t available = machine.available_bytes;
    AUTO_FD int dir = openat(memory_group(l->cg.parent), "..", O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    while (faccessat(dir, "cgroup.procs", F_OK, 0) == 0) {
        const uint64_t limit = sandbox_cgroup_read_memory_limit(dir);
        if (limit < machine.total_bytes) {
            available = lesser(available, subtract_bytes(limit, read_process_memory(l, dir)));
        }
        const int above = openat(dir, "..", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
        fd_close(dir);
        dir = above;
    }
    return available;
}

uint64_t sandbox_memory_measure_left(struct launcher *l)
{
    struct launcher_memory *m = &l->memory;
    const int sandboxes = memory_group(l->cg.parent);

    /* Without a memory cgroup, the sandboxes' use cannot be subtracted from the machine's. */
    if (!l->cg.can[CG_MEMORY]) {
        m->left_bytes = m->total_bytes;
        return m->left_bytes;
    }
    /* The sandboxes are read twice, so that a run that grows or ends meanwhile does not count as
     * another program. */
    const uint64_t own_before = read_process_memory(l, sandboxes);
    const uint64_t available = lesser(read_available_memory(l), m->total_bytes);
    const uint64_t own = pick_greater(own_before, read_process_memory(l, sandboxes));
    m->left_bytes = sandbox_memory_round_left(
        m->left_bytes, lesser(available + own, m->total_bytes), m->total_bytes);
    return m->left_bytes;
}

void sandbox_memory_follow_others(struct launcher *l)
{
    const uint64_t before = l->memory.left_bytes;

    if (!l->memory.yields) {
        return;
    }
    const struct sandbox_msg news = { .type = SANDBOX_MSG_MEMORY_LEFT,
                                      .number = { sandbox_memory_measure_left(l) } };
    limit_all_sandboxes(l);
    if (l->memory.left_bytes != before) {
        sandbox_agent_send(l, &news, NULL, 0);
        look_soon(l);
    }
}

/* ---- runs that grow ---- */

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

struct victim {
    struct slot *slot;
    uint64_t bytes;
};

static void keep_greater(struct victim *v, struct slot *s, uint64_t bytes)
{
    if (bytes > v->bytes) {
        *v = (struct victim){ s, bytes };
    }
}

/* If all runs together use more than compute_room(), kills the one that is furthest above its
 * memory reservation. A run that allows no retry goes last: while the node has more runs than it
 * would have started without learning, the largest of those with a small learned reservation goes
 * instead. The memory of killed or ended runs counts as free. */
static void make_room(struct launcher *l)
{
    const uint64_t first = l->memory.first_bytes;
    struct victim grown = {}, grown_once = {}, small = {};
    uint64_t sum = 0, unlearned_sum = 0;

    for (uint32_t i = 0; i < l->slots_len; i++) {
        struct slot *s = &l->slots[i];
        if (!has_run(s) || s->out_of_room) {
            continue;
        }
        const uint64_t used = group_use(l, memory_group(s->dirs.fd), 0);
        const uint64_t reserved = (uint64_t)s->file.reserved_mib << MIB_SHIFT;
        sum += used;
        unlearned_sum += reserved == 0 ? used : first;
        if (reserved == 0 || s->init.fd < 0) {
            continue;
        }
        keep_greater(s->file.has_no_retry ? &grown_once : &grown, s,
                     subtract_bytes(used, reserved));
        if (!s->file.has_no_retry && reserved <= first) {
            keep_greater(&small, s, used);
        }
    }
    const uint64_t room = compute_room(&l->memory);
    struct slot *victim = grown.slot != NULL ? grown.slot : grown_once.slot;
    if (sum <= room || victim == NULL) {
        return;
    }
    if (victim == grown_once.slot && unlearned_sum > room && small.slot != NULL) {
        victim = small.slot;
    }
    log_warn("runs use %llu MiB, more than the node has for them: killing the run in slot %u",
             (unsigned long long)(sum >> MIB_SHIFT), victim->box.slot);
    sandbox_memory_kill(victim);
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

    if (m->size_bytes != 0 && l->cg.can[CG_MEMORY] && any_may_grow(l)) {
        const uint64_t room = compute_room(m);
        const uint64_t used = group_use(l, memory_group(l->cg.parent), room / 2);
        if (used > room) {
            make_room(l);
        }
        wait = subtract_bytes(room, used) / m->fill_bytes_per_ms;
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
