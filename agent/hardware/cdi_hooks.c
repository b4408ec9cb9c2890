/* A CDI file's hooks are programs to run when a container starts. We never execute them. This file
 * translates those of NVIDIA's container toolkit into data: links, libraries and two flags. */
#include <stdio.h>
#include <sys/stat.h>

#include "agent/hardware/cdi_internal.h"
#include "common/needs.h"

/* ---- arguments ---- */

/* Walks the options that follow a hook's name. */
struct options {
    struct cdi_edits *d;
    const struct json *hook_name, *arg;
    const char *known; /* the hook's options, separated by spaces */
    struct str name, value;
};

/* Advances to the next known option. An unknown option marks the device as unusable. */
static bool next_option(struct options *o)
{
    const char *hook = o->hook_name->u.s.p;

    while ((o->arg = o->arg->next) != NULL) {
        const struct str word = o->arg->u.s;
        const ptrdiff_t equals = str_find(word, '=');

        o->name = equals >= 0 ? str_slice(word, 0, (size_t)equals) : word;
        const bool known = str_among(o->name, o->known);
        if (!known && !str_among(o->name, "--ldconfig-path --container-spec")) {
            hardware_cdi_out(o->d, "the hook %s has the unknown argument '%.*s'", hook,
                             CDI_SHOWN(o->name));
            return false;
        }
        if (equals < 0 && (o->arg = o->arg->next) == NULL) {
            hardware_cdi_out(o->d, "the hook %s has no value for %.*s", hook, STR_ARG(o->name));
            return false;
        }
        o->value = equals < 0 ? o->arg->u.s : str_slice(word, (size_t)equals + 1, SIZE_MAX);
        if (known) {
            return true;
        }
    }
    return false;
}

/* Returns the next argument that is not an option, or NULL. */
static const struct json *next_word(const struct json *arg)
{
    do {
        arg = arg != NULL ? arg->next : NULL;
    } while (arg != NULL && str_starts(arg->u.s, "-"));
    return arg;
}

/* ---- the hooks ---- */

/* Adds a link, unless a device node or a mount is already at its path. */
static void put_link(struct cdi_edits *d, const struct cdi_pair *p)
{
    if (hardware_cdi_find(d->nodes, d->nodes_len, p->at) == d->nodes_len &&
        hardware_cdi_find(d->mounts, d->mounts_len, p->at) == d->mounts_len) {
        hardware_cdi_put(d, d->links, &d->links_len, HARDWARE_CDI_LINKS_MAX, "links", p);
    }
}

static void add_link(struct cdi_edits *d, struct str value)
{
    const char *colons = memmem(value.p, value.n, "::", 2);
    struct str target = str_slice(value, 0, colons != NULL ? (size_t)(colons - value.p) : 0);
    struct cdi_pair p = { .no_write = false };

    if (target.n == 0 || str_has_control(target) || str_copy(p.from, sizeof p.from, target) != 0) {
        hardware_cdi_out(d, "the link '%.*s' does not have the form TARGET::LINK",
                         CDI_SHOWN(value));
    } else if (hardware_cdi_clean(d, "link", str_slice(value, target.n + 2, SIZE_MAX), p.at)) {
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

    if (!hardware_cdi_clean(d, "folder", value, folder) || has_folder(d, str_of(folder))) {
        return;
    }
    if (strpbrk(folder, ":;$") != NULL) {
        hardware_cdi_out(d, "the folder %s has a character that LD_LIBRARY_PATH cannot hold",
                         folder);
    } else if (hardware_cdi_has_room(d, d->folders_len, HARDWARE_CDI_FOLDERS_MAX, "folders")) {
        (void)str_copy(d->folders[d->folders_len++], CDI_PATH_CAP, str_of(folder));
    }
}

/* Reads the options of NVIDIA's hook enable-cuda-compat into d->compat and d->driver_major. If no
 * host version is given, that hook does nothing, and so driver_major stays 0. */
static void read_cuda_compat(struct options *o)
{
    struct cdi_edits *d = o->d;
    bool by_cuda = false;
    struct str major;

    o->known = "--host-driver-version --host-cuda-version --cuda-compat-container-root";
    (void)str_copy(d->compat, sizeof d->compat, STR("/usr/local/cuda/compat"));
    while (next_option(o)) {
        const struct str value = o->value;
        if (str_eqs(o->name, "--cuda-compat-container-root")) {
            (void)hardware_cdi_clean(d, "folder", value, d->compat);
        } else if (str_eqs(o->name, "--host-cuda-version")) {
            by_cuda = true;
        } else if (value.n != 0 && (!str_split(&o->value, '.', &major) ||
                                    str_u64_in(major, 1, UINT32_MAX, &d->driver_major) != 0)) {
            hardware_cdi_out(d, "the hook enable-cuda-compat has '%.*s' as the driver's version",
                             CDI_SHOWN(value));
        }
    }
    if (by_cuda && d->driver_major == 0) {
        hardware_cdi_out(d, "the agent can do the hook enable-cuda-compat only with "
                            "--host-driver-version: add that, or remove the hook");
    }
}

/* Checks the options of NVIDIA's hook chmod. It is used to set directories in /dev to mode 755,
 * which the sandbox does anyway. Any other use makes the device unusable. */
static void read_chmod(struct options *o)
{
    o->known = "--mode --path";
    while (next_option(o)) {
        if (str_eqs(o->name, "--mode") ? !str_among(o->value, "755 0755")
                                       : !str_starts(o->value, "/dev/")) {
            hardware_cdi_out(o->d, "the hook chmod has %.*s %.*s; only mode 755 below /dev is done",
                             STR_ARG(o->name), CDI_SHOWN(o->value));
        }
    }
}

static void add_hook(struct cdi_edits *d, const struct json *hook)
{
    struct str path = hardware_cdi_text(hook, "path");
    struct str program = str_base_name(path);
    const struct json *arg = next_word(hardware_cdi_list(hook, "args")->child);

    if (str_eqs(program, "nvidia-ctk") && arg != NULL && str_eqs(arg->u.s, "hook")) {
        arg = next_word(arg);
    } else if (!str_eqs(program, "nvidia-cdi-hook")) {
        arg = NULL;
    }
    struct options o = { .d = d, .hook_name = arg, .arg = arg };
    if (arg == NULL) {
        hardware_cdi_out(d, "the hook '%.*s' is unknown, and the agent executes no hooks",
                         CDI_SHOWN(path));
    } else if (str_eqs(arg->u.s, "create-symlinks")) {
        for (o.known = "--link"; next_option(&o);) {
            add_link(d, o.value);
        }
    } else if (str_eqs(arg->u.s, "update-ldcache")) {
        d->ldcache = true;
        for (o.known = "--folder"; next_option(&o);) {
            add_folder(d, o.value);
        }
    } else if (str_eqs(arg->u.s, "enable-cuda-compat")) {
        read_cuda_compat(&o);
    } else if (str_eqs(arg->u.s, "chmod")) {
        read_chmod(&o);
    } else if (str_eqs(arg->u.s, "update-application-profile")) {
        d->egl_profile = true;
    } else if (!str_eqs(arg->u.s, "disable-device-node-modification")) {
        /* disable-device-node-modification needs no action, as jobs cannot modify device nodes
         * anyway. Any other hook is unknown. */
        hardware_cdi_out(d, "the hook '%.*s' of %.*s is unknown, and the agent executes no hooks",
                         CDI_SHOWN(arg->u.s), STR_ARG(program));
    }
}

/* ---- what ldconfig would find ---- */

static struct str folder_of(const char *path)
{
    return str_slice(str_of(path), 0, (size_t)str_rfind(str_of(path), '/'));
}

/* Returns true for a ".so" file in one of the folders that the hook update-ldcache names. If it
 * names no folder, every library counts. */
static bool is_library(const struct cdi_edits *d, const struct cdi_pair *p)
{
    return strstr(str_base_name(str_of(p->at)).p, ".so") != NULL &&
           (d->folders_len == 0 || has_folder(d, folder_of(p->at)));
}

/* Adds a library under this name, unless the name is already taken. */
static void add_library(struct cdi_edits *d, struct str name, const char *path)
{
    struct cdi_pair p = { .no_write = false };

    (void)str_copy(p.at, sizeof p.at, name);
    (void)str_copy(p.from, sizeof p.from, str_of(path));
    if (hardware_cdi_find(d->libraries, d->libraries_len, p.at) == d->libraries_len) {
        hardware_cdi_put(d, d->libraries, &d->libraries_len, HARDWARE_CDI_LIBRARIES_MAX,
                         "names of libraries", &p);
    }
}

/* Lists a mounted library that has a SONAME, and makes the link that ldconfig would make. */
static void add_by_soname(struct cdi_edits *d, const struct cdi_pair *mount,
                          struct cdi_lookups *looks)
{
    const struct str name = str_base_name(str_of(mount->at));
    const struct str soname = str_of(hardware_cdi_lookup_soname(looks, mount->from));
    struct cdi_pair p = { .no_write = false };

    if (soname.n == 0 || str_find(soname, '/') >= 0 || str_among(soname, ". ..") ||
        str_has_control(soname) || !str_is_utf8(soname)) {
        return;
    }
    int len =
        snprintf(p.at, sizeof p.at, "%.*s/%.*s", STR_ARG(folder_of(mount->at)), STR_ARG(soname));
    if (len < 0 || len > HARDWARE_CDI_PATH_MAX) {
        hardware_cdi_out(d, "the link to %.*s is longer than %d bytes", CDI_SHOWN(name),
                         HARDWARE_CDI_PATH_MAX);
        return;
    }
    if (hardware_cdi_find(d->links, d->links_len, p.at) == d->links_len) {
        (void)str_copy(p.from, sizeof p.from, name);
        put_link(d, &p);
    }
    add_library(d, soname, p.at);
    add_library(d, name, mount->at);
}

/* Adds a symbolic link such as libcuda.so to the libraries, as another name of the library that it
 * points to. */
static void add_by_link(struct cdi_edits *d, const struct cdi_pair *link)
{
    const char *target = str_base_name(str_of(link->from)).p;
    const size_t i = hardware_cdi_find(d->libraries, d->libraries_len, target);

    add_library(d, str_base_name(str_of(link->at)),
                i < d->libraries_len ? d->libraries[i].from : link->at);
}

/* Fills d->libraries from the device's mounts and links. Libraries with a SONAME, which are 64-bit,
 * are added first, so that they win over 32-bit libraries with the same name. */
static void list_libraries(struct cdi_edits *d, struct cdi_lookups *looks)
{
    const struct cdi_pair *const end = d->mounts + d->mounts_len;

    for (const struct cdi_pair *m = d->mounts; m < end; m++) {
        if (is_library(d, m)) {
            add_by_soname(d, m, looks);
        }
    }
    for (const struct cdi_pair *m = d->mounts; m < end; m++) {
        if (is_library(d, m) && S_ISREG(hardware_cdi_lookup(looks, m->from)->mode)) {
            add_library(d, str_base_name(str_of(m->at)), m->at);
        }
    }
    for (size_t i = 0; i < d->links_len; i++) {
        if (is_library(d, &d->links[i])) {
            add_by_link(d, &d->links[i]);
        }
    }
}

/* Keeps only those library folders (d->folders) that are mounted from the host. Other folders may
 * hold the image's libraries, which must not move up in the library search order. */
static void keep_mounted_folders(struct cdi_edits *d)
{
    size_t kept = 0;

    for (size_t i = 0; i < d->folders_len; i++) {
        bool mounted = false;
        for (size_t k = 0; k < d->mounts_len; k++) {
            mounted = mounted || needs_path_within(str_of(d->folders[i]), str_of(d->mounts[k].at));
        }
        if (mounted) {
            memmove(d->folders[kept++], d->folders[i], CDI_PATH_CAP);
        }
    }
    d->folders_len = kept;
}

void hardware_cdi_hooks(const struct json *const edits[2], struct cdi_lookups *looks,
                        struct cdi_edits *d)
{
    for (size_t i = 0; i < 2; i++) {
        JSON_EACH (hook, hardware_cdi_list(edits[i], "hooks")) {
            add_hook(d, hook);
        }
    }
    if (d->ldcache) {
        list_libraries(d, looks);
        keep_mounted_folders(d);
    }
}
