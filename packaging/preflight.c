/*
 * Makes the test of the environment that `agent serve` makes, before the agent is built:
 * preflight UID_BASE. Prints one sentence and exits with 1 if no node could start here.
 */
#include <stdio.h>

#include "common/str.h"
#include "common/sys/sys_environment.h"

int main(int argc, char **argv)
{
    static struct settings s = { .node.data_dir = "/tmp" };

    if (argc != 2 || str_u64(str_of(argv[1]), &s.sandbox.uid_base) != 0) {
        (void)fprintf(stderr, "usage: preflight UID_BASE\n");
        return 2;
    }
    const struct sys_obstacle o = sys_environment_find_obstacle(&s);
    if (o.is_fatal) {
        (void)fprintf(stderr, "No node can run here, because %s: %s.\n", o.cause.text, o.cure);
    }
    return o.is_fatal ? 1 : 0;
}
