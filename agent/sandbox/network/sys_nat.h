/*
 * sys_nat - the launcher's side of SANDBOX_NETWORK_NAT: a veth pair per slot, one table of rules.
 *
 * Besides its empty network namespace, a slot gets a second one for nat when a run first needs it,
 * and keeps it for later runs. Names depend only on data_dir and the slot's number (sandbox_nft.h),
 * so a restarted launcher can clean up what an earlier one left. The machine's own configuration
 * is changed in only two places: IP forwarding, if sandbox.nat_forwarding allows it, and iptables'
 * FORWARD chain, if that drops packets by default.
 */
#ifndef AGENT_SANDBOX_NETWORK_SYS_NAT_H
#define AGENT_SANDBOX_NETWORK_SYS_NAT_H

#include "agent/sandbox/sandbox.h"

struct launcher;
struct slot;
struct nat;
struct nat_plan;
struct slot_nat;

/* Keeps the interfaces and rules of live sandboxes, and removes the rest. Call it at start-up,
 * after sandbox_adopt_at_start(). A failure is logged, and later fails the runs that need the
 * network. */
void sandbox_nat_start(struct launcher *l);
/* For SANDBOX_NETWORK_NAT, creates the slot's network namespace and interface if they are missing;
 * otherwise does nothing. Call it before building a sandbox. Returns -EPERM if the node does not
 * allow nat, or another -Exxx, with a message for the run's record. */
int sandbox_nat_place(struct slot *s, enum sandbox_network network, struct err *e);
/* Like sandbox_nat_place(), but also installs the run's firewall rules. Call it before a run
 * starts. On failure the slot's nat namespace is discarded. */
int sandbox_nat_run(struct slot *s, const struct sandbox_spec *spec, struct err *e);
/* The slot's nat network namespace, or -1. The caller must not close it. */
int sandbox_nat_netns(const struct slot *s);
/* Does the slot already have a nat namespace? Runs on network nat prefer such slots. */
bool sandbox_nat_ready(const struct slot *s);
/* Adds the interface's counters to the slot's telemetry descriptors for the duration of the run,
 * and stores their current values in the run's baseline. */
void sandbox_nat_base(struct slot *s);
/* Takes over the network of a live sandbox that an earlier launcher started. */
void sandbox_nat_adopt(struct slot *s);
/* Lets a live run reach additional destinations. -ENOENT: the run has no network. -ENOBUFS: more
 * than SANDBOX_EGRESS_MAX would have been added. */
int sandbox_nat_egress(struct slot *s, const struct egress_net *nets, size_t n, struct err *e);
/* The UDP socket and the listening TCP socket at SANDBOX_DNS_ADDR, where the run sends its DNS
 * queries; or -1. The caller must not close them. */
int sandbox_nat_dns(const struct slot *s);
int sandbox_nat_dns_tcp(const struct slot *s);
/* Adds to *ret the connections of the slot's live run that the node refused. */
void sandbox_nat_refused(const struct slot *s, struct sandbox_refused *ret);
/* Marks the slot's network as unused, discards pending DNS queries, and closes the run's copies of
 * the interface's counters. Call it when the run has ended and all its processes are dead. Its
 * closed sockets may keep sending their remaining data until the next run starts. */
void sandbox_nat_run_over(struct slot *s);
/* Removes the namespace, interface and rules of a slot that no longer needs them. */
void sandbox_nat_slot_drop(struct slot *s);
/* Call periodically. Restores our rules if another program has removed or displaced them. */
void sandbox_nat_keep(struct launcher *l);
/* Reads nf_tables' notifications, and recreates our table if another program has removed it. Call
 * it when the netlink socket for those notifications is readable. */
void sandbox_nat_on_news(struct launcher *l);
/* Call in a child that may outlive the launcher. Closes the socket that owns our tables. */
void sandbox_nat_forked(const struct launcher *l);
/* With `allow`, adds rules for our interfaces to iptables' FORWARD if that chain drops packets by
 * default. Otherwise removes those rules. `nft` is a NETLINK_NETFILTER socket. */
void sandbox_nat_forward(int nft, const struct nat_plan *p, bool allow);
/* Call at shutdown. Removes all interfaces and rules except those of live sandboxes. */
void sandbox_nat_end(struct launcher *l);

#endif
