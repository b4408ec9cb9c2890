#include "common/sys/sys_socket_owner.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/inet_diag.h>
#include <linux/sock_diag.h>
#include <netinet/in.h>
#include <stdio.h>
#include <string.h>

#include "common/sys/sys.h"
#include "common/sys/sys_lines.h"
#include "common/sys/sys_netlink.h"

enum { LOOPBACK_INDEX = 1 };

/* An address and a port in network byte order. An IPv4-mapped address is stored as IPv4. */
struct end {
    uint8_t family;
    uint32_t ip[4];
    uint16_t port;
};

/* The socket that is looked for. A listener's `remote` is zero. */
struct wanted {
    uint8_t protocol;
    struct end local, remote;
};

static struct end convert_address(const void *address)
{
    const struct sockaddr_in *four = address;
    const struct sockaddr_in6 *six = address;

    if (four->sin_family == AF_INET) {
        return (struct end){ AF_INET, { four->sin_addr.s_addr }, four->sin_port };
    }
    struct end x = { .family = AF_INET6, .port = six->sin6_port };
    memcpy(x.ip, &six->sin6_addr, sizeof x.ip);
    const bool is_mapped = x.ip[0] == 0 && x.ip[1] == 0 && x.ip[2] == htonl(0xffff);
    return is_mapped ? (struct end){ AF_INET, { x.ip[3] }, x.port } : x;
}

/* ---- by netlink ---- */

struct request {
    struct nlmsghdr head;
    struct inet_diag_req_v2 body;
};

struct reply {
    struct nlmsghdr head;
    struct inet_diag_msg body;
};

/* The kernel has queued its reply when send() returns. Attributes after the body are cut off. */
static bool exchange(int diag, uint16_t flags, struct inet_diag_req_v2 body, struct reply *ret)
{
    const struct request r = { { .nlmsg_len = sizeof r,
                                 .nlmsg_type = SOCK_DIAG_BY_FAMILY,
                                 .nlmsg_flags = NLM_F_REQUEST | flags },
                               body };

    *ret = (struct reply){ .head.nlmsg_type = NLMSG_ERROR };
    return send(diag, &r, sizeof r, 0) == sizeof r &&
           recv(diag, ret, sizeof *ret, MSG_DONTWAIT) > 0;
}

/* Lists the sockets in no state. The list's end has an error code if the module is missing. */
static bool has_module(int diag, uint8_t protocol)
{
    const struct inet_diag_req_v2 none = { .sdiag_family = AF_INET, .sdiag_protocol = protocol };
    struct reply r;
    int32_t code;

    if (!exchange(diag, NLM_F_DUMP, none, &r) || r.head.nlmsg_type != NLMSG_DONE) {
        return false;
    }
    memcpy(&code, &r.body, sizeof code);
    return code == 0;
}

int sys_socket_owner_open(void)
{
    AUTO_FD int fd = sys_netlink_open(NETLINK_SOCK_DIAG);

    return fd < 0 || (has_module(fd, IPPROTO_TCP) && has_module(fd, IPPROTO_UDP)) ? fd_take(&fd)
                                                                                  : -ENOENT;
}

static bool ask_kernel(int diag, const struct wanted *w, uint32_t *ret_uid)
{
    /* For UDP the kernel takes the two ends of a datagram that would reach the socket. */
    const bool is_udp = w->protocol == IPPROTO_UDP;
    const struct end *src = is_udp ? &w->remote : &w->local;
    const struct end *dst = is_udp ? &w->local : &w->remote;
    struct inet_diag_req_v2 body = {
        .sdiag_family = w->local.family,
        .sdiag_protocol = w->protocol,
        .id = { .idiag_sport = src->port,
                .idiag_dport = dst->port,
                .idiag_if = LOOPBACK_INDEX,
                .idiag_cookie = { INET_DIAG_NOCOOKIE, INET_DIAG_NOCOOKIE } },
    };
    struct reply r;

    memcpy(body.id.idiag_src, src->ip, sizeof src->ip);
    memcpy(body.id.idiag_dst, dst->ip, sizeof dst->ip);
    if (!exchange(diag, 0, body, &r) || r.head.nlmsg_type != SOCK_DIAG_BY_FAMILY) {
        return false;
    }
    /* A closed socket has the inode 0, and the uid 0 whoever had it. In place of a connection that
     * is gone, the kernel gives a listener on the same port. */
    if (r.body.idiag_inode == 0 || (!is_udp && r.body.id.idiag_dport != w->remote.port)) {
        return false;
    }
    *ret_uid = r.body.idiag_uid;
    return true;
}

/* ---- by /proc/net ---- */

enum { HEX_CAP = 48, LINE_MAX_BYTES = 512 };
enum { LOCAL = 1, REMOTE = 2, UID = 7, INODE = 9, COLUMNS };

/* Is this column of a table the address x? With allows_any, a wildcard with x's port counts too. */
static bool is_address(struct str column, const struct end *x, bool allows_any)
{
    const bool is_six = column.n > strlen("0100007F:1D97");
    const struct str any = str_slice(STR("00000000000000000000000000000000"), 0, is_six ? 32 : 8);
    char text[HEX_CAP];

    (void)snprintf(text, sizeof text, "%.*s:%04X", STR_ARG(any), ntohs(x->port));
    if (allows_any && str_eqs(column, text)) {
        return true;
    }
    if (x->family == AF_INET6) {
        (void)snprintf(text, sizeof text, "%08X%08X%08X%08X:%04X", x->ip[0], x->ip[1], x->ip[2],
                       x->ip[3], ntohs(x->port));
    } else {
        (void)snprintf(text, sizeof text, "%s%08X:%04X", is_six ? "0000000000000000FFFF0000" : "",
                       x->ip[0], ntohs(x->port));
    }
    return str_eqs(column, text);
}

static bool match_line(struct str line, const struct wanted *w, uint32_t *ret_uid)
{
    const bool may_be_unconnected = w->protocol == IPPROTO_UDP || w->remote.port == 0;
    struct str words[COLUMNS];
    uint64_t uid = 0;

    for (size_t i = 0; i < COLUMNS; i++) {
        line = str_trim(line);
        if (!str_split(&line, ' ', &words[i])) {
            return false;
        }
    }
    const bool has_remote = (may_be_unconnected && str_ends(words[REMOTE], ":0000")) ||
                            is_address(words[REMOTE], &w->remote, false);
    if (!has_remote || !is_address(words[LOCAL], &w->local, may_be_unconnected) ||
        str_eqs(words[INODE], "0") || str_u64_in(words[UID], 0, UINT32_MAX, &uid) != 0) {
        return false;
    }
    *ret_uid = (uint32_t)uid;
    return true;
}

static bool search_table(const char *path, const struct wanted *w, uint32_t *ret_uid)
{
    const int fd = open(path, O_RDONLY | O_CLOEXEC);
    struct sys_lines lines;
    struct str line;
    bool is_found = false;

    if (fd < 0) {
        return false;
    }
    sys_lines_open(&lines, fd, LINE_MAX_BYTES);
    while (!is_found && sys_lines_next(&lines, &line) == 1) {
        is_found = match_line(line, w, ret_uid);
    }
    sys_lines_close(&lines);
    return is_found;
}

/* ---- look-ups ---- */

static bool find_owner(int diag, const struct wanted *w, uint32_t *ret_uid)
{
    const bool is_udp = w->protocol == IPPROTO_UDP;

    if (diag >= 0) {
        return ask_kernel(diag, w, ret_uid);
    }
    if (w->local.family == AF_INET &&
        search_table(is_udp ? "/proc/net/udp" : "/proc/net/tcp", w, ret_uid)) {
        return true;
    }
    return search_table(is_udp ? "/proc/net/udp6" : "/proc/net/tcp6", w, ret_uid);
}

bool sys_socket_owner_of_client(int diag, int fd, uint32_t *ret_uid)
{
    struct sockaddr_storage ours = { 0 };
    struct sockaddr_storage theirs = { 0 };
    socklen_t len = sizeof ours;
    uint32_t uid = 0;

    if (getsockname(fd, (struct sockaddr *)&ours, &len) != 0 ||
        getpeername(fd, (struct sockaddr *)&theirs, &len) != 0) {
        return false;
    }
    const struct wanted w = { IPPROTO_TCP, convert_address(&theirs), convert_address(&ours) };
    /* If the connection was reset meanwhile, another client may have got the same port. */
    if (!find_owner(diag, &w, &uid) || getpeername(fd, (struct sockaddr *)&theirs, &len) != 0) {
        return false;
    }
    *ret_uid = uid;
    return true;
}

bool sys_socket_owner_of_listener(int diag, const struct sockaddr *at, uint32_t *ret_uid)
{
    const struct wanted w = { .protocol = IPPROTO_TCP, .local = convert_address(at) };

    return find_owner(diag, &w, ret_uid);
}

bool sys_socket_owner_of_sender(int diag, int fd, const struct sockaddr *from, uint32_t *ret_uid)
{
    struct sockaddr_storage ours = { 0 };
    socklen_t len = sizeof ours;

    if (getsockname(fd, (struct sockaddr *)&ours, &len) != 0) {
        return false;
    }
    const struct wanted w = { IPPROTO_UDP, convert_address(from), convert_address(&ours) };
    return find_owner(diag, &w, ret_uid);
}
