/*
 * stencil STEPS - heat spreads over a plate, with OpenMP. Each step ends in a barrier. Between
 * groups of steps one thread makes a checksum of the plate, as a simulation writes a snapshot.
 * The output does not depend on the number of threads.
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

enum { SIDE = 512, STEPS_PER_SNAPSHOT = 20 };

static double plates[2][SIDE][SIDE];

static void spread_heat(double (*restrict from)[SIDE], double (*restrict to)[SIDE])
{
#ifdef _OPENMP
#pragma omp parallel for schedule(static)
#endif
    for (int y = 1; y < SIDE - 1; y++) {
        for (int x = 1; x < SIDE - 1; x++) {
            to[y][x] = (from[y - 1][x] + from[y + 1][x] + from[y][x - 1] + from[y][x + 1]) / 4;
        }
    }
}

static uint64_t hash_plate(double (*plate)[SIDE], uint64_t hash)
{
    for (int y = 0; y < SIDE; y++) {
        for (int x = 0; x < SIDE; x++) {
            hash = (hash ^ (uint64_t)(int64_t)(plate[y][x] * 1000)) * UINT64_C(0x100000001b3);
        }
    }
    return hash;
}

int main(int argc, char **argv)
{
    const long steps = argc == 2 ? strtol(argv[1], NULL, 10) : 0;
    uint64_t hash = 0;

    if (steps <= 0) {
        (void)fputs("usage: stencil STEPS\n", stderr);
        return 2;
    }
    for (int y = 0; y < SIDE; y++) {
        for (int x = 0; x < SIDE; x++) {
            plates[0][y][x] = plates[1][y][x] = x == 0 ? 400 : 300;
        }
    }
    for (long step = 1; step <= steps; step++) {
        spread_heat(plates[(step - 1) % 2], plates[step % 2]);
        if (step % STEPS_PER_SNAPSHOT == 0) {
            hash = hash_plate(plates[step % 2], hash);
        }
    }
    return printf("%016" PRIx64 "\n", hash) < 0;
}
