/*
 * Measures and limits the cache use and memory bandwidth of runs through resctrl. This file creates
 * and removes resctrl's directories, moves tasks and opens files; sandbox_rdt.c makes the
 * decisions.
 *
 * Only the counter files of live runs are kept open. All other paths are looked up from the host's
 * root each time, so that we neither block nor miss an unmount, and find a later mount.
 */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "agent/sandbox/launcher/sandbox_rdt.h"
#include "agent/sandbox/launcher/sys_launcher.h"
#include "common/log.h"
#include "common/mem.h"

enum { TICK_AGAIN_MS = 30000, TASKS_MAX = 16, PATH_CAP = 512, MAGIC = 0x7655821 };

/* Problems that are logged only once per mount of resctrl. */
enum said {
    SAID_ABSENT = 1,
    SAID_MAKE = 2,
    SAID_LATER = 4,
    SAID_TASK = 8,
    SAID_CLASS = 16,
    SAID_REMOVE = 32,
    SAID_FILES = 64,
    SAID_FULL = 128,
    SAID_CONFINE = 256
};

/* Whether the polluter class (for runs with high memory bandwidth) is currently restricted. */
enum confinement { CONFINEMENT_UNKNOWN, CONFINEMENT_ON, CONFINEMENT_OFF };

struct resctrl {
    char path[SETTINGS_PATH_MAX]; /* the mount point, without the leading '/' */
    char prefix[32];
    bool on;
    uint32_t life; /* incremented each time resctrl is found mounted */
    uint64_t tick_ms;
    unsigned said;
    struct hardware_rdt info;
    struct rdt_schemata root;
    bool parted;
    struct rdt_class polluter; /* the polluter class's limits while it is confined */
    bool there;                /* the polluter class's directory exists; we remove it at the end */
    bool made;                 /* the kernel has accepted the class's limits */
    enum confinement confinement;
    uint64_t class_retry_ms;
    bool measures;
    uint32_t domain[TELEMETRY_RDT_DOMAINS];
    uint32_t domains; /* number of L3 cache domains; may exceed the size of `domain` */
    struct rdt_pool pool;
    struct rdt_group *groups; /* storage for the pool */
};

/* ---- paths and error messages ---- */

/* Formats a path below the resctrl mount. A path that is too long is truncated, and then not
 * found. */
static const char *at(const struct resctrl *r, char dst[PATH_CAP], const char *format, ...)
    __attribute__((format(printf, 3, 4)));
static const char *at(const struct resctrl *r, char dst[PATH_CAP], const char *format, ...)
{
    va_list args;
    int n = snprintf(dst, PATH_CAP, "%s/", r->path);
    n = n < 0 || n >= PATH_CAP ? PATH_CAP - 1 : n;
    va_start(args, format);
    (void)vsnprintf(dst + n, (size_t)(PATH_CAP - n), format, args);
    va_end(args);
    return dst;
}

/* The class's directory relative to the mount, with a trailing '/'; "" for the default class. */
static const char *class_dir(const struct resctrl *r, enum sandbox_cache_class class,
                             char dst[RDT_NAME_CAP + 1])
{
    dst[0] = '\0';
    if (class != SANDBOX_CACHE_DEFAULT) {
        sandbox_rdt_class_name(r->prefix, class, dst);
        size_t n = strlen(dst);
        dst[n] = '/';
        dst[n + 1] = '\0';
    }
    return dst;
}

static const char *group_path(const struct resctrl *r, enum sandbox_cache_class class,
                              uint32_t group, const char *file, char dst[PATH_CAP])
{
    char dir[RDT_NAME_CAP + 1];
    char name[RDT_NAME_CAP];
    sandbox_rdt_group_name(r->prefix, group, name);
    return at(r, dst, "%smon_groups/%s%s", class_dir(r, class, dir), name, file);
}

/* Classifies the error rc of the resctrl operation that just failed, and copies the kernel's
 * message for it to `line`. */
static enum rdt_answer answer_of(struct launcher *l, int rc, char line[SANDBOX_TEXT_MAX])
{
    struct resctrl *r = l->resctrl;
    char path[PATH_CAP];
    char text[1024];
    ssize_t n =
        sys_read_text(l->host_root, at(r, path, "info/last_cmd_status"), text, sizeof(text));
    struct str status = { text, n > 0 ? (size_t)n : 0 };
    if (str_eqs(status, "ok")) {
        status.n = 0;
    }
    sandbox_rdt_status_line(status, line, SANDBOX_TEXT_MAX);
    enum rdt_answer a = sandbox_rdt_answer(rc, status);
    /* If resctrl is still readable, a missing path means that another program removed the group. */
    return a == RDT_GONE && n >= 0 ? RDT_TASK : a;
}

static bool say(struct resctrl *r, unsigned what)
{
    bool first = (r->said & what) == 0;
    r->said |= what;
    return first;
}

static void gone(struct resctrl *r, int rc)
{
    if (r->on) {
        log_warn("resctrl at '/%s' is gone (%s): cache use is not measured until it is back",
                 r->path, err_name(rc));
    }
    r->on = false;
    r->tick_ms = sys_mono_ms() + TICK_AGAIN_MS;
}

/* ---- start ---- */

static void read_info(struct launcher *l, struct resctrl *r)
{
    static const char *const names[] = {
        "L3/num_closids",     "L3/cbm_mask",        "L3/min_cbm_bits",     "L3/shareable_bits",
        "L3CODE/num_closids", "L3CODE/cbm_mask",    "L3CODE/min_cbm_bits", "L3CODE/shareable_bits",
        "L2/num_closids",     "L2CODE/num_closids", "MB/num_closids",      "MB/min_bandwidth",
        "MB/bandwidth_gran",  "L3_MON/num_rmids",   "L3_MON/mon_features",
    };
    char path[PATH_CAP];
    char text[1024];
    r->info = (struct hardware_rdt){ .mounted = true };
    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        ssize_t n =
            sys_read_text(l->host_root, at(r, path, "info/%s", names[i]), text, sizeof(text));
        if (n > 0) {
            hardware_parse_rdt(&r->info, names[i], (struct str){ text, (size_t)n });
        }
    }
}

static DIR *list(struct launcher *l, const char *path)
{
    int fd = openat(l->host_root, path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *d = fd < 0 ? NULL : fdopendir(fd);
    if (d == NULL) {
        fd_close(fd);
    }
    return d;
}

/* Finds the monitored cache domains. Returns false if there are none. */
static bool find_domains(struct launcher *l, struct resctrl *r)
{
    char path[PATH_CAP];
    DIR *d = list(l, at(r, path, "mon_data"));
    struct dirent *entry;
    uint64_t id;
    r->domains = 0;
    while (d != NULL && (entry = readdir(d)) != NULL) {
        struct str name = str_of(entry->d_name);
        if (!str_starts(name, "mon_L3_") ||
            str_u64_in(str_slice(name, 7, name.n), 0, UINT32_MAX, &id) != 0) {
            continue;
        }
        if (r->domains < TELEMETRY_RDT_DOMAINS) {
            r->domain[r->domains] = (uint32_t)id;
        }
        r->domains++;
    }
    if (d != NULL) {
        (void)closedir(d);
    }
    return r->domains > 0;
}

static uint32_t count_ours(struct launcher *l, struct resctrl *r, const char *path)
{
    DIR *d = list(l, path);
    struct dirent *entry;
    uint32_t group;
    uint32_t n = 0;
    while (d != NULL && (entry = readdir(d)) != NULL) {
        n += sandbox_rdt_name_ours(r->prefix, entry->d_name, &group) ? 1 : 0;
    }
    if (d != NULL) {
        (void)closedir(d);
    }
    return n;
}

/* Returns how many monitoring groups can count bandwidth in AMD's mbm_event mode, where each new
 * group takes some of a few hardware counters. Groups left by an earlier launcher already have
 * theirs. Returns UINT32_MAX in other modes. */
static uint32_t counted_groups(struct launcher *l, struct resctrl *r)
{
    char path[PATH_CAP];
    char dir[RDT_NAME_CAP + 1];
    char mode[128];
    char free[1024];
    ssize_t n =
        sys_read_text(l->host_root, at(r, path, "info/L3_MON/mbm_assign_mode"), mode, sizeof(mode));
    if (n <= 0 || strstr(mode, "[mbm_event]") == NULL) {
        return UINT32_MAX;
    }
    n = sys_read_text(l->host_root, at(r, path, "info/L3_MON/available_mbm_cntrs"), free,
                      sizeof(free));
    uint32_t ours = 0;
    for (unsigned c = SANDBOX_CACHE_DEFAULT; c < SANDBOX_CACHE_CLASSES; c++) {
        const char *below = class_dir(r, (enum sandbox_cache_class)c, dir);
        ours += count_ours(l, r, at(r, path, "%smon_groups", below));
    }
    return sandbox_rdt_counted((struct str){ free, n > 0 ? (size_t)n : 0 }, ours);
}

/* Returns 0 if resctrl is mounted at r->path, else -Exxx. The file system type is checked only for
 * the default path, since another path may be an emulation. */
static int look(struct launcher *l, struct resctrl *r)
{
    struct statfs fs;
    char path[PATH_CAP];
    AUTO_FD int fd = openat(l->host_root, r->path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0 || fstatfs(fd, &fs) < 0) {
        return -errno;
    }
    bool usual = strcmp(l->settings->telemetry.resctrl_path, SETTINGS_RESCTRL_PATH) == 0;
    if (usual && (unsigned long)fs.f_type != MAGIC) {
        return -ENODEV;
    }
    return faccessat(l->host_root, at(r, path, "info/last_cmd_status"), F_OK, 0) < 0 ? -errno : 0;
}

static void describe(const struct resctrl *r)
{
    char classes[128] = "no classes of service";
    if (r->parted) {
        (void)snprintf(classes, sizeof(classes), "cache ways of confined polluters: %llx",
                       (unsigned long long)r->polluter.mask);
    }
    log_info("resctrl at '/%s': %u monitoring groups for runs, %s", r->path, r->pool.len, classes);
}

/* Reads resctrl's capabilities and resets our state. Called at start-up, and again while resctrl is
 * missing. */
static int begin(struct launcher *l, struct resctrl *r)
{
    struct buf AUTO_BUF text = BUF_INIT(RDT_TEXT_MAX);
    char path[PATH_CAP];
    int rc = look(l, r);
    if (rc < 0) {
        return rc;
    }
    rc = sys_read_file(l->host_root, at(r, path, "schemata"), RDT_TEXT_MAX, &text, NULL);
    if (rc < 0 || sandbox_rdt_schemata_parse(buf_str(&text), &r->root) < 0) {
        r->root = (struct rdt_schemata){ .has = { false } }; /* this machine can only monitor */
    }
    read_info(l, r);
    /* delay_linear is 1 on Intel and 0 on AMD. Assume 1 if the file is missing. */
    char linear[8] = "1";
    (void)sys_read_text(l->host_root, at(r, path, "info/MB/delay_linear"), linear, sizeof(linear));
    const enum rdt_bandwidth bandwidth = sandbox_rdt_bandwidth(&r->root, linear[0] != '0');
    r->parted = sandbox_rdt_polluter_class(&r->info, bandwidth, &r->polluter) &&
                (r->root.has[RDT_L3] || r->root.has[RDT_L3CODE]);
    r->measures = r->info.mon && find_domains(l, r);
    uint32_t len = r->measures ? sandbox_rdt_pool_len(r->info.rmids, l->extra_at) : 0;
    const uint32_t counted = len > 0 ? counted_groups(l, r) : 0;
    len = len < counted ? len : counted;
    r->groups = mem_free(r->groups);
    r->groups = len > 0 ? mem_calloc(len, sizeof(*r->groups)) : NULL;
    r->pool = (struct rdt_pool){ .groups = r->groups, .len = len };
    r->made = r->there = false;
    r->confinement = CONFINEMENT_UNKNOWN;
    r->class_retry_ms = 0;
    r->said = 0;
    r->life++;
    r->on = true;
    describe(r);
    return 0;
}

bool sandbox_resctrl_start(struct launcher *l)
{
    const char *path = l->settings->telemetry.resctrl_path;
    if (l->cg.version == 0) {
        /* Without cgroups we cannot list a sandbox's processes. */
        log_info("cache use and memory bandwidth of runs are not measured: there are no cgroups");
        return false;
    }
    struct resctrl *r = mem_zalloc(sizeof(*r));
    l->resctrl = r;
    (void)str_copy(r->prefix, sizeof(r->prefix), str_of(l->cg.group));
    (void)str_copy(r->path, sizeof(r->path), str_of(path + (path[0] == '/' ? 1 : 0)));
    int rc = begin(l, r);
    if (rc < 0) {
        log_info("no resctrl at '%s' (%s): cache use and memory bandwidth of runs are not measured",
                 path, err_name(rc));
        r->said |= SAID_ABSENT;
        r->tick_ms = sys_mono_ms() + TICK_AGAIN_MS;
    }
    return rc == 0;
}

/* ---- groups that an earlier launcher left ---- */

static void remove_at(struct launcher *l, const char *path)
{
    char line[SANDBOX_TEXT_MAX];
    if (unlinkat(l->host_root, path, AT_REMOVEDIR) < 0 && errno != ENOENT) {
        int rc = -errno;
        (void)answer_of(l, rc, line);
        if (say(l->resctrl, SAID_REMOVE)) {
            log_warn("resctrl: cannot remove '/%s': %s %s", path, err_name(rc), line);
        }
    }
}

static bool has_tasks(struct launcher *l, const char *path)
{
    char text[64];
    ssize_t n = sys_read_text(l->host_root, path, text, sizeof(text));
    return n == -EFBIG || n > 0;
}

/* Reuses or removes the monitoring groups that an earlier launcher left in one class; those of live
 * runs are already marked USED. An empty group is worth keeping, because a new one needs a
 * monitoring id, and the kernel holds freed ids back for a while. */
static void sweep_groups_of(struct launcher *l, enum sandbox_cache_class class, const char *dir)
{
    struct resctrl *r = l->resctrl;
    char path[PATH_CAP];
    char name[PATH_CAP];
    DIR *d = list(l, at(r, path, "%smon_groups", dir));
    struct dirent *entry;
    uint32_t group;
    while (d != NULL && (entry = readdir(d)) != NULL) {
        if (!sandbox_rdt_name_ours(r->prefix, entry->d_name, &group)) {
            continue;
        }
        bool used = group < r->pool.len && r->pool.groups[group].state == RDT_USED &&
                    r->pool.groups[group].class == class;
        at(r, name, "%smon_groups/%s/tasks", dir, entry->d_name);
        if (used || (!has_tasks(l, name) &&
                     sandbox_rdt_found(&r->pool, group, class, false, sys_mono_ms()))) {
            continue;
        }
        remove_at(l, at(r, name, "%smon_groups/%s", dir, entry->d_name));
    }
    if (d != NULL) {
        (void)closedir(d);
    }
}

/* Removes the classes of service with our prefix that this launcher does not use, with their
 * monitoring groups. The polluter class stays, and its groups are reused or removed one by one. */
static void sweep_classes(struct launcher *l)
{
    struct resctrl *r = l->resctrl;
    char path[PATH_CAP];
    char known[RDT_NAME_CAP];
    char dir[RDT_NAME_CAP + 1];
    DIR *d = list(l, at(r, path, "%s", "."));
    struct dirent *entry;
    uint32_t group;
    sandbox_rdt_class_name(r->prefix, SANDBOX_CACHE_POLLUTER, known);
    while (d != NULL && (entry = readdir(d)) != NULL) {
        if (r->parted && strcmp(known, entry->d_name) == 0) {
            r->there = true;
            sweep_groups_of(l, SANDBOX_CACHE_POLLUTER, class_dir(r, SANDBOX_CACHE_POLLUTER, dir));
        } else if (sandbox_rdt_name_ours(r->prefix, entry->d_name, &group)) {
            remove_at(l, at(r, path, "%s", entry->d_name));
        }
    }
    if (d != NULL) {
        (void)closedir(d);
    }
}

static bool make_group(struct launcher *l, const struct rdt_step *step,
                       enum sandbox_cache_class class);
static void confine_as_needed(struct launcher *l);

void sandbox_resctrl_sweep(struct launcher *l)
{
    struct resctrl *r = l->resctrl;
    if (r == NULL || !r->on) {
        return;
    }
    sweep_groups_of(l, SANDBOX_CACHE_DEFAULT, "");
    sweep_classes(l);
    confine_as_needed(l);
    /* Create half of the monitoring groups now, while no run is waiting. The rest are created on
     * demand, in the default or the polluter class. */
    for (uint32_t i = 0; r->on && i < (r->pool.len + 1) / 2; i++) {
        const struct rdt_step step = { .act = RDT_MAKE, .group = i };
        if (r->pool.groups[i].state != RDT_ABSENT) {
            continue;
        }
        if (!make_group(l, &step, SANDBOX_CACHE_DEFAULT)) {
            break;
        }
        sandbox_rdt_over(&r->pool, i, sys_mono_ms());
    }
}

/* ---- classes and groups ---- */

static bool class_failed(struct launcher *l, int rc, const char *doing)
{
    struct resctrl *r = l->resctrl;
    char line[SANDBOX_TEXT_MAX];
    if (answer_of(l, rc, line) == RDT_GONE) {
        gone(r, rc);
        return false;
    }
    if (say(r, SAID_CLASS)) {
        log_warn("resctrl: %s of class '%s': %s %s; such runs are in the default class", doing,
                 sandbox_cache_class_name(SANDBOX_CACHE_POLLUTER), err_name(rc), line);
    }
    r->class_retry_ms = sys_mono_ms() + RDT_CLASS_RETRY_MS;
    return false;
}

/* Writes the polluter class's schemata: its limits for CONFINEMENT_ON, else the root group's
 * current allocation. Returns 0 or -Exxx. */
static int set_confinement(struct launcher *l, enum confinement to)
{
    struct resctrl *r = l->resctrl;
    struct buf AUTO_BUF text = BUF_INIT(RDT_TEXT_MAX);
    char dir[RDT_NAME_CAP + 1];
    char path[PATH_CAP];
    struct rdt_schemata root;
    if (to == CONFINEMENT_ON) {
        sandbox_rdt_schemata_write(&r->root, &r->polluter, &text);
    } else {
        const bool fresh =
            sys_read_file(l->host_root, at(r, path, "schemata"), RDT_TEXT_MAX, &text, NULL) >= 0 &&
            sandbox_rdt_schemata_parse(buf_str(&text), &root) == 0;
        buf_reset(&text);
        sandbox_rdt_schemata_lift(fresh ? &root : &r->root, &r->polluter, &text);
    }
    at(r, path, "%sschemata", class_dir(r, SANDBOX_CACHE_POLLUTER, dir));
    const int rc = buf_error(&text) < 0 ? buf_error(&text)
                                        : sys_write_text(l->host_root, path, buf_cstr(&text));
    r->confinement = rc < 0 ? CONFINEMENT_UNKNOWN : to;
    return rc;
}

/* Restricts the class of "polluters" (runs with high memory bandwidth) while every polluter has
 * another run beside it, and lifts its limits otherwise. All polluters share one class, so that
 * takes one write and moves no process. Workers do not count as neighbours, because the launcher
 * cannot tell whether they are idle. */
static void confine_as_needed(struct launcher *l)
{
    struct resctrl *r = l->resctrl;
    char line[SANDBOX_TEXT_MAX];
    uint32_t runs = 0;
    bool polluting_run = false;
    bool polluting_worker = false;
    if (r == NULL || !r->on || !r->there) {
        return;
    }
    for (uint32_t i = 0; i < l->slots_len; i++) {
        const struct slot *s = &l->slots[i];
        const bool pollutes = s->rdt_live && s->file.cache == SANDBOX_CACHE_POLLUTER;
        if (!sandbox_launcher_is_worker_slot(l, i)) {
            runs += s->rdt_live ? 1 : 0;
            polluting_run = polluting_run || pollutes;
        } else {
            polluting_worker = polluting_worker || pollutes;
        }
    }
    const enum confinement to = runs > (polluting_run ? 1U : 0U) ? CONFINEMENT_ON : CONFINEMENT_OFF;
    if ((!polluting_run && !polluting_worker) || to == r->confinement) {
        return;
    }
    const int rc = set_confinement(l, to);
    if (rc < 0 && answer_of(l, rc, line) == RDT_GONE) {
        gone(r, rc);
    } else if (rc < 0 && say(r, SAID_CONFINE)) {
        log_warn(
            "resctrl: cannot %s the runs that flood the processor's cache: %s %s; this is tried again when a run starts or ends",
            to == CONFINEMENT_ON ? "confine" : "release", err_name(rc), line);
    }
}

/* Creates the polluter class, the first time or after another program removed it. Returns true if
 * the class is usable. Its limits are tested at once, so that no run joins a class that cannot be
 * confined. */
static bool make_class(struct launcher *l)
{
    struct resctrl *r = l->resctrl;
    char name[RDT_NAME_CAP];
    char path[PATH_CAP];
    if (!r->parted || sys_mono_ms() < r->class_retry_ms) {
        return false;
    }
    if (r->made) {
        return true;
    }
    sandbox_rdt_class_name(r->prefix, SANDBOX_CACHE_POLLUTER, name);
    if (mkdirat(l->host_root, at(r, path, "%s", name), 0755) < 0 && errno != EEXIST) {
        return class_failed(l, -errno, "make the group");
    }
    const int rc = set_confinement(l, CONFINEMENT_ON);
    if (rc < 0) {
        (void)class_failed(l, rc, "set the schemata");
        if (r->on) {
            remove_at(l, at(r, path, "%s", name));
        }
        r->there = false;
        return false;
    }
    r->made = r->there = true;
    return true;
}

static void group_failed(struct launcher *l, int rc)
{
    struct resctrl *r = l->resctrl;
    char line[SANDBOX_TEXT_MAX];
    switch (answer_of(l, rc, line)) {
    case RDT_GONE:
        gone(r, rc);
        break;
    case RDT_LATER:
        if (say(r, SAID_LATER)) {
            log_info("resctrl: no monitoring id is free just now (%s): the cache use of some "
                     "runs is not measured",
                     line[0] != '\0' ? line : err_name(rc));
        }
        break;
    case RDT_NO_MORE:
        if (say(r, SAID_FULL)) {
            log_warn("resctrl: no monitoring id is left (%s): some runs are not measured",
                     line[0] != '\0' ? line : err_name(rc));
        }
        break;
    case RDT_TASK:
    case RDT_CLASS:
    case RDT_BROKEN:
        if (say(r, SAID_MAKE)) {
            log_warn("resctrl: cannot make a monitoring group: %s %s", err_name(rc), line);
        }
        break;
    }
}

static bool make_group(struct launcher *l, const struct rdt_step *step,
                       enum sandbox_cache_class class)
{
    struct resctrl *r = l->resctrl;
    char path[PATH_CAP];
    bool removed = false;
    int rc = 0;
    if (step->act == RDT_REPLACE) {
        group_path(r, step->was, step->group, "", path);
        removed = unlinkat(l->host_root, path, AT_REMOVEDIR) == 0 || errno == ENOENT;
        rc = removed ? 0 : -errno;
    }
    group_path(r, class, step->group, "", path);
    if (rc == 0 && mkdirat(l->host_root, path, 0755) < 0 && errno != EEXIST) {
        rc = -errno;
    }
    if (rc < 0) {
        /* ENOENT: another program removed the class. */
        r->made = r->made && (class == SANDBOX_CACHE_DEFAULT || rc != -ENOENT);
        group_failed(l, rc);
    }
    if (r->on) {
        sandbox_rdt_made(&r->pool, step->group, class, rc, removed, sys_mono_ms());
    }
    return rc == 0;
}

/* Takes a monitoring group for a run and marks it USED. Returns UINT32_MAX if none is available. */
static uint32_t take_group(struct launcher *l, enum sandbox_cache_class class)
{
    struct resctrl *r = l->resctrl;
    struct rdt_step step = sandbox_rdt_want(&r->pool, class, sys_mono_ms());
    if (step.act == RDT_NONE) {
        if (say(r, SAID_FULL)) {
            log_info("resctrl: all monitoring groups are in use: some runs are not measured");
        }
        return UINT32_MAX;
    }
    return step.act == RDT_USE || make_group(l, &step, class) ? step.group : UINT32_MAX;
}

/* ---- a run ---- */

/* Opens a monitoring group's counter files for each cache domain, or its mon_data directory if
 * there are too many domains. A file that reads "Unavailable" stays open, since it may have a value
 * later; until then the run gets no total over all domains. */
static void open_files(struct launcher *l, enum sandbox_cache_class class, uint32_t group,
                       struct telemetry_fds *fds)
{
    struct resctrl *r = l->resctrl;
    const char *total = r->info.mon_mbm_total ? "mbm_total_bytes" : "mbm_local_bytes";
    char path[PATH_CAP];
    char file[64];
    if (r->domains > TELEMETRY_RDT_DOMAINS) {
        group_path(r, class, group, "/mon_data", path);
        fds->fd[TELEMETRY_RDT_ALL] = openat(l->host_root, path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
        return;
    }
    for (uint32_t i = 0; i < 2 * r->domains; i++) {
        bool llc = i < r->domains;
        uint32_t d = llc ? i : i - r->domains;
        uint32_t f = (llc ? (uint32_t)TELEMETRY_RDT_LLC : (uint32_t)TELEMETRY_RDT_MBM) + d;
        (void)snprintf(file, sizeof(file), "/mon_data/mon_L3_%02u/%s", r->domain[d],
                       llc ? "llc_occupancy" : total);
        group_path(r, class, group, file, path);
        fds->fd[f] = openat(l->host_root, path, O_RDONLY | O_CLOEXEC);
    }
}

static void close_files(struct telemetry_fds *fds)
{
    for (size_t i = TELEMETRY_RDT_LLC; i <= TELEMETRY_RDT_ALL; i++) {
        fds->fd[i] = fd_close(fds->fd[i]);
    }
}

/* Stores the current counters of the run's monitoring group in file.base, the reading from which
 * the run's usage is counted. */
static void base_here(struct slot *s)
{
    struct telemetry_reading now = { 0 };
    struct telemetry_fds only = s->fds;
    for (size_t i = 0; i < TELEMETRY_RDT_LLC; i++) {
        only.fd[i] = -1;
    }
    (void)telemetry_read(&only, TELEMETRY_CHEAP, &now);
    s->file.base.has |= now.has;
    s->file.base.llc_bytes = now.llc_bytes;
    s->file.base.mbm_bytes = now.mbm_bytes;
}

/* Moves the processes into the resctrl group whose `tasks` file is at `path`. Uses one write for
 * each, because older kernels do not accept a list. */
static int move_tasks(struct launcher *l, const char *path, const pid_t *pids, size_t n)
{
    char text[24];
    int rc = 0;
    for (size_t i = 0; i < n && rc == 0; i++) {
        (void)snprintf(text, sizeof(text), "%lld\n", (long long)pids[i]);
        rc = sys_write_text(l->host_root, path, text);
    }
    return rc;
}

static void move_failed(struct launcher *l, int rc)
{
    struct resctrl *r = l->resctrl;
    char line[SANDBOX_TEXT_MAX];
    if (answer_of(l, rc, line) == RDT_GONE) {
        gone(r, rc);
    } else if (rc != -ESRCH && say(r, SAID_TASK)) { /* a process's death is reported elsewhere */
        log_warn("resctrl: cannot move a run's processes: %s %s", err_name(rc), line);
    }
}

/* Moves the processes into the polluter class. Returns false on failure. */
static bool enter_class(struct slot *s, const pid_t *pids, size_t n)
{
    struct launcher *l = s->l;
    struct resctrl *r = l->resctrl;
    char path[PATH_CAP];
    char dir[RDT_NAME_CAP + 1];
    for (int i = 0; i < 2 && r->on && make_class(l); i++) {
        at(r, path, "%stasks", class_dir(r, SANDBOX_CACHE_POLLUTER, dir));
        int rc = move_tasks(l, path, pids, n);
        if (rc == 0) {
            return true;
        }
        if (rc == -ENOENT) {
            r->made = false; /* another program removed the class: create it again */
        }
        move_failed(l, rc);
    }
    return false;
}

static void enter_group(struct slot *s, const pid_t *pids, size_t n)
{
    struct launcher *l = s->l;
    struct resctrl *r = l->resctrl;
    char path[PATH_CAP];
    if (l->frugal && !sandbox_launcher_has_files(l)) {
        return;
    }
    /* Another program may have removed any of our free monitoring groups, so try each of them, and
     * then a new one. */
    for (uint32_t i = 0; i <= r->pool.len && r->on; i++) {
        uint32_t group = take_group(l, s->file.cache);
        if (group == UINT32_MAX) {
            return;
        }
        int rc = move_tasks(l, group_path(r, s->file.cache, group, "/tasks", path), pids, n);
        if (rc == 0) {
            s->file.rdt_group = group + 1;
            s->rdt_life = r->life;
            open_files(l, s->file.cache, group, &s->fds);
            base_here(s);
            return;
        }
        move_failed(l, rc);
        if (r->on) {
            sandbox_rdt_over(&r->pool, group, sys_mono_ms());
            if (rc != -ENOENT) {
                return;
            }
            r->pool.groups[group].state = RDT_ABSENT; /* it was removed; try another group */
        }
    }
}

bool sandbox_resctrl_on(struct launcher *l)
{
    struct resctrl *r = l->resctrl;
    if (r != NULL && !r->on && sys_mono_ms() >= r->tick_ms) {
        r->tick_ms = sys_mono_ms() + TICK_AGAIN_MS;
        if (begin(l, r) == 0) {
            sandbox_resctrl_sweep(l);
        }
    }
    return r != NULL && r->on;
}

void sandbox_resctrl_enter(struct slot *s)
{
    struct launcher *l = s->l;
    struct resctrl *r = l->resctrl;
    pid_t pids[TASKS_MAX];
    s->rdt_live = true;
    if (r == NULL || !r->on || !s->cloned || s->file.rdt_group != 0) {
        s->file.cache = SANDBOX_CACHE_DEFAULT;
        return;
    }
    size_t n = sandbox_cgroup_list(&l->cg, &s->dirs, s->spawner_pid, pids, TASKS_MAX);
    if (s->file.cache != SANDBOX_CACHE_POLLUTER || !enter_class(s, pids, n)) {
        s->file.cache = SANDBOX_CACHE_DEFAULT;
    }
    confine_as_needed(l);
    if (n > 0 && r->on && r->measures) {
        enter_group(s, pids, n);
    }
}

void sandbox_resctrl_open(struct launcher *l, const struct sandbox_state *state,
                          struct telemetry_fds *fds)
{
    if (l->resctrl != NULL && l->resctrl->on && state->rdt_group != 0) {
        open_files(l, state->cache, state->rdt_group - 1, fds);
    }
}

void sandbox_resctrl_adopt(struct slot *s)
{
    struct resctrl *r = s->l->resctrl;
    s->rdt_live = true;
    if (s->file.rdt_group == 0) {
        return;
    }
    if (r == NULL || !r->on ||
        !sandbox_rdt_found(&r->pool, s->file.rdt_group - 1, s->file.cache, true, sys_mono_ms())) {
        s->file.rdt_group = 0;
        return;
    }
    s->rdt_life = r->life;
    sandbox_resctrl_open(s->l, &s->file, &s->fds);
}

void sandbox_resctrl_over(struct slot *s)
{
    struct resctrl *r = s->l->resctrl;
    if (r != NULL && r->on && s->file.rdt_group != 0 && s->rdt_life == r->life) {
        sandbox_rdt_over(&r->pool, s->file.rdt_group - 1, sys_mono_ms());
    }
    close_files(&s->fds);
    s->file.rdt_group = 0;
    s->file.cache = SANDBOX_CACHE_DEFAULT;
    s->rdt_live = false;
    confine_as_needed(s->l);
}

uint32_t sandbox_resctrl_free(struct launcher *l)
{
    const struct resctrl *r = l->resctrl;
    return r == NULL || !r->on || !r->measures ? 0 : 1 + sandbox_rdt_free(&r->pool);
}

/* ---- shutdown ---- */

void sandbox_resctrl_end(struct launcher *l)
{
    struct resctrl *r = l->resctrl;
    char path[PATH_CAP];
    char name[RDT_NAME_CAP];
    bool lives[SANDBOX_CACHE_CLASSES] = { true };
    if (r == NULL) {
        return;
    }
    for (uint32_t i = 0; r->on && i < r->pool.len; i++) {
        const struct rdt_group *g = &r->pool.groups[i];
        if (g->state == RDT_FREE) {
            remove_at(l, group_path(r, g->class, i, "", path));
        }
        lives[g->class] = lives[g->class] || g->state == RDT_USED;
    }
    for (uint32_t i = 0; i < l->slots_len; i++) {
        lives[l->slots[i].file.cache] |= l->slots[i].run_dir >= 0;
    }
    if (r->on && r->there && !lives[SANDBOX_CACHE_POLLUTER]) {
        sandbox_rdt_class_name(r->prefix, SANDBOX_CACHE_POLLUTER, name);
        remove_at(l, at(r, path, "%s", name));
    }
    mem_free(r->groups);
    l->resctrl = mem_free(r);
}
