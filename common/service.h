/*
 * service - a line of [services] in agent.conf: a TCP server that the operator offers to jobs, on
 * their own loopback. Pure.
 *
 *   postgres = 127.0.0.1:5432, port=15432, jobs=backup-*
 */
#ifndef COMMON_SERVICE_H
#define COMMON_SERVICE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/err.h"
#include "common/str.h"

enum { SERVICE_COUNT_MAX = 32 };

/* The texts point into the line. */
struct service {
    struct str name;
    struct str jobs; /* patterns for str_matches(); empty: all jobs, and one-offs */
    bool is_ip6;
    uint8_t addr[16]; /* where the node connects to */
    uint16_t port;
    uint16_t run_port; /* where a run finds the service, at 127.0.0.1 */
};

/* Takes the next valid line from `lines`, which are as the settings keep them. False: none is left.
 */
bool service_next(struct str *lines, struct service *ret);
/* The service of this name, if the job ("": a one-off) may use it. -ENOENT, -EPERM. */
int service_find(const char *lines, struct str name, const char *job, struct service *ret,
                 struct err *e);
/* Checks each line, that no two services have the same run_port, and that none leads to one of
 * own_ports, which are the agent's. -EINVAL. */
int service_check_all(const char *lines, const uint16_t *own_ports, size_t own_len, struct err *e);

#endif
