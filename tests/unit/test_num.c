#include <stdlib.h>

#include "common/insist.h"
#include "common/num.h"
#include "tests/lib/cases.h"

TEST(nothing_wraps)
{
    assert_true(num_min(UINT64_MAX, 3) == 3 && num_max(UINT64_MAX, 3) == UINT64_MAX);
    assert_true(num_minus(5, 3) == 2 && num_minus(3, 5) == 0);
}

TEST(order_is_unsigned)
{
    uint64_t v[] = { UINT64_MAX, 1, UINT64_C(1) << 32 };

    qsort(v, ARRAY_LEN(v), sizeof v[0], num_order);
    assert_true(v[0] == 1 && v[2] == UINT64_MAX);
}
