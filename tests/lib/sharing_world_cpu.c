#include "tests/lib/sharing_world_cpu.h"

#include <math.h>

static const double serial_part = 0.02;
static const double waiting_processors = 0.005;
/* Threads that get almost none of the processors that they want take so many times the processor
 * time for their work: they wait for each other, asleep or spinning. */
static const double sleeping_cost = 1.3;
static const double spinning_cost = 3;

double sharing_compute_speedup(double threads)
{
    return 1 / (serial_part + (1 - serial_part) / threads);
}

bool sharing_is_process_done(const struct sharing_process *p)
{
    return p->wait_s <= 0 && p->work_s <= 0;
}

struct job_result sharing_describe_result(const struct sharing_process *p, int64_t ended_us)
{
    const bool is_done = sharing_is_process_done(p);
    struct job_result r = { .reason = is_done ? RUN_REASON_EXIT : RUN_REASON_TIMEOUT,
                            .exit_code = is_done ? 0 : -1,
                            .started_us = ended_us - (int64_t)(p->age_s * 1e6),
                            .ended_us = ended_us,
                            .usage = { .measured = 1,
                                       .cpu_total_us = (uint64_t)(p->cpu_s * 1e6) } };

    r.usage.counts[RUN_DELAYED_US] = (uint64_t)(p->delayed_s * 1e6);
    r.usage.counts[RUN_THREADS] = p->threads;
    return r;
}

void sharing_cpu_advance_time(struct sharing_cpu *cpu, uint64_t now_us)
{
    const double s = (double)(now_us - cpu->at_us) / 1e6;

    cpu->at_us = now_us;
    LIST_EACH (pos, &cpu->processes) {
        struct sharing_process *p = LIST_ITEM(pos, struct sharing_process, link);
        p->wait_s -= s;
        p->work_s -= s * p->speed;
        p->timeout_s -= s;
        p->age_s += s;
        p->cpu_s += s * p->used;
        p->wanted_s += s * p->wanted;
        p->delayed_s += s * (1 - p->used / p->wanted);
    }
}

static double count_threads(const struct sharing_cpu *cpu, const struct sharing_process *p)
{
    if (p->job->threads == SHARING_ONE_THREAD) {
        return 1;
    }
    return p->job->threads == SHARING_OPENMP && p->threads != 0 ? p->threads : cpu->processors;
}

/* Returns the most that a process gets: those that want less leave the rest to the others. */
static double find_fair_level(const struct sharing_cpu *cpu)
{
    for (double level = 0;;) {
        double left = cpu->processors;
        unsigned hungry = 0;
        LIST_EACH (pos, &cpu->processes) {
            const struct sharing_process *p = LIST_ITEM(pos, struct sharing_process, link);
            left -= p->wanted <= level ? p->wanted : 0;
            hungry += p->wanted > level;
        }
        if (hungry == 0 || left / hungry <= level) {
            return level;
        }
        level = left / hungry;
    }
}

uint64_t sharing_cpu_divide_processors(struct sharing_cpu *cpu)
{
    double next_s = 1e6;

    LIST_EACH (pos, &cpu->processes) {
        struct sharing_process *p = LIST_ITEM(pos, struct sharing_process, link);
        const double threads = count_threads(cpu, p);
        const double busy = p->spins ? threads : sharing_compute_speedup(threads);
        p->wanted = p->wait_s > 0 ? waiting_processors : busy;
    }
    const double level = find_fair_level(cpu);
    LIST_EACH (pos, &cpu->processes) {
        struct sharing_process *p = LIST_ITEM(pos, struct sharing_process, link);
        const double threads = count_threads(cpu, p);
        const double most_cost = p->spins ? spinning_cost : sleeping_cost;
        p->used = fmin(p->wanted, level);
        const double part = p->used / p->wanted;
        const double cost = threads > 1 ? 1 + (most_cost - 1) * (1 - part) : 1;
        p->speed = p->wait_s > 0 ? 0 : sharing_compute_speedup(threads) * part / cost;
        next_s = fmin(next_s, fmin(p->timeout_s, p->wait_s > 0 ? p->wait_s : p->work_s / p->speed));
    }
    return (uint64_t)(fmax(next_s, 0) * 1e6) + 1;
}
