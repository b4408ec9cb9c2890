/*
 * sys_tcp_owner - who has made a TCP connection over this machine's loopback.
 */
#ifndef COMMON_SYS_TCP_OWNER_H
#define COMMON_SYS_TCP_OWNER_H

#include <stdbool.h>

/* Does this process's user hold the socket that is connected from `client` to `server`? Both are
 * IPv4 addresses with a port. False also if the client has closed it, and after any error. */
bool sys_tcp_is_own_client(const char *client, const char *server);

#endif
