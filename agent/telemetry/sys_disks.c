/* Stacked disks. In sysfs, a disk with "slaves" is built on other disks, and a disk with "holders"
 * is part of another. */
#include <dirent.h>
#include <fcntl.h>
#include <stdio.h>

#include "agent/telemetry/sys_disks.h"
#include "common/insist.h"
#include "common/sys/sys_fd.h"

static struct telemetry_disks known;
static int sys_root = -1;

void telemetry_disks_below(int root)
{
    sys_root = root;
}

/* Does the disk's sysfs directory `which` have any entry? */
static bool has_any(const char *device, const char *which)
{
    char path[96];
    bool any = false;
    struct dirent *entry;

    (void)snprintf(path, sizeof(path), "%ssys/dev/block/%s/%s", sys_root < 0 ? "/" : "", device,
                   which);
    int fd = openat(sys_root, path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *d = fd < 0 ? NULL : fdopendir(fd);
    if (d == NULL) {
        fd_close(fd);
        return false;
    }
    while (!any && (entry = readdir(d)) != NULL) {
        any = entry->d_name[0] != '.';
    }
    (void)closedir(d);
    return any;
}

static bool is_known(struct str device)
{
    for (size_t i = 0; i < known.len; i++) {
        if (str_eqs(device, known.v[i].device)) {
            return true;
        }
    }
    return false;
}

static bool is_device(struct str s)
{
    return s.n > 0 && s.n < sizeof(known.v[0].device) && str_has_only(s, STR_DIGITS ":");
}

/* A disk's position in its stack is fixed when the disk is created, so each disk is looked up only
 * once. */
const struct telemetry_disks *telemetry_disks_of(enum telemetry_file file, struct str text)
{
    struct str line;
    struct str device;

    if (file != TELEMETRY_V2_IO_STAT && file != TELEMETRY_V1_IO_SERVICE_BYTES &&
        file != TELEMETRY_V1_IO_SERVICED) {
        return NULL;
    }
    while (known.len < ARRAY_LEN(known.v) && str_split(&text, '\n', &line)) {
        if (!str_split(&line, ' ', &device) || !is_device(device) || is_known(device)) {
            continue;
        }
        struct telemetry_disk *d = &known.v[known.len++];
        (void)str_copy(d->device, sizeof(d->device), device);
        /* A loop device (major 7) counts as stacked on the disk that holds its file. */
        d->place = str_starts(device, "7:") && !has_any(d->device, "holders") ? TELEMETRY_DISK_TOP
                   : !has_any(d->device, "slaves") ? TELEMETRY_DISK_BOTTOM
                   : has_any(d->device, "holders") ? TELEMETRY_DISK_MIDDLE
                                                   : TELEMETRY_DISK_TOP;
    }
    return &known;
}
