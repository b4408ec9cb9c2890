/* A run that no live node can take waits while a missing or departed node of the roster could. */
#include "agent/cluster/rows.h"
#include "agent/cluster/uv_roster.h"
#include "agent/runs/uv_runs_internal.h"
#include "common/mem.h"

static bool fits(const struct route_request *request, const char *name,
                 const struct row_capability *offer)
{
    struct route_candidate candidate = { .node = str_of(name),
                                         .memory_bytes = offer->size.memory_bytes,
                                         .cpu_milli = offer->size.cpu_milli,
                                         .slots = offer->size.slots,
                                         .facts = offer->facts,
                                         .facts_len = offer->facts_len };
    struct facts_class class_of;

    facts_class_of(offer->facts, offer->facts_len, &class_of);
    facts_class_tell(&class_of, &candidate);
    return route_could_take(request, &candidate);
}

const char *runs_absent_fit(const struct node *n, const struct route_request *request)
{
    AUTO_MEM struct row_capability *offer = base_new(sizeof *offer, "a node's capabilities");
    struct roster_absent absent;

    for (size_t pos = 0; roster_next_absent(n, &pos, &absent);) {
        if (row_capability_parse(roster_offer(n, absent.name), offer, NULL) != 0) {
            continue;
        }
        const bool found = fits(request, absent.name, offer);
        row_capability_release(offer);
        if (found) {
            return absent.name;
        }
    }
    return NULL;
}
