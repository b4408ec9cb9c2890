/* learn_json - what is known of a job, as the API shows it. Pure. */
#ifndef AGENT_ROUTING_LEARN_JSON_H
#define AGENT_ROUTING_LEARN_JSON_H

#include "agent/routing/size.h"
#include "common/json.h"

/* A job's newest variant, and what its next run of the usual size would get. */
struct route_summary {
    struct route_newest newest;
    struct route_totals totals;
    uint64_t size_bytes; /* the geometric mean of its runs' sizes */
    struct route_size size;
};
/* False when nothing is known. ask->size_bytes is passed over. */
bool route_learn_summary(struct route_learn *l, struct str job, const struct route_size_ask *ask,
                         struct route_summary *ret);
/* The members of one line in a list of profiles; decimals: of the processor seconds. */
void route_summary_to_json(const struct route_summary *s, int decimals, struct json_w *w);

/* The names of the classes' processors, to show beside them. Where one is taken it may be NULL. */
struct route_brands {
    struct {
        char class_id[32], brand[96];
    } v[64];
    size_t len;
};
/* The member "classes" of a profile. */
void route_learn_classes_to_json(struct route_learn *l, struct str job, uint32_t variant,
                                 const struct route_brands *brands, struct json_w *w);
/* One object: what is known of the job's newest variant, per class and in all, and the limits that
 * a run would get (GET /v1/profiles/{job}). False, and nothing written, when nothing is known. */
bool route_learn_to_json(struct route_learn *l, struct str job, const struct route_size_ask *ask,
                         const struct route_brands *brands, struct json_w *w);

#endif
