/* The empty file systems that we write: their shapes by arithmetic, their bytes by e2fsck. */
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#include "agent/sandbox/data/sandbox_ext4.h"
#include "common/insist.h"
#include "common/needs.h"
#include "common/sys/sys.h"
#include "tests/lib/cases.h"

#define MIB (UINT64_C(1) << 20)

static const struct {
    uint64_t bytes, files;
} sizes[] = {
    { MIB, 64 },           { MIB, 1000000 },          { 8 * MIB, 100 },
    { 127 * MIB, 5000 },   { 128 * MIB, 8192 },       { 129 * MIB + 1, 100000 },
    { 1024 * MIB, 65536 }, { 102400 * MIB, 6553600 }, { 1048576 * MIB, 100000 },
};

TEST(a_shape_holds_what_was_asked_and_little_more)
{
    struct ext4_shape s;

    for (size_t i = 0; i < ARRAY_LEN(sizes); i++) {
        const uint64_t least = sizes[i].bytes + sizes[i].files * 256;
        assert_true(sandbox_ext4_shape(sizes[i].bytes, sizes[i].files, &s));
        assert_true((uint64_t)s.groups * s.group_inodes >= sizes[i].files);
        assert_in_range(sandbox_ext4_size(&s), least, least + least / 16 + 20 * MIB);
    }
    assert_true(sandbox_ext4_shape(NEEDS_DISK_MAX, NEEDS_DISK_MAX / 16384, &s));
    assert_false(sandbox_ext4_shape(UINT64_C(16) << 40, 64, &s));
    assert_false(sandbox_ext4_shape(MIB, UINT64_C(1) << 32, &s));
}

TEST(e2fsck_finds_nothing_wrong)
{
    if (access("/sbin/e2fsck", X_OK) != 0) {
        print_message("e2fsck is not installed\n");
        skip();
    }
    for (size_t i = 0; i < ARRAY_LEN(sizes); i++) {
        struct ext4_volume v = { .owner = 1879048192, .now_s = 1700000000, .uuid = { 1, 2, 3 } };
        AUTO_FD int fd = memfd_create("ext4", 0);
        uint8_t block[EXT4_BLOCK];
        uint64_t at = UINT64_MAX;
        char command[96];

        assert_true(sandbox_ext4_shape(sizes[i].bytes, sizes[i].files, &v.shape));
        assert_int_equal(ftruncate(fd, (off_t)sandbox_ext4_size(&v.shape)), 0);
        for (uint32_t n = 0; sandbox_ext4_block(&v, n, block, &at); n++) {
            assert_int_equal(pwrite(fd, block, sizeof block, (off_t)at), sizeof block);
        }
        assert_int_equal(at, 0); /* the superblock comes last */
        (void)snprintf(command, sizeof command, "/sbin/e2fsck -fn /proc/self/fd/%d >&2", fd);
        assert_int_equal(system(command), 0);
    }
}
