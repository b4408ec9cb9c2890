/* Builds requests that query nf_tables, and messages that recreate rules from its responses. */
#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/netlink.h>
#include <stdio.h>

#include "agent/sandbox/network/sandbox_nft.h"
#include "common/insist.h"

const char *const sandbox_nft_marks[NFT_MARKS] = {
    [NFT_MARK_FORWARD4] = "forwards4",
    [NFT_MARK_FORWARD6] = "forwards6",
};

void sandbox_nft_message(struct netlink *n, uint16_t type, uint16_t flags)
{
    const struct nfgenmsg g = { .nfgen_family = n->family != 0 ? n->family : NFPROTO_INET,
                                .version = NFNETLINK_V0 };
    netlink_begin(n, (uint16_t)(NFNL_SUBSYS_NFTABLES << 8 | type), flags, &g, sizeof(g));
}

void sandbox_nft_get_table(struct netlink *n, const struct nat_plan *p)
{
    sandbox_nft_message(n, NFT_MSG_GETTABLE, NLM_F_ACK);
    netlink_text(n, NFTA_TABLE_NAME, p->table);
    netlink_end(n);
}

void sandbox_nft_chains(struct netlink *n)
{
    sandbox_nft_message(n, NFT_MSG_GETCHAIN, NLM_F_DUMP);
    netlink_end(n);
}

void sandbox_nft_rules(struct netlink *n, uint8_t family, const char *table, const char *in)
{
    n->family = family;
    sandbox_nft_message(n, NFT_MSG_GETRULE, NLM_F_DUMP);
    netlink_text(n, NFTA_RULE_TABLE, table);
    netlink_text(n, NFTA_RULE_CHAIN, in);
    netlink_end(n);
}

void sandbox_nft_rules_of_slot(struct netlink *n, const struct nat_plan *p, uint32_t slot,
                               unsigned which)
{
    static const char letters[NFT_SLOT_CHAINS] = { 'z', 'e', 'i' };
    char name[16];
    snprintf(name, sizeof(name), "%c%u", letters[which], slot);
    sandbox_nft_rules(n, NFPROTO_INET, p->table, name);
}

void sandbox_nft_rule_again(struct netlink *n, const void *attrs, size_t len)
{
    static const uint16_t same[] = { NFTA_RULE_TABLE, NFTA_RULE_CHAIN, NFTA_RULE_EXPRESSIONS };
    sandbox_nft_message(n, NFT_MSG_NEWRULE, NLM_F_CREATE | NLM_F_APPEND);
    for (size_t i = 0; i < ARRAY_LEN(same); i++) {
        size_t size = 0;
        const void *v = netlink_attr(attrs, len, same[i], &size);
        if (v != NULL) {
            bool nest = same[i] == NFTA_RULE_EXPRESSIONS;
            netlink_put(n, (uint16_t)(same[i] | (nest ? NLA_F_NESTED : 0)), v, size);
        }
    }
    netlink_end(n);
}

void sandbox_nft_forward_policy(struct netlink *n, uint8_t family)
{
    n->family = family;
    sandbox_nft_message(n, NFT_MSG_GETCHAIN, NLM_F_ACK);
    netlink_text(n, NFTA_CHAIN_TABLE, "filter");
    netlink_text(n, NFTA_CHAIN_NAME, "FORWARD");
    netlink_end(n);
}
