/* Builds a sandbox in a free slot: sets its limits, gives it a directory, and asks the spawner. */
#include <string.h>

#include "agent/sandbox/launcher/sys_launcher.h"
#include "agent/sandbox/network/sys_nat.h"
#include "common/insist.h"

static void slot_state_file(struct slot *s, const struct sandbox_spec *spec)
{
    s->file.slot = s->box.slot;
    s->file.pid = 0;
    s->file.start_ticks = 0;
    s->file.started_wall_us = 0;
    s->file.setup_us = 0;
    s->file.nat = spec->limits.network == SANDBOX_NETWORK_NAT;
    s->file.rdt_group = 0;
    s->file.reserved_mib = 0;
    s->file.cache = SANDBOX_CACHE_DEFAULT;
    memcpy(s->file.boot_id, s->l->boot_id, sizeof(s->file.boot_id));
    s->file.layers_len = (uint32_t)spec->layers_len;
    memcpy(s->file.layers, spec->layers, spec->layers_len * sizeof(*spec->layers));
}

/* Is the run's payload too large to be copied into the sandbox? It is then mounted as a layer,
 * which needs a sandbox built for that run. */
bool sandbox_slot_layered(const struct run_order *o)
{
    enum { COPY_MAX = 256 * 1024 };
    if (o == NULL || o->payload < 0) {
        return false;
    }
    const uint64_t copies = sandbox_spec_named_payload(o->spec) != NULL ? 2 : 1;
    return o->payload_bytes > COPY_MAX ||
           copies * o->payload_bytes > o->spec->limits.disk_bytes / 2;
}

/* Gives the sandbox a spare directory. If it is built for a run, also writes the state file and
 * renames the directory to the run's name. */
static int build_directory(struct slot *s, const struct sandbox_spec *spec,
                           const struct run_order *o, struct err *e)
{
    struct launcher *l = s->l;
    int rc = sandbox_rundir_spare_take(l, &s->home, e);
    if (rc < 0) {
        return rc;
    }
    if (o != NULL && (rc = sandbox_rundir_state_write(s->home.dir, &s->file)) < 0) {
        err_set(e, rc, "cannot write the run's state");
    } else if (o != NULL) {
        rc = sandbox_rundir_name(s, o->spec->run, o->spec->attempt, e);
    }
    if (rc < 0) {
        sandbox_rundir_spare_drop(l, &s->home);
        return rc;
    }
    if (sandbox_slot_layered(o)) {
        rc = sandbox_rundir_payload_link(s->home.dir, o->payload, sandbox_spec_named_payload(spec),
                                         e);
    }
    return rc == 0 ? sandbox_rundir_add_data(&s->home, spec, e) : rc;
}

/* Adds to the request what the spawner needs to set up the run's disk, mounts and devices. That
 * work may block, so the launcher cannot do it. */
static void build_attachments(struct slot *s, const struct sandbox_limits *limits,
                              struct spawn_request *r, int fds[SPAWN_FDS_MAX])
{
    const struct launcher *l = s->l;
    s->disk_bytes = limits->on_disk ? limits->disk_bytes : 0;
    r->disks_bytes = s->disk_bytes;
    for (uint32_t i = 0; i < l->slots_len; i++) {
        const struct slot *o = &l->slots[i];
        if (o->outfitted && (o->state == SLOT_SETUP || o->state == SLOT_RUNNING)) {
            r->disks_bytes += o->disk_bytes;
        } else if (o->outfitted && o->disk_bytes != 0) {
            r->freeing = 1;
        }
    }
    s->outfitted = true;
    fds[SPAWN_FD_INVENTORY] = l->scan.inventory;
    fds[SPAWN_FD_DISKS] = l->disks;
    fds[SPAWN_FD_HOST_MOUNTS] = l->host_mnt;
    fds[SPAWN_FD_HOST_ROOT] = l->host_root;
    fds[SPAWN_FD_STORAGE_USERNS] = l->storage_userns;
}

static uint32_t proc_needless(struct launcher *l)
{
    enum { TICK_MS = 1000 };
    const uint64_t now = sys_mono_ms();
    if (now >= l->proc_due_ms) {
        l->proc_needless = sandbox_mount_proc_needless();
        l->proc_due_ms = now + TICK_MS;
    }
    return l->proc_needless;
}

static int build_send(struct slot *s, const struct run_order *o, struct err *e)
{
    int sock[2];
    struct spawn_request r = { .kind = SPAWN_BUILD,
                               .min_free_bytes = s->l->scan.settings->store.min_free_bytes,
                               .proc_needless = proc_needless(s->l),
                               .ahead = s->tells_prepared ? 1 : 0,
                               .payload_layer = sandbox_slot_layered(o) ? 1 : 0 };
    int rc = sys_seqpacket_pair(sock);
    if (rc < 0) {
        return err_set(e, rc, "cannot create a socket pair for a run's sandbox");
    }
    if (o != NULL) {
        sandbox_dir_name(o->spec->run, o->spec->attempt, r.dir);
        (void)str_copy(r.hostname, sizeof(r.hostname), str_of(o->spec->hostname));
    }
    int fds[SPAWN_FDS_MAX];
    memcpy(fds, s->home.fds, sizeof(fds));
    fds[SPAWN_FD_SPEC] = s->key != NULL ? s->key->fd : o != NULL ? o->spec_fd : -1;
    fds[SPAWN_FD_SOCK] = sock[1];
    fds[SPAWN_FD_CGROUP] = s->l->cg.version == 2 ? s->dirs.fd[CG_V2] : -1;
    fds[SPAWN_FD_NET] = s->file.nat ? sandbox_nat_netns(s) : -1;
    if (o != NULL && sandbox_spec_has_outfit(o->spec)) {
        build_attachments(s, &o->spec->limits, &r, fds);
    }
    size_t n = 0;
    for (size_t i = 0; i < SPAWN_FDS_MAX; i++) {
        if (fds[i] >= 0) {
            r.has |= BIT(i);
            fds[n++] = fds[i];
        }
    }
    (void)fd_set_nonblock(sock[0], 1);
    rc = sys_send_fds(s->sock.fd, &r, sizeof(r), fds, n);
    fd_close(sock[1]);
    if (rc < 0) {
        fd_close(sock[0]);
        s->outfitted = false;
        return err_set(e, rc,
                       "cannot send a request to the process that creates sandboxes (slot %u)",
                       s->box.slot);
    }
    /* Keep the sandbox's socket, but do not add it to epoll until the spawner reports CLONED, which
     * may be after the sandbox's first report. */
    s->job = (struct watch){ .kind = WATCH_SLOT_BOX, .fd = sock[0], .owner = s };
    return 0;
}

int sandbox_slot_build(struct slot *s, struct box_key *key, const struct run_order *o,
                       struct err *e)
{
    bool named = false;
    const struct sandbox_spec *spec = o != NULL ? o->spec : &key->spec;
    s->key = key;
    s->tells_prepared =
        o == NULL || o->spec->secrets || o->spec->limits.isolate || sandbox_resctrl_on(s->l);
    slot_state_file(s, spec);
    int rc = sandbox_nat_place(s, spec->limits.network, e);
    rc = rc == 0 ? sandbox_groups_limit(s, o != NULL ? &spec->limits : &key->limits, e) : rc;
    if (rc == 0) {
        if (o != NULL && !s->based) {
            sandbox_groups_base(s);
        }
        /* A sandbox that is built ahead reads its usage baseline later, when it is ready. */
        s->based = o != NULL;
        rc = build_directory(s, spec, o, e);
        named = rc == 0 && o != NULL;
    }
    rc = rc == 0 ? build_send(s, o, e) : rc;
    for (size_t i = 0; i < SPAWN_FDS_MAX; i++) {
        s->home.fds[i] = fd_close(s->home.fds[i]);
    }
    if (rc < 0) {
        sandbox_launcher_unwatch(s->l, &s->job);
        sandbox_groups_done(s);
        s->key = NULL;
        if (named) {
            sandbox_rundir_spare_close(&s->home);
            sandbox_rundir_undo(s->l, o->spec->run, o->spec->attempt);
        } else if (s->home.dir >= 0) {
            sandbox_rundir_spare_drop(s->l, &s->home);
        }
        return rc;
    }
    s->state = SLOT_PREPARING;
    return 0;
}
