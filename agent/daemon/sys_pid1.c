/*
 * As process 1 of a container, `agent serve` runs the launcher in a child. The reason: the launcher
 * moves into an empty root, and `podman exec` and `kubectl exec` enter the root of process 1.
 */
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/daemon/daemon.h"
#include "common/insist.h"

/* Passes signals on and reaps orphans. Returns the child's exit code.
 *
 * A child that exits with 0 without a stop signal has left its cluster. Then this waits for such a
 * signal, because Kubernetes restarts a container that exits, and the node would rejoin.
 *
 * An idle runner's container exits at once, with 0. Container engines take every other code for a
 * failure, so a Job of Kubernetes could not complete. */
static int supervise(pid_t child, const sigset_t *signals)
{
    bool is_stopping = false;
    int code = -1; /* -1: the child lives */

    while (code < 0 || (code == 0 && !is_stopping)) {
        const int number = sigwaitinfo(signals, NULL);
        int status = 0;
        is_stopping = is_stopping || number == SIGTERM || number == SIGINT || number == SIGQUIT;
        if (code < 0 && number > 0 && number != SIGCHLD) {
            (void)kill(child, number);
        }
        for (pid_t ended; (ended = waitpid(-1, &status, WNOHANG)) > 0;) {
            if (code >= 0 || ended != child) {
                continue;
            }
            code = WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status);
            if (code == 0 && !is_stopping) {
                (void)fputs("agent serve: this node has left its cluster, and waits until its "
                            "container is stopped; restart the container to rejoin\n",
                            stderr);
            }
        }
    }
    return code == DAEMON_IDLE ? 0 : code;
}

int daemon_leave_pid1(struct err *e)
{
    static const int wanted[] = { SIGTERM, SIGINT, SIGQUIT, SIGHUP, SIGCHLD };
    sigset_t signals;
    sigset_t before;

    if (getpid() != 1) {
        return 0;
    }
    (void)sigemptyset(&signals);
    for (size_t i = 0; i < ARRAY_LEN(wanted); i++) {
        (void)sigaddset(&signals, wanted[i]);
    }
    (void)sigprocmask(SIG_BLOCK, &signals, &before);
    const pid_t child = fork();
    if (child > 0) {
        _exit(supervise(child, &signals));
    }
    const int rc =
        child < 0 ? err_set(e, -errno, "cannot start the launcher, the process that starts runs")
                  : 0;
    (void)sigprocmask(SIG_SETMASK, &before, NULL);
    return rc;
}
