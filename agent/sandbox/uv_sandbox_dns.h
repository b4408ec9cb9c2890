/*
 * uv_sandbox_dns - the DNS proxy for runs on network nat. It runs on the agent's event loop.
 *
 * A run sends its queries to a socket inside its own network namespace. The proxy forwards them to
 * the node's resolvers, including those on the node's loopback, and relays the answers. If the name
 * is on the run's egress list, the proxy has the launcher open the answer's addresses for the run
 * before it relays the answer. So egress names are resolved here, each time the run looks them up.
 *
 * Limits: a query waits at most SANDBOX_DNS_WAIT_MS for all resolvers together, then gets SERVFAIL.
 * At most SANDBOX_DNS_RUN_MAX queries per run (fewer under load) and SANDBOX_DNS_MAX in all are in
 * flight; further ones are dropped. If an answer is too large for UDP, the run repeats the query
 * over TCP (RFC 7766), and so does the proxy. At most SANDBOX_DNS_RUN_CONNS connections per run
 * (fewer under load) and SANDBOX_DNS_CONNS in all are open; further ones wait. A connection that
 * is idle for SANDBOX_DNS_IDLE_MS is closed.
 */
#ifndef AGENT_SANDBOX_UV_SANDBOX_DNS_H
#define AGENT_SANDBOX_UV_SANDBOX_DNS_H

#include "agent/sandbox/uv_sandbox.h"
#include "common/egress.h"
#include "common/loop/loop.h"

enum { SANDBOX_DNS_WAIT_MS = 5000, SANDBOX_DNS_RUN_MAX = 32, SANDBOX_DNS_MAX = 512 };
enum { SANDBOX_DNS_IDLE_MS = 5000, SANDBOX_DNS_RUN_CONNS = 8, SANDBOX_DNS_CONNS = 256 };

struct sandbox_dns;

/* `resolvers` is a comma-separated list of IP addresses; "" means those of /etc/resolv.conf,
 * following its changes. `client` and `resolvers` must outlive the proxy. */
struct sandbox_dns *sandbox_dns_start(struct loop *l, struct sandbox_client *client,
                                      const char *resolvers);
/* Closes the proxy. on_closed is called from the loop, after the proxy has been freed. */
void sandbox_dns_close(struct sandbox_dns *d, void (*on_closed)(void *arg), void *arg);

/* Serves the DNS queries that a run sends to the UDP socket fd, until sandbox_dns_end(). Takes
 * ownership of fd. `rules` is the run's egress list, of which the entries of kind EGRESS_NAME are
 * copied. On another -Exxx, the run's queries get no answers. */
int sandbox_dns_serve(struct sandbox_dns *d, struct ulid run, uint32_t attempt, int fd,
                      const struct egress_rule *rules, size_t n);
/* Also serves the run over TCP. Takes ownership of fd, a bound socket; does nothing if fd is -1. */
void sandbox_dns_serve_tcp(struct sandbox_dns *d, struct ulid run, uint32_t attempt, int fd);
/* Reports the run's queries that were refused because the name is not on its egress list. */
struct sandbox_refused sandbox_dns_refused(struct sandbox_dns *d, struct ulid run,
                                           uint32_t attempt);
void sandbox_dns_end(struct sandbox_dns *d, struct ulid run, uint32_t attempt);
/* Sends the run the DNS answers that were held back until the launcher had opened their addresses.
 * Call this from the sandbox client's egress_set event. */
void sandbox_dns_egress_set(struct sandbox_dns *d, struct ulid run, uint32_t attempt, int rc);

#endif
