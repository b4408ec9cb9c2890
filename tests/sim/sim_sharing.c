/*
 * Long runs share the processors of one node and of three, through the product's own queue,
 * placement and capacity (tests/lib/sharing_world.h). Prints each figure beside its bound; the same
 * seed gives the same lines.
 *
 *   sim_sharing [--seed N] [--processors N] [--seconds N] [--only SCENARIO] [--log]
 */
#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <string.h>

#include "common/str.h"
#include "tests/lib/sharing_world.h"

enum { CLUSTERS_MAX = 4 };

/* Returns the number of figures that are missed. */
static unsigned print_table(const struct sharing_play *plays, size_t len)
{
    unsigned missed = 0;

    (void)printf("%-48s%6s", "nodes x processors", "bound");
    for (size_t k = 0; k < len; k++) {
        (void)printf("%5u x %-2u", plays[k].nodes, plays[k].processors);
    }
    for (size_t i = 0; i < plays[0].len; i++) {
        (void)printf("\n%-48s%6.2f", plays[0].figures[i].name, plays[0].figures[i].bound);
        for (size_t k = 0; k < len; k++) {
            const struct sharing_figure *f = &plays[k].figures[i];
            const char *mark = f->is_excused ? "~" : "!";
            if (isnan(f->value)) {
                (void)printf("%9s ", "-");
            } else {
                (void)printf("%9.2f%s", f->value, f->value > f->bound ? mark : " ");
            }
            missed += sharing_is_figure_missed(f);
        }
    }
    (void)printf("\n%s sharing: %u figures missed (!); ~ marks a known limit\n",
                 missed == 0 ? "ok  " : "FAIL", missed);
    return missed;
}

int main(int argc, char **argv)
{
    static struct sharing_play plays[CLUSTERS_MAX];
    uint64_t seed = 1;
    uint64_t processors = 0;
    uint64_t seconds = 3600;
    const char *only = NULL;
    bool is_logged = false;

    for (int i = 1; i < argc; i++) {
        uint64_t *number = strcmp(argv[i], "--seed") == 0 ? &seed : NULL;
        number = strcmp(argv[i], "--processors") == 0 ? &processors : number;
        number = strcmp(argv[i], "--seconds") == 0 ? &seconds : number;
        if (strcmp(argv[i], "--log") == 0) {
            is_logged = true;
        } else if (i + 1 < argc && strcmp(argv[i], "--only") == 0) {
            only = argv[++i];
        } else if (i + 1 == argc || number == NULL || str_u64(str_of(argv[++i]), number) != 0) {
            (void)fprintf(stderr, "usage: sim_sharing [--seed N] [--processors N] [--seconds N] "
                                  "[--only SCENARIO] [--log]\n");
            return 2;
        }
    }
    const size_t len = processors != 0 ? 2 : CLUSTERS_MAX;
    (void)printf("sharing: seed %" PRIu64 ", runs of %" PRIu64
                 " s; last and mean are ratios to the rival's\n",
                 seed, seconds);
    for (size_t k = 0; k < len; k++) {
        const unsigned usual = k < 2 ? 16 : 64;
        plays[k] =
            (struct sharing_play){ .seed = seed,
                                   .nodes = k % 2 == 0 ? 1 : 3,
                                   .processors = processors != 0 ? (unsigned)processors : usual,
                                   .run_s = (double)seconds,
                                   .only = only,
                                   .is_logged = is_logged };
        sharing_play_scenarios(&plays[k]);
    }
    if (plays[0].len == 0) {
        (void)fprintf(stderr, "sim_sharing: there is no scenario '%s'\n", only);
        return 2;
    }
    return print_table(plays, len) == 0 ? 0 : 1;
}
