/*
 * cold - how long a node needs to start a run whose image is not ready there.
 *
 * Pure. Each node measures its own cold starts, from the request to prepare to the program's first
 * instruction: fetching what is missing, unpacking and starting. It fits a line of that time over
 * the image's size (as its blobs are stored), and publishes the line as a constant and a time per
 * MiB. Old measurements decay, and while there are few, the line is pulled towards a default guess.
 * One measurement counts as at most ROUTE_COLD_CLIP times the expected time.
 */
#ifndef AGENT_ROUTING_COLD_H
#define AGENT_ROUTING_COLD_H

#include <stdint.h>

enum {
    ROUTE_COLD_CLIP = 8,
    ROUTE_COLD_BASE_MAX_US = 600 * 1000 * 1000,
    ROUTE_COLD_MIB_MAX_US = 60 * 1000 * 1000,
    ROUTE_COLD_RUNS_MAX = 1000000,         /* the count of cold starts stops here */
    ROUTE_COLD_TYPICAL = 30 * 1024 * 1024, /* bytes assumed for an image of unknown size */
};

struct route_cold_line {
    uint32_t base_us; /* at most ROUTE_COLD_BASE_MAX_US */
    uint32_t mib_us;  /* per 2^20 bytes, at most ROUTE_COLD_MIB_MAX_US */
    uint32_t runs;    /* cold starts that the line was fitted to; 0: it is the default guess */
};

/* Where the image comes from. */
enum route_cold_kind {
    ROUTE_COLD_HERE, /* the image is in the node's own store, and only has to be unpacked */
    ROUTE_COLD_AWAY, /* the image has to be fetched first */
    ROUTE_COLD_KINDS
};

/* The regression sums over a node's measured cold starts (x: image size in MiB, y: seconds). Older
 * points decay; the newest has weight 1. All zero: no point yet. */
struct route_cold {
    uint32_t runs; /* all measured cold starts, not decayed */
    double n, x, y, xx, xy;
};

/* Returns the default line of cold start time over image size, for use before anything is measured.
 * By this line, fetching and starting an image of typical size takes 0.4 s. */
struct route_cold_line route_cold_guess(enum route_cold_kind kind);
void route_cold_add(struct route_cold *c, enum route_cold_kind kind, uint64_t bytes, uint64_t us);
struct route_cold_line route_cold_fit(const struct route_cold *c, enum route_cold_kind kind);
/* Predicts the cold start of an image with this many bytes. 0 bytes means ROUTE_COLD_TYPICAL. */
uint64_t route_cold_us(const struct route_cold_line *l, uint64_t bytes);

#endif
