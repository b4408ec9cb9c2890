/* Decides the number of slots for runs and for workers, from the CPUs, memory and descriptor
 * limit. */
#include <errno.h>
#include <fcntl.h>
#include <sys/epoll.h>
#include <sys/mount.h>
#include <sys/resource.h>
#include <unistd.h>

#include "agent/sandbox/launcher/sys_idmap.h"
#include "agent/sandbox/launcher/sys_launcher.h"
#include "agent/sandbox/network/sandbox_nft.h"
#include "agent/sandbox/network/sys_nat.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/mem.h"

static uint32_t slots_wanted(const struct launcher *l)
{
    const struct settings *s = l->settings;
    uint64_t cpus = (sandbox_cgroup_cpus(&l->cg) + 999) / 1000;
    uint64_t n = s->node.slots != 0 ? s->node.slots : cpus * 4;
    if (s->node.slots == 0 && n < 8) {
        n = 8;
    }
    return n < SANDBOX_SLOTS_MAX ? (uint32_t)n : SANDBOX_SLOTS_MAX;
}

static uint64_t open_files_max(void)
{
    struct rlimit limit;
    return getrlimit(RLIMIT_NOFILE, &limit) < 0 ? UINT64_MAX : (uint64_t)limit.rlim_cur;
}

enum { OWN_FILES = 512 }; /* descriptors reserved for the launcher itself */
enum { OF_A_SLOT = 48 + 2 * TELEMETRY_RDT_DOMAINS, OF_A_FRUGAL_SLOT = 19 };

bool sandbox_launcher_has_files(const struct launcher *l)
{
    /* The lowest free descriptor number is roughly the number of open descriptors. */
    AUTO_FD int lowest = fcntl(l->epoll, F_DUPFD_CLOEXEC, 3);
    return lowest >= 0 && (uint64_t)lowest + OWN_FILES / 2 < open_files_max();
}

/* Returns how many of the `wanted` slots fit while the launcher always has descriptors left to
 * start a new agent process. A slot in use holds up to forty. Unless there are enough descriptors
 * for as many workers as runs, this also sets l->frugal: slots then open their cgroup files for
 * each reading. Such a slot holds 17 descriptors and briefly a few more, plus those of a network
 * interface if sandbox_launcher_has_files() allows one. */
static uint32_t slots_that_fit(struct launcher *l, uint32_t wanted)
{
    uint64_t max = open_files_max();
    uint64_t room = max > OWN_FILES ? max - OWN_FILES : 0;
    l->frugal = room / OF_A_SLOT < 2 * (uint64_t)wanted;
    uint64_t n = l->frugal ? room / OF_A_FRUGAL_SLOT : wanted;
    n = n > 0 ? n : 1;
    if (n >= wanted) {
        return wanted;
    }
    log_warn("%u slots for runs need more than the limit of %llu open files (ulimit "
             "-n): using only %llu slots",
             wanted, (unsigned long long)max, (unsigned long long)n);
    return (uint32_t)n;
}

static uint64_t slots_by_files(const struct launcher *l)
{
    const uint64_t files = open_files_max();
    return (files > OWN_FILES ? files - OWN_FILES : 0) / (l->frugal ? OF_A_FRUGAL_SLOT : OF_A_SLOT);
}

/* Caps `all` at the number of slots for which there are enough descriptors and user ids. */
static uint64_t slots_within_bounds(const struct launcher *l, uint64_t all)
{
    const uint64_t bounds[] = {
        SANDBOX_SLOTS_MAX,
        slots_by_files(l),
        (UINT32_MAX - l->settings->sandbox.uid_base) / IDS_PER_SLOT - 1,
    };
    for (size_t i = 0; i < ARRAY_LEN(bounds); i++) {
        all = bounds[i] < all ? bounds[i] : all;
    }
    return all;
}

/* The number of worker slots: one per run slot, plus those for idle workers. Workers get only the
 * descriptors and ids that the run slots leave. */
static uint32_t worker_slots(const struct launcher *l)
{
    const uint64_t idle = settings_idle_workers(l->settings, l->run_slots);
    const uint64_t all = slots_within_bounds(l, 2 * (uint64_t)l->run_slots + idle);
    const uint32_t workers = all > l->run_slots ? (uint32_t)(all - l->run_slots) : 0;
    if (workers < l->run_slots && all == slots_by_files(l)) {
        log_warn("the limit of %llu open files leaves room for %u workers beside %u slots: raise "
                 "it to %u or more (LimitNOFILE in the unit, or ulimit -n), or lower node.slots",
                 (unsigned long long)open_files_max(), workers, l->run_slots,
                 OWN_FILES + 2 * slots_wanted(l) * OF_A_FRUGAL_SLOT);
    }
    return workers;
}

uint64_t sandbox_launcher_memory(const struct launcher *l)
{
    long pages = sysconf(_SC_PHYS_PAGES);
    uint64_t memory = pages > 0 ? (uint64_t)pages * (uint64_t)sysconf(_SC_PAGESIZE) : 0;
    return memory < l->cg.memory_limit ? memory : l->cg.memory_limit;
}

/* Returns the number of extra slots. With node.slots = auto, runs that mostly wait may use up to
 * eight times the normal number of slots, and each extra run slot comes with an extra worker slot.
 * Extra slots come last, so that they do not shift the numbers and ids that live
 * sandboxes keep across an upgrade. */
static uint32_t extra_slots(const struct launcher *l)
{
    enum { TIMES = 8, SLOT_BYTES = 16 << 20 };
    const struct settings *s = l->settings;
    const uint64_t by_memory = sandbox_launcher_memory(l) / SLOT_BYTES;
    const uint64_t wanted = (uint64_t)l->run_slots * TIMES;
    const uint64_t runs = wanted < by_memory ? wanted : by_memory;

    if (s->node.slots != 0 || runs <= l->run_slots) {
        return 0;
    }
    const uint64_t by_addresses =
        s->sandbox.allow_nat ? sandbox_nat_count_slots(s->sandbox.nat_pool4) : UINT64_MAX;
    uint64_t all = slots_within_bounds(l, l->extra_at + 2 * (runs - l->run_slots));
    all = by_addresses < all ? by_addresses : all;
    const uint32_t extra = all > l->extra_at ? (uint32_t)(all - l->extra_at) : 0;
    return extra - extra % 2;
}

/* The user id of slot i's init is sandbox.uid_base + INIT_ID_TOP - i. That is within the range that
 * owns the layers on disk, which no job has. The two ids above belong to the layer unpacker and to
 * the inits of releases up to 0.2. */
enum { INIT_ID_TOP = IDS_PER_SLOT - 3 };
_Static_assert((int)INIT_ID_TOP > (int)SANDBOX_SLOTS_MAX, "an id for each slot's init");

void sandbox_launcher_add_slots(struct launcher *l, uint32_t len)
{
    const uint64_t base = l->settings->sandbox.uid_base;

    REQUIRE(len <= l->slots_max);
    for (uint32_t i = l->slots_len; i < len; i++) {
        struct slot *s = &l->slots[i];
        s->l = l;
        s->run_dir = s->mounts = s->sock.fd = s->spawner.fd = s->init.fd = s->oom.fd = -1;
        s->job.fd = s->uts = s->pend_spec = s->pend_payload = s->home.dir = -1;
        s->pend_secrets = s->secrets = s->door = s->log = -1;
        for (size_t k = 0; k < SPAWN_FDS_MAX; k++) {
            s->home.fds[k] = -1;
        }
        telemetry_fds_init(&s->fds);
        s->perf = TELEMETRY_PERF_NONE;
        for (size_t k = 0; k < CG_COUNT; k++) {
            s->dirs.fd[k] = -1;
        }
        s->box = (struct slot_box){
            .slot = i,
            .root_id = (uint32_t)(base + (uint64_t)(i + 1) * IDS_PER_SLOT),
            .storage_id = (uint32_t)base,
            .init_id = (uint32_t)base + INIT_ID_TOP - i,
            .agent_gid = l->agent_gid,
            .sock = -1,
            .userns = -1,
            .idmap = -1,
            .netns = -1,
            .host_netns = l->host_net,
            .memory_dir = -1,
            .limit_nproc = !l->cg.can[CG_PIDS],
            .job_oom_score = 500,
            .strict = l->settings->sandbox.strict,
            .filter = &l->job_filter,
            .resolv_conf = l->resolv_conf,
        };
        if (l->settings->is_rootless) {
            s->box.is_rootless = true;
            s->box.root_id = s->box.storage_id = s->box.init_id = 0;
        } else if (i > 0 && sandbox_idmap_shared(l)) {
            sandbox_idmap_share(&s->box);
        }
        l->slots_len = i + 1;
    }
}

bool sandbox_launcher_is_worker_slot(const struct launcher *l, uint32_t slot)
{
    return slot < l->extra_at ? slot >= l->run_slots : (slot - l->extra_at) % 2 == 1;
}

int sandbox_launcher_make_slots(struct launcher *l, struct err *e)
{
    uint64_t base = l->settings->sandbox.uid_base;
    l->run_slots = slots_that_fit(l, slots_wanted(l));
    if (base < 65536 || base + ((uint64_t)l->run_slots + 1) * IDS_PER_SLOT > UINT32_MAX) {
        return err_say(e, -EINVAL,
                       "sandbox.uid_base %llu is out of range: it must be at least 65536 and "
                       "leave room below 2^32 for %u slots of %d user ids",
                       (unsigned long long)base, l->run_slots, IDS_PER_SLOT);
    }
    l->extra_at = l->run_slots + worker_slots(l);
    l->slots_max = l->extra_at + extra_slots(l);
    l->slots = mem_calloc(l->slots_max, sizeof(*l->slots));
    sandbox_launcher_add_slots(l, l->extra_at);
    return 0;
}
