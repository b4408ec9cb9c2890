#include "tests/sim/bench_trace.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/insist.h"

enum { LINE_MAX_BYTES = 8192, FIELDS_MAX = 512 };

struct table {
    char line[LINE_MAX_BYTES];
    char *field[FIELDS_MAX];
    size_t fields;
};

static bool next_line(FILE *f, struct table *t)
{
    if (fgets(t->line, sizeof t->line, f) == NULL) {
        return false;
    }
    t->fields = 0;
    for (char *p = t->line; p != NULL && t->fields < FIELDS_MAX;) {
        t->field[t->fields++] = p;
        p = strchr(p, ',');
        if (p != NULL) {
            *p++ = '\0';
        }
    }
    return true;
}

static FILE *open_file(const char *dir, const char *name, struct table *t)
{
    char path[512];

    (void)snprintf(path, sizeof path, "%s/%s", dir, name);
    FILE *f = fopen(path, "r");
    if (f != NULL) {
        (void)next_line(f, t); /* the head */
    }
    return f;
}

static double number(const struct table *t, size_t i)
{
    return i < t->fields ? strtod(t->field[i], NULL) : 0;
}

bool bench_trace_workflows(const char *dir, struct rsim_memory *m)
{
    struct table t;
    FILE *f = open_file(dir, "wfinstances/runs.csv", &t);

    if (f == NULL) {
        return false;
    }
    while (next_line(f, &t)) {
        rsim_memory_run(m, t.field[0], number(&t, 1), fmax(number(&t, 2), 0.01), number(&t, 4));
    }
    (void)fclose(f);
    return true;
}

/* The inverse of the distribution in a line of memory.csv, piece-wise log-linear. The first
 * percentile stands for the least value too. */
static double azure_mib(const struct table *t, double share)
{
    static const double at[] = { 0.01, 0.05, 0.25, 0.5, 0.75, 0.95, 0.99, 1 };
    enum { FIRST_COLUMN = 5 };
    size_t i = 1;

    while (i + 1 < ARRAY_LEN(at) && share > at[i]) {
        i++;
    }
    const double low = route_ln(fmax(1, number(t, FIRST_COLUMN + i - 1)));
    const double high = route_ln(fmax(1, number(t, FIRST_COLUMN + i)));
    return route_exp(low + fmax(0, share - at[i - 1]) / (at[i] - at[i - 1]) * (high - low));
}

bool bench_trace_azure(const char *dir, unsigned each, struct rsim_memory *m)
{
    struct table t;
    struct rng rng;
    FILE *f = open_file(dir, "azure2019/100/memory.csv", &t);

    if (f == NULL) {
        return false;
    }
    rng_init(&rng, 1);
    while (next_line(f, &t)) {
        for (unsigned i = 0; i < each; i++) {
            rsim_memory_run(m, t.field[0], 0, 1, azure_mib(&t, rng_unit(&rng)) * 1024 * 1024);
        }
    }
    (void)fclose(f);
    return true;
}

bool bench_trace_read_calls(const char *dir, struct rsim_calls *ret)
{
    enum { FIRST_COLUMN = 4 };
    struct table t;
    FILE *f = open_file(dir, "azure2019/100/invocations.csv", &t);

    if (f == NULL) {
        return false;
    }
    ret->minutes = RSIM_MINUTES;
    for (ret->functions = 0; ret->functions < RSIM_FUNCTIONS && next_line(f, &t);) {
        for (size_t i = 0; i < RSIM_MINUTES; i++) {
            ret->count[ret->functions][i] = (unsigned)number(&t, FIRST_COLUMN + i);
        }
        ret->functions++;
    }
    (void)fclose(f);
    return ret->functions != 0;
}
