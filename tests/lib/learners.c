#include "tests/lib/learners.h"

#include "common/insist.h"

static struct route_features features_of(uint8_t bits)
{
    return (struct route_features){ .bits = bits, .llc_mib = 16, .ghz = 3 };
}

struct route_learn *learners_new(const char *node, const char *class_id, uint8_t bits)
{
    const struct route_learn_config cfg = {
        .node = node, .class_id = class_id, .features = features_of(bits), .k0 = 1, .k1 = 2
    };
    struct route_learn *l = route_learn_new(&cfg);

    return l;
}

struct route_candidate learners_at(const char *node, const char *class_id, uint8_t bits)
{
    return (struct route_candidate){ .node = str_of(node),
                                     .class_id = str_of(class_id),
                                     .features = features_of(bits),
                                     .image_warm = true,
                                     .slots = 4,
                                     .slots_free = 4 };
}

struct route_observation learners_took(uint64_t elapsed_us)
{
    return (struct route_observation){ .outcome = ROUTE_OUTCOME_OK,
                                       .elapsed_us = elapsed_us,
                                       .cpu_us = elapsed_us,
                                       .memory_need_bytes = 40 << 20 };
}

const struct route_row *learners_observe(struct route_learn *l, const char *job, uint32_t variant,
                                         const struct route_observation *o)
{
    struct route_observation stamped = *o;
    const struct route_row *row = NULL;

    stamped.revision = variant;
    stamped.created_us = variant;
    INSIST(route_learn_observe(l, str_of(job), variant, &stamped, &row) == 0);
    return row;
}

void learners_pass_on(struct route_learn *to, const struct route_row *row)
{
    AUTO_BUF struct buf value = BUF_INIT(ROUTE_VALUE_MAX);
    char key[ROUTE_KEY_MAX];
    const size_t len = route_row_key(row, key);

    route_row_encode(row, &value);
    INSIST(route_learn_put(to, (struct str){ key, len }, buf_str(&value), NULL) == 0);
}

void learners_predict(struct route_learn *l, const char *job, uint32_t variant, uint64_t size_bytes,
                      struct route_candidate *c, size_t len)
{
    const struct route_query q = { .job = str_of(job),
                                   .variant = variant,
                                   .size_bytes = size_bytes };

    route_learn_predict(l, &q, c, len);
}
