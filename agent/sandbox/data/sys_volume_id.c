/*
 * Gives a volume's directory an id, which is the same on all nodes that see this directory.
 *
 * The first node writes a random number into an extended attribute of the directory; a file there
 * would keep programs such as initdb from using the directory. `cp -a` copies the attribute too, so
 * it also has the directory's time of birth, and the id includes the inode number.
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

#define ATTRIBUTE "user.agent.volume" /* "RANDOM BIRTH", where a birth of 0 is unknown */

enum { TEXT_CAP = 64 };

static bool read_attribute(const char *path, uint64_t birth_us, char dst[TEXT_CAP])
{
    const ssize_t len = getxattr(path, ATTRIBUTE, dst, TEXT_CAP - 1);
    struct str rest = { dst, len > 0 ? (size_t)len : 0 };
    struct str number;
    uint64_t made_for_us = 0;

    dst[rest.n] = '\0';
    return str_split(&rest, ' ', &number) && str_u64(rest, &made_for_us) == 0 &&
           (made_for_us == birth_us || made_for_us == 0 || birth_us == 0);
}

static bool provide_attribute(const char *path, bool may_write, uint64_t birth_us,
                              char dst[TEXT_CAP])
{
    if (read_attribute(path, birth_us, dst)) {
        return true;
    }
    if (may_write) {
        /* Of two nodes that create it at once, one fails and reads the other's. */
        const int how = dst[0] == '\0' ? XATTR_CREATE : XATTR_REPLACE;
        (void)snprintf(dst, TEXT_CAP, "%016" PRIx64 " %" PRIu64, sys_random_u64(), birth_us);
        (void)setxattr(path, ATTRIBUTE, dst, strlen(dst), how);
    }
    return read_attribute(path, birth_us, dst);
}

void sandbox_volume_identify(const struct volume *v, const char *path, struct volume_state *state)
{
    char text[TEXT_CAP] = "";
    const char *origin = text;
    struct statx st = { .stx_mask = 0 };

    state->id[0] = '\0';
    (void)statx(AT_FDCWD, path, 0, STATX_INO | STATX_BTIME, &st);
    const uint64_t birth_us =
        (st.stx_mask & STATX_BTIME) != 0
            ? (uint64_t)st.stx_btime.tv_sec * 1000000 + st.stx_btime.tv_nsec / 1000
            : 0;
    uint64_t device = 0;
    if (!provide_attribute(path, !v->read_only, birth_us, text)) {
        if (v->is_shared) {
            return; /* the operator's word is all that is known */
        }
        if (strchr(state->source, ':') != NULL || str_starts(str_of(state->source), "//")) {
            origin = state->source; /* a file server's export */
        } else {
            (void)sys_boot_id(text);
            device = (uint64_t)st.stx_dev_major << 32 | st.stx_dev_minor;
        }
    }
    (void)snprintf(state->id, sizeof state->id, "%016" PRIx64,
                   map_hash(st.stx_ino, device, origin, strlen(origin)));
}
