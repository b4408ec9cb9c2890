/* Manages a slot's cgroups for each run: sets limits, takes the baseline reading, and cleans up. */
#include "agent/sandbox/launcher/sys_launcher.h"
#include "common/log.h"

static bool limits_same(const struct sandbox_limits *a, const struct sandbox_limits *b)
{
    return a->memory_bytes == b->memory_bytes && a->memory_learned == b->memory_learned &&
           a->cpus_milli == b->cpus_milli && a->pids == b->pids && a->cpu_weight == b->cpu_weight;
}

static int fresh_leaf(struct slot *s, struct err *e)
{
    struct telemetry_dirs dirs;
    int rc = sandbox_cgroup_open(&s->l->cg, s->box.slot, &s->dirs, e);
    if (rc == 0) {
        sandbox_cgroup_telemetry(&s->dirs, &dirs);
        (void)telemetry_open(&dirs, &s->fds, NULL);
    }
    s->limited = false;
    s->based = false;
    return rc;
}

int sandbox_groups_limit(struct slot *s, const struct sandbox_limits *limits, struct err *e)
{
    const struct cgroups *cg = &s->l->cg;
    int rc = cg->version == 2 && s->dirs.fd[CG_V2] < 0 ? fresh_leaf(s, e) : 0;
    if (rc == 0 && cg->version != 0 && !(s->limited && limits_same(limits, &s->applied))) {
        uint64_t weight = limits->cpu_weight != 0 ? limits->cpu_weight : CGROUP_WEIGHT;
        rc = sandbox_cgroup_limit(cg, &s->dirs, limits, e);
        /* Under cgroup v2 a new cgroup already has the default CPU weight, so that write can be
         * skipped. */
        if (weight != CGROUP_WEIGHT || s->limited || cg->version == 1) {
            sandbox_cgroup_weight(cg, &s->dirs, weight);
        }
        s->applied = *limits;
        s->limited = rc == 0;
    }
    return rc;
}

void sandbox_groups_follow(struct slot *s)
{
    struct telemetry_dirs dirs;
    s->based = false;
    if (s->l->cg.version == 2 || !sandbox_cgroup_renewed(&s->l->cg, s->box.slot, &s->dirs)) {
        return;
    }
    sandbox_cgroup_close(&s->dirs);
    sandbox_cgroup_open_existing(&s->l->cg, s->box.slot, &s->dirs);
    sandbox_cgroup_telemetry(&s->dirs, &dirs);
    telemetry_fds_close(&s->fds);
    (void)telemetry_open(&dirs, &s->fds, NULL);
    sandbox_slot_watch_oom(s);
    s->limited = false;
}

/* Reads how often the slot's cgroup has refused a fork, from the line "max N" of pids.events.
 * Returns false if that is unreadable. Under cgroup v1 the cgroup is reused, so its count includes
 * earlier runs. */
static bool pids_refused(const struct cgroup_dirs *d, uint32_t *ret)
{
    int dir = d->fd[CG_PIDS] >= 0 ? d->fd[CG_PIDS] : d->fd[CG_V2];
    char text[128];
    uint64_t n;

    if (dir < 0 || sys_read_text(dir, "pids.events", text, sizeof(text)) < 0) {
        return false;
    }
    struct str rest = str_of(text);
    struct str line;
    while (str_split(&rest, '\n', &line)) {
        if (str_starts(line, "max ") && str_u64(str_slice(line, 4, line.n), &n) == 0) {
            *ret = (uint32_t)(n & STATE_REFUSED_MAX);
            return true;
        }
    }
    return false;
}

uint8_t sandbox_groups_hits(const struct sandbox_state *base, const struct cgroup_dirs *d)
{
    uint32_t now;

    return base->pids_known && pids_refused(d, &now) && now != base->pids_refused ? SANDBOX_HIT_PIDS
                                                                                  : 0;
}

void sandbox_groups_base(struct slot *s)
{
    s->based = true;
    s->file.pids_known = pids_refused(&s->dirs, &s->file.pids_refused);
    s->file.base = (struct telemetry_reading){ 0 };
    s->file.peak_was_reset = false;
    if (s->l->cg.version != 0) {
        sandbox_groups_open(s);
        int rc = telemetry_peak_reset(&s->fds);
        s->file.peak_was_reset = s->l->cg.version == 2 || rc == 0;
        sandbox_groups_read(s, &s->file.base);
        sandbox_groups_rest(s);
    }
}

void sandbox_groups_read(struct slot *s, struct telemetry_reading *ret)
{
    if (telemetry_read(&s->fds, TELEMETRY_ALL, ret) == 0) {
        telemetry_perf_read(&s->perf, ret);
    }
}

void sandbox_groups_count(struct slot *s)
{
    struct err e = { 0 };
    if (s->l->perf_off || s->l->frugal || telemetry_perf_open(s->spawner_pid, &s->perf, &e) == 0) {
        return;
    }
    s->l->perf_off = true;
    log_info("cycles, instructions and cache misses of runs are not counted: %s", err_text(&e));
}

void sandbox_groups_open(struct slot *s)
{
    struct telemetry_dirs dirs;
    struct telemetry_fds fresh;
    if (!s->l->frugal || s->l->cg.version == 0) {
        return;
    }
    sandbox_cgroup_telemetry(&s->dirs, &dirs);
    if (telemetry_open(&dirs, &fresh, NULL) < 0) {
        return;
    }
    for (size_t i = 0; i < TELEMETRY_NET_RX_BYTES; i++) {
        if (s->fds.fd[i] < 0) {
            s->fds.fd[i] = fd_take(&fresh.fd[i]);
        }
    }
    telemetry_fds_close(&fresh);
}

void sandbox_groups_rest(struct slot *s)
{
    for (size_t i = 0; s->l->frugal && i < TELEMETRY_NET_RX_BYTES; i++) {
        /* memory.peak stays open, because a reset of the peak applies only to its descriptor. */
        if (i != TELEMETRY_V2_MEMORY_PEAK) {
            s->fds.fd[i] = fd_close(s->fds.fd[i]);
        }
    }
}

void sandbox_groups_done(struct slot *s)
{
    if (s->l->cg.version == 2) {
        telemetry_fds_close(&s->fds);
        sandbox_cgroup_close(&s->dirs);
        (void)sandbox_cgroup_remove(&s->l->cg, s->box.slot);
    }
}
