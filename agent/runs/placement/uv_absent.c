/* Finds a pool, or a missing or departed node of the roster, that could take a run. A run that no
 * live node can take waits while there is such a pool or node. */
#include <stdio.h>

#include "agent/cluster/rows.h"
#include "agent/cluster/uv_roster.h"
#include "agent/runs/pools/uv_pools_internal.h"
#include "common/mem.h"

static bool do_saved_capabilities_fit(const struct node *n, const struct route_request *request,
                                      const char *name)
{
    AUTO_MEM struct row_capability *offer = mem_zalloc(sizeof *offer);
    struct table_row_view row;

    /* The roster saves only those of full members. */
    if (!table_get(table_core(n->table), TABLE_CAPABILITY, str_of(name), STR(""), &row)) {
        row.value = roster_get_capabilities(n, name);
    }
    if (row_capability_parse(row.value, offer, NULL) != 0) {
        return false;
    }
    const struct route_candidate candidate = runs_describe_saved_machine(name, offer);
    const bool found = route_could_take(request, &candidate);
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

/* Nothing is known of a pool that was never seen, so only the runs that ask for it wait for it. */
bool runs_does_ask_for_pool(const struct route_request *request)
{
    for (size_t i = 0; i < request->require_len; i++) {
        if (runs_is_requirement_about(request->require[i], RUNS_POOL_LABEL) &&
            !route_require_holds(request->require[i], NULL, 0)) {
            return true;
        }
    }
    return false;
}

static bool can_pool_grow(const struct node *n, const struct runs_pool *pool)
{
    return pool != NULL && pool->maximum != 0 && !runs_pools_is_late(n, pool);
}

const char *runs_find_fitting_pool(const struct node *n, const struct route_request *request)
{
    const char *found = NULL;

    for (size_t i = 0; i < n->pools->len; i++) {
        const struct runs_pool *pool = n->pools->v[i];
        if ((pool->machine != NULL || (pool->maximum != 0 && runs_does_ask_for_pool(request))) &&
            runs_pools_could_take(pool, request)) {
            if (can_pool_grow(n, pool)) {
                return pool->name;
            }
            found = pool->name;
        }
    }
    return found;
}

bool runs_could_absent_machine_take(const struct node *n, const struct route_request *request)
{
    return runs_find_fitting_pool(n, request) != NULL ||
           runs_find_fitting_absent_node(n, request) != NULL;
}

bool runs_can_fitting_pool_grow(const struct node *n, const struct route_request *request)
{
    const char *pool = runs_find_fitting_pool(n, request);

    return pool != NULL && can_pool_grow(n, runs_pools_find(n, str_of(pool)));
}

bool runs_explain_unfit_pool(const struct node *n, const struct route_request *request, char *why)
{
    for (size_t i = 0; runs_does_ask_for_pool(request) && i < n->pools->len; i++) {
        const struct runs_pool *pool = n->pools->v[i];
        struct route_verdict verdict;
        struct route_decision decision;
        char lack[ERR_TEXT_MAX];
        if (pool->machine == NULL || !runs_pools_is_allowed(pool, request)) {
            continue;
        }
        const struct route_candidate machine = runs_describe_saved_machine("", pool->machine);
        route_decide(request, &machine, 1, &verdict, &decision);
        runs_core_explain_why_no_node_fits(&verdict, request, lack);
        (void)snprintf(
            why, ERR_TEXT_MAX,
            "in pool '%s', %.200s; if the pool's machines have changed, use 'agent scale "
            "POOL --remove' and set its maximum again",
            pool->name, lack);
        return true;
    }
    return false;
}

void runs_explain_no_match(const struct node *n, const struct route_verdict *own,
                           const struct route_request *request, char *why)
{
    if (!runs_explain_unfit_pool(n, request, why)) {
        runs_core_explain_why_no_node_fits(own, request, why);
    }
}
