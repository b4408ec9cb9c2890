/* What the runs of a variant used, summed over all nodes. */
#include <math.h>
#include <string.h>

#include "agent/routing/disk_time.h"
#include "agent/routing/learn_internal.h"

/* A variant with few runs borrows memory needs from other variants, up to this many runs in total.
 * It borrows processor needs only until it has its own: their mean is used, and not their top. */
static const double filled_runs = 20;

static double hist_decay(const struct route_row *r, uint64_t tick)
{
    return tick > r->tick ? route_decay_hist(tick - r->tick) : 1;
}

static void add_usage(struct route_totals *t, const struct route_profile *p)
{
    for (size_t i = 0; i < p->len; i++) {
        const struct route_row *r = &p->rows[i]->row;
        const double f = route_row_decay(r, p->tick);
        t->runs += r->runs;
        t->oom += r->oom;
        t->weight += f * (double)r->weight;
        t->cpu_s += f * (double)r->cpu_s;
        t->read_bytes += f * (double)r->read_bytes;
        t->write_bytes += f * (double)r->write_bytes;
        t->io_ops += f * (double)r->io_ops;
        t->cache_weight += f * (double)r->cache_weight;
        t->cache_mean += f * (double)r->cache_mean;
        t->cache_max += f * (double)r->cache_max;
        t->bandwidth += f * (double)r->bandwidth;
    }
}

/* Returns the decayed number of p's runs whose memory or processor needs were measured. */
static double needs_known(const struct route_profile *p)
{
    double sum = 0;

    for (size_t i = 0; i < p->len; i++) {
        const struct route_row *r = &p->rows[i]->row;
        sum += hist_decay(r, p->tick) *
               fmax(route_hist_total(&r->memory), route_hist_total(&r->cores));
    }
    return sum;
}

static void add_needs(struct route_totals *t, const struct route_profile *p, double share)
{
    const bool lacks_cores = !(t->cores.total > 0);

    for (size_t i = 0; i < p->len; i++) {
        const struct route_row *r = &p->rows[i]->row;
        const double f = share * hist_decay(r, p->tick);
        route_dense_add(&t->memory, &r->memory, f);
        route_dense_add(&t->memory_ratio, &r->memory_ratio, f);
        route_dense_add(&t->cores, &r->cores, lacks_cores ? f : 0);
        route_sums_add(&t->memory_line, &r->memory_line, f);
        if (r->largest_size_bytes > t->largest_size_bytes) {
            t->largest_size_bytes = r->largest_size_bytes;
            t->largest_need_bytes = r->largest_need_bytes;
        }
    }
}

static void add_disk_need(struct route_totals *t, const struct route_profile *p)
{
    const bool is_known = t->disk_need_bytes > 0;

    for (size_t i = 0; i < p->len; i++) {
        const struct route_row *r = &p->rows[i]->row;
        t->files_killed = t->files_killed || r->files_killed;
        if (!is_known && r->disk_need_bytes > 0) {
            t->disk_need_bytes =
                fmax(t->disk_need_bytes, hist_decay(r, p->tick) * (double)r->disk_need_bytes);
        }
    }
}

static uint32_t compute_disk_milli(const struct route_profile *p)
{
    double tries = 0;
    double disk_time = 0;

    for (size_t i = 0; p != NULL && i < p->len; i++) {
        const struct route_row *r = &p->rows[i]->row;
        disk_time += r->disk_time > 0 ? route_row_decay(r, p->tick) * (double)r->disk_time : 0;
    }
    for (size_t i = 0; disk_time > 0 && i < p->len; i++) {
        tries += route_row_decay(&p->rows[i]->row, p->tick) * (double)p->rows[i]->row.tries;
    }
    return tries > 0 ? route_round_disk_milli(disk_time / tries) : 0;
}

static const struct route_profile *get_newest(const struct route_relatives *all)
{
    return all->v[all->v[0].profile == NULL && all->len > 1].profile;
}

uint32_t route_learn_disk_milli(const struct route_learn *l, struct str job, uint32_t variant)
{
    struct route_relatives all;

    route_learn_relatives(l, job, variant, &all);
    return compute_disk_milli(get_newest(&all));
}

double route_learn_last_disk_bytes(const struct route_learn *l, struct str job, uint32_t variant)
{
    const struct route_row *last = NULL;
    struct route_relatives all;

    route_learn_relatives(l, job, variant, &all);
    for (size_t i = 0; i < all.len && last == NULL; i++) {
        const struct route_profile *p = all.v[i].profile;
        for (size_t k = 0; p != NULL && k < p->len; k++) {
            const struct route_row *r = &p->rows[k]->row;
            last =
                r->disk_last_bytes > 0 && (last == NULL || r->ended_us > last->ended_us) ? r : last;
        }
    }
    return last != NULL ? (double)last->disk_last_bytes : 0;
}

bool route_learn_totals(const struct route_learn *l, struct str job, uint32_t variant,
                        struct route_totals *ret)
{
    struct route_relatives all;
    double missing = filled_runs;

    route_learn_relatives(l, job, variant, &all);
    const struct route_profile *own = all.v[0].profile;
    const struct route_profile *newest = get_newest(&all);
    if (newest == NULL) {
        return false;
    }
    memset(ret, 0, sizeof *ret);
    add_usage(ret, newest);
    ret->disk_milli = compute_disk_milli(newest);
    if (own == NULL) {
        ret->runs = ret->oom = 0;
    }
    for (size_t i = 0; i < all.len; i++) {
        const struct route_profile *p = all.v[i].profile;
        if (p == NULL) {
            continue;
        }
        add_disk_need(ret, p);
        const double known = missing > 0 ? needs_known(p) : 0;
        if (known > 0) {
            add_needs(ret, p, p == own ? 1 : fmin(1, missing / known));
            missing -= known;
        }
        ret->own_memory_runs = p == own ? ret->memory.total : ret->own_memory_runs;
    }
    return true;
}
