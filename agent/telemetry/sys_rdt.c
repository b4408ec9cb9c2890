/* Reads the counters of a resctrl monitoring group, summed over its cache domains. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "agent/telemetry/sys_rdt.h"
#include "common/sys/sys_fd.h"

ssize_t telemetry_rdt_pread(int fd, char *dst, size_t cap)
{
    static const char again[] = "Unavailable";
    ssize_t n = 0;

    for (int i = 0; i < 2; i++) {
        do {
            n = pread(fd, dst, cap, 0);
        } while (n < 0 && errno == EINTR);
        if (n < (ssize_t)sizeof(again) - 1 || memcmp(dst, again, sizeof(again) - 1) != 0) {
            break;
        }
    }
    return n;
}

/* Reads the counter file `name` in the directory of one cache domain, and adds its number to r.
 * Returns false if the file holds no number. */
static bool domain_read(int dir, const char *domain, const char *name, enum telemetry_file file,
                        struct telemetry_reading *r)
{
    char path[320];
    char text[64];

    (void)snprintf(path, sizeof(path), "%s/%s", domain, name);
    AUTO_FD int fd = openat(dir, path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    ssize_t n = fd < 0 ? -1 : telemetry_rdt_pread(fd, text, sizeof(text));
    return n > 0 && telemetry_parse(file, (struct str){ text, (size_t)n }, r) == 0;
}

uint32_t telemetry_rdt_read(int dir, struct telemetry_reading *r)
{
    /* A buffer for getdents64(). The directory is reopened below, because its read offset is shared
     * with other users of `dir`. */
    union {
        struct dirent64 first;
        char bytes[4096];
    } room;
    uint32_t cut = 0;
    long n = 0;

    AUTO_FD int fd = openat(dir, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    while (fd >= 0 && (n = syscall(SYS_getdents64, fd, &room, sizeof(room))) > 0) {
        for (long at = 0; at < n;) {
            const struct dirent64 *d = (const void *)(room.bytes + at);
            at += d->d_reclen;
            if (strncmp(d->d_name, "mon_L3_", 7) != 0) {
                continue;
            }
            if (!domain_read(dir, d->d_name, "llc_occupancy", TELEMETRY_RDT_LLC, r)) {
                cut |= TELEMETRY_HAS_LLC;
            }
            if (!domain_read(dir, d->d_name, "mbm_total_bytes", TELEMETRY_RDT_MBM, r) &&
                !domain_read(dir, d->d_name, "mbm_local_bytes", TELEMETRY_RDT_MBM, r)) {
                cut |= TELEMETRY_HAS_MBM;
            }
        }
    }
    return fd < 0 || n < 0 ? TELEMETRY_HAS_LLC | TELEMETRY_HAS_MBM : cut;
}
