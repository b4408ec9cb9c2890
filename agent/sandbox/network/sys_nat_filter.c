/*
 * The interface filter: a packet that the node itself sends to a job is dropped at the job's
 * interface unless it has the mark that our table sets. This matters while the table is missing,
 * because another program removed it and no launcher has recreated it yet. Even then a job gets no
 * response from the node's own ports or from another slot. The BPF program at tc's egress hook:
 *
 *     marked, or ARP                            pass
 *     made by this node, or from our addresses  drop
 *     anything else                             pass
 *
 * Packets forwarded from elsewhere need no mark. A flowtable on the node may carry them past all
 * rules, and without our table no request can have gone out for them to answer.
 */
#include <arpa/inet.h>
#include <errno.h>
#include <linux/bpf_common.h>
#include <linux/if_ether.h>
#include <linux/pkt_cls.h>
#include <linux/pkt_sched.h>
#include <linux/rtnetlink.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "agent/sandbox/network/sys_nat_internal.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/sys/sys_netlink.h"

enum { NO_GATE = -2 }; /* value of nat.gate if the kernel cannot run the BPF filter */

/* Copied from <linux/bpf.h>, which we cannot include because its list of BPF helpers has names that
 * banned.h forbids. These values are stable kernel ABI. */
enum { EBPF_JMP32 = 6, EBPF_ALU64 = 7, EBPF_MOV = 0xb0, EBPF_EXIT = 0x90, EBPF_JNE = 0x50 };
enum { EBPF_PROG_LOAD = 5, EBPF_SCHED_CLS = 3 };
enum { SKB_MARK = 8, SKB_PROTOCOL = 16, SKB_INGRESS_IFINDEX = 36 }; /* in struct __sk_buff */

struct ebpf_insn {
    uint8_t code;
    uint8_t regs; /* destination register in the low 4 bits, source in the high 4 */
    int16_t off;
    int32_t imm;
};
_Static_assert(sizeof(struct ebpf_insn) == 8, "the kernel's struct bpf_insn");

/* The first members of the kernel's union bpf_attr for EBPF_PROG_LOAD; the rest is zero. */
struct ebpf_load {
    uint32_t type, insns_len;
    uint64_t insns, license;
    uint8_t rest[96];
};

enum { IP4_SOURCE = ETH_HLEN + 12, IP6_SOURCE = ETH_HLEN + 8 };

/* The first 32 bits of a network's address, in the byte order that LD_ABS loads them in. */
static int32_t first_bits(const uint8_t *addr)
{
    uint32_t v =
        (uint32_t)addr[0] << 24 | (uint32_t)addr[1] << 16 | (uint32_t)addr[2] << 8 | addr[3];
    return (int32_t)v;
}

static int32_t first_mask(unsigned bits)
{
    return (int32_t)(bits >= 32 ? UINT32_MAX : ~(UINT32_MAX >> bits));
}

#define LOAD(reg_, field_) \
    { \
        .code = BPF_LDX | BPF_MEM, .regs = 6 << 4 | (reg_), .off = (field_) \
    }
#define JUMP(op_, reg_, value_, over_) \
    { \
        .code = EBPF_JMP32 | (op_) | BPF_K, .regs = (reg_), .imm = (value_), .off = (over_) \
    }
#define SET(reg_, value_) \
    { \
        .code = EBPF_ALU64 | EBPF_MOV | BPF_K, .regs = (reg_), .imm = (value_) \
    }
#define LEAVE \
    { \
        .code = BPF_JMP | EBPF_EXIT \
    }

static int program_load(const struct nat_plan *p)
{
    const struct ebpf_insn code[] = {
        /*  0 */ { .code = EBPF_ALU64 | EBPF_MOV | BPF_X, .regs = 1 << 4 | 6 },
        /*  1 */ LOAD(2, SKB_MARK),
        /*  2 */ JUMP(BPF_JEQ, 2, NFT_PASSED, 12), /* to 15 */
        /*  3 */ LOAD(7, SKB_PROTOCOL),
        /*  4 */ JUMP(BPF_JEQ, 7, htons(ETH_P_ARP), 10),
        /*  5 */ LOAD(2, SKB_INGRESS_IFINDEX), /* 0: made by this node */
        /*  6 */ JUMP(BPF_JEQ, 2, 0, 10),      /* to 17 */
        /*  7 */ JUMP(EBPF_JNE, 7, htons(ETH_P_IP), 3),
        /*  8 */ { .code = BPF_LD | BPF_ABS, /* a word */ .imm = IP4_SOURCE },
        /*  9 */ { .code = BPF_ALU | BPF_AND | BPF_K, .imm = first_mask(p->pool4_bits) },
        /* 10 */ JUMP(BPF_JEQ, 0, first_bits(p->pool4), 6),
        /* 11 */ JUMP(EBPF_JNE, 7, htons(ETH_P_IPV6), 3),
        /* 12 */ { .code = BPF_LD | BPF_ABS, /* a word */ .imm = IP6_SOURCE },
        /* 13 */ { .code = BPF_ALU | BPF_AND | BPF_K, .imm = first_mask(p->pool6_bits) },
        /* 14 */ JUMP(BPF_JEQ, 0, first_bits(p->pool6), 2),
        /* 15 */ SET(0, TC_ACT_OK),
        /* 16 */ LEAVE,
        /* 17 */ SET(0, TC_ACT_SHOT),
        /* 18 */ LEAVE,
    };
    struct ebpf_load a = { .type = EBPF_SCHED_CLS,
                           .insns_len = ARRAY_LEN(code),
                           .insns = (uint64_t)(uintptr_t)code,
                           .license = (uint64_t)(uintptr_t) "" };
    long fd = syscall(SYS_bpf, EBPF_PROG_LOAD, &a, sizeof(a));
    return fd < 0 ? -errno : (int)fd;
}

static int gate_set(struct nat *n, unsigned index)
{
    const struct tcmsg hook = { .tcm_family = AF_UNSPEC,
                                .tcm_ifindex = (int)index,
                                .tcm_parent = TC_H_CLSACT,
                                .tcm_handle = TC_H_MAKE(TC_H_CLSACT, 0) };
    const struct tcmsg filter = { .tcm_family = AF_UNSPEC,
                                  .tcm_ifindex = (int)index,
                                  .tcm_parent = TC_H_MAKE(TC_H_CLSACT, TC_H_MIN_EGRESS),
                                  .tcm_info = TC_H_MAKE(1 << 16, htons(ETH_P_ALL)) };
    const uint16_t flags = NLM_F_CREATE | NLM_F_EXCL | NLM_F_ACK;
    struct netlink m;
    sandbox_nat_message(n, &m);
    netlink_begin(&m, RTM_NEWQDISC, flags, &hook, sizeof(hook));
    netlink_text(&m, TCA_KIND, "clsact");
    netlink_end(&m);
    netlink_begin(&m, RTM_NEWTFILTER, flags, &filter, sizeof(filter));
    netlink_text(&m, TCA_KIND, "bpf");
    netlink_nest(&m, TCA_OPTIONS);
    netlink_u32(&m, TCA_BPF_FD, (uint32_t)n->gate);
    netlink_text(&m, TCA_BPF_NAME, "agent");
    netlink_u32(&m, TCA_BPF_FLAGS, TCA_BPF_FLAG_ACT_DIRECT);
    netlink_unnest(&m);
    netlink_end(&m);
    return sandbox_nat_call(n, &m, n->route, NULL);
}

void sandbox_nat_filter(struct nat *n, unsigned index)
{
    if (n->gate == NO_GATE) {
        return;
    }
    int rc = 0;
    if (n->gate < 0) {
        rc = program_load(&n->plan);
        n->gate = rc < 0 ? NO_GATE : rc;
    }
    rc = rc < 0 ? rc : gate_set(n, index);
    if (rc < 0) {
        fd_close(n->gate);
        n->gate = NO_GATE;
        log_info("jobs could reach this node's own ports while another program has removed our "
                 "nf_tables rules (needs cls_bpf, sch_ingress): %s",
                 err_name(rc));
    }
}
