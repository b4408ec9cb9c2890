/* Feeds the live nodes and the registered jobs from the shared table to routing/advise.h. */
#include "agent/cluster/rows.h"
#include "agent/executor/uv_executor_internal.h"
#include "agent/routing/advise.h"
#include "common/insist.h"
#include "common/mem.h"

/* The live nodes. `nodes` points into `rows`. */
struct fleet {
    struct row_capability *rows;
    struct route_advice_node *nodes;
    size_t len;
};

static struct route_sharing read_sharing(const struct node *n, struct str name)
{
    struct table_row_view row;
    struct row_load load;

    return table_get(table_core(n->table), TABLE_LOAD, name, STR(""), &row) &&
                   row_parse_node_load(row.value, &load, NULL) == 0
               ? load.cpu.sharing
               : (struct route_sharing){ .len = 0 };
}

static struct fleet fleet_of(const struct node *n)
{
    struct table_walk walk = { .type = TABLE_CAPABILITY };
    struct table_row_view row;
    size_t cap = 1;

    while (table_next(table_core(n->table), &walk, &row)) {
        cap++;
    }
    struct fleet f = { .rows = mem_zalloc(cap * sizeof *f.rows),
                       .nodes = mem_zalloc(cap * sizeof *f.nodes) };
    walk = (struct table_walk){ .type = TABLE_CAPABILITY };
    while (table_next(table_core(n->table), &walk, &row)) {
        const struct member *m = member_find(n, row.owner);
        const bool lives = m != NULL ? m->alive : str_eqs(row.owner, n->settings.node.name);
        struct row_capability *c = &f.rows[f.len];
        if (lives && row_capability_parse(row.value, c, NULL) == 0) {
            struct facts_class class;
            facts_read_machine_class(c->facts, c->facts_len, &class);
            const struct route_candidate machine = { .slots = c->size.slots,
                                                     .cpu_milli = c->size.cpu_milli,
                                                     .memory_bytes = c->size.memory_bytes,
                                                     .disk_bytes = class.disk_bytes,
                                                     .sharing = read_sharing(n, row.owner),
                                                     .facts = c->facts,
                                                     .facts_len = c->facts_len };
            f.nodes[f.len++] = (struct route_advice_node){ .name = row.owner,
                                                           .class_id = c->class_id,
                                                           .brand = c->brand,
                                                           .size = route_measure_machine(&machine),
                                                           .price_milli = c->price_milli,
                                                           .facts = c->facts,
                                                           .facts_len = c->facts_len,
                                                           .arch = class.arch,
                                                           .isa = class.isa,
                                                           .kind = class.kind };
        }
    }
    return f;
}

static void fleet_release(struct fleet *f)
{
    for (size_t i = 0; i < f->len; i++) {
        row_capability_release(&f->rows[i]);
    }
    mem_free(f->rows);
    mem_free(f->nodes);
}

static void add_job(const struct node *n, struct route_advice *advice, struct str name,
                    const struct job *job)
{
    const uint64_t cpus_milli = job->limits.cpus_milli;
    struct str require[JOB_REQUIRE_MAX];
    struct route_advice_job asks = {
        .name = name,
        .revision = job->revision,
        .memory_bytes = learn_ask(n, &job->limits, false).fixed_bytes,
        .cpus_milli = cpus_milli != n->settings.sandbox.cpus_milli ? cpus_milli : 0,
        .require = require,
        .needs_more = job->needs != NULL || job->limits.isolate,
        .needs = job->needs,
        .disk_bytes = capacity_disk_of(&job->limits),
    };

    for (; asks.require_len < job->require.n && asks.require_len < ARRAY_LEN(require);
         asks.require_len++) {
        require[asks.require_len] = str_of(job->require.v[asks.require_len]);
    }
    route_advice_add(advice, &asks);
}

void learn_advice_json(struct node *n, double peak_runs, struct json_w *w)
{
    struct table_walk walk = { .type = TABLE_JOB };
    struct fleet fleet = fleet_of(n);
    struct route_advice *advice =
        route_advice_new(learn_model(n), fleet.nodes, fleet.len, peak_runs);
    struct table_row_view row;

    while (table_next(table_core(n->table), &walk, &row)) {
        struct job *job = NULL;
        if (row_job_parse(row.key, row.value, &job, NULL) == 0) {
            add_job(n, advice, row.key, job);
        }
        job_free(job);
    }
    route_advice_to_json(advice, w);
    route_advice_free(advice);
    fleet_release(&fleet);
}
