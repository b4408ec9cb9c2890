/*
 * sandbox_libraries - how a run finds the libraries of its devices' driver. sys_driver.c makes
 * these paths in the sandbox, and the executor puts them on LD_LIBRARY_PATH.
 */
#ifndef AGENT_SANDBOX_SANDBOX_LIBRARIES_H
#define AGENT_SANDBOX_SANDBOX_LIBRARIES_H

#include "common/buf.h"

/* A folder that holds only links: one for each name of the driver's libraries. */
#define SANDBOX_DRIVER_LIBRARIES "/run/agent/driver"
/* A link to the image's CUDA compatibility libraries. It is there only when they are newer than
 * the host's driver. */
#define SANDBOX_DRIVER_COMPAT "/run/agent/cuda-compat"

enum { SANDBOX_LDCACHE_BYTES_MAX = 4 * 1024 * 1024, SANDBOX_LDCACHE_ADDED_MAX = 1024 };

/* Appends to the empty `out` a copy of `cache`, the contents of glibc's /etc/ld.so.cache, that also
 * lists the libraries in `paths`. The paths are absolute, each with its NUL, and a library is
 * listed by the last part of its path. Among equal names the new entries come first, in their
 * order. Pure. -EBADMSG: `cache` is in no known format. -E2BIG: too many paths. Or the error of
 * `out`. */
int sandbox_ldcache_add(struct str cache, struct str paths, struct buf *out);

#endif
