#include "tests/lib/virtual_lasting.h"

#include "agent/node/problems/uv_list.h"
#include "tests/lib/virtual_duties.h"

static void note_problem(void *arg, const struct problem *p)
{
    bool *is_named = arg;

    for (uint32_t i = 0; i < virtual_hosts_len; i++) {
        *is_named |= (duties_excuses.hosts >> i & 1) != 0 &&
                     str_eqs(p->subject, virtual_hosts[i].name) &&
                     !str_eqs(str_of(problem_severity_name(p)), "info");
    }
}

static bool lists_faulty_node(struct virtual_host *h)
{
    struct virtual_host *was = virtual_be(h);
    bool is_named = false;

    node_problems_each(h->node, note_problem, &is_named);
    (void)virtual_be(was);
    return is_named;
}

static bool check_late_run(void)
{
    const char *late = duties_find_late_run();

    for (struct virtual_host *h = virtual_hosts; h < virtual_hosts + virtual_hosts_len; h++) {
        virtual_check(late == NULL || !duties_can_ask(h) || lists_faulty_node(h),
                      "%s does not end, and %s lists no problem that explains it", late, h->name);
    }
    return late != NULL;
}

static uint32_t count_started_nodes(void)
{
    uint32_t nodes = 1; /* the first host is always started */

    for (uint32_t i = 1; i < virtual_hosts_len; i++) {
        nodes += virtual_node_life(&virtual_hosts[i]) != 0 ? 1 : 0;
    }
    return nodes;
}

struct lasting_figures lasting_watch(void (*pass_second)(void))
{
    struct lasting_figures f = { 0 };
    uint64_t since_us = 0;

    for (uint32_t left_s = LASTING_S; left_s > 0; left_s--) {
        if (left_s == LASTING_WINDOW_S) {
            since_us = virtual_now_us();
            virtual_reset_traffic();
            virtual_wire_counts.gossip_bytes = 0;
        }
        pass_second();
        f.has_late_run = check_late_run();
    }
    const struct virtual_traffic sent = virtual_get_traffic(NULL);
    const uint64_t node_s = (virtual_now_us() - since_us) / 1000000 * count_started_nodes();
    f.requests_per_min = 60 * sent.requests / node_s;
    f.bytes_per_s = (sent.bytes + virtual_wire_counts.gossip_bytes) / node_s;
    virtual_check(f.requests_per_min <= 60 * LASTING_REQUESTS_PER_S,
                  "each node still sends %llu requests a minute",
                  (unsigned long long)f.requests_per_min);
    virtual_check(f.bytes_per_s <= LASTING_BYTES_PER_S, "each node still sends %llu bytes a second",
                  (unsigned long long)f.bytes_per_s);
    return f;
}
