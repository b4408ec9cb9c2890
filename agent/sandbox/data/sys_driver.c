/*
 * Makes a device's driver usable in the image once its files are mounted. This replaces the hook
 * programs that the device's CDI (Container Device Interface) file names. It sets up the folder of
 * the driver's libraries, CUDA's compatibility libraries, the linker's cache and NVIDIA's
 * application profile. All of that reads or changes the image, so it runs as root of the job's user
 * namespace, without privileges on the host.
 */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#include "agent/sandbox/sandbox_libraries.h"
#include "agent/sandbox/sys_data.h"

enum { PATHS_BYTES_MAX = 1 << 20, FOLDER_ENTRIES_MAX = 4096 };

struct driver {
    int root;
    struct buf paths;   /* NUL-terminated library paths; the first with a given name wins */
    struct buf folders; /* the libraries' folders, one per line */
    bool has_compat, has_profile;
};

/* Writes a file, replacing what the image has at that path. It never writes into a volume. */
static int replace_file(int root, const char *path, struct str bytes)
{
    const char *name;
    AUTO_FD int dir = sandbox_walk_above(root, path, &name);

    if (dir < 0) {
        return dir;
    }
    (void)unlinkat(dir, name, 0);
    AUTO_FD int fd = openat(dir, name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0644);
    return fd < 0 ? -errno : sys_write_full(fd, bytes.p, bytes.n);
}

/* ---- libraries ---- */

/* Collects a folder's libraries for the linker's cache. */
static void add_folder(struct driver *d, const char *folder)
{
    for (struct str rest = buf_str(&d->folders), known; str_split(&rest, '\n', &known);) {
        if (str_eqs(known, folder)) {
            return;
        }
    }
    DIR *dir = opendir(folder);
    const struct dirent *entry;

    for (int n = 0; dir != NULL && n < FOLDER_ENTRIES_MAX && (entry = readdir(dir)) != NULL; n++) {
        if (str_starts(str_of(entry->d_name), "lib") && strstr(entry->d_name, ".so") != NULL) {
            (void)buf_addf(&d->paths, "%s/%s%c", folder, entry->d_name, '\0');
        }
    }
    if (dir != NULL) {
        (void)closedir(dir);
        (void)buf_addf(&d->folders, "%s\n", folder);
    }
}

/* Returns the major version of the folder's libcuda.so.MAJOR.MINOR, or 0 if there is none. */
static uint64_t libcuda_major(const char *folder)
{
    DIR *dir = opendir(folder);
    const struct dirent *entry;
    uint64_t major = 0;

    for (int n = 0; dir != NULL && n < FOLDER_ENTRIES_MAX && (entry = readdir(dir)) != NULL; n++) {
        const struct str name = str_of(entry->d_name);
        struct str rest = str_slice(name, strlen("libcuda.so."), SIZE_MAX);
        struct str number;
        uint64_t found;
        if (str_starts(name, "libcuda.so.") && str_split(&rest, '.', &number) && rest.n != 0 &&
            str_u64(number, &found) == 0 && found > major) {
            major = found;
        }
    }
    if (dir != NULL) {
        (void)closedir(dir);
    }
    return major;
}

static int link_compat(struct driver *d, const struct json *device, struct err *e)
{
    const struct json *compat = json_get(device, "cuda_compat");
    const char *folder = json_text(compat, "folder");

    if (compat == NULL || d->has_compat ||
        libcuda_major(folder) <= json_count(compat, "driver_major")) {
        return 0;
    }
    d->has_compat = true;
    add_folder(d, folder);
    (void)unlink(SANDBOX_DRIVER_COMPAT);
    return symlink(folder, SANDBOX_DRIVER_COMPAT) < 0
               ? err_set(e, -errno, "cannot link the image's CUDA compatibility libraries")
               : 0;
}

/* Links the device's libraries into SANDBOX_DRIVER_LIBRARIES. Devices of one kind share their
 * libraries, so a link that already exists is skipped. */
static int link_libraries(struct driver *d, const struct json *device, struct err *e)
{
    const struct json *v = json_first(device, "libraries");
    AUTO_FD int dir = v != NULL ? sandbox_walk_dir(d->root, SANDBOX_DRIVER_LIBRARIES, true) : -1;

    for (; v != NULL; v = v->next) {
        const char *name = json_text(v, "at");
        const char *target = json_text(v, "target");
        const int rc = dir < 0 ? dir : symlinkat(target, dir, name) < 0 ? -errno : 0;
        if (rc < 0 && rc != -EEXIST) {
            return err_set(e, rc, "cannot link the library '%.100s'", name);
        }
        /* In /etc/ld.so.cache, prefer the library's real folder to our folder of links, because
         * scripts look for other driver files there. */
        const struct str folder =
            str_slice(str_of(target), 0, (size_t)str_rfind(str_of(target), '/'));
        const bool is_there = strcmp(target + folder.n + 1, name) == 0;
        if (rc == 0) {
            (void)buf_addf(&d->paths, "%.*s/%s%c",
                           STR_ARG(is_there ? folder : STR(SANDBOX_DRIVER_LIBRARIES)), name, '\0');
        }
    }
    return 0;
}

/* Adds the libraries to the image's /etc/ld.so.cache. An image without a readable cache (musl has
 * none) is left alone, since LD_LIBRARY_PATH also finds them. The file in ld.so.conf.d is for jobs
 * that run ldconfig themselves. */
static int update_cache(struct driver *d, struct err *e)
{
    AUTO_BUF struct buf old = BUF_INIT(SANDBOX_LDCACHE_BYTES_MAX);
    AUTO_BUF struct buf new = BUF_INIT(SANDBOX_LDCACHE_BYTES_MAX + 2 * PATHS_BYTES_MAX);
    AUTO_FD int fd = sys_open_beneath(d->root, "etc/ld.so.cache", O_RDONLY | O_NONBLOCK | O_NOCTTY,
                                      0, SYS_IN_ROOT | SYS_NO_XDEV);
    struct stat st;

    if (d->paths.len == 0 || fd < 0 || fstat(fd, &st) < 0 || !S_ISREG(st.st_mode)) {
        return 0;
    }
    void *room = buf_reserve(&old, (size_t)st.st_size);
    const ssize_t n = room != NULL ? sys_read_full(fd, room, (size_t)st.st_size) : -1;
    if (n <= 0 ||
        sandbox_ldcache_add((struct str){ room, (size_t)n }, buf_str(&d->paths), &new) < 0) {
        return 0;
    }
    (void)buf_adds(&d->folders, SANDBOX_DRIVER_LIBRARIES "\n");
    (void)replace_file(d->root, "/etc/ld.so.conf.d/00-devices.conf", buf_str(&d->folders));
    const int rc = replace_file(d->root, "/etc/ld.so.cache", buf_str(&new));
    return rc < 0 ? err_set(e, rc, "cannot write /etc/ld.so.cache for the run's driver libraries")
                  : 0;
}

/* ---- the application profile ---- */

/* Writes NVIDIA's application profile, which tells EGL and Vulkan which of the machine's GPUs the
 * run has, with one bit per minor number. */
static int write_profile(const struct driver *d, const struct attachments *o, struct err *e)
{
    static const char path[] = "/etc/nvidia/nvidia-application-profiles-rc.d/10-container.conf";
    unsigned long long cards = 0;
    char text[200];

    for (const struct attachments_part *p = o->parts; p < o->parts + o->len; p++) {
        const struct str at = str_of(p->at);
        uint64_t number;
        if (p->kind == PART_NODE && str_starts(at, "/dev/nvidia") && minor(p->device) < 64 &&
            str_u64(str_slice(at, strlen("/dev/nvidia"), SIZE_MAX), &number) == 0) {
            cards |= 1ULL << minor(p->device);
        }
    }
    (void)snprintf(text, sizeof text,
                   "{\"profiles\": [{\"name\": \"run\", \"settings\": [\"EGLVisibleDGPUDevices\", "
                   "%#llx]}], \"rules\": [{\"pattern\": [], \"profile\": \"run\"}]}\n",
                   cards);
    const int rc = cards != 0 ? replace_file(d->root, path, str_of(text)) : 0;
    return rc < 0 ? err_set(e, rc, "cannot write %s for the run's driver libraries", path) : 0;
}

int sandbox_driver_install(const struct sandbox_job *job, struct err *e)
{
    const struct json_doc *inventory = job->attachments->inventory;
    const struct str devices = str_of(job->spec.devices);
    AUTO_FD int root = sys_open_dir(AT_FDCWD, "/", true);
    struct driver d = { .root = root,
                        .paths = BUF_INIT(PATHS_BYTES_MAX),
                        .folders = BUF_INIT(PATHS_BYTES_MAX) };
    struct str folder;
    int rc = 0;

    for (struct str rest = devices, id; rc == 0 && str_split(&rest, ',', &id);) {
        rc = link_compat(&d, sandbox_inventory_device(inventory, id), e);
    }
    for (struct str rest = devices, id; rc == 0 && str_split(&rest, ',', &id);) {
        const struct json *device = sandbox_inventory_device(inventory, id);
        rc = link_libraries(&d, device, e);
        for (const struct json *v = json_first(device, "folders"); json_str(v, &folder);
             v = v->next) {
            add_folder(&d, folder.p);
        }
        d.has_profile = d.has_profile || json_flag(device, "egl_profile");
    }
    rc = rc == 0 ? update_cache(&d, e) : rc;
    rc = rc == 0 && d.has_profile ? write_profile(&d, job->attachments, e) : rc;
    buf_release(&d.paths);
    buf_release(&d.folders);
    return rc;
}
