/* Measures runs against machines (measure.h). */
#include "agent/routing/measure.h"

#include <stdckdint.h>

#include "agent/routing/data.h"
#include "common/insist.h"

/* The resources other than devices. */
static const struct resource {
    size_t offset;
    bool is_shared; /* runs slow each other down when it runs out, and none is refused */
} resources[] = {
    { offsetof(struct route_amount, slots), false },
    { offsetof(struct route_amount, cpu_milli), true },
    { offsetof(struct route_amount, memory_bytes), false },
    { offsetof(struct route_amount, disk_bytes), false },
    { offsetof(struct route_amount, disk_time_milli), true },
};
enum { RESOURCES = ARRAY_LEN(resources) };

/* An amount's entries are its resources, and then its kinds of devices. */
static size_t count_entries(const struct route_amount *a)
{
    return RESOURCES + a->kinds_len;
}

static uint64_t *find_entry(struct route_amount *a, size_t i)
{
    return i < RESOURCES ? (void *)((char *)a + resources[i].offset)
                         : &a->devices[i - RESOURCES].count;
}

static uint64_t get_entry(const struct route_amount *a, size_t i)
{
    const uint64_t *entry = i < RESOURCES ? (const void *)((const char *)a + resources[i].offset)
                                          : &a->devices[i - RESOURCES].count;

    return *entry;
}

/* Returns the entry of `other` that matches entry i of `a`, or count_entries(other). */
static size_t match_entry(const struct route_amount *a, size_t i, const struct route_amount *other)
{
    size_t k = 0;

    if (i < RESOURCES) {
        return i;
    }
    while (k < other->kinds_len && other->devices[k].kind != a->devices[i - RESOURCES].kind) {
        k++;
    }
    return RESOURCES + k;
}

static uint64_t get_match(const struct route_amount *a, size_t i, const struct route_amount *other)
{
    const size_t k = match_entry(a, i, other);

    return k < count_entries(other) ? get_entry(other, k) : 0;
}

/* Returns entry i of a run, on a machine that has `there` of that resource. */
static uint64_t get_need(const struct route_amount *run, size_t i, uint64_t there)
{
    const uint64_t need = get_entry(run, i);

    if (i < RESOURCES || need != ROUTE_DEVICES_ALL) {
        return need;
    }
    return there != 0 ? there : 1;
}

struct route_amount route_measure_run(const struct route_request *req)
{
    struct route_amount a = { .slots = 1,
                              .cpu_milli = route_cores_of(req),
                              .memory_bytes = req->memory_bytes,
                              .disk_bytes = req->disk_bytes,
                              .disk_time_milli = req->turn.disk_milli };

    for (size_t i = 0; req->needs != NULL && i < req->needs->devices_len; i++) {
        const struct needs_device *d = &req->needs->devices[i];
        a.devices[a.kinds_len++] =
            (struct route_devices){ route_kind_hash(str_of(d->kind)),
                                    d->count != 0 ? d->count : ROUTE_DEVICES_ALL };
    }
    return a;
}

struct route_amount route_measure_run_on(const struct route_amount *run,
                                         const struct route_amount *machine)
{
    struct route_amount a = *run;

    for (size_t i = RESOURCES; i < count_entries(run); i++) {
        *find_entry(&a, i) = get_need(run, i, get_match(run, i, machine));
    }
    return a;
}

/* A kind has one slash, and the fact that counts the devices of one name has a second. */
struct route_amount route_measure_machine(const struct route_candidate *c)
{
    struct route_amount a = { .slots = c->slots,
                              .cpu_milli = c->cpu_milli,
                              .memory_bytes = c->memory_bytes,
                              .disk_bytes = c->disk_bytes,
                              .disk_time_milli =
                                  ROUTE_DISK_TIME_MILLI *
                                  (c->sharing.disk_ways > 1 ? c->sharing.disk_ways : UINT64_C(1)) };

    for (size_t i = 0; i < c->facts_len && a.kinds_len < NEEDS_KINDS_MAX; i++) {
        const struct str name = c->facts[i].name;
        const struct str kind = str_slice(name, sizeof ROUTE_FACT_DEVICE - 1, name.n);
        uint64_t count = 0;

        if (str_starts(name, ROUTE_FACT_DEVICE) && needs_is_kind(kind) &&
            str_u64_in(c->facts[i].value, 1, UINT32_MAX, &count) == 0) {
            a.devices[a.kinds_len++] = (struct route_devices){ route_kind_hash(kind), count };
        }
    }
    return a;
}

double route_measure_part(const struct route_amount *run, const struct route_amount *machine)
{
    double largest = 0;

    for (size_t i = 0; i < count_entries(run); i++) {
        const uint64_t there = get_match(run, i, machine);
        const double part = there != 0 ? (double)get_need(run, i, there) / (double)there : 0;

        largest = part > largest ? part : largest;
    }
    return largest;
}

uint64_t route_count_places(const struct route_amount *run, const struct route_amount *room)
{
    uint64_t least = UINT64_MAX;

    for (size_t i = 0; i < count_entries(run); i++) {
        const uint64_t there = get_match(run, i, room);
        const uint64_t need = get_need(run, i, there);

        if (need != 0) {
            const bool rounds_up =
                i < RESOURCES && resources[i].is_shared && there % need >= need - need / 2;
            const uint64_t places = there / need + rounds_up;
            least = places < least ? places : least;
        }
    }
    return least;
}

bool route_amount_fits(const struct route_amount *load, const struct route_amount *room)
{
    for (size_t i = 0; i < count_entries(load); i++) {
        if (get_entry(load, i) > get_match(load, i, room)) {
            return false;
        }
    }
    return true;
}

void route_amount_add(struct route_amount *sum, const struct route_amount *more)
{
    for (size_t i = 0; i < count_entries(more); i++) {
        const size_t k = match_entry(more, i, sum);

        if (k < count_entries(sum)) {
            uint64_t *entry = find_entry(sum, k);
            if (ckd_add(entry, *entry, get_entry(more, i))) {
                *entry = UINT64_MAX;
            }
        } else if (sum->kinds_len < NEEDS_KINDS_MAX) {
            sum->devices[sum->kinds_len++] = more->devices[i - RESOURCES];
        }
    }
}

void route_amount_subtract(struct route_amount *rest, const struct route_amount *less)
{
    for (size_t i = 0; i < count_entries(rest); i++) {
        uint64_t *entry = find_entry(rest, i);

        if (ckd_sub(entry, *entry, get_match(rest, i, less))) {
            *entry = 0;
        }
    }
}

void route_amount_scale(struct route_amount *a, double factor)
{
    for (size_t i = 0; i < count_entries(a); i++) {
        const double product = (double)get_entry(a, i) * factor;

        *find_entry(a, i) = product < 0x1p64 ? (uint64_t)product : UINT64_MAX;
    }
}
