/* Finds a missing or departed node of the roster that could take a run. A run that no live node can
 * take waits while there is such a node. */
#include "agent/cluster/rows.h"
#include "agent/cluster/uv_roster.h"
#include "agent/runs/uv_runs_internal.h"
#include "common/mem.h"

static bool could_node_take_run(const struct route_request *request, const char *name,
                                const struct row_capability *offer)
{
    struct route_candidate candidate = { .node = str_of(name),
                                         .memory_bytes = offer->size.memory_bytes,
                                         .cpu_milli = offer->size.cpu_milli,
                                         .slots = offer->size.slots,
                                         .facts = offer->facts,
                                         .facts_len = offer->facts_len };
    struct facts_class class_of;

    facts_read_machine_class(offer->facts, offer->facts_len, &class_of);
    facts_copy_class_to_candidate(&class_of, &candidate);
    return route_could_take(request, &candidate);
}

static bool do_saved_capabilities_fit(const struct node *n, const struct route_request *request,
                                      const char *name)
{
    AUTO_MEM struct row_capability *offer = base_new(sizeof *offer, "a node's capabilities");

    if (row_capability_parse(roster_get_capabilities(n, name), offer, NULL) != 0) {
        return false;
    }
    const bool found = could_node_take_run(request, name, offer);
    row_capability_release(offer);
    return found;
}

const char *runs_find_fitting_absent_node(const struct node *n, const struct route_request *request)
{
    struct roster_absent absent;

    for (size_t pos = 0; roster_next_absent_node(n, &pos, &absent);) {
        if (do_saved_capabilities_fit(n, request, absent.name)) {
            return absent.name;
        }
    }
    /* Also check the live members that are not active, or whose capabilities are unknown: a node
     * that has just returned is alive before it has published them again. */
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        struct runs_peer peer = { .facts_len = 0 };
        (void)runs_core_get_peer_state(n->runs->core, str_of(m->name), &peer);
        if (m->alive && (peer.facts_len == 0 || m->fitness != FITNESS_ACTIVE) &&
            do_saved_capabilities_fit(n, request, m->name)) {
            return m->name;
        }
    }
    return NULL;
}
