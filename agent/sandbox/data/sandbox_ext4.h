/*
 * sandbox_ext4 - generates the few non-zero blocks of an empty ext4 file system. Pure.
 *
 * The file system has 4 KiB blocks, 256-byte inodes, no journal and no backup superblocks. All
 * block groups have the same size. Those between the first and the last are marked as
 * uninitialized, so nothing is written for them.
 */
#ifndef AGENT_SANDBOX_DATA_SANDBOX_EXT4_H
#define AGENT_SANDBOX_DATA_SANDBOX_EXT4_H

#include <stdbool.h>
#include <stdint.h>

enum {
    EXT4_BLOCK = 4096,
    EXT4_STATE_AT = 1082, /* offset of the state byte: 1 after a clean unmount, 0 while mounted */
};

struct ext4_shape {
    uint32_t groups;
    uint32_t group_blocks;
    uint32_t group_inodes;
    uint32_t descriptor_blocks;
};

/* Computes the smallest layout in which `files` files can hold `bytes` bytes. Returns false if that
 * would exceed 16 TiB or 2^31 inodes. */
bool sandbox_ext4_shape(uint64_t bytes, uint64_t files, struct ext4_shape *ret);
uint64_t sandbox_ext4_size(const struct ext4_shape *s); /* the device size in bytes */

struct ext4_volume {
    struct ext4_shape shape;
    uint32_t owner; /* user and group of the root directory */
    uint32_t now_s; /* Unix time */
    uint8_t uuid[16];
};

/* Generates the nth of the file system's non-zero blocks (counting from 0) in dst, and gives its
 * byte offset on the device. Returns false when there are no more blocks. The last block holds the
 * superblock. */
bool sandbox_ext4_block(const struct ext4_volume *v, uint32_t nth, uint8_t dst[EXT4_BLOCK],
                        uint64_t *ret_offset);

#endif
