/* sys_gossip - opens gossip's sockets, converts addresses, and finds the address at which other
 * nodes reach this machine. */
#ifndef AGENT_GOSSIP_SYS_GOSSIP_H
#define AGENT_GOSSIP_SYS_GOSSIP_H

#include <stddef.h>
#include <sys/socket.h>

#include "agent/gossip/gossip.h"
#include "common/err.h"

/* Opens a bound UDP socket and a listening TCP socket on the same "host:port", close-on-exec and
 * non-blocking. Port 0 picks a port that is free for both. Blocks for a name lookup, and for up to
 * a second while an exiting process still holds the address. Returns 0, or -Exxx with a message in
 * e. */
int gossip_sock_listen(const char *listen, int *ret_udp, int *ret_tcp, struct err *e);
/* Gets the address that the socket is bound to. Returns 0 or -Exxx. */
int gossip_sock_bound(int fd, struct gossip_addr *ret, int *ret_family);
/* Gets the source address that this machine would use to reach `to`, without sending anything.
 * Returns 0 or -Exxx. */
int gossip_sock_source(const struct gossip_addr *to, struct gossip_addr *ret);

/* Converts an address to a sockaddr of `family` (IPv4-mapped for AF_INET6). Returns 0 or
 * -EAFNOSUPPORT. */
int gossip_sock_to(const struct gossip_addr *a, int family, struct sockaddr_storage *ret);
/* Converts a sockaddr; an IPv4-mapped address becomes four bytes. Returns false unless it is IPv4
 * or IPv6. */
bool gossip_sock_from(const struct sockaddr *sa, struct gossip_addr *ret);

#endif
