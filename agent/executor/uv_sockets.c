/* Passes each socket of a newly started sandbox to the part of the node that serves it. */
#include <netinet/in.h>
#include <stdio.h>
#include <sys/socket.h>

#include "agent/executor/uv_executor_internal.h"
#include "common/mem.h"
#include "common/sys/sys_fd.h"

void executor_set_sockets(struct node *n, const struct executor_sockets *sockets)
{
    n->executor->sockets = sockets != NULL ? *sockets : (struct executor_sockets){ 0 };
}

void executor_run_token(const struct node *n, struct ulid run, uint32_t attempt,
                        char dst[TOKEN_TEXT_CAP])
{
    char dir[SANDBOX_DIR_CAP];
    char purpose[SANDBOX_DIR_CAP + 16];
    uint8_t secret[HMAC_BYTES_MAX];

    sandbox_dir_name(run, attempt, dir);
    (void)snprintf(purpose, sizeof purpose, "task token %s", dir);
    dst[0] = '\0';
    if (cluster_secret_derive(n, str_of(purpose), secret) == 0) {
        (void)token_format(secret, dst);
    }
    mem_wipe(secret, sizeof secret);
}

static uint16_t port_of(int fd)
{
    struct sockaddr_in at = { .sin_port = 0 };
    socklen_t size = sizeof at;

    return getsockname(fd, (struct sockaddr *)&at, &size) == 0 ? ntohs(at.sin_port) : 0;
}

void executor_ports_started(struct node *n, const struct run *run, const struct job *job,
                            struct sandbox_started *s)
{
    const struct executor_sockets *to = &n->executor->sockets;

    while (s->ports_len > 0) {
        const int fd = s->port_fds[--s->ports_len];
        const uint16_t port = port_of(fd);
        if (run != NULL && port != NEEDS_API_PORT) {
            executor_service_listen(n, s->run, run->job, port, fd);
        } else if (run != NULL && to->api != NULL) {
            const struct executor_sandbox sandbox = { s->run, s->attempt, run, job };
            to->api(to->arg, &sandbox, fd);
        } else {
            fd_close(fd);
        }
    }
}

void executor_terminal_started(struct node *n, const struct run *run, struct sandbox_started *s)
{
    const struct executor_sockets *to = &n->executor->sockets;
    const int fd = fd_take(&s->door_fd);

    if (fd >= 0 && run != NULL && run->debug != RUN_DEBUG_NONE && to->terminal != NULL) {
        to->terminal(to->arg, run, fd);
    } else {
        fd_close(fd);
    }
}

struct run_refused executor_sockets_ended(struct node *n, const struct sandbox_ended *s)
{
    const struct executor_sockets *to = &n->executor->sockets;

    if (to->ended != NULL) {
        to->ended(to->arg, s->run, s->result.exit_code);
    }
    return executor_services_end(n, s->run);
}
