/* The owners of sockets on loopback, by netlink and by /proc/net. */
#include <netinet/in.h>
#include <unistd.h>

#include "common/sys/sys.h"
#include "common/sys/sys_socket_owner.h"
#include "tests/lib/cases.h"

/* Returns -1 if the machine lacks that family. */
static int open_bound(int family, int type, struct sockaddr_storage *ret)
{
    const struct sockaddr_in four = { AF_INET, 0, { htonl(INADDR_LOOPBACK) }, { 0 } };
    const struct sockaddr_in6 six = { .sin6_family = AF_INET6, .sin6_addr = IN6ADDR_LOOPBACK_INIT };
    AUTO_FD int fd = socket(family, type | SOCK_CLOEXEC, 0);
    socklen_t len = sizeof *ret;

    if (family == AF_INET ? bind(fd, (const void *)&four, sizeof four) != 0
                          : bind(fd, (const void *)&six, sizeof six) != 0) {
        return -1;
    }
    assert_int_equal(getsockname(fd, (struct sockaddr *)ret, &len), 0);
    return fd_take(&fd);
}

static void check_family(int diag, int family)
{
    struct sockaddr_storage address;
    struct sockaddr_storage other;
    const struct sockaddr *at = (const struct sockaddr *)&address;
    AUTO_FD int listener = open_bound(family, SOCK_STREAM, &address);
    uint32_t uid[3] = { 1, 2, 3 };

    if (listener < 0) {
        assert_int_equal(family, AF_INET6);
        return;
    }
    assert_false(sys_socket_owner_of_listener(diag, at, &uid[0]));
    assert_int_equal(listen(listener, 1), 0);
    assert_true(sys_socket_owner_of_listener(diag, at, &uid[0]));

    const int client = open_bound(family, SOCK_STREAM, &other);
    assert_int_equal(connect(client, at, sizeof address), 0);
    AUTO_FD int server = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
    assert_true(sys_socket_owner_of_client(diag, server, &uid[1]));
    fd_close(client);
    assert_false(sys_socket_owner_of_client(diag, server, &uid[1])); /* the kernel says "root" */

    AUTO_FD int receiver = open_bound(family, SOCK_DGRAM, &other);
    const int sender = open_bound(family, SOCK_DGRAM, &address);
    assert_true(sys_socket_owner_of_sender(diag, receiver, at, &uid[2]));
    fd_close(sender);
    assert_false(sys_socket_owner_of_sender(diag, receiver, at, &uid[2]));
    assert_true(uid[0] == geteuid() && uid[1] == geteuid() && uid[2] == geteuid());
}

TEST(netlink_finds_open_sockets_and_no_closed_ones)
{
    AUTO_FD int diag = sys_socket_owner_open();

    if (diag < 0) {
        skip();
    }
    check_family(diag, AF_INET);
    check_family(diag, AF_INET6);
}

TEST(proc_finds_open_sockets_and_no_closed_ones)
{
    check_family(-1, AF_INET);
    check_family(-1, AF_INET6);
}
