/*
 * sys_environment - finds out whether this machine or container lets a node make sandboxes.
 *
 * `agent serve`, `agent doctor` and packaging/preflight.c share this test, so that all three name
 * the same cause. The test forks, and changes nothing outside its child processes.
 */
#ifndef COMMON_SYS_ENVIRONMENT_H
#define COMMON_SYS_ENVIRONMENT_H

#include <stdbool.h>

#include "common/err.h"
#include "common/settings.h"

enum sys_obstacle_kind {
    SYS_OBSTACLE_NONE,
    SYS_OBSTACLE_NOT_ROOT,
    SYS_OBSTACLE_PRIVILEGES, /* root may not mount or lacks a capability, as in a container */
    SYS_OBSTACLE_KERNEL,     /* the system calls for mounts are missing */
    SYS_OBSTACLE_OVERLAY,    /* the kernel has no overlay file system */
    SYS_OBSTACLE_USERNS,     /* user namespaces are refused */
    SYS_OBSTACLE_IDS,        /* the container has too few ids from sandbox.uid_base on */
    SYS_OBSTACLE_DATA_DIR,   /* the data directory cannot hold every image */
};

struct sys_obstacle {
    enum sys_obstacle_kind kind;
    bool is_fatal;    /* no node can start; otherwise only some runs fail */
    struct err cause; /* what was found */
    const char *cure; /* what the user can do; a static string */
};

/* Returns a fatal obstacle if there is any, and else the first other one. Reads node.data_dir,
 * which need not exist, node.slots and sandbox.uid_base. */
struct sys_obstacle sys_environment_find_obstacle(const struct settings *s);

/* Copies the path dir to dst, or its nearest existing ancestor if dir does not exist. */
void sys_environment_find_existing_dir(const char *dir, char dst[SETTINGS_PATH_MAX]);

/* Calls probe(arg) in a child process. Returns the probe's result, which is 0 or a positive errno
 * value, or ECHILD if the child was killed. */
int sys_environment_run_probe(int (*probe)(const void *arg), const void *arg);

#endif
