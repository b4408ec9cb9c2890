/*
 * Connects a socket to the node. The HTTP client would resolve the name on a pool thread, but a
 * command must stay single-threaded: it forks, and it blocks signals to read them from a signalfd.
 */
#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <sys/socket.h>

#include "agent/cli/sys_cli.h"
#include "common/insist.h"
#include "common/sys/sys.h"

/* Returns a socket that is connecting to the address in ctx->dialed, or -Exxx. */
static int begin_connection(const struct cli_ctx *ctx)
{
    const struct sockaddr *to = (const struct sockaddr *)&ctx->dialed.to;
    AUTO_FD int fd = socket(to->sa_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);

    if (fd < 0 || (connect(fd, to, ctx->dialed.len) != 0 && errno != EINPROGRESS)) {
        return -errno;
    }
    int on = 1;
    /* TCP keep-alive tells a machine that is gone from a run that is silent for hours. */
    static const struct {
        int name, value;
    } keep[] = { { TCP_KEEPIDLE, 20 }, { TCP_KEEPINTVL, 5 }, { TCP_KEEPCNT, 4 } };
    (void)setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof(on));
    for (size_t i = 0; i < ARRAY_LEN(keep); i++) {
        (void)setsockopt(fd, IPPROTO_TCP, keep[i].name, &keep[i].value, sizeof(keep[i].value));
    }
    return fd_take(&fd);
}

int cli_dial_await(int fd, int timeout_ms)
{
    const int ready = poll(&(struct pollfd){ .fd = fd, .events = POLLOUT }, 1, timeout_ms);
    int status = 0;
    socklen_t n = sizeof(status);

    if (ready <= 0) {
        return ready == 0 ? -ETIMEDOUT : -errno;
    }
    return getsockopt(fd, SOL_SOCKET, SO_ERROR, &status, &n) != 0 ? -errno : -status;
}

static void choose_address(struct cli_ctx *ctx, const struct addrinfo *a)
{
    memcpy(ctx->dialed.addr, ctx->addr, sizeof ctx->addr);
    memcpy(&ctx->dialed.to, a->ai_addr, a->ai_addrlen);
    ctx->dialed.len = a->ai_addrlen;
}

static int connect_one(struct cli_ctx *ctx, const struct addrinfo *a, int timeout_ms, int *ret_fd)
{
    choose_address(ctx, a);
    AUTO_FD int fd = begin_connection(ctx);
    const int rc = fd < 0 ? fd : cli_dial_await(fd, timeout_ms);
    if (rc == 0) {
        *ret_fd = fd_take(&fd);
    }
    return rc;
}

static const struct outbound_proxy *find_proxy(const struct cli_ctx *ctx)
{
    return outbound_proxy_for(&ctx->outbound, ctx->tls != NULL, ctx->host, ctx->port);
}

static int nobody(const struct cli_ctx *ctx, int code, const char *why, struct err *e)
{
    const struct outbound_proxy *proxy = find_proxy(ctx);
    if (proxy != NULL) {
        return err_say(e, code, "no proxy answers at %s:%u: %s (check AGENT_PROXY)", proxy->host,
                       proxy->port, why);
    }
    return err_say(e, code,
                   "no node answers at %s: %s (start one with 'agent serve', or name another with "
                   "--node or AGENT_ADDR)",
                   ctx->addr, why);
}

/* Returns the result of getaddrinfo(). */
static int resolve(const struct cli_ctx *ctx, struct addrinfo **ret)
{
    const struct outbound_proxy *proxy = find_proxy(ctx);
    char port[8];
    (void)snprintf(port, sizeof(port), "%u", (unsigned)(proxy != NULL ? proxy->port : ctx->port));
    const struct addrinfo hints = { .ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV };
    return getaddrinfo(proxy != NULL ? proxy->host : ctx->host, port, &hints, ret);
}

int cli_dial_begin(struct cli_ctx *ctx)
{
    struct addrinfo *list = NULL;

    if (ctx->access.is_dev) {
        return -EOPNOTSUPP; /* only cli_dial() checks who listens there */
    }
    if (strcmp(ctx->dialed.addr, ctx->addr) != 0) {
        if (resolve(ctx, &list) != 0) {
            return -EHOSTUNREACH;
        }
        choose_address(ctx, list);
        freeaddrinfo(list);
    }
    return begin_connection(ctx);
}

int cli_dial(struct cli_ctx *ctx, int timeout_ms, int *ret_fd, struct err *e)
{
    struct addrinfo *list = NULL;
    int rc = resolve(ctx, &list);
    if (rc != 0) {
        return nobody(ctx, -EHOSTUNREACH, gai_strerror(rc), e);
    }
    rc = -EHOSTUNREACH;
    for (const struct addrinfo *a = list; a != NULL && rc != 0; a = a->ai_next) {
        rc = connect_one(ctx, a, timeout_ms, ret_fd);
    }
    freeaddrinfo(list);
    if (ctx->access.is_dev && cli_dev_check_listener(&ctx->access, e) != 0) {
        *ret_fd = rc == 0 ? fd_close(*ret_fd) : *ret_fd;
        return -ESTALE;
    }
    return rc == 0 ? 0 : nobody(ctx, rc, strerrordesc_np(-rc), e);
}
