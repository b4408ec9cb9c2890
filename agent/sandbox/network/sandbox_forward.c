/*
 * Works out whether iptables' FORWARD chain (in nf_tables) drops packets that no specific rule
 * matches. Firewalls do that with the chain's policy (ufw, CIS, Docker) or with a final rule
 * (Oracle Cloud's images).
 */
#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nf_tables_compat.h>
#include <linux/netlink.h>
#include <string.h>

#include "agent/sandbox/network/sandbox_nft.h"
#include "common/insist.h"
#include "common/str.h"

/* What a rule does with all packets. PASSES: nothing, or it matches only some packets. ENDS: it
 * drops or rejects them. LEAVES: it accepts or returns them, so none reaches later rules. */
enum does { PASSES, ENDS, JUMPS, LEAVES };

static struct str text_of(const void *attrs, size_t n, uint16_t type)
{
    size_t len = 0;
    const char *p = netlink_attr(attrs, n, type, &len);
    return (struct str){ p, p != NULL ? strnlen(p, len) : 0 };
}

static enum does verdict_of(const void *data, size_t n, struct str *ret_to)
{
    size_t len = 0;
    const void *v = netlink_attr(data, n, NFTA_IMMEDIATE_DATA, &len);
    v = v != NULL ? netlink_attr(v, len, NFTA_DATA_VERDICT, &len) : NULL;
    if (v == NULL) {
        return PASSES;
    }
    size_t code_len = 0;
    const uint8_t *code = netlink_attr(v, len, NFTA_VERDICT_CODE, &code_len);
    if (code == NULL || code_len != 4) {
        return PASSES;
    }
    uint32_t c =
        (uint32_t)code[0] << 24 | (uint32_t)code[1] << 16 | (uint32_t)code[2] << 8 | code[3];
    *ret_to = text_of(v, len, NFTA_VERDICT_CHAIN);
    return c == NF_DROP                                         ? ENDS
           : c == (uint32_t)NFT_JUMP || c == (uint32_t)NFT_GOTO ? JUMPS
           : c == NF_ACCEPT || c == (uint32_t)NFT_RETURN        ? LEAVES
                                                                : PASSES;
}

/* Updates *does from one expression of a rule, if that has a verdict. Returns false if the
 * expression may restrict the rule to some packets. */
static bool expression(const void *expr, size_t n, enum does *does, struct str *to)
{
    size_t len = 0;
    struct str name = text_of(expr, n, NFTA_EXPR_NAME);
    const void *data = netlink_attr(expr, n, NFTA_EXPR_DATA, &len);
    if (str_eqs(name, "immediate")) {
        *does = data != NULL ? verdict_of(data, len, to) : PASSES;
    } else if (str_eqs(name, "reject")) {
        *does = ENDS;
    } else if (str_eqs(name, "target")) {
        struct str target = data != NULL ? text_of(data, len, NFTA_TARGET_NAME) : name;
        *does = str_eqs(target, "REJECT") || str_eqs(target, "DROP") ? ENDS : PASSES;
    } else if (str_eqs(name, "match")) {
        return data != NULL && str_eqs(text_of(data, len, NFTA_MATCH_NAME), "comment");
    } else {
        return str_eqs(name, "counter") || str_eqs(name, "log");
    }
    return true;
}

static enum does rule_does(const char *list, size_t n, struct str *to)
{
    enum does does = PASSES;
    while (n >= sizeof(struct nlattr)) {
        struct nlattr a;
        memcpy(&a, list, sizeof(a));
        if (a.nla_len < sizeof(a) || a.nla_len > n ||
            !expression(list + sizeof(a), a.nla_len - sizeof(a), &does, to)) {
            return PASSES;
        }
        size_t step = ((size_t)a.nla_len + 3) & ~(size_t)3;
        list += step < n ? step : n;
        n -= step < n ? step : n;
    }
    return does;
}

static bool is_own(const struct nat_plan *p, const void *attrs, size_t len)
{
    size_t n = 0;
    const char *comment = netlink_attr(attrs, len, NFTA_RULE_USERDATA, &n);
    return comment != NULL && n > 2 &&
           str_eqs((struct str){ comment + 2, strnlen(comment + 2, n - 2) }, p->table);
}

void sandbox_forward_rule(struct forward_chain *f, const struct nat_plan *p, const void *attrs,
                          size_t len)
{
    size_t n = 0;
    uint64_t handle = 0;
    struct str to = { NULL, 0 };
    const void *v = netlink_attr(attrs, len, NFTA_RULE_HANDLE, &n);
    if (v == NULL || n != sizeof(handle)) {
        return;
    }
    memcpy(&handle, v, sizeof(handle));
    size_t at = f->rules++;
    if (is_own(p, attrs, len)) {
        if (f->own_len < ARRAY_LEN(f->own)) {
            f->own[f->own_len++] = handle;
        }
        f->own_at = at;
        return;
    }
    const void *list = netlink_attr(attrs, len, NFTA_RULE_EXPRESSIONS, &n);
    enum does does = list != NULL && f->end == 0 && !f->left ? rule_does(list, n, &to) : PASSES;
    f->left = f->left || does == LEAVES;
    if (does == ENDS) {
        f->end = handle;
        f->end_at = at;
    } else if (does == JUMPS && f->jumps_len < ARRAY_LEN(f->jumps) &&
               str_copy(f->jumps[f->jumps_len].name, FORWARD_NAME_CAP, to) == 0) {
        f->jumps[f->jumps_len].handle = handle;
        f->jumps[f->jumps_len++].at = at;
    }
}

bool sandbox_forward_wanted(const struct forward_chain *f)
{
    bool there = f->own_len == 2 && (f->end == 0 || f->own_at < f->end_at);
    return (f->drops || f->end != 0) && !there;
}
