/*
 * cdi - turns the texts of CDI (Container Device Interface) files into a list of devices. Pure: it
 * queries the host only through struct hardware_cdi_host. sys_cdi.h reads the files.
 *
 * In these files a "node" is a device node such as /dev/nvidia0, "edits" are a CDI file's
 * containerEdits, and a device that is "out" is listed, but cannot be used by jobs.
 */
#ifndef AGENT_HARDWARE_CDI_H
#define AGENT_HARDWARE_CDI_H

#include <stddef.h>
#include <stdint.h>

#include "common/err.h"
#include "common/json.h"
#include "common/str.h"

enum {
    HARDWARE_CDI_DIRS_MAX = 8,
    HARDWARE_CDI_FILES_MAX = 64, /* in all directories */
    HARDWARE_CDI_FILE_BYTES_MAX = 1024 * 1024,
    HARDWARE_CDI_BYTES_MAX = 4 * 1024 * 1024, /* the sum over all files */
    HARDWARE_CDI_ALL_NAMES_MAX = 1024,        /* device names in all files */
    HARDWARE_CDI_PROBLEMS_MAX = 128,
    HARDWARE_CDI_KINDS_MAX = 8,
    HARDWARE_CDI_DEVICES_MAX = 128,
    HARDWARE_CDI_NAME_MAX = 63,  /* bytes of a device's kind ("nvidia.com/gpu") or of its name */
    HARDWARE_CDI_PATH_MAX = 511, /* bytes of a path or of a link's target */
    /* The limits below hold for one device. */
    HARDWARE_CDI_NAMES_MAX = 8,
    HARDWARE_CDI_NODES_MAX = 64,
    HARDWARE_CDI_MOUNTS_MAX = 256,
    HARDWARE_CDI_LINKS_MAX = 256,
    HARDWARE_CDI_ENV_MAX = 128,
    HARDWARE_CDI_FOLDERS_MAX = 32,
    HARDWARE_CDI_LIBRARIES_MAX = 512,
};

struct hardware_cdi; /* holds the files' texts, as they were read */

struct hardware_cdi_host {
    /* Gets st_mode and st_rdev of a path, following links. Returns 0 or -Exxx. */
    int (*stat)(void *arg, const char *path, uint32_t *ret_mode, uint64_t *ret_number);
    /* Copies the SONAME of a 64-bit library into dst[cap]. Returns 0, or -Exxx if it has none. */
    int (*soname)(void *arg, const char *path, char *dst, size_t cap);
    void *arg;
};

/* Parses the texts, and writes the members "devices" and "device_problems" (see README.md) into the
 * open JSON object. `unhealthy` has one name per line; `kept` (the setting devices.not, may be
 * NULL) has comma-separated names. Devices with such a name, "kind=name" or just "name", are marked
 * unusable. Bad files are not an error. After -ENOBUFS (w's buffer is full), discard the output. */
int hardware_cdi_report(const struct hardware_cdi *c, const struct hardware_cdi_host *host,
                        struct str unhealthy, const char *kept, struct json_w *w, struct err *e);

#endif
