/*
 * A cache is an ext4 file system in a named file, and belongs to one job. Spawners and inventory
 * scans work on caches concurrently, and launchers restart, so they coordinate only by file locks:
 *
 *   flock on the directory   a process is creating, mounting or deleting a cache
 *   flock on a cache         a loop device holds the file; the lock lasts as long as the device
 *   lock on its first byte   a run uses the cache, so it is not deleted for space or age
 *
 * Unlinking a mounted cache is harmless: its space is freed when the last mount goes.
 *
 * ext4 does not use the file's first byte. That byte says how much of the file's name is the prefix
 * of a tenant.
 */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "agent/sandbox/sys_data.h"
#include "common/insist.h"
#include "common/mem.h"

enum {
    CACHES_MAX = 1024, /* per node */
    REST_MS = 60000,
    TICK_MS = 500, /* how often a spawner checks whether a cache that it holds was deleted */
    BYTES_A_FILE = 8192,
    FILES_LEAST = 8192,
    /* tries to mount a cache, 10 ms apart, while its last mount is still flushing */
    AGAIN_TRIES = 3000,
};

static const char making[] = ".new";
static const char forgotten[] = ".gone-";
static const char counts[] = ".dropped"; /* file with one deletion counter per enum why */

enum why { WHY_AGE, WHY_ROOM, WHY_DAMAGED, WHY_RESIZED, WHY_ASKED, WHYS };
static const char *const why_names[WHYS] = { "age", "room", "damaged", "resized", "asked" };

struct cache {
    char name[CACHE_NAME_CAP];
    uint64_t bytes;
    int64_t used_us;
    uint8_t tenant_len;
    bool busy;
};

struct caches {
    struct cache v[CACHES_MAX + 1]; /* least recently used first */
    size_t len;
    uint64_t bytes;
};

/* ---- the directory ---- */

static int lock_directory(int dir)
{
    AUTO_FD int fd = openat(dir, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    return fd < 0 || flock(fd, LOCK_EX) < 0 ? -errno : fd_take(&fd);
}

static DIR *list_open(int dir)
{
    int fd = openat(dir, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *d = fd >= 0 ? fdopendir(fd) : NULL;
    if (d == NULL) {
        fd_close(fd);
    }
    return d;
}

static void counts_read(int fd, uint64_t n[WHYS])
{
    memset(n, 0, WHYS * sizeof(n[0]));
    (void)sys_pread_full(fd, n, WHYS * sizeof(n[0]), 0);
}

static void drop(int dir, const char *name, enum why why)
{
    uint64_t n[WHYS];
    if (unlinkat(dir, name, 0) == 0) {
        AUTO_FD int fd = openat(dir, counts, O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0600);
        counts_read(fd, n);
        n[why]++;
        (void)sys_pwrite_full(fd, n, sizeof(n), 0);
    }
}

static struct flock first_byte(short type)
{
    return (struct flock){ .l_type = type, .l_whence = SEEK_SET, .l_len = 1 };
}

static int by_use(const void *a, const void *b)
{
    const struct cache *x = a;
    const struct cache *y = b;
    return x->used_us != y->used_us ? (x->used_us < y->used_us ? -1 : 1) : strcmp(x->name, y->name);
}

/* Lists the directory's caches. */
static struct caches *list_read(int dir)
{
    struct caches *all = mem_zalloc(sizeof(*all));
    DIR *d = list_open(dir);
    const struct dirent *entry;
    while (d != NULL && all->len < ARRAY_LEN(all->v) && (entry = readdir(d)) != NULL) {
        struct cache *c = &all->v[all->len];
        struct flock lock = first_byte(F_WRLCK);
        struct stat st;
        AUTO_FD int fd = strchr(entry->d_name, '+') == NULL
                             ? -1
                             : openat(dir, entry->d_name, O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
        if (fd >= 0 && fstat(fd, &st) == 0 && S_ISREG(st.st_mode) &&
            str_copy(c->name, sizeof(c->name), str_of(entry->d_name)) == 0) {
            c->bytes = (uint64_t)st.st_size;
            c->used_us = (int64_t)st.st_mtim.tv_sec * 1000000 + st.st_mtim.tv_nsec / 1000;
            c->busy = fcntl(fd, F_OFD_GETLK, &lock) == 0 && lock.l_type != F_UNLCK;
            (void)sys_pread_full(fd, &c->tenant_len, 1, 0);
            all->bytes += c->bytes;
            all->len++;
        }
    }
    if (d != NULL) {
        (void)closedir(d);
        qsort(all->v, all->len, sizeof(all->v[0]), by_use);
    }
    return all;
}

static struct str get_tenant(const struct cache *c)
{
    return str_slice(str_of(c->name), 0, c->tenant_len);
}

/* Chooses the cache to delete for room: the least recently used idle cache of the tenant that holds
 * most, in bytes or else in number. `wanted` (may be NULL) is a cache about to be created. It
 * counts for its tenant, and displaces no cache of those who hold less. Returns all->len for none.
 */
static size_t choose_victim(const struct caches *all, const struct cache *wanted, bool by_bytes)
{
    uint64_t held[ARRAY_LEN(all->v)] = { 0 }; /* at the index of each tenant's first cache */
    uint16_t first[ARRAY_LEN(all->v)] = { 0 };
    const uint64_t more = wanted != NULL && by_bytes ? wanted->bytes : 1;
    uint64_t own = more;
    size_t victim = all->len;

    for (size_t i = 0; i < all->len; i++) {
        const struct str tenant = get_tenant(&all->v[i]);
        while (first[i] < i && !str_eq(get_tenant(&all->v[first[i]]), tenant)) {
            first[i]++;
        }
        held[first[i]] += by_bytes ? all->v[i].bytes : 1;
        if (wanted != NULL && str_eq(tenant, get_tenant(wanted))) {
            held[first[i]] += first[i] == i ? more : 0;
            own = held[first[i]];
        }
    }
    uint64_t least = wanted != NULL && wanted->tenant_len != 0 ? own : 0;
    for (size_t i = 0; i < all->len; i++) {
        if (!all->v[i].busy && held[first[i]] >= least) {
            victim = i;
            least = held[first[i]] + 1;
        }
    }
    return victim;
}

static void list_drop(int dir, struct caches *all, size_t i, enum why why)
{
    drop(dir, all->v[i].name, why);
    all->bytes -= all->v[i].bytes;
    all->len--;
    memmove(&all->v[i], &all->v[i + 1], (all->len - i) * sizeof(all->v[0]));
}

/* Deletes caches that no run uses: those last used before before_us, and then more until at most
 * room_bytes remain and CACHES_MAX leaves a place for `wanted` (may be NULL). Removes them from the
 * list, and returns how many were deleted. */
static unsigned list_trim(int dir, struct caches *all, uint64_t room_bytes,
                          const struct cache *wanted, int64_t before_us)
{
    const size_t had = all->len;

    for (size_t i = all->len; i > 0; i--) {
        if (!all->v[i - 1].busy && all->v[i - 1].used_us < before_us) {
            list_drop(dir, all, i - 1, WHY_AGE);
        }
    }
    while (all->bytes > room_bytes || all->len + (wanted != NULL) > CACHES_MAX) {
        const size_t victim = choose_victim(all, wanted, all->bytes > room_bytes);
        if (victim == all->len) {
            break;
        }
        list_drop(dir, all, victim, WHY_ROOM);
    }
    return (unsigned)(had - all->len);
}

unsigned sandbox_cache_trim(int dir, uint64_t room_bytes)
{
    AUTO_FD int lock = lock_directory(dir);
    AUTO_MEM struct caches *all = lock < 0 ? NULL : list_read(dir);
    return all == NULL ? 0 : list_trim(dir, all, room_bytes, NULL, 0);
}

bool sandbox_cache_drop_one(int dir)
{
    const uint64_t bytes = sandbox_cache_bytes(dir);
    return bytes != 0 && sandbox_cache_trim(dir, bytes - 1) != 0;
}

uint64_t sandbox_cache_bytes(int dir)
{
    AUTO_MEM struct caches *all = list_read(dir);
    return all->bytes;
}

void sandbox_cache_forget(int dir, const char *which)
{
    struct str name = str_of(which);
    struct str job;
    DIR *d = str_split(&name, '/', &job) ? list_open(dir) : NULL;
    const struct dirent *entry;
    while (d != NULL && (entry = readdir(d)) != NULL) {
        struct str its_name = str_of(entry->d_name);
        struct str its_job;
        char gone[32];
        if (str_split(&its_name, '+', &its_job) && its_name.n != 0 && str_eq(its_job, job) &&
            (name.n == 0 || str_eq(its_name, name))) {
            snprintf(gone, sizeof(gone), "%s%016llx", forgotten,
                     (unsigned long long)sys_random_u64());
            (void)renameat(dir, entry->d_name, dir, gone);
        }
    }
    if (d != NULL) {
        (void)closedir(d);
    }
}

/* ---- the inventory scan ---- */

static void remove_forgotten(int dir)
{
    DIR *d = list_open(dir);
    const struct dirent *entry;
    (void)unlinkat(dir, making, 0);
    while (d != NULL && (entry = readdir(d)) != NULL) {
        if (str_starts(str_of(entry->d_name), forgotten)) {
            drop(dir, entry->d_name, WHY_ASKED);
        }
    }
    if (d != NULL) {
        (void)closedir(d);
    }
}

static void write_cache(struct json_w *w, const struct cache *c)
{
    struct str name = str_of(c->name);
    struct str job;
    (void)str_split(&name, '+', &job);
    json_w_obj(w);
    json_kv_str(w, "job", job);
    json_kv_str(w, "name", name);
    json_kv_u64(w, "bytes", c->bytes);
    json_kv_time(w, "used_at", c->used_us);
    json_kv_bool(w, "in_use", c->busy);
    json_w_end(w);
}

void sandbox_cache_scan(int dir, uint64_t room_bytes, uint64_t age_ms, struct json_w *w)
{
    AUTO_FD int lock = lock_directory(dir);
    AUTO_MEM struct caches *all = lock < 0 ? NULL : list_read(dir);
    uint64_t n[WHYS];

    if (all != NULL) {
        remove_forgotten(dir);
        (void)list_trim(dir, all, room_bytes, NULL, sys_wall_us() - (int64_t)age_ms * 1000);
    }
    AUTO_FD int fd = openat(dir, counts, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    counts_read(fd, n);
    json_kv_obj(w, "caches");
    json_kv_u64(w, "limit_bytes", room_bytes);
    json_kv_obj(w, "dropped");
    for (size_t i = 0; i < WHYS; i++) {
        json_kv_u64(w, why_names[i], n[i]);
    }
    json_w_end(w);
    json_kv_arr(w, "list");
    for (size_t i = all != NULL ? all->len : 0; i > 0; i--) {
        write_cache(w, &all->v[i - 1]);
    }
    json_w_end(w);
    json_w_end(w);
}

/* ---- for a run ---- */

/* Creates a cache file, which gets its name only once it is complete. Returns its descriptor or
 * -Exxx. */
static int cache_make(int dir, const char *name, const struct cache_order *o,
                      const struct ext4_shape *shape, struct err *e)
{
    const uint64_t size = sandbox_ext4_size(shape);
    /* `others` is the space that other caches may keep. The requested size counts only file
     * contents, so the new cache's metadata may exceed the limit. */
    const uint64_t others = o->room_bytes > o->bytes ? o->room_bytes - o->bytes : 0;
    AUTO_MEM struct caches *all = list_read(dir);
    struct cache wanted = { .bytes = size, .tenant_len = o->tenant_len };
    (void)str_copy(wanted.name, sizeof(wanted.name), str_of(name));
    if (o->bytes <= o->room_bytes) {
        (void)list_trim(dir, all, others > size - o->bytes ? others - (size - o->bytes) : 0,
                        &wanted, 0);
    }
    if (o->bytes > o->room_bytes || all->bytes > others || all->len >= CACHES_MAX) {
        return err_say(e, -ENOSPC, "there is no room for this cache (caches.max_bytes, node.disk)");
    }
    (void)unlinkat(dir, making, 0);
    AUTO_FD int file = openat(dir, making, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    int rc = file < 0 ? err_set(e, -errno, "cannot create the cache's file")
                      : sandbox_disk_format(file, shape, o->owner, o->min_free_bytes, e);
    if (rc == 0 && (fdatasync(file) < 0 || renameat(dir, making, dir, name) < 0)) {
        rc = err_set(e, -errno, "cannot store the cache's file");
    }
    if (rc < 0) {
        (void)unlinkat(dir, making, 0);
    }
    return rc < 0 ? rc : fd_take(&file);
}

/* The cache must not be mounted: its file system would write the old byte back. */
static void write_tenant(int file, uint8_t tenant_len)
{
    uint8_t stored = 0;

    (void)sys_pread_full(file, &stored, 1, 0);
    if (stored != tenant_len) {
        (void)sys_pwrite_full(file, &tenant_len, 1, 0);
    }
}

/* Mounts an existing cache. Returns -ESTALE if it cannot be trusted: without a journal, only a
 * clean unmount leaves the file system consistent. */
static int cache_mount(int dir, const char *name, uint8_t tenant_len, struct err *e)
{
    const struct timespec pause = { .tv_nsec = 10 * 1000 * 1000 };
    AUTO_FD int file = openat(dir, name, O_RDWR | O_NOFOLLOW | O_CLOEXEC);
    uint8_t state = 0;
    int rc = file < 0 ? err_set(e, -errno, "cannot open the cache's file") : -ENXIO;

    for (int i = 0; rc == -ENXIO && i < AGAIN_TRIES; i++) {
        if (flock(file, LOCK_EX | LOCK_NB) == 0) {
            write_tenant(file, tenant_len);
            (void)sys_pread_full(file, &state, 1, EXT4_STATE_AT);
            rc = state == 1 ? sandbox_disk_mount(file, true, e) : -ESTALE;
            return rc == -EINVAL || rc == -EUCLEAN || rc == -EBADMSG ? -ESTALE : rc;
        }
        rc = sandbox_disk_mount_again(file, name, e);
        if (rc == -ENXIO && faccessat(dir, name, F_OK, 0) < 0) {
            return -ENOENT; /* sandbox_cache_forget() has renamed it, and takes no lock */
        }
        if (rc == -ENXIO) {
            (void)nanosleep(&pause, NULL);
        }
    }
    return rc == -ENXIO ? err_say(e, -EBUSY, "another program has locked the cache's file") : rc;
}

/* Mounts the cache if it exists. One that is damaged or has another size is deleted. Returns the
 * mount, -ENOENT if there is no usable cache, or another -Exxx. */
static int cache_find(int dir, const char *name, uint8_t tenant_len, uint64_t size, struct err *e)
{
    struct stat st;
    if (fstatat(dir, name, &st, AT_SYMLINK_NOFOLLOW) < 0) {
        return -ENOENT;
    }
    const bool same_size = (uint64_t)st.st_size == size;
    int mount = same_size ? cache_mount(dir, name, tenant_len, e) : -ESTALE;
    if (mount == -ESTALE) {
        drop(dir, name, same_size ? WHY_DAMAGED : WHY_RESIZED);
        return -ENOENT;
    }
    return mount;
}

static void hold_end(struct cache_holds *h, size_t i)
{
    fd_close(h->v[i].mount);
    fd_close(h->v[i].file);
    h->v[i] = h->v[--h->len];
}

/* Records in h that the run uses a cache, and takes ownership of `file` and `mount`. An earlier
 * run's entry for the same cache is released only now, so that its file system stays mounted
 * throughout. */
static void hold_add(struct cache_holds *h, int file, int mount)
{
    struct flock lock = first_byte(F_RDLCK);
    struct stat ours = { 0 };
    (void)fcntl(file, F_OFD_SETLK, &lock);
    (void)futimens(file, NULL);
    (void)fstat(file, &ours);
    for (size_t i = h->len; i > 0; i--) {
        struct stat st;
        if (h->v[i - 1].until_ms != 0 &&
            (h->len == CACHES_HELD_MAX ||
             (fstat(h->v[i - 1].file, &st) == 0 && st.st_ino == ours.st_ino))) {
            hold_end(h, i - 1);
        }
    }
    INSIST(h->len < CACHES_HELD_MAX); /* one run uses at most half of the entries */
    h->v[h->len++] = (struct cache_hold){ .file = file, .mount = mount };
}

int sandbox_cache_open(int dir, const struct cache_order *o, struct cache_holds *h, bool *ret_made,
                       struct err *e)
{
    const uint64_t files = o->bytes / BYTES_A_FILE;
    char name[CACHE_NAME_CAP];
    struct ext4_shape shape;
    AUTO_FD int lock = lock_directory(dir);

    if (lock < 0 ||
        !sandbox_ext4_shape(o->bytes, files > FILES_LEAST ? files : FILES_LEAST, &shape)) {
        return err_set(e, lock < 0 ? lock : -EFBIG, "cannot inspect the caches");
    }
    snprintf(name, sizeof(name), "%s+%s", o->job, o->name);
    int mount = cache_find(dir, name, o->tenant_len, sandbox_ext4_size(&shape), e);
    *ret_made = mount == -ENOENT;
    if (mount == -ENOENT) {
        AUTO_FD int made = cache_make(dir, name, o, &shape, e);
        mount = made < 0 ? made : cache_mount(dir, name, o->tenant_len, e);
    }
    if (mount >= 0) {
        hold_add(h, openat(dir, name, O_RDONLY | O_NOFOLLOW | O_CLOEXEC), mount);
    }
    return mount;
}

void sandbox_cache_rest(struct cache_holds *h)
{
    for (size_t i = 0; i < h->len; i++) {
        struct flock lock = first_byte(F_UNLCK);
        if (h->v[i].until_ms == 0) {
            (void)futimens(h->v[i].file, NULL);
            (void)fcntl(h->v[i].file, F_OFD_SETLK, &lock);
            h->v[i].until_ms = sys_mono_ms() + REST_MS;
        }
    }
}

int sandbox_cache_check(struct cache_holds *h)
{
    const uint64_t now = sys_mono_ms();
    bool resting = false;
    for (size_t i = h->len; i > 0; i--) {
        const struct cache_hold *hold = &h->v[i - 1];
        struct stat st;
        if (hold->until_ms == 0) {
            continue;
        }
        if (now >= hold->until_ms || fstat(hold->file, &st) < 0 || st.st_nlink == 0) {
            hold_end(h, i - 1);
        } else {
            resting = true;
        }
    }
    return resting ? TICK_MS : -1;
}
