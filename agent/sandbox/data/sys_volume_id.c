/*
 * Gives a volume's directory an id, which is the same on all nodes that see this directory.
 *
 * The first node writes a random number into an extended attribute of the directory; a file there
 * would keep programs such as initdb from using the directory. `cp -a` copies the attribute too, so
 * it also has the directory's time of birth, and the id includes the inode number. Jobs also
 * see the mounts below the directory, so the id includes their places and their own ids.
 */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>

#include "agent/sandbox/sys_data.h"
#include "common/map.h"
#include "common/volume.h"

enum { TEXT_CAP = 64 };

static bool read_attribute(const char *path, uint64_t birth_us, char dst[TEXT_CAP])
{
    const ssize_t len = getxattr(path, VOLUME_ATTRIBUTE, dst, TEXT_CAP - 1);
    struct str rest = { dst, len > 0 ? (size_t)len : 0 };
    struct str number;
    uint64_t made_for_us = 0;

    dst[rest.n] = '\0';
    return str_split(&rest, ' ', &number) && str_u64(rest, &made_for_us) == 0 &&
           (made_for_us == birth_us || made_for_us == 0 || birth_us == 0);
}

/* Reads the attribute, after writing it if it is missing or was copied from another directory. */
static bool read_or_create_attribute(const char *path, bool may_write, uint64_t birth_us,
                                     char dst[TEXT_CAP])
{
    if (read_attribute(path, birth_us, dst)) {
        return true;
    }
    if (may_write) {
        /* Of two nodes that create it at once, one fails and reads the other's. */
        const int how = dst[0] == '\0' ? XATTR_CREATE : XATTR_REPLACE;
        (void)snprintf(dst, TEXT_CAP, "%016" PRIx64 " %" PRIu64, sys_random_u64(), birth_us);
        (void)setxattr(path, VOLUME_ATTRIBUTE, dst, strlen(dst), how);
    }
    return read_attribute(path, birth_us, dst);
}

/* Returns 0 if the file system does not tell. */
static uint64_t get_birth_us(const struct statx *st)
{
    if ((st->stx_mask & STATX_BTIME) == 0) {
        return 0;
    }
    return (uint64_t)st->stx_btime.tv_sec * 1000000 + st->stx_btime.tv_nsec / 1000;
}

/* The device's number is left out, because it may change with each mount. */
void sandbox_volume_format_inode(int dir, char dst[VOLUME_INODE_CAP])
{
    struct statx st = { .stx_mask = 0 };

    (void)statx(dir, "", AT_EMPTY_PATH, STATX_INO | STATX_BTIME, &st);
    (void)snprintf(dst, VOLUME_INODE_CAP, "%" PRIu64 " %" PRIu64, (uint64_t)st.stx_ino,
                   get_birth_us(&st));
}

/* Returns false if the directory has no id. `source` is the device or export that it is on. */
static bool identify_directory(const struct volume *v, const char *path, const char *source,
                               uint64_t *ret)
{
    char text[TEXT_CAP] = "";
    const char *origin = text;
    struct statx st = { .stx_mask = 0 };

    (void)statx(AT_FDCWD, path, 0, STATX_INO | STATX_BTIME, &st);
    uint64_t device = 0;
    if (!read_or_create_attribute(path, !v->read_only, get_birth_us(&st), text)) {
        if (v->is_shared) {
            return false; /* [volumes] says `shared`, and nothing here can check that */
        }
        if (strchr(source, ':') != NULL || str_starts(str_of(source), "//")) {
            origin = source; /* a file server's export */
        } else {
            (void)sys_boot_id(text);
            device = (uint64_t)st.stx_dev_major << 32 | st.stx_dev_minor;
        }
    }
    *ret = map_hash(st.stx_ino, device, origin, strlen(origin));
    return true;
}

/* Takes the first entry from volume_state.submounts. */
static bool take_submount(struct str *rest, struct str *ret_point, struct str *ret_source)
{
    return rest->n != 0 && str_split(rest, '\0', ret_point) && str_split(rest, '\0', ret_source);
}

static bool has_mount_at(struct str submounts, struct str point)
{
    for (struct str other, source; take_submount(&submounts, &other, &source);) {
        if (str_eq(other, point)) {
            return true;
        }
    }
    return false;
}

void sandbox_volume_identify(const struct volume *v, const char *path, struct volume_state *state)
{
    const size_t path_len = strlen(path);
    struct str rest = buf_str(&state->submounts);
    uint64_t id = 0;

    state->id[0] = '\0';
    if (!identify_directory(v, path, state->source, &id)) {
        return;
    }
    /* The submounts' hashes are added up, so that the id does not depend on the order in which a
     * node has mounted them. */
    for (struct str point, source; take_submount(&rest, &point, &source);) {
        uint64_t below = 0;
        if (!has_mount_at(rest, point)) { /* or else a later mount covers this one */
            (void)identify_directory(v, point.p, source.p, &below);
            id += map_hash(below, 0, point.p + path_len, point.n - path_len);
        }
    }
    (void)snprintf(state->id, sizeof state->id, "%016" PRIx64, id);
}
