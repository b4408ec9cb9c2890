/*
 * outbound - how a request leaves the cluster: directly or through which proxy, and whom it trusts.
 * Pulls, call-backs, traces and MQTT ask here. Calls between nodes never do.
 *
 * Pure. common/sys/sys_outbound.h fills the struct from the environment.
 */
#ifndef COMMON_OUTBOUND_H
#define COMMON_OUTBOUND_H

#include <stdbool.h>
#include <stdint.h>

#include "common/buf.h"
#include "common/err.h"
#include "common/str.h"

enum { OUTBOUND_HOST_CAP = 256, OUTBOUND_ACCOUNT_CAP = 512, OUTBOUND_LIST_CAP = 8192 };

struct outbound_proxy {
    char host[OUTBOUND_HOST_CAP]; /* "": none. An IPv6 address is without brackets */
    uint16_t port;
    char account[OUTBOUND_ACCOUNT_CAP]; /* "user:password", percent-decoded; "": none. Never log it
                                         */
};

/* A value. */
struct outbound {
    struct outbound_proxy plain, tls; /* http_proxy, https_proxy */
    char no_proxy[OUTBOUND_LIST_CAP];
    char bundle[1024];          /* the system's authorities; the file may be missing */
    char problem[ERR_TEXT_MAX]; /* why a variable is ignored; "": none is */
};

/* "HOST" or "HOST:PORT". An IPv6 address needs brackets only with a port. -EINVAL. */
int outbound_host_parse(struct str text, uint16_t default_port, char *host, size_t host_cap,
                        uint16_t *ret_port);
/* "[http://][USER:PASSWORD@]HOST[:PORT][/]"; the port is 80 by default. -EINVAL; the sentence does
 * not quote the text. */
int outbound_proxy_parse(struct str url, struct outbound_proxy *ret, struct err *e);
/* NULL: connect directly, as always to loopback. o may be NULL. no_proxy is a list of "*", domains
 * (with their subdomains), addresses and networks, each with an optional ":PORT". */
const struct outbound_proxy *outbound_proxy_for(const struct outbound *o, bool tls,
                                                const char *host, uint16_t port);
/* The file of authorities for a service whose own setting says `own` ("" or NULL: nothing). */
const char *outbound_authorities(const struct outbound *o, const char *own);

/* Appends "HOST:PORT", with brackets around an IPv6 address. */
void outbound_address_write(struct buf *out, const char *host, uint16_t port);
/* Appends the line "Proxy-Authorization: ...", if the proxy has an account. */
void outbound_authorization_write(struct buf *out, const struct outbound_proxy *p);

#endif
