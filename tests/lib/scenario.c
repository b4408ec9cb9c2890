#include "tests/lib/scenario.h"

#include <stdio.h>

#include "common/code_probe.h"
#include "common/insist.h"

enum { PROBES_MAX = 256 }; /* that one scenario reaches */

static struct counter {
    const char *name;
    unsigned long count;
} counters[PROBES_MAX];
static size_t counters_len;
static bool is_running;

void code_probe_count(const char *name)
{
    size_t at = 0;

    if (!is_running) {
        return;
    }
    while (at < counters_len && counters[at].name != name) {
        at++;
    }
    if (at == counters_len) {
        INSIST(at < PROBES_MAX);
        counters[counters_len++] = (struct counter){ .name = name };
    }
    counters[at].count++;
}

int scenario_begin(void **state)
{
    counters_len = 0;
    is_running = true;
    return 0;
}

int scenario_end(void **state)
{
    is_running = false;
    for (size_t i = 0; i < counters_len; i++) {
        printf("code probe %s: %lu\n", counters[i].name, counters[i].count);
    }
    return 0;
}

bool scenario_is_running(void)
{
    return is_running;
}
