/* Turns the containerEdits of a device into nodes, mounts, links, variables and folders. */
#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <sys/stat.h>

#include "agent/hardware/cdi_internal.h"

/* Takes the device out. The first reason stays. */
__attribute__((format(printf, 2, 3))) static void take_out(struct cdi_edits *d, const char *fmt,
                                                           ...)
{
    va_list ap;
    if (d->out.code == 0) {
        d->out.code = -EINVAL;
        va_start(ap, fmt);
        (void)vsnprintf(d->out.text, sizeof d->out.text, fmt, ap);
        va_end(ap);
    }
}

/* Is there room for an element at this index? If not, the device is out. */
static bool has_room(struct cdi_edits *d, size_t index, size_t max, const char *what)
{
    if (index >= max && d->over.code == 0) {
        (void)err_say(&d->over, -E2BIG, "has more than %zu %s", max, what);
        take_out(d, "the device %s", d->over.text);
    }
    return index < max;
}

static bool clean(struct cdi_edits *d, const char *what, struct str path, char dst[CDI_PATH_CAP])
{
    const char *wrong = hardware_cdi_path(path, dst);
    if (wrong != NULL) {
        take_out(d, "the path '%.*s' of a %s %s", CDI_SHOWN(path), what, wrong);
    }
    return wrong == NULL;
}

static struct str base_name(struct str path)
{
    return str_slice(path, (size_t)(str_rfind(path, '/') + 1), SIZE_MAX);
}

/* Returns the index of the pair at that place, or len. */
static size_t find(const struct cdi_pair *pairs, size_t len, const char *at)
{
    size_t i = 0;
    while (i < len && strcmp(pairs[i].at, at) != 0) {
        i++;
    }
    return i;
}

/* Adds a pair; it replaces an earlier one at the same place. */
static void put(struct cdi_edits *d, struct cdi_pair *pairs, size_t *len, size_t max,
                const char *what, const struct cdi_pair *p)
{
    size_t i = find(pairs, *len, p->at);
    if (has_room(d, i, max, what)) {
        pairs[i] = *p;
        *len += i == *len ? 1 : 0;
    }
}

static void take_out_missing(struct cdi_edits *d, const char *what, const struct cdi_look *look)
{
    if (look->error == -ENOENT || look->error == -ENOTDIR) {
        take_out(d, "the %s %s is missing on the host", what, look->path);
    } else {
        take_out(d, "the agent cannot look at the %s %s (%s)", what, look->path,
                 err_name(look->error));
    }
}

/* ---- nodes, mounts, variables ---- */

static void put_node(struct cdi_edits *d, const struct cdi_pair *p)
{
    if (str_starts(str_of(p->at), "/dev/")) {
        put(d, d->nodes, &d->nodes_len, HARDWARE_CDI_NODES_MAX, "nodes", p);
    } else {
        take_out(d, "the node %s is not below /dev", p->at);
    }
}

static void add_node(struct cdi_edits *d, const struct json *node, struct cdi_looks *looks)
{
    struct str type = hardware_cdi_text(node, "type");
    struct cdi_pair p;

    if (!clean(d, "node", hardware_cdi_text(node, "path"), p.at) ||
        !clean(d, "node", hardware_cdi_node_host(node), p.from)) {
        return;
    }
    const struct cdi_look *look = hardware_cdi_look(looks, p.from);
    if (look->error != 0) {
        take_out_missing(d, "node", look);
    } else if (!S_ISCHR(look->mode) || (type.n != 0 && !str_among(type, "c u"))) {
        take_out(d, "the node %s is no character device", p.from);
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

/* A socket is there only while its daemon runs, so the name has to tell what a missing file was. */
static bool is_socket(const struct cdi_look *look)
{
    struct str name = base_name(str_of(look->path));
    if (look->error == 0) {
        return S_ISSOCK(look->mode);
    }
    return str_eqs(name, "socket") || str_ends(name, ".sock") || str_ends(name, ".socket");
}

static void add_mount(struct cdi_edits *d, const struct json *mount, struct cdi_looks *looks)
{
    struct cdi_pair p;

    if (!clean(d, "mount", hardware_cdi_text(mount, "containerPath"), p.at)) {
        return;
    }
    if (!is_bind(mount)) {
        take_out(d, "the mount at %s has the type '%.*s'; the agent makes only bind mounts", p.at,
                 CDI_SHOWN(hardware_cdi_text(mount, "type")));
        return;
    }
    if (!clean(d, "mount", hardware_cdi_text(mount, "hostPath"), p.from)) {
        return;
    }
    const struct cdi_look *look = hardware_cdi_look(looks, p.from);
    if (is_socket(look)) {
        return;
    }
    if (look->error != 0) {
        take_out_missing(d, "mount source", look);
    } else if (S_ISCHR(look->mode)) {
        put_node(d, &p); /* Mounts are nodev, so a job could not open the device through one. */
        return;
    } else if (!S_ISREG(look->mode) && !S_ISDIR(look->mode)) {
        take_out(d, "the mount source %s is neither a file nor a directory", p.from);
    }
    put(d, d->mounts, &d->mounts_len, HARDWARE_CDI_MOUNTS_MAX, "mounts", &p);
}

static void add_variable(struct cdi_edits *d, struct str variable)
{
    ptrdiff_t equals = str_find(variable, '=');
    struct str start = str_slice(variable, 0, (size_t)(equals + 1));
    size_t i = 0;

    if (equals <= 0 || hardware_cdi_has_control(start)) {
        take_out(d, "the variable '%.*s' does not have the form NAME=value", CDI_SHOWN(variable));
        return;
    }
    while (i < d->env_len && !str_eq(str_slice(d->env[i], 0, start.n), start)) {
        i++;
    }
    if (has_room(d, i, HARDWARE_CDI_ENV_MAX, "variables")) {
        d->env[i] = variable;
        d->env_len += i == d->env_len ? 1 : 0;
    }
}

/* ---- hooks ---- */

/* A node or a mount keeps its place: a link there is left out. */
static void put_link(struct cdi_edits *d, const struct cdi_pair *p)
{
    if (find(d->nodes, d->nodes_len, p->at) == d->nodes_len &&
        find(d->mounts, d->mounts_len, p->at) == d->mounts_len) {
        put(d, d->links, &d->links_len, HARDWARE_CDI_LINKS_MAX, "links", p);
    }
}

static void add_link(struct cdi_edits *d, struct str value)
{
    const char *colons = memmem(value.p, value.n, "::", 2);
    struct str target = str_slice(value, 0, colons != NULL ? (size_t)(colons - value.p) : 0);
    struct cdi_pair p;

    if (target.n == 0 || hardware_cdi_has_control(target) ||
        str_copy(p.from, sizeof p.from, target) != 0) {
        take_out(d, "the link '%.*s' does not have the form TARGET::LINK", CDI_SHOWN(value));
    } else if (clean(d, "link", str_slice(value, target.n + 2, SIZE_MAX), p.at)) {
        put_link(d, &p);
    }
}

static bool has_folder(const struct cdi_edits *d, struct str folder)
{
    for (size_t i = 0; i < d->folders_len; i++) {
        if (str_eqs(folder, d->folders[i])) {
            return true;
        }
    }
    return false;
}

static void add_folder(struct cdi_edits *d, struct str value)
{
    char folder[CDI_PATH_CAP];

    if (!clean(d, "folder", value, folder) || has_folder(d, str_of(folder))) {
        return;
    }
    if (strpbrk(folder, ":;$") != NULL) {
        take_out(d, "the folder %s has a character that LD_LIBRARY_PATH cannot hold", folder);
    } else if (has_room(d, d->folders_len, HARDWARE_CDI_FOLDERS_MAX, "folders")) {
        (void)str_copy(d->folders[d->folders_len++], CDI_PATH_CAP, str_of(folder));
    }
}

/* Gives each value of the option `wanted` to add(). The arguments follow the hook's name. */
static void read_options(struct cdi_edits *d, const struct json *hook_name, const char *wanted,
                         void (*add)(struct cdi_edits *d, struct str value))
{
    for (const struct json *arg = hook_name->next; arg != NULL; arg = arg->next) {
        struct str option = arg->u.s;
        ptrdiff_t equals = str_find(option, '=');
        struct str value = str_slice(option, (size_t)(equals + 1), SIZE_MAX);

        option = equals >= 0 ? str_slice(option, 0, (size_t)equals) : option;
        if (!str_eqs(option, wanted) && !str_among(option, "--ldconfig-path --container-spec")) {
            take_out(d, "the hook %s has the unknown argument '%.*s'", hook_name->u.s.p,
                     CDI_SHOWN(option));
            return;
        }
        if (equals < 0) {
            arg = arg->next;
            if (arg == NULL) {
                take_out(d, "the hook %s has no value for %.*s", hook_name->u.s.p, STR_ARG(option));
                return;
            }
            value = arg->u.s;
        }
        if (str_eqs(option, wanted)) {
            add(d, value);
        }
    }
}

/* Returns the next argument that is no option, or NULL. */
static const struct json *next_word(const struct json *arg)
{
    do {
        arg = arg != NULL ? arg->next : NULL;
    } while (arg != NULL && str_starts(arg->u.s, "-"));
    return arg;
}

static void add_hook(struct cdi_edits *d, const struct json *hook)
{
    struct str path = hardware_cdi_text(hook, "path");
    struct str program = base_name(path);
    const struct json *arg = next_word(hardware_cdi_list(hook, "args")->child);

    if (str_eqs(program, "nvidia-ctk") && arg != NULL && str_eqs(arg->u.s, "hook")) {
        arg = next_word(arg);
    } else if (!str_eqs(program, "nvidia-cdi-hook")) {
        arg = NULL;
    }
    if (arg == NULL) {
        take_out(d, "the hook '%.*s' is unknown, and the agent executes no hooks", CDI_SHOWN(path));
    } else if (str_eqs(arg->u.s, "create-symlinks")) {
        read_options(d, arg, "--link", add_link);
    } else if (str_eqs(arg->u.s, "update-ldcache")) {
        d->ldcache = true;
        read_options(d, arg, "--folder", add_folder);
    } else if (str_eqs(arg->u.s, "enable-cuda-compat")) {
        d->warning = "the hook enable-cuda-compat is not done: an image whose CUDA is newer than "
                     "the host's driver may fail";
    } else if (!str_among(arg->u.s,
                          "chmod update-application-profile disable-device-node-modification")) {
        take_out(d, "the hook '%.*s' of %.*s is unknown, and the agent executes no hooks",
                 CDI_SHOWN(arg->u.s), STR_ARG(program));
    }
}

/* Makes the link that ldconfig would make for a mounted library. A hook that names no folder
 * leaves the choice to the image, so every library gets its link then. */
static void link_library(struct cdi_edits *d, const struct cdi_pair *mount, struct cdi_looks *looks)
{
    struct str at = str_of(mount->at);
    struct str name = base_name(at);
    struct str folder = str_slice(at, 0, at.n - name.n - 1);
    struct cdi_pair p;

    if (strstr(name.p, ".so") == NULL || (d->folders_len != 0 && !has_folder(d, folder))) {
        return;
    }
    struct str soname = str_of(hardware_cdi_look_soname(looks, mount->from));
    if (soname.n == 0 || str_find(soname, '/') >= 0 || str_among(soname, ". ..") ||
        hardware_cdi_has_control(soname) || !str_is_utf8(soname)) {
        return;
    }
    int len = snprintf(p.at, sizeof p.at, "%.*s/%.*s", STR_ARG(folder), STR_ARG(soname));
    if (len < 0 || len > HARDWARE_CDI_PATH_MAX) {
        take_out(d, "the link to %.*s is longer than %d bytes", CDI_SHOWN(name),
                 HARDWARE_CDI_PATH_MAX);
    } else if (find(d->links, d->links_len, p.at) == d->links_len) {
        (void)str_copy(p.from, sizeof p.from, name);
        put_link(d, &p);
    }
}

void hardware_cdi_edits(const struct cdi_name *name, struct cdi_looks *looks, struct cdi_edits *d)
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
            take_out(d, "the device has netDevices, and the agent moves no network interfaces");
        }
    }
    /* Hooks come last, because their links give way to nodes and mounts. */
    for (size_t i = 0; i < 2; i++) {
        JSON_EACH (hook, hardware_cdi_list(both[i], "hooks")) {
            add_hook(d, hook);
        }
    }
    for (size_t i = 0; d->ldcache && i < d->mounts_len; i++) {
        link_library(d, &d->mounts[i], looks);
    }
}
