/* Checks sandbox.nat_pool4 against the node's slots and the machine's routes. */
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <net/if.h>
#include <sched.h>

#include "agent/cli/sys_cli.h"
#include "common/egress.h"
#include "common/settings.h"
#include "common/sys/sys.h"

enum { INTERFACE, DESTINATION, GATEWAY, MASK = 7, COLUMNS }; /* of /proc/net/route */
enum { ROUTES_BYTES_MAX = 16 << 20, POOL_PREFIX_MIN = 8 };

/* With node.slots = auto the launcher may take fewer, under a cgroup's limit of processors. */
static uint64_t count_slots(const struct settings *s)
{
    cpu_set_t set;
    const int cpus = sched_getaffinity(0, sizeof set, &set) == 0 ? CPU_COUNT(&set) : 0;

    return s->node.slots != 0 ? s->node.slots : 4 * (uint64_t)(cpus > 2 ? cpus : 2);
}

static int check_route(const struct egress_net *pool, struct str line, struct err *e)
{
    struct str texts[COLUMNS] = { { NULL, 0 } };
    uint64_t numbers[COLUMNS] = { 0 };
    char interface[IF_NAMESIZE] = "";
    char text[INET_ADDRSTRLEN];

    for (size_t i = 0; i < COLUMNS && str_split(&line, '\t', &texts[i]); i++) {
        (void)str_hex_u64(texts[i], &numbers[i]);
    }
    (void)str_copy(interface, sizeof interface, texts[INTERFACE]);
    const uint32_t destination = (uint32_t)numbers[DESTINATION]; /* in network byte order */
    struct egress_net route = { .kind = EGRESS_IP4,
                                .prefix = (uint8_t)__builtin_popcountll(numbers[MASK]) };
    memcpy(route.addr, &destination, sizeof destination);
    /* A wider route through a gateway, such as 10.0.0.0/8, does not show that the pool is in use.
     */
    const bool overlaps = route.prefix >= pool->prefix
                              ? egress_net_holds(pool, EGRESS_IP4, route.addr)
                              : numbers[GATEWAY] == 0 && route.prefix >= POOL_PREFIX_MIN &&
                                    egress_net_holds(&route, EGRESS_IP4, pool->addr);
    const bool is_of_a_slot = fnmatch("ag?????[0-9a-f]-*", interface, 0) == 0;

    return overlaps && !is_of_a_slot
               ? err_say(e, -EADDRINUSE, "sandbox.nat_pool4 overlaps the route to %s/%u on %s",
                         inet_ntop(AF_INET, route.addr, text, sizeof text), route.prefix, interface)
               : 0;
}

int cli_settings_check_pool(const struct settings *s, struct err *e)
{
    AUTO_BUF struct buf routes = BUF_INIT(ROUTES_BYTES_MAX);
    struct egress_net pool;
    int rc = 0;

    if (!s->sandbox.allow_nat || egress_net_parse(str_of(s->sandbox.nat_pool4), &pool, NULL) != 0) {
        return 0;
    }
    const unsigned pairs = 1U << (31 - pool.prefix);
    if (pairs < count_slots(s)) {
        return err_say(e, -ERANGE,
                       "sandbox.nat_pool4 is too small: it has addresses for only %u of %u "
                       "slots (node.slots)",
                       pairs, (unsigned)count_slots(s));
    }
    (void)sys_read_file(AT_FDCWD, "/proc/net/route", routes.max, &routes, NULL);
    for (struct str rest = buf_str(&routes), line; rc == 0 && str_split(&rest, '\n', &line);) {
        rc = check_route(&pool, line, e);
    }
    return rc;
}
