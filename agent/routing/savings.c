/* Reports the processor time that placement has saved (savings.h). */
#include "agent/routing/savings.h"

static const double shown_min = 0.05;
static const double certain_min =
    0.2; /* of the share, that the low end of its interval must reach */
static const double about_width = 0.1; /* a wider interval makes the share "about" so much */

void route_savings_of(const struct route_learn *l, const struct route_fleet *f,
                      struct route_savings *ret)
{
    struct route_cost c = { .fleet = *f };
    struct str job = STR("");

    while (f->len > 1 && route_learn_next(l, job, &job)) {
        /* Count only plain job names. Skip "JOB#VALUE" profiles, whose runs also count in their
         * job, and those of one-offs, which share an image but are different programs. */
        if (str_is_name(job)) {
            route_cost_add(&c, l, job);
        }
    }
    const struct route_range spread = route_cost_spread(&c);
    *ret = (struct route_savings){ .jobs = 0 };
    if (c.free_runs >= ROUTE_COST_RUNS && spread.low > 0) {
        *ret = (struct route_savings){
            .jobs = c.free_jobs,
            .runs = c.free_runs,
            .cpu_s = c.free_cpu_s,
            .spread_cpu_s = spread.value,
            .share = { 1 - c.free_cpu_s / spread.value, 1 - c.free_cpu_s / spread.low,
                       1 - c.free_cpu_s / spread.high },
        };
    }
}

double route_savings_share(const struct route_savings *s)
{
    const double share = s->share.value;

    return share >= shown_min && s->share.low >= certain_min * share ? share : 0;
}

void route_savings_to_json(const struct route_savings *s, struct json_w *w)
{
    if (route_savings_share(s) <= 0) {
        json_w_null(w);
        return;
    }
    json_w_obj(w);
    json_kv_real(w, "share", route_savings_share(s), 3);
    json_kv_real(w, "low", s->share.low, 3);
    json_kv_real(w, "high", s->share.high, 3);
    json_kv_bool(w, "about", s->share.high - s->share.low > about_width);
    json_kv_real(w, "cpu_seconds", s->cpu_s, 3);
    json_kv_real(w, "spread_cpu_seconds", s->spread_cpu_s, 3);
    json_kv_u64(w, "jobs", s->jobs);
    json_kv_u64(w, "runs", s->runs);
    json_w_end(w);
}
