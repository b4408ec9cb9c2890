#include "common/outbound.h"

#include <errno.h>
#include <string.h>

#include "common/base64.h"
#include "common/egress.h"
#include "common/http1.h"

/* Strips ":PORT" and an IPv6 address's brackets from *text. *ret_port is 0 if there is no port.
 * Returns false if the port or the brackets are malformed. */
static bool split_port(struct str *text, uint64_t *ret_port)
{
    const bool has_brackets = str_starts(*text, "[");
    const ptrdiff_t colon = str_rfind(*text, ':');
    const bool has_port =
        has_brackets ? colon > str_rfind(*text, ']') : colon >= 0 && colon == str_find(*text, ':');

    *ret_port = 0;
    if (has_port) {
        if (str_u64_in(str_slice(*text, (size_t)colon + 1, SIZE_MAX), 1, UINT16_MAX, ret_port) !=
            0) {
            return false;
        }
        *text = str_slice(*text, 0, (size_t)colon);
    }
    if (has_brackets && !str_ends(*text, "]")) {
        return false;
    }
    *text = has_brackets ? str_slice(*text, 1, text->n - 2) : *text;
    return true;
}

/* Classifies a host as EGRESS_IP4, EGRESS_IP6, or EGRESS_NAME for any other text. */
static uint8_t kind_of(struct str host, uint8_t ip[16])
{
    return egress_ip4_parse(host, ip) == 0   ? EGRESS_IP4
           : egress_ip6_parse(host, ip) == 0 ? EGRESS_IP6
                                             : EGRESS_NAME;
}

static bool is_host(struct str host)
{
    uint8_t ip[16];

    if (!str_is_alnum_or(host, "-._")) {
        return kind_of(host, ip) == EGRESS_IP6;
    }
    return host.n != 0;
}

int outbound_host_parse(struct str text, uint16_t default_port, char *host, size_t host_cap,
                        uint16_t *ret_port)
{
    uint64_t port = 0;

    if (!split_port(&text, &port) || !is_host(text) || str_copy(host, host_cap, text) != 0) {
        return -EINVAL;
    }
    *ret_port = port != 0 ? (uint16_t)port : default_port;
    return 0;
}

int outbound_proxy_parse(struct str url, struct outbound_proxy *ret, struct err *e)
{
    struct outbound_proxy p = { .port = 0 };
    size_t len = 0;

    url = str_trim(url);
    if (str_ieqs(str_slice(url, 0, 7), "http://")) {
        url = str_slice(url, 7, SIZE_MAX);
    } else if (url.n != 0 && memmem(url.p, url.n, "://", 3) != NULL) {
        return err_say(e, -EINVAL, "only proxies with http:// are supported");
    }
    const ptrdiff_t at = str_rfind(url, '@');
    if (at > 0 && (http1_unescape(str_slice(url, 0, (size_t)at), p.account, sizeof p.account - 1,
                                  &len) != 0 ||
                   memchr(p.account, '\0', len) != NULL)) {
        return err_say(e, -EINVAL,
                       "its USER:PASSWORD is too long, or has a '%%' that is not written as %%25");
    }
    url = str_slice(url, (size_t)(at + 1), SIZE_MAX);
    url.n -= str_ends(url, "/") ? 1 : 0;
    if (outbound_host_parse(url, 80, p.host, sizeof p.host, &p.port) != 0) {
        return err_say(e, -EINVAL, "it is not http://HOST:PORT or http://USER:PASSWORD@HOST:PORT");
    }
    *ret = p;
    return 0;
}

static bool is_in_domain(struct str host, struct str domain)
{
    host.n -= str_ends(host, ".") ? 1 : 0;
    domain.n -= str_ends(domain, ".") ? 1 : 0;
    domain = str_slice(domain,
                       str_starts(domain, "*.")  ? 2
                       : str_starts(domain, ".") ? 1
                                                 : 0,
                       SIZE_MAX);
    if (domain.n == 0 || domain.n > host.n) {
        return false;
    }
    const size_t at = host.n - domain.n;
    return strncasecmp(host.p + at, domain.p, domain.n) == 0 && (at == 0 || host.p[at - 1] == '.');
}

/* As in curl, the address in "ADDRESS/BITS" may be any address of the network. */
static bool is_in_network(uint8_t kind, const uint8_t ip[16], struct str network)
{
    const ptrdiff_t slash = str_find(network, '/');
    uint64_t bits = kind == EGRESS_IP4 ? 32 : 128;
    uint8_t other[16];

    if (kind_of(str_slice(network, 0, slash >= 0 ? (size_t)slash : network.n), other) != kind ||
        (slash >= 0 &&
         str_u64_in(str_slice(network, (size_t)slash + 1, SIZE_MAX), 0, bits, &bits) != 0)) {
        return false;
    }
    return memcmp(ip, other, bits / 8) == 0 &&
           (bits % 8 == 0 || (ip[bits / 8] ^ other[bits / 8]) >> (8 - bits % 8) == 0);
}

static bool is_named(struct str entry, struct str host, uint16_t port)
{
    uint8_t ip[16];
    uint64_t only_port = 0;
    const uint8_t kind = kind_of(host, ip);

    if (!split_port(&entry, &only_port) || (only_port != 0 && only_port != port)) {
        return false;
    }
    return str_eqs(entry, "*") ||
           (kind == EGRESS_NAME ? is_in_domain(host, entry) : is_in_network(kind, ip, entry));
}

static bool is_listed(struct str list, struct str host, uint16_t port)
{
    for (size_t from = 0, at = 0; at <= list.n; at++) {
        if (at == list.n || strchr(", \t\n", list.p[at]) != NULL) {
            if (is_named(str_slice(list, from, at - from), host, port)) {
                return true;
            }
            from = at + 1;
        }
    }
    return false;
}

const struct outbound_proxy *outbound_proxy_for(const struct outbound *o, bool tls,
                                                const char *host, uint16_t port)
{
    const struct outbound_proxy *p = o == NULL ? NULL : tls ? &o->tls : &o->plain;

    return p == NULL || p->host[0] == '\0' ||
                   is_listed(STR("localhost,127.0.0.0/8,::1"), str_of(host), port) ||
                   is_listed(str_of(o->no_proxy), str_of(host), port)
               ? NULL
               : p;
}

const char *outbound_authorities(const struct outbound *o, const char *own)
{
    return own != NULL && own[0] != '\0' ? own : o->bundle;
}

void outbound_address_write(struct buf *out, const char *host, uint16_t port)
{
    const bool is_ip6 = strchr(host, ':') != NULL;

    (void)buf_addf(out, "%s%s%s:%u", is_ip6 ? "[" : "", host, is_ip6 ? "]" : "", port);
}

void outbound_authorization_write(struct buf *out, const struct outbound_proxy *p)
{
    AUTO_BUF struct buf pair = BUF_INIT(OUTBOUND_ACCOUNT_CAP + 2);

    if (p->account[0] != '\0') {
        (void)buf_addf(&pair, "%s%s", p->account, strchr(p->account, ':') == NULL ? ":" : "");
        (void)buf_adds(out, "Proxy-Authorization: Basic ");
        (void)base64_encode(out, pair.data, pair.len);
        (void)buf_adds(out, "\r\n");
    }
}
