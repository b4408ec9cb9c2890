/*
 * hardware - facts about this machine: processor, caches, topology, memory, kernel, cgroups,
 * resctrl.
 *
 * struct hardware_facts is plain data without pointers, so it can be copied freely. All parsers (of
 * CPUID tables and of text from /proc, /sys and resctrl) are pure and bounded. They never fail on
 * unexpected text: a fact that cannot be parsed stays zero. Only hardware_probe() makes system
 * calls.
 *
 * Capabilities are named as in Node Feature Discovery: "cpu-cpuid.AESNI", "cpu-rdt.RDTL3CA". A
 * capability is *raw* if the processor claims it. It is *usable* if a program can use it: the
 * kernel lists its flag in /proc/cpuinfo, XCR0 enables its registers, its prerequisites are usable,
 * and node.capabilities_mask in agent.conf does not hide it. A cpu-rdt capability is usable if
 * resctrl is mounted and has its info directory. On arm64 both sets come from HWCAP.
 */
#ifndef AGENT_HARDWARE_H
#define AGENT_HARDWARE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/err.h"
#include "common/json.h"
#include "common/str.h"

/* A capability is a feature of the processor or kernel. The node class hashes these numbers, so
 * only append, and never renumber. The ranges are 0-111 for x86, 112-127 for RDT (Intel's control
 * of caches and memory bandwidth) and 128-191 for arm64. Kernel features count down from 127. */
enum hardware_cap {
    HARDWARE_CAP_ADX,
    HARDWARE_CAP_AESNI,
    HARDWARE_CAP_AMXBF16,
    HARDWARE_CAP_AMXCOMPLEX,
    HARDWARE_CAP_AMXFP16,
    HARDWARE_CAP_AMXINT8,
    HARDWARE_CAP_AMXTILE,
    HARDWARE_CAP_AVX,
    HARDWARE_CAP_AVX2,
    HARDWARE_CAP_AVX512BF16,
    HARDWARE_CAP_AVX512BITALG,
    HARDWARE_CAP_AVX512BW,
    HARDWARE_CAP_AVX512CD,
    HARDWARE_CAP_AVX512DQ,
    HARDWARE_CAP_AVX512ER,
    HARDWARE_CAP_AVX512F,
    HARDWARE_CAP_AVX512FP16,
    HARDWARE_CAP_AVX512IFMA,
    HARDWARE_CAP_AVX512PF,
    HARDWARE_CAP_AVX512VBMI,
    HARDWARE_CAP_AVX512VBMI2,
    HARDWARE_CAP_AVX512VL,
    HARDWARE_CAP_AVX512VNNI,
    HARDWARE_CAP_AVX512VP2INTERSECT,
    HARDWARE_CAP_AVX512VPOPCNTDQ,
    HARDWARE_CAP_AVXIFMA,
    HARDWARE_CAP_AVXNECONVERT,
    HARDWARE_CAP_AVXVNNI,
    HARDWARE_CAP_AVXVNNIINT8,
    HARDWARE_CAP_AVXVNNIINT16,
    HARDWARE_CAP_BMI1,
    HARDWARE_CAP_BMI2,
    HARDWARE_CAP_CLDEMOTE,
    HARDWARE_CAP_CLMUL,
    HARDWARE_CAP_CLZERO,
    HARDWARE_CAP_CMOV,
    HARDWARE_CAP_CMPCCXADD,
    HARDWARE_CAP_CMPXCHG8,
    HARDWARE_CAP_CX16,
    HARDWARE_CAP_ENQCMD,
    HARDWARE_CAP_ERMS,
    HARDWARE_CAP_F16C,
    HARDWARE_CAP_FMA3,
    HARDWARE_CAP_FMA4,
    HARDWARE_CAP_FSRM,
    HARDWARE_CAP_FXSR,
    HARDWARE_CAP_GFNI,
    HARDWARE_CAP_HLE,
    HARDWARE_CAP_HTT,
    HARDWARE_CAP_HYPERVISOR,
    HARDWARE_CAP_LAHF,
    HARDWARE_CAP_LZCNT,
    HARDWARE_CAP_MMX,
    HARDWARE_CAP_MOVBE,
    HARDWARE_CAP_MOVDIR64B,
    HARDWARE_CAP_MOVDIRI,
    HARDWARE_CAP_MPX,
    HARDWARE_CAP_NX,
    HARDWARE_CAP_OSXSAVE,
    HARDWARE_CAP_POPCNT,
    HARDWARE_CAP_PREFETCHI,
    HARDWARE_CAP_RDPRU,
    HARDWARE_CAP_RDRAND,
    HARDWARE_CAP_RDSEED,
    HARDWARE_CAP_RDTSCP,
    HARDWARE_CAP_RTM,
    HARDWARE_CAP_SERIALIZE,
    HARDWARE_CAP_SGX,
    HARDWARE_CAP_SHA,
    HARDWARE_CAP_SHA512_X86, /* its name is SHA512, the same as Arm's capability */
    HARDWARE_CAP_SM3_X86,
    HARDWARE_CAP_SM4_X86,
    HARDWARE_CAP_SSE,
    HARDWARE_CAP_SSE2,
    HARDWARE_CAP_SSE3,
    HARDWARE_CAP_SSE4,
    HARDWARE_CAP_SSE42,
    HARDWARE_CAP_SSE4A,
    HARDWARE_CAP_SSSE3,
    HARDWARE_CAP_SVM,
    HARDWARE_CAP_SYSCALL,
    HARDWARE_CAP_TBM,
    HARDWARE_CAP_TSXLDTRK,
    HARDWARE_CAP_VAES,
    HARDWARE_CAP_VMX,
    HARDWARE_CAP_VPCLMULQDQ,
    HARDWARE_CAP_WAITPKG,
    HARDWARE_CAP_WBNOINVD,
    HARDWARE_CAP_X87,
    HARDWARE_CAP_XGETBV1,
    HARDWARE_CAP_XOP,
    HARDWARE_CAP_XSAVE,
    HARDWARE_CAP_XSAVEC,
    HARDWARE_CAP_XSAVEOPT,
    HARDWARE_CAP_XSAVES,
    HARDWARE_CAP_APX_F,
    HARDWARE_CAP_AVX10,
    HARDWARE_CAP_HYBRID_CPU,
    HARDWARE_CAP_X86_END,

    HARDWARE_CAP_RDTMON = 112,
    HARDWARE_CAP_RDTCMT,
    HARDWARE_CAP_RDTMBM,
    HARDWARE_CAP_RDTL3CA,
    HARDWARE_CAP_RDTL2CA,
    HARDWARE_CAP_RDTMBA,
    HARDWARE_CAP_RDT_END,

    /* Core scheduling: the kernel can keep different jobs off the sibling threads of one core. */
    HARDWARE_CAP_SCHED_CORE = 127,

    HARDWARE_CAP_ARM =
        128, /* AT_HWCAP's bits in order, then AT_HWCAP2's: see hardware_decode_hwcap() */
    HARDWARE_CAP_ARM_FP = 128,
    HARDWARE_CAP_ARM_ASIMD = 129,
    HARDWARE_CAP_ARM_AES = 131,
    HARDWARE_CAP_ARM_PMULL = 132,
    HARDWARE_CAP_ARM_SHA1 = 133,
    HARDWARE_CAP_ARM_SHA2 = 134,
    HARDWARE_CAP_ARM_CRC32 = 135,
    HARDWARE_CAP_ARM_ATOMICS = 136,
    HARDWARE_CAP_ARM_SHA3 = 145,
    HARDWARE_CAP_ARM_SHA512 = 149,
    HARDWARE_CAP_ARM_SVE = 150,
    HARDWARE_CAP_ARM_SVE2 = 161,
    HARDWARE_CAP_COUNT = 192
};

enum { HARDWARE_CAP_WORDS = HARDWARE_CAP_COUNT / 64, HARDWARE_CAP_NAME_MAX = 40 };

struct hardware_caps {
    uint64_t w[HARDWARE_CAP_WORDS]; /* bit c % 64 of word c / 64 */
};

enum {
    HARDWARE_CACHES_MAX = 12,
    HARDWARE_TEXT_MAX = 65,
    HARDWARE_CPULIST_MAX = 64,
    HARDWARE_CLASS_LEN = 16, /* hex digits of a node class id */
    HARDWARE_CPUID_MAX = 64
};

enum hardware_arch { HARDWARE_ARCH_UNKNOWN, HARDWARE_ARCH_X86_64, HARDWARE_ARCH_ARM64 };
enum hardware_cache_type { HARDWARE_CACHE_UNIFIED, HARDWARE_CACHE_DATA, HARDWARE_CACHE_CODE };
enum hardware_answer { HARDWARE_UNKNOWN, HARDWARE_NO, HARDWARE_YES };

struct hardware_cache {
    uint8_t level; /* 1-4 */
    uint8_t type;  /* enum hardware_cache_type */
    uint16_t ways; /* 0: unknown or fully associative */
    uint32_t line_bytes;
    uint64_t size_bytes; /* the size of one instance of the cache */
    uint32_t sharers;    /* logical CPUs that share the instance of CPU 0; 0: unknown */
    /* The sharing CPUs as a list, "0-3,8-11"; truncated at a comma if too long. */
    char cpus[HARDWARE_CPULIST_MAX];
};

/* The cgroup controllers that the agent uses. IO is called blkio in cgroup v1. */
enum hardware_controller {
    HARDWARE_CGROUP_CPU,
    HARDWARE_CGROUP_CPUACCT, /* cgroup v1 only: in v2 the cpu controller includes it */
    HARDWARE_CGROUP_CPUSET,
    HARDWARE_CGROUP_MEMORY,
    HARDWARE_CGROUP_IO,
    HARDWARE_CGROUP_PIDS,
    HARDWARE_CGROUP_DEVICES, /* cgroup v1 only */
    HARDWARE_CGROUP_FREEZER, /* cgroup v1 only: v2 has cgroup.freeze in every group */
    HARDWARE_CGROUP_CONTROLLERS
};

struct hardware_cgroup {
    uint8_t version;    /* cgroup version, 1 or 2; 0: not available */
    uint16_t hierarchy; /* cgroup v1: the hierarchy's number in /proc/cgroups; v2: 0 */
    char mount[64];     /* mount point of its hierarchy; "" when not mounted or too long */
};

struct hardware_rdt_cache {
    bool present; /* resctrl has an info directory for this cache */
    bool cdp;     /* resctrl is mounted with CDP: separate cache masks for code and data */
    uint32_t closids;
    uint64_t cbm_mask;
    uint32_t min_cbm_bits;
    uint64_t shareable_bits;
};

struct hardware_rdt {
    bool mounted;
    struct hardware_rdt_cache l3;
    struct hardware_rdt_cache l2;
    bool mb; /* memory bandwidth allocation */
    uint32_t mb_closids;
    uint32_t mb_min;  /* minimum bandwidth in percent; on AMD in 1/8 GB/s */
    uint32_t mb_gran; /* the granularity, in the unit of mb_min */
    bool mon;
    uint32_t rmids;
    bool mon_occupancy;
    bool mon_mbm_total;
    bool mon_mbm_local;
    uint32_t max_threshold_occupancy; /* bytes */
};

struct hardware_facts {
    uint8_t arch;                       /* enum hardware_arch */
    char vendor[HARDWARE_TEXT_MAX];     /* "GenuineIntel" */
    char brand[HARDWARE_TEXT_MAX];      /* trimmed, single spaces */
    char hypervisor[HARDWARE_TEXT_MAX]; /* "" on bare metal, "KVM", "VMware", …; "unknown" */
    uint32_t family;
    uint32_t model;
    uint32_t stepping;
    uint32_t microarch_level; /* x86-64 level (1-4) of the usable capabilities; 0 if not x86 */
    /* 0: unknown. Only for display and as a first estimate of speed; never schedule on it. */
    uint32_t base_mhz;
    uint32_t max_mhz; /* 0: unknown */

    uint32_t cpus_online;
    uint32_t cpus_usable;     /* CPUs in this process's affinity mask, which reflects its cpuset */
    uint32_t cpu_quota_milli; /* our tightest cgroup quota, in 1/1000 CPU; 0: none */
    uint32_t cores;
    uint32_t threads_per_core;
    uint32_t sockets;
    uint32_t numa_nodes;
    uint32_t cache_count;
    struct hardware_cache caches[HARDWARE_CACHES_MAX];

    uint64_t memory_bytes;          /* MemTotal */
    uint64_t memory_limit_bytes;    /* our tightest cgroup limit; 0: none */
    uint8_t data_dir_rotational;    /* enum hardware_answer */
    char kernel[HARDWARE_TEXT_MAX]; /* release: "6.1.0-25-amd64" */
    uint32_t kernel_major;
    uint32_t kernel_minor;

    struct hardware_cgroup cgroups[HARDWARE_CGROUP_CONTROLLERS];
    char cgroup2_mount[64]; /* where cgroup2 is mounted; "" when nowhere */

    uint64_t xcr0;
    bool flags_known;           /* /proc/cpuinfo's flags were read */
    struct hardware_caps flags; /* the capabilities that those flags name; needs flags_known */
    struct hardware_caps raw;
    struct hardware_caps usable;
    struct hardware_caps masked; /* capabilities hidden by node.capabilities_mask */
    struct hardware_rdt rdt;
};

/* ---- capabilities --------------------------------------------------------------------------- */

bool hardware_caps_has(const struct hardware_caps *c, enum hardware_cap cap);
void hardware_caps_set(struct hardware_caps *c, enum hardware_cap cap);
unsigned hardware_caps_count(const struct hardware_caps *c);
/* Returns the full name ("cpu-cpuid.AESNI") as static text, or NULL for an unused number. */
const char *hardware_cap_name(enum hardware_cap cap);
/* Looks up a capability, ignoring case, by its full name ("cpu-cpuid.AESNI"), its short name
 * ("AESNI") or the kernel's flag ("PCLMULQDQ"). If two architectures share the name, arch decides;
 * HARDWARE_ARCH_UNKNOWN prefers x86. Returns 0 or -ENOENT. */
int hardware_cap_by_name(struct str name, enum hardware_arch arch, enum hardware_cap *ret);
/* Writes the set as 48 hex digits and a NUL, the form that the node class hashes. */
void hardware_caps_hex(const struct hardware_caps *c, char dst[49]);

/* Parses node.capabilities_mask: the names to hide, separated by commas or spaces, each with an
 * optional leading '-' ("-AESNI,-SHA"). Hiding a capability also hides those that depend on it
 * (-AVX hides AVX2 and AVX512…). "" is an empty mask. With -EINVAL, e names the first unknown word.
 */
int hardware_mask_parse(struct str s, struct hardware_caps *ret, struct err *e);
/* Hides the capabilities in `mask`: adds them to f->masked, and recomputes f->usable and
 * f->microarch_level. */
void hardware_mask_apply(struct hardware_facts *f, const struct hardware_caps *mask);
/* These write the values of OPENSSL_ia32cap and GLIBC_TUNABLES that hide the masked capabilities
 * from a sandboxed program too. The value is "" if the variable can express nothing in the mask.
 * x86 only. */
enum { HARDWARE_MASK_ENV_MAX = 512 };
void hardware_mask_openssl(const struct hardware_caps *mask, char dst[HARDWARE_MASK_ENV_MAX]);
void hardware_mask_glibc(const struct hardware_caps *mask, char dst[HARDWARE_MASK_ENV_MAX]);

/* ---- node class ----------------------------------------------------------------------------- */

/* Bytes of the last level cache (the largest level's unified or data cache), 0 when unknown. */
uint64_t hardware_llc_bytes(const struct hardware_facts *f);
/* Computes the node class, an id shared by machines that run code equally fast. It is a hash (16
 * hex digits and a NUL) of architecture, vendor, family, model, brand, the usable capabilities that
 * affect speed, and the cache size rounded down to a power of two. The cache-control (RDT)
 * capabilities are excluded, so that mounting resctrl does not discard what was learned about jobs
 * on this class. The result is the same on every node, compiler and version. */
void hardware_class(const struct hardware_facts *f, char id[HARDWARE_CLASS_LEN + 1]);

/* ---- JSON ----------------------------------------------------------------------------------- */

/* Writes one object with "class", "arch", "cpu", "caches", "memory", "kernel", "cgroup", "rdt",
 * "capabilities" (usable names) and "capabilities_unusable" (claimed by the processor, but not
 * usable). */
void hardware_to_json(const struct hardware_facts *f, struct json_w *w);

/* ---- pure parsers ---- */

struct hardware_cpuid_leaf {
    uint32_t leaf, subleaf;
    uint32_t eax, ebx, ecx, edx;
};
struct hardware_cpuid {
    uint32_t count;
    uint64_t xcr0; /* the register states that the OS has enabled; 0 when OSXSAVE is off */
    struct hardware_cpuid_leaf leaves[HARDWARE_CPUID_MAX];
};
/* Fills in arch, vendor, brand, family, model, stepping, hypervisor, frequencies, caches, raw, xcr0
 * and threads per core, as far as the CPUID leaves provide them. */
void hardware_decode_cpuid(const struct hardware_cpuid *t, struct hardware_facts *f);
/* For arm64: sets f->arch, f->raw and f->usable from getauxval()'s AT_HWCAP and AT_HWCAP2. */
void hardware_decode_hwcap(uint64_t hwcap, uint64_t hwcap2, struct hardware_facts *f);

/* Computes f->usable and f->microarch_level; call it after all other facts are set. A capability is
 * usable if the processor claims it (f->raw), it is in the kernel's flags (when known), is enabled
 * in XCR0, is not masked, and has usable prerequisites. RDT capabilities follow f->rdt. */
void hardware_settle(struct hardware_facts *f);

/* The first processor's block of /proc/cpuinfo: its flags as capabilities, and fallbacks for fields
 * that CPUID leaves empty. On arm64 "CPU implementer" is the vendor and "CPU part" the model. Only
 * the first 32 KiB are parsed. */
struct hardware_cpuinfo {
    bool flags_seen;
    struct hardware_caps flags;
    char vendor[HARDWARE_TEXT_MAX];
    char model_name[HARDWARE_TEXT_MAX];
    uint32_t family, model, stepping;
    uint32_t mhz;
    bool mhz_now; /* mhz is the momentary frequency ("aperfmperf"), not the nominal one */
    uint32_t siblings, cores; /* per socket; 0: not given */
    bool rdt_l3, rdt_l2, rdt_mba, rdt_cmt,
        rdt_mbm; /* the flags cat_l3, cat_l2, mba, cqm_occup_llc, cqm_mbm_* */
};
void hardware_parse_cpuinfo(struct str text, struct hardware_cpuinfo *ret);
/* Copies the kernel's flags into f, and fills in the fields that f does not have yet. */
void hardware_merge_cpuinfo(struct hardware_facts *f, const struct hardware_cpuinfo *ci);
/* For arm64: sets f->brand to the processor's name, from f->vendor and f->model. maker is the
 * firmware's sys_vendor, which distinguishes "AWS Graviton2" from other chips with the same cores.
 */
void hardware_name_arm(struct hardware_facts *f, struct str maker);

/* Returns the number of CPUs in a list such as "0-3,8,10-11", or 0 if it is malformed. Sets
 * *ret_first to the lowest CPU; ret_first may be NULL. */
uint32_t hardware_parse_cpulist(struct str text, uint32_t *ret_first);
/* Finds the list's lowest CPU above `after`; start with after = UINT32_MAX. Returns false at the
 * end. */
bool hardware_cpulist_next(struct str text, uint32_t after, uint32_t *ret);
/* Parses the files of /sys/devices/system/cpu/cpuN/cache/indexM. Returns 0 or -EINVAL. */
int hardware_parse_cache(struct str level, struct str type, struct str size, struct str ways,
                         struct str line, struct str cpus, struct hardware_cache *ret);
uint64_t hardware_parse_meminfo(struct str text); /* MemTotal in bytes, or 0 */
void hardware_parse_kernel(struct str release, struct hardware_facts *f);
/* Parses /proc/cgroups, and marks in f->cgroups the controllers that are attached to a cgroup v1
 * hierarchy. */
void hardware_parse_cgroups(struct str text, struct hardware_facts *f);
/* Parses cgroup.controllers of the cgroup v2 root. In f->cgroups, the listed controllers that are
 * not in cgroup v1 get version 2. */
void hardware_parse_cgroup_controllers(struct str text, struct hardware_facts *f);
/* Finds the mount points of the cgroup hierarchies in /proc/self/mountinfo. Returns true if resctrl
 * is mounted, and copies its mount point to rdt_mount (64 bytes, may be NULL). */
bool hardware_parse_mountinfo(struct str text, struct hardware_facts *f, char *rdt_mount);
/* Finds our cgroup's path for a controller ("/system.slice/agent.service") in /proc/self/cgroup;
 * for version 2 that is the "0::" line. Returns false if there is none, or if it does not fit into
 * cap. */
bool hardware_parse_cgroup_path(struct str text, unsigned version, const char *controller,
                                char *dst, size_t cap);
/* Parses cpu.max ("150000 100000") into thousandths of a CPU. Returns 0 for no limit or unparsable
 * text. */
uint32_t hardware_parse_cpu_max(struct str text);
/* Like hardware_parse_cpu_max(), for cgroup v1's cpu.cfs_quota_us and cpu.cfs_period_us. */
uint32_t hardware_parse_cfs(struct str quota, struct str period);
/* Parses memory.max or memory.limit_in_bytes. Returns 0 for no limit. */
uint64_t hardware_parse_memory_limit(struct str text);

/* Parses one file of resctrl's info tree; path is relative to that tree ("L3/cbm_mask",
 * "L3_MON/num_rmids"). Unknown paths are ignored. */
void hardware_parse_rdt(struct hardware_rdt *r, const char *path, struct str text);

/* ---- probing this machine ---- */

struct hardware_options {
    const char *resctrl_path;  /* NULL: /sys/fs/resctrl */
    bool resctrl_any_fs;       /* skip the check of the file system's type, for a FUSE emulator */
    const char *data_dir;      /* its disk is checked for being rotational; NULL: no check */
    const char *root;          /* for tests: a prefix for /proc and /sys; NULL: none */
    struct hardware_caps mask; /* node.capabilities_mask, parsed */
};
/* Reads all facts. Blocks for some milliseconds on big machines, so call it at start, not from the
 * loop. Fails only if /proc is missing (-ENOENT) or the affinity cannot be read;
 * any other missing source leaves its fact unknown. opt may be NULL. */
int hardware_probe(struct hardware_facts *ret, const struct hardware_options *opt, struct err *e);

#endif
