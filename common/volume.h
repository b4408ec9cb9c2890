/*
 * volume - parses a line of [volumes] in agent.conf: a directory that jobs may mount. Pure.
 *
 *   shared = /srv/shared, owner=5000:5000, jobs=render-*
 */
#ifndef COMMON_VOLUME_H
#define COMMON_VOLUME_H

#include <stdbool.h>
#include <stdint.h>

#include "common/err.h"
#include "common/str.h"

#define VOLUME_PER_NODE "per-node"
/* The extended attribute of a volume's directory: "RANDOM BIRTH", where a birth of 0 is unknown. */
#define VOLUME_ATTRIBUTE "user.agent.volume"

enum { VOLUME_COUNT_MAX = 32, VOLUME_PATH_MAX = 1023, VOLUME_JOBS_MAX = 127 };

/* A parsed line. The slices point into the line's text. */
struct volume {
    struct str name;
    struct str path; /* absolute, without a trailing slash */
    struct str jobs; /* patterns for str_matches(); empty: all jobs, and one-off runs */
    bool read_only;
    bool is_shared; /* the directory outlives this machine, so a runner may offer it for writing */
    bool is_per_node; /* each node has its own data under this name, and that is intended */
    bool server_ids;  /* ids=server: user and group ids are not mapped */
    bool host_ids;    /* jobs see the ids 0 to 65535 as they are on the host; needs read_only */
    bool has_owner;
    uint32_t uid, gid;
};

/* Parses one "name=value" line of [volumes]. Returns 0 or -EINVAL. */
int volume_parse(struct str line, struct volume *ret, struct err *e);
/* Returns the protected directory (a system directory or data_dir) that a volume at this path would
 * expose, or NULL if the path is allowed. */
const char *volume_forbidden_by(struct str path, const char *data_dir);
/* Checks that each line is valid and that no volume lies below another. Returns 0 or -EINVAL. */
int volume_check_all(const char *lines, const char *data_dir, struct err *e);

#endif
