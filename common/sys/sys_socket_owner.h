/*
 * sys_socket_owner - which user of this machine has the socket at the other end of the loopback.
 *
 * `diag` is a descriptor from sys_socket_owner_open(), with which a look-up takes microseconds. If
 * it is negative, the tables in /proc/net are searched, which takes milliseconds.
 */
#ifndef COMMON_SYS_SOCKET_OWNER_H
#define COMMON_SYS_SOCKET_OWNER_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/socket.h>

/* Returns a netlink socket, or -Exxx if the kernel lacks the modules tcp_diag and udp_diag. */
int sys_socket_owner_open(void);

/* These return false if no process holds such a socket, for example because it was closed. */

/* Finds the owner of the client's end of a TCP connection that this process has accepted as fd. */
bool sys_socket_owner_of_client(int diag, int fd, uint32_t *ret_uid);
/* Finds the owner of the TCP socket that listens at this address. */
bool sys_socket_owner_of_listener(int diag, const struct sockaddr *at, uint32_t *ret_uid);
/* Finds the owner of the UDP socket at `from`, which has sent a datagram to our socket fd. */
bool sys_socket_owner_of_sender(int diag, int fd, const struct sockaddr *from, uint32_t *ret_uid);

#endif
