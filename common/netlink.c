#include "common/netlink.h"

#include <linux/netlink.h>
#include <string.h>

#include "common/insist.h"

static void pad(struct netlink *n)
{
    static const char zero[4];
    if (n->out->len % 4 != 0) {
        buf_add(n->out, zero, 4 - n->out->len % 4);
    }
}

void netlink_init(struct netlink *n, struct buf *out, uint32_t seq)
{
    *n = (struct netlink){ .out = out, .seq = seq };
}

/* Fills in a length field that was not known when its header was appended. */
static void patch(struct netlink *n, size_t at, const void *p, size_t len)
{
    if (buf_error(n->out) == 0) {
        memcpy(n->out->data + at, p, len);
    }
}

void netlink_begin(struct netlink *n, uint16_t type, uint16_t flags, const void *family, size_t len)
{
    INSIST(n->depth == 0 && n->out->len % 4 == 0);
    n->msg = n->out->len;
    const struct nlmsghdr h = { .nlmsg_type = type,
                                .nlmsg_flags = (uint16_t)(flags | NLM_F_REQUEST),
                                .nlmsg_seq = ++n->seq };
    buf_add(n->out, &h, sizeof(h));
    buf_add(n->out, family, len);
    pad(n);
}

void netlink_end(struct netlink *n)
{
    INSIST(n->depth == 0);
    uint32_t len = (uint32_t)(n->out->len - n->msg);
    patch(n, n->msg + offsetof(struct nlmsghdr, nlmsg_len), &len, sizeof(len));
}

void netlink_put(struct netlink *n, uint16_t attr, const void *p, size_t len)
{
    const struct nlattr a = { .nla_len = (uint16_t)(sizeof(struct nlattr) + len),
                              .nla_type = attr };
    REQUIRE(len <= UINT16_MAX - sizeof(struct nlattr));
    buf_add(n->out, &a, sizeof(a));
    buf_add(n->out, p, len);
    pad(n);
}

void netlink_text(struct netlink *n, uint16_t attr, const char *text)
{
    netlink_put(n, attr, text, strlen(text) + 1);
}

void netlink_u8(struct netlink *n, uint16_t attr, uint8_t v)
{
    netlink_put(n, attr, &v, sizeof(v));
}

void netlink_u32(struct netlink *n, uint16_t attr, uint32_t v)
{
    netlink_put(n, attr, &v, sizeof(v));
}

void netlink_be32(struct netlink *n, uint16_t attr, uint32_t v)
{
    const uint8_t be[4] = { (uint8_t)(v >> 24), (uint8_t)(v >> 16), (uint8_t)(v >> 8), (uint8_t)v };
    netlink_put(n, attr, be, sizeof(be));
}

void netlink_nest(struct netlink *n, uint16_t attr)
{
    REQUIRE(n->depth < NETLINK_NEST_MAX);
    n->nest[n->depth++] = n->out->len;
    netlink_put(n, (uint16_t)(attr | NLA_F_NESTED), NULL, 0);
}

void netlink_unnest(struct netlink *n)
{
    REQUIRE(n->depth > 0);
    size_t at = n->nest[--n->depth];
    size_t len = n->out->len - at;
    uint16_t short_len = (uint16_t)len;
    INSIST(buf_error(n->out) != 0 || len <= UINT16_MAX);
    patch(n, at + offsetof(struct nlattr, nla_len), &short_len, sizeof(short_len));
}

const void *netlink_attr(const void *p, size_t n, uint16_t type, size_t *ret_len)
{
    const char *at = p;
    struct nlattr a;
    while (n >= sizeof(a)) {
        memcpy(&a, at, sizeof(a));
        if (a.nla_len < sizeof(a) || a.nla_len > n) {
            return NULL;
        }
        if ((a.nla_type & NLA_TYPE_MASK) == type) {
            *ret_len = a.nla_len - sizeof(a);
            return at + sizeof(a);
        }
        size_t step = ((size_t)a.nla_len + 3) & ~(size_t)3;
        at += step < n ? step : n;
        n -= step < n ? step : n;
    }
    return NULL;
}
