/*
 * volume - a line of [volumes] in agent.conf: a directory that the operator allows to jobs. Pure.
 *
 *   shared = /srv/shared, owner=5000:5000, jobs=render-*
 */
#ifndef COMMON_VOLUME_H
#define COMMON_VOLUME_H

#include <stdbool.h>
#include <stdint.h>

#include "common/err.h"
#include "common/str.h"

enum { VOLUME_COUNT_MAX = 32, VOLUME_PATH_MAX = 1023, VOLUME_JOBS_MAX = 127 };

/* The texts point into the line. */
struct volume {
    struct str name;
    struct str path; /* absolute, without a slash at its end */
    struct str jobs; /* patterns for str_matches(); empty: all jobs, and one-offs */
    bool read_only;
    bool server_ids; /* no ids are mapped */
    bool host_ids;   /* jobs see the ids 0 to 65535 as they are on the host; needs read_only */
    bool has_owner;
    uint32_t uid, gid;
};

/* line: "name=value", as the settings keep it. -EINVAL. */
int volume_parse(struct str line, struct volume *ret, struct err *e);
/* The directory of the system, or data_dir, that forbids a volume at this path; NULL: none does. */
const char *volume_forbidden_by(struct str path, const char *data_dir);
/* Each line by itself, and that no volume lies below another. -EINVAL. */
int volume_check_all(const char *lines, const char *data_dir, struct err *e);

#endif
