/* Explains what a queued run waits for: the queue's reason, and a sentence with the figures. */
#include <stdio.h>

#include "agent/cluster/uv_roster.h"
#include "agent/runs/leases/uv_limits.h"
#include "common/sys/sys.h"

enum { TIME_CAP = 32, LACK_CAP = 128 };

/* Formats a duration, for example "0.3 s", "5.4 s" or "59m 58s". */
static const char *format_duration(uint64_t ms, char dst[TIME_CAP])
{
    if (ms < 60000) {
        (void)snprintf(dst, TIME_CAP, "%u.%u s", (unsigned)((ms + 99) / 1000),
                       (unsigned)((ms + 99) / 100 % 10));
        return dst;
    }
    return str_fmt_duration(dst, TIME_CAP, ms * 1000);
}

static const char *get_node_name(const struct node *n, uint32_t id)
{
    const char *name = roster_get_node_name(n, id);

    return name != NULL ? name : "?";
}

/* Appends to `out` a remark about a missing node whose lease (cluster.lease) has not expired yet,
 * if there is one. Its attempts still count, and may be what fills the limit. */
static void explain_unresponsive_node(const struct node *n, struct buf *out)
{
    const uint64_t lease_ms = n->settings.cluster.lease_ms;
    struct roster_absent absent;
    char time[TIME_CAP];

    for (size_t pos = 0; roster_next_absent_node(n, &pos, &absent);) {
        if (absent.is_missing && absent.away_ms < lease_ms) {
            (void)buf_addf(out, "; attempts on node '%s', which is missing, count for %s more",
                           absent.name, format_duration(lease_ms - absent.away_ms, time));
            return;
        }
    }
}

static void explain_coordinator_wait(const struct node *n, const struct lease_why *why,
                                     struct buf *out)
{
    if (why->verdict == LEASE_UNCONFIRMED) {
        (void)buf_addf(out, "waits for a permit: node '%s' has not reported its attempts yet",
                       get_node_name(n, why->node));
    } else if (why->verdict == LEASE_PENDING && why->node != 0) {
        (void)buf_addf(out,
                       "waits for a permit: node '%s', its job's coordinator, has not answered",
                       get_node_name(n, why->node));
    } else {
        (void)buf_adds(out, "waits for a permit from its job's coordinator");
    }
}

static void explain_lease_wait(const struct node *n, const struct lease_why *why, struct buf *out)
{
    const uint64_t now = loop_now_ms(n->loop);
    char time[TIME_CAP];

    if (why->verdict == LEASE_EARLIER_COORDINATOR) {
        (void)buf_addf(
            out, "waits %s for the lease of node '%s', which is missing and may still run its job",
            format_duration(why->until_ms > now ? why->until_ms - now : 0, time),
            get_node_name(n, why->node));
    } else {
        (void)buf_adds(out, "waits for its earlier attempt, which may still be running");
        explain_unresponsive_node(n, out);
    }
}

static void explain_rate_wait(const struct node *n, const struct lease_why *why, struct buf *out)
{
    const uint64_t now = loop_now_ms(n->loop);
    char time[TIME_CAP];

    (void)buf_adds(out, "waits for its rate");
    if ((why->verdict == LEASE_RATE || why->verdict == LEASE_KEY_RATE) && why->until_ms > now) {
        (void)buf_addf(out, ", %s until the next start",
                       format_duration(why->until_ms - now, time));
    }
}

static void explain_quota_wait(const struct node *n, const struct run *run, struct buf *out)
{
    char lack[LACK_CAP] = "other runs are ahead of it";
    struct quota most;
    const char *prefix = runs_find_quota(n, run->job, &most);

    if (prefix != NULL) {
        (void)quota_explain_shortage(&most, runs_get_quota_usage(n, run->job).active,
                                     job_amount_of(run), lack, sizeof lack);
        (void)buf_addf(out, "waits for the quota of '%s': %s", prefix, lack);
    }
}

/* Returns true, with a sentence, if the run's owner lacks current data or the run's image. */
static bool explain_node_wait(const struct node *n, const struct run *run, struct buf *out)
{
    const uint32_t awaited = runs_find_awaited_replica(n, run->id);
    char text[FITNESS_TEXT_CAP];

    if (!fitness_may_start_runs(n)) {
        (void)buf_addf(out, "waits for node '%s', which is %s: %s", n->settings.node.name,
                       fitness_is_unfit(fitness_get_own_state(n)) ? "unfit" : "catching up",
                       fitness_explain_state(n, text));
    } else if (runs_is_held_by_split(n, run)) {
        (void)buf_addf(out, "waits for 'agent nodes activate %s', or for other nodes: ",
                       n->settings.node.name);
        fitness_explain_split(n, out);
    } else if (awaited != 0) {
        (void)buf_addf(out,
                       "waits for node '%s', which may have taken it over: 'agent nodes "
                       "activate %s' ends the wait",
                       get_node_name(n, awaited), n->settings.node.name);
    } else if (supply_awaits_missing_node(n, run)) {
        (void)buf_adds(out, "waits for its image, which no live node has: start the missing nodes, "
                            "or push the image again");
    } else {
        return runs_explain_image_wait(n, run, out);
    }
    return out->len != 0;
}

enum run_waits runs_explain_wait(const struct node *n, const struct run *run,
                                 char dst[RUN_DETAIL_CAP])
{
    enum run_waits waits = job_core_waits_for(get_run_queue(n), run->id);
    const struct lease_why why = lease_get_wait_reason(
        n->runs->leases->core, (struct lease_id){ run->id, run->attempt }, run->job);
    AUTO_BUF struct buf out = BUF_INIT(4 * RUN_DETAIL_CAP);
    struct lease_job job;

    (void)runs_get_job_limits(n, run->job, run, &job);
    if (waits != RUN_WAITS_NOTHING && waits != RUN_WAITS_DELAY && explain_node_wait(n, run, &out)) {
        waits = RUN_WAITS_NODE;
    }
    switch (waits) {
    case RUN_WAITS_COORDINATOR:
        explain_coordinator_wait(n, &why, &out);
        break;
    case RUN_WAITS_LEASE:
        explain_lease_wait(n, &why, &out);
        break;
    case RUN_WAITS_OVERLAP:
        if (run->trigger != RUN_TRIGGER_SCHEDULE) {
            (void)buf_adds(&out, "waits for the end of another pipeline of its schedule");
            break;
        }
        (void)buf_addf(&out, "waits for the end of an earlier run of its schedule '%s'",
                       runs_find_schedule_with_overlap_rule(n, run));
        explain_unresponsive_node(n, &out);
        break;
    case RUN_WAITS_KEY_CONCURRENCY:
        (void)buf_addf(&out, "waits for its concurrency_per_key of %u, with the key '%s'",
                       job.limits[LEASE_PER_KEY].concurrency, run->profile);
        explain_unresponsive_node(n, &out);
        break;
    case RUN_WAITS_CONCURRENCY:
        (void)buf_addf(&out, "waits for its job's concurrency of %u",
                       job.limits[LEASE_PER_JOB].concurrency);
        explain_unresponsive_node(n, &out);
        break;
    case RUN_WAITS_KEY_RATE:
    case RUN_WAITS_RATE:
        explain_rate_wait(n, &why, &out);
        break;
    case RUN_WAITS_QUOTA:
        explain_quota_wait(n, run, &out);
        break;
    case RUN_WAITS_NOTHING:
    case RUN_WAITS_DELAY:
    case RUN_WAITS_PAUSE:
    case RUN_WAITS_ROOM:
    case RUN_WAITS_NODE:
    case RUN_WAITS_COUNT:
        break;
    }
    if (runs_is_limit_full_of_parents(n, run, waits)) {
        (void)buf_adds(&out, "; the limit is " RUNS_HELD_BY_PARENTS);
    }
    run_set_text(dst, RUN_DETAIL_CAP, buf_str(&out));
    return waits;
}

void runs_set_wait_detail(const struct node *n, struct run *run)
{
    char text[RUN_DETAIL_CAP];

    if (run->state != RUN_QUEUED || run_is_batch(run)) {
        return;
    }
    run->waits_for = (uint8_t)runs_explain_wait(n, run, text);
    if (run->detail[0] == '\0') {
        run_set_text(run->detail, sizeof run->detail, str_of(text));
    }
}
