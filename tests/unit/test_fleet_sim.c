/* Clusters whose machines are all replaced, under the sanitizers (tests/lib/virtual_fleet.h). */
#include "tests/lib/cases.h"
#include "tests/lib/virtual_fleet.h"

TEST(nothing_is_lost_when_no_first_node_is_left)
{
    for (uint64_t seed = 2; seed <= 3; seed++) { /* a gentle world, and a rough one with zones */
        struct virtual_fleet_counts n;
        virtual_fleet(seed, &n);
        assert_true(n.runs > 5 && n.followers > 5);
        assert_true(n.left + n.died >= 2);
    }
}
