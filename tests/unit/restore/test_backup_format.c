/* The headers in a backup's archive. */
#include "agent/cli/admin/sys_backup.h"
#include "agent/image/tar.h"
#include "common/insist.h"
#include "tests/lib/cases.h"

/* The default limits of a database and of an image's layer are above ustar's 8 GiB. A restore reads
 * a cluster's backup with image_tar. */
TEST(a_header_holds_any_size)
{
    const uint64_t ustar_end = UINT64_C(1) << 33;
    const uint64_t sizes[] = { 0, 1, ustar_end - 1, ustar_end, 1000 * ustar_end + 12345 };

    for (size_t i = 0; i < ARRAY_LEN(sizes); i++) {
        AUTO_IMAGE_TAR struct image_tar *tar = NULL;
        char block[BACKUP_BLOCK];
        struct backup_entry entry;
        struct str data;
        size_t used = 0;
        assert_int_equal(cli_backup_head(block, "db/agent.db", sizes[i], NULL), 0);
        assert_int_equal(cli_backup_head_read(block, &entry, NULL), 0);
        assert_int_equal(entry.size, sizes[i]);
        tar = image_tar_new();
        assert_int_equal(image_tar_feed(tar, block, sizeof block, &used, &data, NULL),
                         IMAGE_TAR_ENTRY);
        assert_int_equal(image_tar_entry(tar)->size, sizes[i]);
    }
}
