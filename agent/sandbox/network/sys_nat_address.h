/*
 * sys_nat_address - gives a veth pair addresses that no other interface of the machine has.
 */
#ifndef AGENT_SANDBOX_NETWORK_SYS_NAT_ADDRESS_H
#define AGENT_SANDBOX_NETWORK_SYS_NAT_ADDRESS_H

#include "agent/sandbox/network/sandbox_nft.h"

/* Brings up the pair's host end, the interface `index`, and gives that end addresses from free
 * subnets of the pools. *a comes from sandbox_nat_addrs(), and gets the addresses of both ends.
 * `route` is a NETLINK_ROUTE socket. -EADDRNOTAVAIL: a pool is used up. After a failure the caller
 * deletes the interface. */
int sandbox_nat_assign_addresses(int route, const struct nat_plan *p, unsigned index, bool with_ip6,
                                 struct nat_addrs *a, struct err *e);

/* Appends to m the netlink requests that configure the sandbox's end of the pair, the interface
 * `index`: its addresses, its state "up", and default routes via the host's end. Send them on a
 * socket in the sandbox's network namespace. */
void sandbox_nat_add_sandbox_setup(struct netlink *m, unsigned index, bool with_ip6,
                                   const struct nat_addrs *a);

#endif
