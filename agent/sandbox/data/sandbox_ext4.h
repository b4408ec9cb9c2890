/*
 * sandbox_ext4 - an empty ext4 file system, as the few blocks of it that are not zeroes. Pure.
 *
 * It has 4 KiB blocks, 256-byte inodes, no journal and no copies of the superblock. All groups have
 * the same size; those between the first and the last are marked as never used, so nothing is
 * written for them.
 */
#ifndef AGENT_SANDBOX_DATA_SANDBOX_EXT4_H
#define AGENT_SANDBOX_DATA_SANDBOX_EXT4_H

#include <stdbool.h>
#include <stdint.h>

enum {
    EXT4_BLOCK = 4096,
    EXT4_STATE_AT = 1082, /* this byte is 1 after a clean end, and 0 while it is mounted */
};

struct ext4_shape {
    uint32_t groups;
    uint32_t group_blocks;
    uint32_t group_inodes;
    uint32_t descriptor_blocks;
};

/* The smallest shape in which `files` files can hold `bytes` bytes. False: it would be larger than
 * 16 TiB, or have more than 2^31 inodes. */
bool sandbox_ext4_shape(uint64_t bytes, uint64_t files, struct ext4_shape *ret);
uint64_t sandbox_ext4_size(const struct ext4_shape *s); /* of the device that holds it */

struct ext4_volume {
    struct ext4_shape shape;
    uint32_t owner; /* user and group of the root directory */
    uint32_t now_s; /* Unix time */
    uint8_t uuid[16];
};

/* Makes the nth block that has to be written, from 0 on, and tells its place in bytes. False: there
 * are no more. The last one holds the superblock. */
bool sandbox_ext4_block(const struct ext4_volume *v, uint32_t nth, uint8_t dst[EXT4_BLOCK],
                        uint64_t *ret_offset);

#endif
