#include "agent/triggers/schedules/sys_zone.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>
#include <zstd.h>

#include "agent/triggers/hints.h"
#include "common/insist.h"
#include "common/map.h"
#include "common/mem.h"
#include "common/sys/sys_fd.h"
#include "common/sys/sys_file.h"

enum { ZONES_MAX = 1024, PACK_MAX = 4 * 1024 * 1024, NEAR_MAX = 5, VERSION_CAP = 48 };

/* The built-in zone data. packaging/gen-zoneinfo.c generates it and describes the format. */
extern const uint8_t zoneinfo_pack[];
extern const size_t zoneinfo_pack_len;

static const char *const directories[] = { "/usr/share/zoneinfo", "/usr/lib/zoneinfo",
                                           "/usr/share/lib/zoneinfo" };

/* A zone in use, and the file that it was read from. */
struct kept {
    struct trigger_zone *zone;
    struct trigger_zone *former; /* the version before the file changed; it may still be in use */
    struct stat file;            /* st_ino is 0 for a built-in zone */
    uint64_t content;            /* a hash of the file */
    char name[TRIGGER_ZONE_NAME_MAX + 1];
};
static struct map zones = { .max = ZONES_MAX }; /* struct kept by its name */
static char version[VERSION_CAP];

static int unpack_builtin_zones(char **ret, size_t *ret_n)
{
    unsigned long long n = ZSTD_getFrameContentSize(zoneinfo_pack, zoneinfo_pack_len);

    if (n > PACK_MAX) {
        return -EBADMSG;
    }
    char *all = mem_alloc((size_t)n);
    size_t got = ZSTD_decompress(all, (size_t)n, zoneinfo_pack, zoneinfo_pack_len);
    if (ZSTD_isError(got) || got != n) {
        mem_free(all);
        return -EBADMSG;
    }
    *ret = all;
    *ret_n = (size_t)n;
    return 0;
}

/* Takes the next zone off the built-in data. Returns false at the end. */
static bool read_next_builtin_zone(struct str *rest, struct str *ret_name, struct str *ret_bytes)
{
    struct str line;
    uint64_t n;

    if (!str_split(rest, '\n', &line)) {
        return false;
    }
    ptrdiff_t space = str_rfind(line, ' ');
    if (space < 1 || str_u64_in(str_slice(line, (size_t)space + 1, line.n), 1, rest->n, &n) != 0) {
        return false;
    }
    *ret_name = str_slice(line, 0, (size_t)space);
    *ret_bytes = str_slice(*rest, 0, (size_t)n);
    *rest = str_slice(*rest, (size_t)n, rest->n);
    return true;
}

/* Sets the error for an unknown zone, and suggests the most similar names. */
static void suggest_zone_names(struct str name, struct str pack, struct err *e)
{
    struct {
        unsigned distance;
        char name[TRIGGER_ZONE_NAME_MAX + 1];
    } best[NEAR_MAX] = { 0 };
    size_t n = 0;
    struct str other;
    struct str bytes;
    char text[NEAR_MAX * (TRIGGER_ZONE_NAME_MAX + 3)] = "";
    size_t len = 0;
    ptrdiff_t slash = str_rfind(name, '/');
    struct str city = str_slice(name, (size_t)(slash + 1), name.n);

    while (read_next_builtin_zone(&pack, &other, &bytes)) {
        ptrdiff_t at = str_rfind(other, '/');
        unsigned whole = str_distance(name, other);
        unsigned part = str_distance(city, str_slice(other, (size_t)(at + 1), other.n));
        unsigned d = part < whole ? part : whole;
        if (d > 3 || other.n > TRIGGER_ZONE_NAME_MAX) {
            continue;
        }
        size_t i = n < NEAR_MAX ? n++ : NEAR_MAX;
        for (; i > 0 && best[i - 1].distance > d; i--) {
            if (i < NEAR_MAX) {
                best[i] = best[i - 1];
            }
        }
        if (i < NEAR_MAX) {
            best[i].distance = d;
            (void)str_copy(best[i].name, sizeof best[i].name, other);
        }
    }
    for (size_t i = 0; i < n; i++) {
        int k = snprintf(text + len, sizeof text - len, "%s%s", i == 0 ? "; did you mean " : ", ",
                         best[i].name);
        len += k > 0 ? (size_t)k : 0;
    }
    (void)err_say(e, -ENOENT, "there is no time zone '%.*s'%s", STR_ARG(name), text);
}

static int load_builtin_zone(struct str name, struct trigger_zone **ret, struct err *e)
{
    char AUTO_MEM *all = NULL;
    size_t n = 0;
    struct str line;
    struct str other;
    struct str bytes;
    int rc = unpack_builtin_zones(&all, &n);

    if (rc != 0) {
        return err_set(e, rc, "cannot load the built-in time zones");
    }
    struct str rest = { all, n };
    if (str_split(&rest, '\n', &line)) {
        (void)snprintf(version, sizeof version, "%.*s (built in)", STR_ARG(str_slice(line, 0, 24)));
    }
    struct str walk = rest;
    while (read_next_builtin_zone(&walk, &other, &bytes)) {
        if (str_eq(other, name)) {
            return trigger_zone_parse(name, bytes.p, bytes.n, ret, e);
        }
    }
    AUTO_BUF struct buf hint = BUF_INIT(256);
    if (trigger_add_time_zone_hint(name, &hint)) {
        return err_say(e, -ENOENT, "there is no time zone '%.*s'%s", STR_ARG(name),
                       buf_cstr(&hint));
    }
    suggest_zone_names(name, rest, e);
    return -ENOENT;
}

/* Sets `version` from the first line of tzdata.zi, if the distribution ships that file. */
static void read_host_tzdata_version(int dirfd)
{
    AUTO_FD int fd = openat(dirfd, "tzdata.zi", O_RDONLY | O_CLOEXEC);
    char head[64] = "";
    ssize_t n = fd >= 0 ? read(fd, head, sizeof head - 1) : 0;
    struct str line = { head, n > 0 ? (size_t)n : 0 };

    if (str_starts(line, "# version ")) {
        line = str_slice(line, 10, line.n);
        ptrdiff_t end = str_find(line, '\n');
        (void)snprintf(version, sizeof version, "%.*s (host)",
                       STR_ARG(str_slice(line, 0, end > 0 && end < 24 ? (size_t)end : 0)));
    } else {
        (void)str_copy(version, sizeof version, STR("unknown (host)"));
    }
}

static bool is_same_file(const struct stat *a, const struct stat *b)
{
    return a->st_dev == b->st_dev && a->st_ino == b->st_ino && a->st_size == b->st_size &&
           a->st_mtim.tv_sec == b->st_mtim.tv_sec && a->st_mtim.tv_nsec == b->st_mtim.tv_nsec;
}

/* Finds the first of the host's directories that has the zone's file, and stats the file. Returns a
 * descriptor of that directory, or -1. */
static int find_host_zone_file(const char *name, struct stat *ret)
{
    for (size_t i = 0; i < ARRAY_LEN(directories); i++) {
        int dirfd = open(directories[i], O_PATH | O_DIRECTORY | O_CLOEXEC);
        if (dirfd >= 0 && fstatat(dirfd, name, ret, 0) == 0) {
            return dirfd;
        }
        if (dirfd >= 0) {
            (void)close(dirfd);
        }
    }
    return -1;
}

/* Loads a zone from the host. Returns -ENOENT if no directory has it. */
static int load_host_zone(const char *name, struct kept *ret, struct err *e)
{
    AUTO_BUF struct buf bytes = BUF_INIT(TRIGGER_ZONE_FILE_MAX);
    AUTO_FD int dirfd = find_host_zone_file(name, &ret->file);

    if (dirfd < 0 || sys_read_file(dirfd, name, TRIGGER_ZONE_FILE_MAX, &bytes, NULL) != 0) {
        return -ENOENT;
    }
    if (version[0] == '\0') {
        read_host_tzdata_version(dirfd);
    }
    ret->content = map_hash(0, 0, bytes.data, bytes.len);
    return trigger_zone_parse(str_of(name), bytes.data, bytes.len, &ret->zone, e);
}

static int load_zone(struct kept *k, struct err *e)
{
    if (str_starts(str_of(k->name), "right/")) {
        return err_say(e, -ENOENT,
                       "time zone '%s' counts leap seconds, and the clock does not: write '%s'",
                       k->name, k->name + sizeof "right/" - 1);
    }
    int rc = load_host_zone(k->name, k, e);
    /* Fall back to the built-in data if the host's file is missing or broken. */
    if (rc == -ENOENT || rc == -EBADMSG || rc == -E2BIG) {
        k->file = (struct stat){ 0 };
        rc = load_builtin_zone(str_of(k->name), &k->zone, e);
    }
    return rc;
}

int trigger_zone_find(struct str name, const struct trigger_zone **ret, struct err *e)
{
    if (str_eqs(name, "UTC")) {
        *ret = trigger_get_utc_zone();
        return 0;
    }
    if (!trigger_is_valid_zone_name(name)) {
        return err_say(e, -ENOENT, "'%.*s' is not a time zone's name, such as Europe/Berlin",
                       STR_ARG(str_slice(name, 0, TRIGGER_ZONE_NAME_MAX)));
    }
    struct kept *k = map_get(&zones, name);
    if (k != NULL) {
        *ret = k->zone;
        return 0;
    }
    k = mem_zalloc(sizeof *k);
    (void)str_copy(k->name, sizeof k->name, name);
    int rc = load_zone(k, e);
    if (rc == 0 && (rc = map_add(&zones, str_of(k->name), k)) != 0) {
        (void)err_set(e, rc, "cannot read time zone '%s'", k->name);
    }
    if (rc != 0) {
        trigger_zone_free(k->zone);
        mem_free(k);
        return rc;
    }
    *ret = k->zone;
    return 0;
}

/* Reloads a zone whose file has changed. Returns true if the content is different. */
static bool reload_zone(struct kept *k)
{
    struct kept now = { .zone = NULL };

    if (k->former != NULL || load_host_zone(k->name, &now, NULL) != 0) {
        return false; /* the next refresh tries again */
    }
    const bool same = k->file.st_ino != 0 && now.content == k->content;
    k->file = now.file;
    k->content = now.content;
    if (same) {
        trigger_zone_free(now.zone);
        return false;
    }
    k->former = k->zone;
    k->zone = now.zone;
    return true;
}

size_t trigger_zones_refresh(void)
{
    struct kept *k;
    size_t changed = 0;
    size_t pos = 0;

    while ((k = map_next(&zones, &pos)) != NULL) {
        struct stat now;
        AUTO_FD int dirfd = find_host_zone_file(k->name, &now);
        if (dirfd >= 0 && !is_same_file(&now, &k->file)) {
            read_host_tzdata_version(dirfd);
            changed += reload_zone(k);
        }
    }
    return changed;
}

void trigger_zones_free_replaced(void)
{
    struct kept *k;
    size_t pos = 0;

    while ((k = map_next(&zones, &pos)) != NULL) {
        k->former = trigger_zone_free(k->former);
    }
}

const char *trigger_get_zone_data_version(void)
{
    return version[0] != '\0' ? version : "none in use";
}
