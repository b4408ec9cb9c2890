/*
 * sys_nat - the launcher's side of SANDBOX_NETWORK_NAT: a veth pair per slot, one table of rules.
 *
 * A slot's second network namespace ("nat", beside the empty one) is made when a run first wants
 * it and kept for later runs of the slot. Names follow from data_dir and the slot's number
 * (sandbox_nft.h), so that a later launcher finds and sweeps what an earlier one left. Nothing
 * of the machine's own is touched, but net.ipv4.ip_forward where sandbox.nat_forwarding allows it,
 * and iptables' FORWARD where that drops what it does not know.
 */
#ifndef AGENT_SANDBOX_NETWORK_SYS_NAT_H
#define AGENT_SANDBOX_NETWORK_SYS_NAT_H

#include "agent/sandbox/sandbox.h"

struct launcher;
struct slot;
struct nat;
struct nat_plan;
struct slot_nat;

/* At start, after live sandboxes were taken up again: theirs is kept, the rest swept away. A
 * failure is logged; runs that want the network then fail with it. */
void sandbox_nat_start(struct launcher *l);
/* Before a sandbox is built: for SANDBOX_NETWORK_NAT the slot's namespace and interface, whatever
 * of it is missing; nothing for another network. -EPERM (not allowed here), -Exxx with a sentence
 * for the run's record. */
int sandbox_nat_place(struct slot *s, enum sandbox_network network, struct err *e);
/* Before a run: the same, and its rules. What fails takes the slot's namespace with it. */
int sandbox_nat_run(struct slot *s, const struct sandbox_spec *spec, struct err *e);
/* The slot's second network namespace, or -1; stays this module's. */
int sandbox_nat_netns(const struct slot *s);
/* Is the slot's namespace there already? Such slots are preferred. */
bool sandbox_nat_ready(const struct slot *s);
/* Puts the interface's counters into the slot's telemetry descriptors, for the run's time, and what
 * they say now into its base. */
void sandbox_nat_base(struct slot *s);
/* A live sandbox of an earlier launcher. */
void sandbox_nat_adopt(struct slot *s);
/* What a live run may reach too. -ENOENT: it has no network; -ENOBUFS: SANDBOX_EGRESS_MAX of them
 * were added before. */
int sandbox_nat_egress(struct slot *s, const struct egress_net *nets, size_t n, struct err *e);
/* The sockets at SANDBOX_DNS_ADDR that the run's resolver asks, of UDP and of TCP (it listens); -1;
 * they stay this module's. */
int sandbox_nat_dns(const struct slot *s);
int sandbox_nat_dns_tcp(const struct slot *s);
/* Adds the connections that the node has refused to the slot's live run. */
void sandbox_nat_refused(const struct slot *s, struct sandbox_refused *ret);
/* The run is over and everything in it dead. What its sockets still have to say, they may say until
 * the next run. */
void sandbox_nat_run_over(struct slot *s);
/* Namespace, interface and rules of a slot that is not needed now. */
void sandbox_nat_slot_drop(struct slot *s);
/* Every now and then: what another program did to the machine's rules meanwhile. */
void sandbox_nat_keep(struct launcher *l);
/* The socket that a removed table is heard of on has something to say. */
void sandbox_nat_on_news(struct launcher *l);
/* In a child that may outlive the launcher: the rules are not to be that child's. */
void sandbox_nat_forked(const struct launcher *l);
/* Where iptables' FORWARD drops what it does not know, it lets our interfaces through (allow), or
 * no more. nft: a NETLINK_NETFILTER socket. */
void sandbox_nat_forward(int nft, const struct nat_plan *p, bool allow);
/* At the end. Live sandboxes keep theirs. */
void sandbox_nat_end(struct launcher *l);

#endif
