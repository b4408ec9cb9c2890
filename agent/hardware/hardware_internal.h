/*
 * hardware_internal - the table of capabilities, for the files of this folder and its tests.
 */
#ifndef AGENT_HARDWARE_INTERNAL_H
#define AGENT_HARDWARE_INTERNAL_H

#include <stdint.h>

#include "agent/hardware/hardware.h"

/* The CPUID leaf (and subleaf) and register that has a capability's bit. */
enum hardware_reg {
    REG_NONE,
    REG_L1_ECX,
    REG_L1_EDX,
    REG_L7_EBX,
    REG_L7_ECX,
    REG_L7_EDX,
    REG_L71_EAX, /* leaf 7, subleaf 1 */
    REG_L71_EDX,
    REG_LD_EAX, /* leaf 0xd, subleaf 1 */
    REG_X1_ECX, /* leaf 0x80000001 */
    REG_X1_EDX,
    REG_X8_EBX, /* leaf 0x80000008 */
    REG_COUNT
};

enum {
    /* The capability is not hashed into the node class: it does not affect speed, or the
       processor's model implies it. Every added capability needs this flag, because a machine whose
       class id changes loses its profiles. */
    CAP_NOT_IN_CLASS = 1
};

/* XCR0 bits that the operating system must have enabled for a capability. */
enum {
    X_AVX = 0x6,     /* SSE and AVX state */
    X_MPX = 0x18,    /* bounds registers */
    X_512 = 0xe6,    /* AVX, opmask and the upper ZMM state */
    X_AMX = 0x60000, /* tile configuration and data */
    X_APX = 0x80000  /* the general registers 16 to 31 */
};

struct hardware_cap_info {
    const char *name;  /* the full name, "cpu-cpuid.AESNI"; NULL: unused number */
    const char *flag;  /* its flag in /proc/cpuinfo; NULL: the kernel does not list it */
    const char *glibc; /* its name in the tunable glibc.cpu.hwcaps; NULL: none */
    uint8_t reg;       /* enum hardware_reg */
    uint8_t bit;
    uint32_t xcr0;
    uint8_t how; /* flags: CAP_NOT_IN_CLASS */
    uint8_t
        /* The capabilities that this one depends on. 0 means none, which is safe because nothing
         * depends on capability 0, ADX. */
        needs[2];
};

/* A larger cache size is garbage, and might overflow JSON's integers, which end at 2^63. */
#define CACHE_SIZE_MAX ((uint64_t)1 << 40)

const struct hardware_cap_info *hardware_cap_info(unsigned cap);
/* Copies s into dst[cap], trimmed and with runs of spaces collapsed. Bytes that are not printable
 * ASCII become '?'. */
void hardware_clean_text(char *dst, size_t cap, struct str s);

#endif
