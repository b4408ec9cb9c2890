/*
 * elf - finds out which processor and instructions an ELF file needs.
 *
 * Pure: the input is the whole file in memory. It reads the headers, the dynamic section and the
 * property note (x86-64 psABI, "ISA needed": GNU_PROPERTY_X86_ISA_1_NEEDED), and counts the byte
 * patterns of certain instructions in executable segments. No input makes it read out of bounds,
 * and the work is linear in the file's size.
 *
 * The counts are evidence, not proof, because instruction boundaries are unknown. AES, CLMUL and
 * SHA have long encodings that rarely occur by chance. The AVX patterns are noisy, so the
 * thresholds of image_elf_features() for them grow with the amount of code.
 */
#ifndef AGENT_IMAGE_FORMATS_ELF_H
#define AGENT_IMAGE_FORMATS_ELF_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/err.h"
#include "common/str.h"

enum {
    IMAGE_ELF_NEEDED_MAX = 64, /* libraries that one file may name */
    IMAGE_ELF_NAME_MAX = 512,  /* bytes of a library's name, of an interpreter or a run path */
    IMAGE_ELF_386 = 3,         /* values of e_machine */
    IMAGE_ELF_X86_64 = 62,
    IMAGE_ELF_ARM64 = 183,
};

/* Instruction set extensions that were found in the code. */
enum image_feature {
    IMAGE_FEATURE_AES = 1,
    IMAGE_FEATURE_CLMUL = 2,
    IMAGE_FEATURE_SHA = 4,
    IMAGE_FEATURE_AVX2 = 8,
    IMAGE_FEATURE_AVX512 = 16,
    IMAGE_FEATURES_ALL = 31,
};

struct image_elf_counts {
    uint32_t aes, clmul, sha, avx2, avx512; /* instructions found; each stops at UINT32_MAX */
    uint64_t code_bytes;                    /* bytes of code that were scanned */
};

/* The facts about one ELF file. The strings point into the file's bytes. */
struct image_elf {
    uint16_t machine;
    uint8_t level;          /* the declared x86-64 level, 1 to 4; 0: none is declared */
    bool program;           /* an executable: it is ET_EXEC, or has an interpreter */
    struct str interpreter; /* of PT_INTERP; empty: none */
    struct str runpath;     /* DT_RUNPATH, or else DT_RPATH */
    struct str needed[IMAGE_ELF_NEEDED_MAX];
    size_t needed_len;
    struct image_elf_counts counts; /* all 0 unless the code is x86 */
};

/* Returns true if the bytes begin with the ELF magic number. The first four bytes are enough. */
bool image_elf_is(const void *p, size_t n);
/* Returns -EBADMSG if the file is not ELF, is truncated or is inconsistent; *ret is then unchanged.
 */
int image_elf_read(const void *p, size_t n, struct image_elf *ret, struct err *e);
/* Counts the instruction patterns in n bytes of x86 code, and adds them to *counts. */
void image_elf_count(const void *p, size_t n, struct image_elf_counts *counts);
void image_elf_counts_add(struct image_elf_counts *to, const struct image_elf_counts *from);
/* Returns the enum image_feature bits whose counts reach a threshold: 4 for aes and clmul, 8 for
 * sha, 4 plus one per 16 KiB of code for avx2, and 8 plus one per 32 KiB for avx512. */
unsigned image_elf_features(const struct image_elf_counts *counts);
/* Returns the architecture name that images use for e_machine ("amd64", "arm64", …), or "". */
const char *image_elf_arch(uint16_t machine);

#endif
