/* probe_port ADDRESS PORT CONNECTIONS closed|unacknowledged: a server that binds its port without
 * SO_REUSEADDR, takes connections from itself, and closes them first. "closed": they end in order,
 * which leaves TIME_WAIT. "unacknowledged": the server hears nothing more from its clients, so the
 * kernel keeps its sockets after it has ended.
 */
#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

static int must(int rc, const char *what)
{
    if (rc < 0) {
        perror(what);
        exit(1);
    }
    return rc;
}

int main(int argc, char **argv)
{
    const int ttl = 255; /* no packet on the loopback has one this high */
    struct sockaddr_storage at = { 0 };
    struct sockaddr_in *four = (void *)&at;
    struct sockaddr_in6 *six = (void *)&at;
    char byte;

    if (argc != 5) {
        fprintf(stderr, "usage: probe_port ADDRESS PORT CONNECTIONS closed|unacknowledged\n");
        return 2;
    }
    at.ss_family = inet_pton(AF_INET, argv[1], &four->sin_addr) == 1 ? AF_INET : AF_INET6;
    if (at.ss_family == AF_INET6) {
        inet_pton(AF_INET6, argv[1], &six->sin6_addr);
    }
    four->sin_port = htons((uint16_t)strtoul(argv[2], NULL, 10)); /* the same place in both */
    const int server = must(socket(at.ss_family, SOCK_STREAM, 0), "socket");
    must(bind(server, (void *)&at, sizeof(at)), "bind");
    must(listen(server, 1), "listen");
    for (unsigned long n = strtoul(argv[3], NULL, 10); n > 0; n--) {
        const int client = must(socket(at.ss_family, SOCK_STREAM, 0), "socket");
        must(connect(client, (void *)&at, sizeof(at)), "connect");
        const int taken = must(accept(server, NULL, NULL), "accept");
        if (strcmp(argv[4], "unacknowledged") == 0) {
            must(at.ss_family == AF_INET
                     ? setsockopt(taken, IPPROTO_IP, IP_MINTTL, &ttl, sizeof(ttl))
                     : setsockopt(taken, IPPROTO_IPV6, IPV6_MINHOPCOUNT, &ttl, sizeof(ttl)),
                 "setsockopt");
        }
        close(taken);
        must((int)read(client, &byte, 1), "read");
        close(client);
    }
    return 0;
}
