/* Quotas: their documents and rows. */
#include <errno.h>
#include <string.h>

#include "agent/runs/leases/quota.h"
#include "tests/lib/cases.h"

#define MIB (UINT64_C(1) << 20)

TEST(documents)
{
    static const char *const bad[] = { "",
                                       "[]",
                                       "{}",
                                       "{\"runs\":0}",
                                       "{\"runs\":-1}",
                                       "{\"runs\":\"2\"}",
                                       "{\"queued\":null}",
                                       "{\"memory\":\"1KiB\"}",
                                       "{\"disk\":-5}",
                                       "{\"cpus\":1}" };
    AUTO_BUF struct buf row = BUF_INIT(QUOTA_TEXT_MAX);
    struct quota q;
    struct quota again;
    struct err e;

    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        assert_int_equal(quota_parse(str_of(bad[i]), &q, &e), -EINVAL);
    }
    assert_int_equal(quota_parse(STR("{\"runs\":3,\"memory\":\"2GiB\",\"disk\":0}"), &q, &e), 0);
    assert_true(q.active.runs == 3 && q.active.memory_bytes == 2048 * MIB);
    assert_true(q.active.disk_bytes == 0 && q.queued == QUOTA_NONE);
    quota_row_write(&row, &q);
    assert_int_equal(quota_row_parse(buf_str(&row), QUOTA_NONE, &again), 0);
    assert_memory_equal(&q, &again, sizeof q);
}
