/* The gauges for autoscalers: the resources that this node's waiting runs could use now but do not
 * get. */
#include "agent/jobs/job_demand.h"
#include "agent/runs/uv_runs_internal.h"
#include "common/mem.h"

enum figure { RUNS, CPUS, MEMORY, FIGURES };

static const struct {
    const char *name;
    const char *help;
} gauges[FIGURES] = {
    [RUNS] = { "agent_demand_runs",
               "Runs and lines of batches that wait only for a node with room." },
    [CPUS] = { "agent_demand_cpus", "Processors that those runs would hold." },
    [MEMORY] = { "agent_demand_memory_bytes", "Memory that those runs would hold." },
};

static void write_metric_sample(struct buf *out, enum figure f, const char *requirement,
                                const struct job_demand_sum *s)
{
    const struct telemetry_label label = { "requirement", str_of(requirement) };

    if (f == CPUS) {
        /* this formatter takes millionths, here of a processor */
        telemetry_prom_seconds(out, gauges[f].name, &label, 1, s->cpu_milli * 1000);
    } else {
        telemetry_prom_u64(out, gauges[f].name, &label, 1, f == RUNS ? s->runs : s->memory_bytes);
    }
}

void runs_write_demand_metrics(struct node *n, struct buf *out)
{
    AUTO_MEM struct job_demand *d = mem_zalloc(sizeof *d);

    job_core_demand(get_run_queue(n), d);
    runs_add_placement_demand(n, d);
    runs_add_batch_resource_demand(n, d);
    for (enum figure f = RUNS; f < FIGURES; f++) {
        telemetry_prom_family(out, gauges[f].name, TELEMETRY_GAUGE, gauges[f].help);
        write_metric_sample(out, f, "", &d->plain);
        for (size_t i = 0; i < d->len; i++) {
            if (d->rows[i].sum.runs != 0) {
                write_metric_sample(out, f, d->rows[i].requirement, &d->rows[i].sum);
            }
        }
        if (d->other.runs != 0) {
            write_metric_sample(out, f, "(other)", &d->other);
        }
    }
}
