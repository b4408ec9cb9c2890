/*
 * service - parses a line of [services] in agent.conf: a TCP server that the operator offers to
 * jobs, which reach it on their own loopback interface. Pure.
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

/* A parsed line. The slices point into the line's text. */
struct service {
    struct str name;
    struct str jobs; /* patterns for str_matches(); empty: all jobs, and one-off runs */
    bool is_ip6;
    uint8_t addr[16]; /* the server's address, to which the node connects */
    uint16_t port;
    uint16_t run_port; /* the port on the run's own 127.0.0.1 */
};

/* Consumes and parses the next valid line of `lines`, the text of [services] with one "name=value"
 * per line. Returns false if none is left. */
bool service_next(struct str *lines, struct service *ret);
/* Finds the service with this name for a job ("" for a one-off run). Returns -ENOENT if there is
 * none, or -EPERM if the job may not use it. */
int service_find(const char *lines, struct str name, const char *job, struct service *ret,
                 struct err *e);
/* Checks that each line is valid, that no two services have the same run_port, and that no service
 * points at own_ports, the agent's own ports. Returns 0 or -EINVAL. */
int service_check_all(const char *lines, const uint16_t *own_ports, size_t own_len, struct err *e);

#endif
