/* learn_json - what is known of a job, as the API shows it. Pure. */
#ifndef AGENT_ROUTING_LEARN_JSON_H
#define AGENT_ROUTING_LEARN_JSON_H

#include "agent/routing/size.h"
#include "common/json.h"

/* A job's newest variant (image, command and environment), and the resources that its next run with
 * an input of the usual size would get. */
struct route_summary {
    struct route_newest newest;
    struct route_totals totals;
    uint64_t size_bytes; /* the geometric mean of its runs' input sizes */
    struct route_size size;
};
/* Summarises a job. Returns false if nothing is known of it. ask->size_bytes is ignored. */
bool route_learn_summary(struct route_learn *l, struct str job, const struct route_size_ask *ask,
                         struct route_summary *ret);
/* Writes the members of one entry in a list of profiles. decimals: the precision of "cpu_seconds".
 */
void route_summary_to_json(const struct route_summary *s, int decimals, struct json_w *w);

/* The processor's brand name for each class, for display. Functions that take this struct also
 * accept NULL. */
struct route_brands {
    struct {
        char class_id[32], brand[96];
    } v[64];
    size_t len;
};
/* Writes the member "classes" of a profile: the job's run times and failures on each class of
 * nodes. */
void route_learn_classes_to_json(struct route_learn *l, struct str job, uint32_t variant,
                                 const struct route_brands *brands, struct json_w *w);
/* Writes the response of GET /v1/profiles/{job}: what is known of the job's newest variant, per
 * class and overall, and the limits that a run would get. Returns false, and writes nothing, if
 * nothing is known. */
bool route_learn_to_json(struct route_learn *l, struct str job, const struct route_size_ask *ask,
                         const struct route_brands *brands, struct json_w *w);

#endif
