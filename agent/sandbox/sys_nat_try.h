/*
 * sys_nat_try - lets `agent doctor` test whether a job on network nat could reach other machines.
 */
#ifndef AGENT_SANDBOX_SYS_NAT_TRY_H
#define AGENT_SANDBOX_SYS_NAT_TRY_H

/* Sends a packet through the host's firewall as a job would. Call it in a separate process: it
 * leaves the caller in another network namespace. pool4 is sandbox.nat_pool4. Returns 0 if the
 * packet would leave the machine, else an errno value (ETIMEDOUT: the packet was dropped). */
int sandbox_nat_try(const char *pool4);

#endif
