/*
 * Generates an empty ext4 file system. The layout follows Linux's Documentation/filesystems/ext4:
 *
 *   group 0   superblock | descriptors | block bitmap | inode bitmap | inodes | root directory | …
 *   others                               block bitmap | inode bitmap | inodes | …
 */
#include "agent/sandbox/data/sandbox_ext4.h"

#include <string.h>

#include "agent/sandbox/sandbox_internal.h"

enum {
    BITS = 8 * EXT4_BLOCK, /* bits in a bitmap block: the most blocks or inodes per group */
    INODE = 256,
    INODES_A_BLOCK = EXT4_BLOCK / INODE,
    DESCRIPTOR = 32,
    DESCRIPTORS_A_BLOCK = EXT4_BLOCK / DESCRIPTOR,
    RESERVED_INODES = 10,
    ROOT_INODE = 2,
    /* Extra space for the sandbox's own directories and files, and for the extents of large
     * files. */
    OWN_BLOCKS = 64,
    OWN_INODES = 32,
    /* The kernel reserves a fiftieth of all blocks for itself, but at most this many. */
    HELD_BACK_MAX = 4096,
};

enum { GROUP_INODE_UNINIT = 1, GROUP_BLOCK_UNINIT = 2, GROUP_INODE_ZEROED = 4 };

enum {
    COMPAT = 0x8 | 0x20 | 0x200,               /* ext_attr, dir_index, sparse_super2 */
    INCOMPAT = 0x2 | 0x40,                     /* filetype, extent */
    RO_COMPAT = 0x2 | 0x8 | 0x10 | 0x20 | 0x40 /* large_file, huge_file, uninit_bg, dir_nlink,
                                                  extra_isize */
};

static uint64_t divide_up(uint64_t a, uint64_t b)
{
    return (a + b - 1) / b;
}

/* The first block of a group's bitmaps and inode table. */
static uint32_t tables_at(const struct ext4_shape *s, uint32_t group)
{
    return group == 0 ? 1 + s->descriptor_blocks : group * s->group_blocks;
}

static uint32_t table_blocks(const struct ext4_shape *s)
{
    return 2 + s->group_inodes / INODES_A_BLOCK;
}

static uint32_t root_block(const struct ext4_shape *s)
{
    return tables_at(s, 0) + table_blocks(s);
}

static uint32_t used_blocks(const struct ext4_shape *s, uint32_t group)
{
    return group == 0 ? root_block(s) + 1 : table_blocks(s);
}

bool sandbox_ext4_shape(uint64_t bytes, uint64_t files, struct ext4_shape *ret)
{
    if (bytes > UINT64_C(1) << 44 || files > INT32_MAX) {
        return false;
    }
    const uint64_t inodes = files + RESERVED_INODES + OWN_INODES;
    const uint64_t data = divide_up(bytes, EXT4_BLOCK) + OWN_BLOCKS;
    uint64_t groups = divide_up(inodes > data ? inodes : data, BITS);

    for (;; groups++) {
        const uint64_t table = divide_up(divide_up(inodes, groups), INODES_A_BLOCK);
        const uint64_t descriptors = divide_up(groups, DESCRIPTORS_A_BLOCK);
        const uint64_t used = data + groups * (2 + table) + descriptors + 2;
        const uint64_t held_back = used / 49 + 1 < HELD_BACK_MAX ? used / 49 + 1 : HELD_BACK_MAX;
        const uint64_t first = descriptors + table + 8; /* minimum size of the first group */
        uint64_t each = divide_up(used + held_back, groups);
        each = divide_up(each > first ? each : first, 8) * 8;
        if (groups > UINT32_MAX / BITS) {
            return false;
        }
        if (each <= BITS) {
            *ret = (struct ext4_shape){ .groups = (uint32_t)groups,
                                        .group_blocks = (uint32_t)each,
                                        .group_inodes = (uint32_t)(table * INODES_A_BLOCK),
                                        .descriptor_blocks = (uint32_t)descriptors };
            return true;
        }
    }
}

uint64_t sandbox_ext4_size(const struct ext4_shape *s)
{
    return (uint64_t)s->groups * s->group_blocks * EXT4_BLOCK;
}

/* CRC-16 with the reflected polynomial 0x8005. */
static uint16_t crc16(uint16_t crc, const uint8_t *p, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        crc ^= p[i];
        for (int bit = 0; bit < 8; bit++) {
            crc = (uint16_t)(crc >> 1 ^ ((crc & 1) != 0 ? 0xa001 : 0));
        }
    }
    return crc;
}

static void put_descriptor(const struct ext4_volume *v, uint32_t group, uint8_t *d)
{
    const struct ext4_shape *s = &v->shape;
    const uint32_t free_inodes = s->group_inodes - (group == 0 ? RESERVED_INODES : 0);
    uint32_t flags = GROUP_INODE_ZEROED;
    uint8_t number[4];

    if (group != 0) {
        flags |= GROUP_INODE_UNINIT | (group + 1 < s->groups ? GROUP_BLOCK_UNINIT : 0);
    }
    sandbox_put_le(d, tables_at(s, group), 4);         /* block bitmap */
    sandbox_put_le(d + 4, tables_at(s, group) + 1, 4); /* inode bitmap */
    sandbox_put_le(d + 8, tables_at(s, group) + 2, 4); /* inode table */
    sandbox_put_le(d + 12, s->group_blocks - used_blocks(s, group), 2);
    sandbox_put_le(d + 14, free_inodes, 2);
    sandbox_put_le(d + 16, group == 0 ? 1 : 0, 2); /* number of directories */
    sandbox_put_le(d + 18, flags, 2);
    sandbox_put_le(d + 28, free_inodes, 2); /* inodes that were never used */
    sandbox_put_le(number, group, 4);
    uint16_t crc = crc16(0xffff, v->uuid, sizeof(v->uuid));
    crc = crc16(crc16(crc, number, sizeof(number)), d, DESCRIPTOR - 2);
    sandbox_put_le(d + DESCRIPTOR - 2, crc, 2);
}

/* Sets the first `used` bits, and the padding bits from `count` to the end of the block. */
static void put_bitmap(uint8_t *dst, uint32_t used, uint32_t count)
{
    memset(dst, 0xff, used / 8);
    dst[used / 8] = (uint8_t)((1u << used % 8) - 1);
    memset(dst + count / 8, 0xff, EXT4_BLOCK - count / 8);
}

static void put_root_inode(const struct ext4_volume *v, uint8_t *inode)
{
    sandbox_put_le(inode, 040755, 2);
    sandbox_put_le(inode + 2, v->owner, 2);
    sandbox_put_le(inode + 4, EXT4_BLOCK, 4); /* size */
    for (size_t at = 8; at <= 16; at += 4) {
        sandbox_put_le(inode + at, v->now_s, 4); /* accessed, changed, modified */
    }
    sandbox_put_le(inode + 24, v->owner, 2);
    sandbox_put_le(inode + 26, 2, 2);                /* links */
    sandbox_put_le(inode + 28, EXT4_BLOCK / 512, 4); /* sectors */
    sandbox_put_le(inode + 40, root_block(&v->shape), 4);
    sandbox_put_le(inode + 120, v->owner >> 16, 2);
    sandbox_put_le(inode + 122, v->owner >> 16, 2);
    sandbox_put_le(inode + 128, 32, 2); /* extra inode bytes beyond the first 128 */
}

/* Writes the entries "." and "..". Each has the inode number, the entry's length, the name's
 * length, the type (2: directory) and the name. */
static void put_root_directory(uint8_t *dst)
{
    enum { FIRST = 12 };

    for (size_t dots = 1; dots <= 2; dots++) {
        uint8_t *entry = dst + (dots - 1) * FIRST;
        sandbox_put_le(entry, ROOT_INODE, 4);
        sandbox_put_le(entry + 4, dots == 1 ? FIRST : EXT4_BLOCK - FIRST, 2);
        entry[6] = (uint8_t)dots;
        entry[7] = 2;
        memset(entry + 8, '.', dots);
    }
}

static void put_superblock(const struct ext4_volume *v, uint8_t *dst)
{
    const struct ext4_shape *s = &v->shape;
    const uint32_t blocks = s->groups * s->group_blocks;
    const uint32_t inodes = s->groups * s->group_inodes;
    const struct {
        uint16_t at, bytes;
        uint32_t value;
    } fields[] = {
        { 0x00, 4, inodes },
        { 0x04, 4, blocks },
        { 0x0c, 4, blocks - used_blocks(s, 0) - (s->groups - 1) * table_blocks(s) },
        { 0x10, 4, inodes - RESERVED_INODES },
        { 0x18, 4, 2 }, /* block size: 1024 << 2 bytes */
        { 0x1c, 4, 2 }, /* cluster size: the same */
        { 0x20, 4, s->group_blocks },
        { 0x24, 4, s->group_blocks },
        { 0x28, 4, s->group_inodes },
        { 0x30, 4, v->now_s }, /* last write time */
        { 0x36, 2, 0xffff },   /* no mount count forces a check */
        { 0x38, 2, 0xef53 },   /* magic */
        { 0x3a, 2, 1 },        /* state: clean */
        { 0x3c, 2, 2 },        /* on errors: remount read-only */
        { 0x40, 4, v->now_s }, /* last check time */
        { 0x4c, 4, 1 },        /* revision */
        { 0x54, 4, RESERVED_INODES + 1 },
        { 0x58, 2, INODE },
        { 0x5c, 4, COMPAT },
        { 0x60, 4, INCOMPAT },
        { 0x64, 4, RO_COMPAT },
        { 0xfc, 1, 1 },   /* directory hash: half MD4 */
        { 0x15c, 2, 32 }, /* extra inode bytes: minimum, then (next line) wanted */
        { 0x15e, 2, 32 },
        { 0x160, 4, 2 }, /* flags: the directory hash treats bytes as unsigned */
    };

    for (size_t i = 0; i < sizeof(fields) / sizeof(fields[0]); i++) {
        sandbox_put_le(dst + fields[i].at, fields[i].value, fields[i].bytes);
    }
    memcpy(dst + 0x68, v->uuid, sizeof(v->uuid));
    memcpy(dst + 0xec, v->uuid, sizeof(v->uuid)); /* the directory hash's seed */
}

bool sandbox_ext4_block(const struct ext4_volume *v, uint32_t nth, uint8_t dst[EXT4_BLOCK],
                        uint64_t *ret_offset)
{
    enum { FIRST_BITMAP, LAST_BITMAP, INODE_BITMAP, INODE_TABLE, ROOT_DIRECTORY, SUPERBLOCK };
    const struct ext4_shape *s = &v->shape;
    const uint32_t step = nth - s->descriptor_blocks;
    uint64_t block = 0;

    memset(dst, 0, EXT4_BLOCK);
    if (nth < s->descriptor_blocks) {
        const uint32_t first = nth * DESCRIPTORS_A_BLOCK;
        for (uint32_t i = 0; i < DESCRIPTORS_A_BLOCK && first + i < s->groups; i++) {
            put_descriptor(v, first + i, dst + (size_t)i * DESCRIPTOR);
        }
        block = 1 + nth;
    } else if (step == FIRST_BITMAP || step == LAST_BITMAP) {
        const uint32_t group = step == FIRST_BITMAP ? 0 : s->groups - 1;
        put_bitmap(dst, used_blocks(s, group), s->group_blocks);
        block = tables_at(s, group);
    } else if (step == INODE_BITMAP) {
        put_bitmap(dst, RESERVED_INODES, s->group_inodes);
        block = tables_at(s, 0) + 1;
    } else if (step == INODE_TABLE) {
        put_root_inode(v, dst + (size_t)(ROOT_INODE - 1) * INODE);
        block = tables_at(s, 0) + 2;
    } else if (step == ROOT_DIRECTORY) {
        put_root_directory(dst);
        block = root_block(s);
    } else if (step == SUPERBLOCK) {
        put_superblock(v, dst + 1024);
    } else {
        return false;
    }
    *ret_offset = block * EXT4_BLOCK;
    return true;
}
