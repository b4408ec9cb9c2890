/*
 * outbound - chooses the proxy and the trusted certificate authorities for a request that leaves
 * the cluster. Image pulls, call-backs, traces and MQTT use it. Requests between nodes never do.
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
    char host[OUTBOUND_HOST_CAP]; /* "": no proxy. An IPv6 address has no brackets */
    uint16_t port;                /* 0: the variable named in `host` is unusable; fail */
    /* "user:password", percent-decoded; "": none. Never log it. */
    char account[OUTBOUND_ACCOUNT_CAP];
};

/* The proxy and CA settings. The struct holds no pointers and may be copied. */
struct outbound {
    struct outbound_proxy plain, tls; /* http_proxy, https_proxy */
    char no_proxy[OUTBOUND_LIST_CAP];
    char bundle[1024];          /* path of the system's CA bundle; the file may be missing */
    char problem[ERR_TEXT_MAX]; /* why a proxy is unusable; "": no problem */
};

/* Parses "HOST" or "HOST:PORT". An IPv6 address needs brackets only with a port. Returns 0 or
 * -EINVAL. */
int outbound_host_parse(struct str text, uint16_t default_port, char *host, size_t host_cap,
                        uint16_t *ret_port);
/* Parses "[http://][USER:PASSWORD@]HOST[:PORT][/]"; the default port is 80. Fails with -EINVAL and
 * a message that does not quote the URL. */
int outbound_proxy_parse(struct str url, struct outbound_proxy *ret, struct err *e);
/* Returns the proxy for this host, or NULL to connect directly, as always for loopback. o may be
 * NULL. no_proxy is a list of "*", domains (with their subdomains), addresses and networks, each
 * with an optional ":PORT". */
const struct outbound_proxy *outbound_proxy_for(const struct outbound *o, bool tls,
                                                const char *host, uint16_t port);
/* Returns the path of the CA file with which to verify a server: `own`, the ca_file setting for
 * that kind of server, or the system's bundle if `own` is "" or NULL. */
const char *outbound_authorities(const struct outbound *o, const char *own);

/* Appends "HOST:PORT", with brackets around an IPv6 address. */
void outbound_address_write(struct buf *out, const char *host, uint16_t port);
/* Appends the line "Proxy-Authorization: ...", if the proxy has an account. */
void outbound_authorization_write(struct buf *out, const struct outbound_proxy *p);

#endif
