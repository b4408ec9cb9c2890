/*
 * The plan: turns a spec into the steps that build the sandbox's root. The order of the steps keeps
 * a hostile image harmless, so this file is pure and can be read and tested without a kernel.
 *
 * Every mount point is a directory that we created, either in the upper layer or in the slot's own
 * layer, both of which lie above the image's layers. Such a directory hides whatever the image has
 * at that path, so "dev", "proc" and "sys" cannot be symbolic links, and no step resolves a path of
 * the image. Volumes, caches and devices are attached after the plan (sys_attach.c).
 */
#include <errno.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "agent/sandbox/sandbox_internal.h"
#include "common/insist.h"

enum { SHM_INODES = 16384, BASE_BYTES = 256 * 1024, BASE_INODES = 64 };

const char *const sandbox_masked_proc[] = {
    "acpi",       "asound",        "bootconfig",  "config.gz",   "interrupts",  "kallsyms",
    "kcore",      "key-users",     "keys",        "kmsg",        "kpagecgroup", "kpagecount",
    "kpageflags", "latency_stats", "mtrr",        "sched_debug", "schedstat",   "scsi",
    "slabinfo",   "timer_list",    "timer_stats", "vmallocinfo", NULL,
};

const char *const sandbox_masked_sys[] = {
    "firmware",
    "fs/bpf",
    "fs/fuse/connections",
    "fs/selinux",
    "hypervisor",
    "kernel/config",
    "kernel/debug",
    "kernel/security",
    "kernel/tracing",
    "devices/virtual/powercap",
    NULL,
};

const char *const sandbox_readonly_proc[] = { "bus", "fs", "irq", "sys", "sysrq-trigger", NULL };

_Static_assert(ARRAY_LEN(sandbox_masked_proc) <= 32, "a bit of proc_needless for each");

static const char *keep(struct sandbox_plan *p, const char *fmt, ...)
    __attribute__((format(printf, 2, 3)));

static const char *keep(struct sandbox_plan *p, const char *fmt, ...)
{
    size_t room = PLAN_TEXT_MAX - p->text_len;
    char *at = p->text + p->text_len;
    va_list ap;
    va_start(ap, fmt);
    int n = vsnprintf(at, room, fmt, ap);
    va_end(ap);
    if (n < 0 || (size_t)n >= room) {
        p->error = -E2BIG;
        return "";
    }
    p->text_len += (size_t)n + 1;
    return at;
}

static struct plan_step *add(struct sandbox_plan *p, enum plan_op op, const char *path,
                             const char *text)
{
    if (p->len == PLAN_STEPS_MAX) {
        p->error = -E2BIG;
        return &p->steps[PLAN_STEPS_MAX];
    }
    struct plan_step *s = &p->steps[p->len++];
    *s = (struct plan_step){ .op = op, .path = path, .text = text };
    return s;
}

static void add_dir(struct sandbox_plan *p, const char *path, uint32_t mode)
{
    add(p, PLAN_DIR, path, "")->mode = mode;
}

static void add_file(struct sandbox_plan *p, const char *path, const char *text, uint32_t mode)
{
    add(p, PLAN_FILE, path, text)->mode = mode;
}

size_t sandbox_plan_hosts(const char *hostname, char dst[SANDBOX_HOSTS_CAP])
{
    int n = snprintf(dst, SANDBOX_HOSTS_CAP,
                     "127.0.0.1\tlocalhost\n127.0.0.1\t%.63s\n"
                     "::1\tip6-localhost ip6-loopback\n"
                     "fe00::0\tip6-localnet\nff00::0\tip6-mcastprefix\n"
                     "ff02::1\tip6-allnodes\nff02::2\tip6-allrouters\n",
                     hostname);
    INSIST(n > 0 && n < SANDBOX_HOSTS_CAP);
    return (size_t)n;
}

/* Plans the writable layer: a tmpfs or the run's disk, which holds the overlay's upper and work
 * directories. Our own files are put there before the overlay is mounted. */
static void plan_upper(struct sandbox_plan *p, const struct sandbox_spec *s,
                       const struct plan_facts *f)
{
    struct plan_step *layer = add(p, s->limits.on_disk ? PLAN_DISK : PLAN_TMPFS, "u", "");
    layer->size = s->limits.disk_bytes;
    layer->inodes = s->limits.disk_inodes;
    layer->mode = 0755;
    layer->fd = f->disk;
    add_dir(p, "u/w", 0755);
    add_dir(p, "u/d", 0755);
    add_dir(p, "u/d/tmp", 01777);
    add_dir(p, "u/d/run", 0755);
    add_dir(p, "u/d/run/agent", 0755);
    add_dir(p, "u/d/etc", 0755);
    add_file(p, "u/d/etc/hostname", keep(p, "%s\n", s->hostname), 0644);
    char hosts[SANDBOX_HOSTS_CAP];
    (void)sandbox_plan_hosts(s->hostname, hosts);
    add_file(p, "u/d/etc/hosts", keep(p, "%s", hosts), 0644);
    /* The job may write a retry delay here, which init reads when the job has ended. */
    add_file(p, "u/d/run/agent/retry-after", "", 0666);
    if (s->secrets) {
        add_dir(p, "u/d/run/agent/secrets", 0555);
    }
    if (f->payload_dir == NULL) {
        add_file(p, "u/d/run/agent/payload", "", 0444);
    }
}

/* Python buffers a stdout that is a pipe in blocks. Those mix the lines of parallel processes, and
 * are lost at a kill, as when `with Pool()` ends. PYTHONUNBUFFERED mixes lines too, and no variable
 * asks for line buffering. The last lines hand over to the image's own module of this name. */
static const char python_sitecustomize[] = "import sys\n"
                                           "if hasattr(sys.stdout, 'reconfigure'):\n"
                                           "    sys.stdout.reconfigure(line_buffering=True)\n"
                                           "sys.path.remove('" SANDBOX_PYTHON_DIR "')\n"
                                           "del sys.modules['sitecustomize']\n"
                                           "import sitecustomize\n";

/* Plans the slot's base layer, which has the files that are the same for all its runs. */
static void plan_base(struct sandbox_plan *p, const char *at, const char *resolv_conf)
{
    add_dir(p, at, 0755);
    add_dir(p, keep(p, "%s/dev", at), 0755);
    add_dir(p, keep(p, "%s/proc", at), 0555);
    add_dir(p, keep(p, "%s/sys", at), 0555);
    add_dir(p, keep(p, "%s/etc", at), 0755);
    add_file(p, keep(p, "%s/etc/resolv.conf", at), resolv_conf, 0644);
    add(p, PLAN_LINK, keep(p, "%s/etc/mtab", at), "/proc/mounts");
    add_dir(p, keep(p, "%s/run", at), 0755);
    add_dir(p, keep(p, "%s/run/agent", at), 0755);
    add_dir(p, keep(p, "%s" SANDBOX_PAYLOAD_DIR, at), 0777);     /* filled by sys_job.c */
    add_file(p, keep(p, "%s/run/agent/progress", at), "", 0666); /* read by sys_notes.c */
    add_file(p, keep(p, "%s/run/agent/response", at), "", 0666);
    add_dir(p, keep(p, "%s" SANDBOX_PYTHON_DIR, at), 0755);
    add_file(p, keep(p, "%s" SANDBOX_PYTHON_DIR "/sitecustomize.py", at), python_sitecustomize,
             0644);
    /* A file, so that Python writes no bytecode into the run's layer. */
    add_file(p, keep(p, "%s" SANDBOX_PYTHON_DIR "/__pycache__", at), "", 0444);
}

/* The cgroup v1 controllers in which programs look up their own limits. */
static const char *const groups_wanted[] = { "memory", "cpu", "cpuacct", "cpuset", "pids" };

static bool has_one_of(struct str controllers, const char *const wanted[], size_t n)
{
    struct str name;
    while (str_split(&controllers, ',', &name)) {
        for (size_t i = 0; i < n; i++) {
            if (str_eqs(name, wanted[i])) {
                return true;
            }
        }
    }
    return false;
}

/* Plans the mount of a cgroup v1 hierarchy at a directory named after all its controllers
 * ("cpu,cpuacct"), and a link to it for each controller. */
static void plan_group(struct sandbox_plan *p, struct str controllers)
{
    const char *all = keep(p, "%.*s", STR_ARG(controllers));
    const char *path = keep(p, PLAN_GROUPS "/%s", all);
    struct str name;
    add_dir(p, path, 0755);
    add(p, PLAN_CGROUP, path, all);
    while (str_split(&controllers, ',', &name)) {
        if (!str_eqs(name, all)) {
            add(p, PLAN_LINK, keep(p, PLAN_GROUPS "/%.*s", STR_ARG(name)), all);
        }
    }
}

/* Plans /sys/fs/cgroup as on a host with cgroup v1: a tmpfs with a directory per hierarchy. Each
 * line of s->groups looks like "4:memory:/path". A hierarchy in which the spawner is not in the
 * slot's cgroup is skipped, since it would show the names of other cgroups. */
static void plan_groups(struct sandbox_plan *p, const struct plan_slot *s)
{
    struct str rest = s->groups;
    struct str line;
    char own[24];
    bool any = false;
    snprintf(own, sizeof(own), "/slot-%" PRIu32, s->slot);
    while (str_split(&rest, '\n', &line)) {
        struct str number;
        struct str controllers;
        if (!str_split(&line, ':', &number) || !str_split(&line, ':', &controllers) ||
            !str_ends(line, own) ||
            !has_one_of(controllers, groups_wanted, ARRAY_LEN(groups_wanted))) {
            continue;
        }
        if (!any) {
            struct plan_step *tmpfs = add(p, PLAN_TMPFS, PLAN_GROUPS, "");
            tmpfs->size = 4096;
            tmpfs->inodes = 32;
            tmpfs->mode = 0755;
            any = true;
        }
        plan_group(p, controllers);
    }
    if (any) {
        add(p, PLAN_SEAL, PLAN_GROUPS, "");
    }
}

bool sandbox_plan_has_groups(const struct sandbox_plan *p)
{
    return p->len != 0 && strcmp(p->steps[p->len - 1].path, PLAN_GROUPS) == 0;
}

const char *sandbox_plan_memory_group(const struct sandbox_plan *p)
{
    static const char *const memory[] = { "memory" };
    for (size_t i = 0; i < p->len; i++) {
        const struct plan_step *s = &p->steps[i];
        if (s->op == PLAN_CGROUP && has_one_of(str_of(s->text), memory, 1)) {
            return s->text;
        }
    }
    return "";
}

int sandbox_plan_slot(const struct plan_slot *s, struct sandbox_plan *p, struct err *e)
{
    p->len = 0;
    p->text_len = 0;
    p->error = 0;
    struct plan_step *tmpfs = add(p, PLAN_TMPFS, "b", "");
    tmpfs->size = BASE_BYTES;
    tmpfs->inodes = BASE_INODES;
    tmpfs->mode = 0755;
    plan_base(p, "b/own", s->resolv_conf);
    plan_base(p, "b/nat", s->resolv_nat);
    add(p, PLAN_SEAL, "b", "");
    plan_groups(p, s);
    return p->error < 0
               ? err_say(e, p->error,
                         "the set-up of the sandbox slot has too many steps or too long paths")
               : 0;
}

/* Plans the overlay mount. Its option lowerdir lists the highest layer first. */
static void plan_overlay(struct sandbox_plan *p, const struct sandbox_spec *s,
                         const struct plan_facts *f)
{
    size_t start = p->text_len;
    const bool nat = s->limits.network == SANDBOX_NETWORK_NAT;
    const char *options = keep(p, "lowerdir=%s%sb/%s", f->payload_dir != NULL ? f->payload_dir : "",
                               f->payload_dir != NULL ? ":" : "", nat ? "nat" : "own");
    for (size_t i = s->layers_len; i > 0; i--) {
        p->text_len -= p->error == 0 ? 1 : 0;
        keep(p, ":l/%u", f->layers[i - 1]);
    }
    p->text_len -= p->error == 0 ? 1 : 0;
    /* "volatile" skips syncs on a disk. A tmpfs needs no syncs, and the option would only cost it
     * three more files. Without redirect_dir, the job could not rename a directory of the image.
     * An image layer cannot express such a rename, so an install has to copy, as under Docker.
     * In a user namespace, the kernel allows no redirects. */
    const char *redirect = sandbox_spec_makes_layer(s) ? "off" : "on";
    keep(p, ",upperdir=u/d,workdir=u/w,%sindex=off,xino=off,metacopy=off,redirect_dir=%s",
         s->limits.on_disk ? "volatile," : "", f->is_rootless ? "nofollow,userxattr" : redirect);
    if (p->text_len - start > PLAN_OPTIONS_MAX) {
        p->error = -E2BIG;
    }
    add(p, PLAN_OVERLAY, "r", options)->nosuid = f->strict;
}

static void plan_kernel(struct sandbox_plan *p, const struct sandbox_spec *s,
                        const struct plan_facts *f)
{
    add(p, PLAN_MOVE, "r/dev", "dev");
    struct plan_step *shm = add(p, PLAN_TMPFS, "r/dev/shm", "");
    shm->size = s->limits.shm_bytes;
    shm->inodes = SHM_INODES;
    shm->mode = 01777;
    /* The tmpfs for secrets is mounted empty and owned by the sandbox's root. The launcher fills it
     * (sys_secrets.c). */
    if (s->secrets) {
        struct plan_step *secrets = add(p, PLAN_SECRETS, "r/run/agent/secrets", "");
        secrets->size = SANDBOX_SECRETS_BYTES + SANDBOX_SECRETS_MAX * 4096;
        secrets->inodes = SANDBOX_SECRETS_MAX + 4;
        secrets->mode = 0555;
    }
    add(p, PLAN_MOVE, "r/sys", "sys");
    if (f->groups_v2) {
        add(p, PLAN_CGROUP, "r/" PLAN_GROUPS, "");
    }
    add(p, PLAN_PROC, "r/proc", "");
    for (size_t i = 0; sandbox_masked_proc[i] != NULL; i++) {
        if ((f->proc_needless & BIT(i)) == 0) {
            add(p, PLAN_MASK, keep(p, "r/proc/%s", sandbox_masked_proc[i]), "");
        }
    }
    for (size_t i = 0; sandbox_readonly_proc[i] != NULL; i++) {
        add(p, PLAN_READONLY, keep(p, "r/proc/%s", sandbox_readonly_proc[i]), "");
    }
}

int sandbox_plan_make(const struct sandbox_spec *s, const struct plan_facts *f,
                      struct sandbox_plan *p, struct err *e)
{
    p->len = 0;
    p->text_len = 0;
    p->error = 0;
    plan_upper(p, s, f);
    plan_overlay(p, s, f);
    plan_kernel(p, s, f);
    add(p, PLAN_HOSTNAME, "", s->hostname);
    add(p, PLAN_ROOT, "r", "");
    if (p->error < 0) {
        return err_say(e, p->error,
                       "the set-up of the sandbox has too many steps or too long paths");
    }
    return 0;
}

void sandbox_resolv_filter(struct str text, struct buf *out)
{
    struct str line;
    if (text.n > 8192) {
        text.n = 8192;
    }
    while (str_split(&text, '\n', &line)) {
        line = str_trim(line);
        if (line.n == 0 || line.p[0] == '#' || line.p[0] == ';' ||
            memchr(line.p, '\0', line.n) != NULL) {
            continue;
        }
        buf_addstr(out, line);
        buf_addc(out, '\n');
    }
}

void sandbox_resolv_nat(struct str text, struct buf *out)
{
    struct str line;
    buf_adds(out, "nameserver " SANDBOX_DNS_ADDR "\n");
    while (str_split(&text, '\n', &line)) {
        if (!str_starts(line, "nameserver") && line.n != 0) {
            buf_addstr(out, line);
            buf_addc(out, '\n');
        }
    }
}
