/*
 * daemon - `agent serve`: the launcher's side (root: configuration, listening sockets, then
 * sandbox_launcher_main) and the agent process that the launcher starts out of the same binary.
 */
#ifndef AGENT_DAEMON_H
#define AGENT_DAEMON_H

#include <stddef.h>

#include "common/settings.h"

/* The word in argv[1] that makes this binary an agent process. It is not a command for users: it
 * works only with the descriptors that the launcher passes on. */
#define DAEMON_AGENT_WORD "node-process"

/* The descriptors that the agent process inherits, in the order of
 * sandbox_launcher_config.listen_fds. The last two exist only when gossip.listen is set. */
enum {
    DAEMON_FD_HTTP,
    DAEMON_FD_SETTINGS,
    DAEMON_FD_SECRETS,
    DAEMON_FD_STATUS, /* an eventfd: the exit status of `agent serve`, unless that is 0 */
    DAEMON_FD_GOSSIP_UDP,
    DAEMON_FD_GOSSIP_TCP,
    DAEMON_FDS
};

/* Exit statuses after which the systemd unit does not restart the node. */
enum {
    DAEMON_NEEDS_OPERATOR = 2, /* a fault that no restart mends */
    DAEMON_IDLE = 10,          /* a runner has had no work for cluster.leave_when_idle */
};

struct daemon_options {
    const char *config; /* path of agent.conf; NULL: use the built-in defaults */
    const char *const *overrides;
    size_t overrides_len;
    const struct daemon_dev *dev; /* NULL for `agent serve` */
};

/* What `agent dev` has prepared for daemon_serve(), which it calls in its user namespace. */
struct daemon_dev {
    int listen_fd;
    void (*on_ready)(const struct settings *s);
};

/* If the setting gossip.join has an entry exec:PROGRAM, forks a process that runs PROGRAM
 * periodically to find other members (sys_finder.c). */
int daemon_finder_start(const struct settings *s, struct err *e);

/* If this is process 1, forks and returns only in the child; the parent stays to forward signals
 * (sys_pid1.c). */
int daemon_leave_pid1(struct err *e);

/* sys_owner.c: gives the files of a former node.user in the data directory to the present one. Does
 * nothing while another node runs there. */
int daemon_give_data_to_user(const struct settings *s, struct err *e);

/* The main functions of `agent serve`, `agent dev` and the agent process. They return the exit
 * status. */
int daemon_dev(const struct daemon_options *opt);
int daemon_serve(const struct daemon_options *opt);
int daemon_agent(int argc, char **argv);

#endif
