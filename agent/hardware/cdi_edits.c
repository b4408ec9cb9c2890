/* Turns the containerEdits of a device into device nodes, mounts and environment variables. */
#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <sys/stat.h>

#include "agent/hardware/cdi_internal.h"
#include "common/insist.h"
#include "common/needs.h"

void hardware_cdi_out(struct cdi_edits *d, const char *fmt, ...)
{
    va_list ap;
    if (d->out.code == 0) {
        d->out.code = -EINVAL;
        va_start(ap, fmt);
        (void)vsnprintf(d->out.text, sizeof d->out.text, fmt, ap);
        va_end(ap);
    }
}

bool hardware_cdi_has_room(struct cdi_edits *d, size_t index, size_t max, const char *what)
{
    if (index >= max && d->over.code == 0) {
        (void)err_say(&d->over, -E2BIG, "has more than %zu %s", max, what);
        hardware_cdi_out(d, "the device %s", d->over.text);
    }
    return index < max;
}

bool hardware_cdi_clean(struct cdi_edits *d, const char *what, struct str path,
                        char dst[CDI_PATH_CAP])
{
    const char *wrong = hardware_cdi_path(path, dst);
    if (wrong != NULL) {
        hardware_cdi_out(d, "the path '%.*s' of a %s %s", CDI_SHOWN(path), what, wrong);
    }
    return wrong == NULL;
}

size_t hardware_cdi_find(const struct cdi_pair *pairs, size_t len, const char *at)
{
    size_t i = 0;
    while (i < len && strcmp(pairs[i].at, at) != 0) {
        i++;
    }
    return i;
}

void hardware_cdi_put(struct cdi_edits *d, struct cdi_pair *pairs, size_t *len, size_t max,
                      const char *what, const struct cdi_pair *p)
{
    size_t i = hardware_cdi_find(pairs, *len, p->at);
    if (hardware_cdi_has_room(d, i, max, what)) {
        pairs[i] = *p;
        *len += i == *len ? 1 : 0;
    }
}

static void take_out_missing(struct cdi_edits *d, const char *what, const struct cdi_lookup *look)
{
    if (look->error == -ENOENT || look->error == -ENOTDIR) {
        hardware_cdi_out(d, "the %s %s is missing on the host", what, look->path);
    } else {
        hardware_cdi_out(d, "the agent cannot look at the %s %s (%s)", what, look->path,
                         err_name(look->error));
    }
}

/* ---- device nodes, mounts, environment variables ---- */

static void put_node(struct cdi_edits *d, const struct cdi_pair *p)
{
    if (str_starts(str_of(p->at), "/dev/")) {
        hardware_cdi_put(d, d->nodes, &d->nodes_len, HARDWARE_CDI_NODES_MAX, "nodes", p);
    } else {
        hardware_cdi_out(d, "the device node %s is not below /dev", p->at);
    }
}

static void add_node(struct cdi_edits *d, const struct json *node, struct cdi_lookups *looks)
{
    struct str type = hardware_cdi_text(node, "type");
    struct str rights = hardware_cdi_text(node, "permissions");
    struct cdi_pair p = { .no_read = rights.n != 0 && str_find(rights, 'r') < 0,
                          .no_write = rights.n != 0 && str_find(rights, 'w') < 0 };

    if (strspn(rights.p, "rwm") != rights.n && !str_eqs(rights, "none")) {
        hardware_cdi_out(d, "a device node has the unknown permissions '%.*s'", CDI_SHOWN(rights));
    }
    if (!hardware_cdi_clean(d, "node", hardware_cdi_text(node, "path"), p.at) ||
        !hardware_cdi_clean(d, "node", hardware_cdi_node_host(node), p.from)) {
        return;
    }
    const struct cdi_lookup *look = hardware_cdi_lookup(looks, p.from);
    if (look->error != 0) {
        take_out_missing(d, "node", look);
    } else if (!S_ISCHR(look->mode) || (type.n != 0 && !str_among(type, "c u"))) {
        hardware_cdi_out(d, "the device node %s is not a character device", p.from);
    }
    put_node(d, &p);
}

static bool is_bind(const struct json *mount)
{
    struct str type = hardware_cdi_text(mount, "type");
    JSON_EACH (option, hardware_cdi_list(mount, "options")) {
        if (str_among(option->u.s, "bind rbind")) {
            return true;
        }
    }
    return type.n == 0 || str_among(type, "bind rbind none");
}

/* Turns a mount's options into the flags of *p; an unsupported option makes the device unusable.
 * Every mount is nosuid, nodev and private anyway, so those options are accepted and ignored. */
static void read_mount_options(struct cdi_edits *d, const struct json *mount, struct cdi_pair *p)
{
    JSON_EACH (option, hardware_cdi_list(mount, "options")) {
        if (str_among(option->u.s, "ro rro rw")) {
            p->no_write = !str_eqs(option->u.s, "rw");
        } else if (str_among(option->u.s, "exec noexec")) {
            p->no_exec = str_eqs(option->u.s, "noexec");
        } else if (str_eqs(option->u.s, "rbind")) {
            p->recursive = true;
        } else if (!str_among(option->u.s, "bind nosuid nodev private rprivate relatime")) {
            hardware_cdi_out(d, "the mount at %s has the option '%.*s', which the agent cannot set",
                             p->at, CDI_SHOWN(option->u.s));
        }
    }
}

/* Returns true if the host path does not exist and is named like a socket. A socket exists only
 * while its daemon runs, so a missing one can be recognized only by its name. */
static bool is_missing_socket(const struct cdi_lookup *look)
{
    struct str name = str_base_name(str_of(look->path));
    return look->error == -ENOENT &&
           (str_eqs(name, "socket") || str_ends(name, ".sock") || str_ends(name, ".socket"));
}

static void add_mount(struct cdi_edits *d, const struct json *mount, struct cdi_lookups *looks)
{
    struct cdi_pair p = { .no_write = false };

    if (!hardware_cdi_clean(d, "mount", hardware_cdi_text(mount, "containerPath"), p.at)) {
        return;
    }
    if (!is_bind(mount)) {
        hardware_cdi_out(d, "the mount at %s has the type '%.*s'; the agent makes only bind mounts",
                         p.at, CDI_SHOWN(hardware_cdi_text(mount, "type")));
        return;
    }
    if (!hardware_cdi_clean(d, "mount", hardware_cdi_text(mount, "hostPath"), p.from)) {
        return;
    }
    const struct cdi_lookup *look = hardware_cdi_lookup(looks, p.from);
    if (is_missing_socket(look)) {
        d->warning = "a socket that its CDI file mounts is missing: start the daemon that makes it";
        return;
    }
    read_mount_options(d, mount, &p);
    if (look->error != 0) {
        take_out_missing(d, "mount source", look);
    } else if (S_ISCHR(look->mode)) {
        /* The source is a character device, which would not work on our nodev mounts, so add it as
         * a device node. The mount's flags are dropped: a read-only mount would not prevent writes
         * to a device either. */
        p.no_write = p.no_exec = p.recursive = false;
        put_node(d, &p);
        return;
    } else if (!S_ISREG(look->mode) && !S_ISDIR(look->mode) && !S_ISSOCK(look->mode)) {
        hardware_cdi_out(d, "the mount source %s is neither a file nor a directory", p.from);
    }
    p.recursive = p.recursive && S_ISDIR(look->mode);
    hardware_cdi_put(d, d->mounts, &d->mounts_len, HARDWARE_CDI_MOUNTS_MAX, "mounts", &p);
}

static void add_variable(struct cdi_edits *d, struct str variable)
{
    ptrdiff_t equals = str_find(variable, '=');
    struct str start = str_slice(variable, 0, (size_t)(equals + 1));
    size_t i = 0;

    if (equals <= 0 || str_has_control(start)) {
        hardware_cdi_out(d, "the variable '%.*s' does not have the form NAME=value",
                         CDI_SHOWN(variable));
        return;
    }
    while (i < d->env_len && !str_eq(str_slice(d->env[i], 0, start.n), start)) {
        i++;
    }
    if (hardware_cdi_has_room(d, i, HARDWARE_CDI_ENV_MAX, "variables")) {
        d->env[i] = variable;
        d->env_len += i == d->env_len ? 1 : 0;
    }
}

/* ---- checking the paths inside the sandbox ---- */

/* Marks the device as unusable if `at` would cover the sandbox's own files, or lies in a mounted
 * directory. The sandbox creates paths only in the image's file system and in /dev. */
static void check_place(struct cdi_edits *d, const char *at, struct cdi_lookups *looks)
{
    static const char *const closed[] = { "/proc", "/sys", "/dev/pts", "/dev/shm", "/run/agent" };
    bool ours = str_among(str_of(at), "/dev /etc /run");

    for (size_t i = 0; i < ARRAY_LEN(closed); i++) {
        ours = ours || needs_path_within(str_of(at), str_of(closed[i]));
    }
    if (ours) {
        hardware_cdi_out(d, "the path %s is reserved for the sandbox", at);
    }
    for (const struct cdi_pair *m = d->mounts; m < d->mounts + d->mounts_len; m++) {
        if (m->at != at && needs_path_within(str_of(at), str_of(m->at)) &&
            S_ISDIR(hardware_cdi_lookup(looks, m->from)->mode)) {
            hardware_cdi_out(d, "the path %s is inside the mount at %s", at, m->at);
        }
    }
}

static void check_places(struct cdi_edits *d, const struct cdi_pair *pairs, size_t len,
                         struct cdi_lookups *looks)
{
    for (size_t i = 0; i < len; i++) {
        check_place(d, pairs[i].at, looks);
    }
}

void hardware_cdi_edits(const struct cdi_name *name, struct cdi_lookups *looks, struct cdi_edits *d)
{
    const struct json *const both[] = { name->common, name->own };

    memset(d, 0, offsetof(struct cdi_edits, nodes));
    for (size_t i = 0; i < 2; i++) {
        JSON_EACH (node, hardware_cdi_list(both[i], "deviceNodes")) {
            add_node(d, node, looks);
        }
    }
    for (size_t i = 0; i < 2; i++) {
        JSON_EACH (mount, hardware_cdi_list(both[i], "mounts")) {
            add_mount(d, mount, looks);
        }
        JSON_EACH (variable, hardware_cdi_list(both[i], "env")) {
            add_variable(d, variable->u.s);
        }
        if (hardware_cdi_list(both[i], "netDevices")->count != 0) {
            hardware_cdi_out(
                d, "the device has netDevices, and the agent moves no network interfaces");
        }
        const struct json *rdt = hardware_cdi_get(both[i], "intelRdt");
        if (rdt != NULL && rdt->count != 0) {
            hardware_cdi_out(d,
                             "the device has intelRdt, and the agent chooses cache classes itself");
        }
    }
    hardware_cdi_hooks(both, looks, d);
    check_places(d, d->nodes, d->nodes_len, looks);
    check_places(d, d->mounts, d->mounts_len, looks);
    check_places(d, d->links, d->links_len, looks);
}
