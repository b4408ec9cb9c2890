/* The rules and size budgets of each row type. */
#include "agent/table/table_internal.h"

enum { KIB = 1024, MIB = 1024 * 1024 };

static const struct table_type_info infos[TABLE_TYPES] = {
    [TABLE_CAPABILITY] = { .name = "capability",
                           .ownership = TABLE_OF_NODE,
                           .value_max = 16 * KIB,
                           .rows_bytes = 64 * KIB },
    [TABLE_LOAD] = { .name = "load",
                     .ownership = TABLE_OF_NODE,
                     .is_volatile = true,
                     .value_max = 512,
                     .rows_bytes = 2 * KIB,
                     .interval_ms = 1000 },
    [TABLE_IMAGE] = { .name = "image",
                      .ownership = TABLE_OF_NODE,
                      .value_max = 4 * KIB,
                      .rows_bytes = 1 * MIB },
    [TABLE_TAG] = { .name = "tag",
                    .ownership = TABLE_OF_CLUSTER,
                    .is_confirmed = true,
                    .value_max = 512,
                    .rows_bytes = 6 * MIB },
    [TABLE_ROSTER] = { .name = "roster",
                       .ownership = TABLE_OF_CLUSTER,
                       .is_confirmed = true,
                       .value_max = 16 * KIB,
                       .rows_bytes = 6 * MIB },
    [TABLE_HELD] = { .name = "held",
                     .ownership = TABLE_OF_NODE,
                     .value_max = 16 * KIB,
                     .rows_bytes = 2 * MIB },
    [TABLE_JOB] = { .name = "job",
                    .ownership = TABLE_OF_CLUSTER,
                    .is_confirmed = true,
                    .writes_equal_value = true,
                    .value_max = 272 * KIB, /* a document and its header */
                    .rows_bytes = 64 * MIB },
    [TABLE_TOKEN] = { .name = "token",
                      .ownership = TABLE_OF_CLUSTER,
                      .is_confirmed = true,
                      .is_private = true,
                      .value_max = 4 * KIB,
                      .rows_bytes = 4 * MIB },
    [TABLE_SECRET] = { .name = "secret",
                       .ownership = TABLE_OF_CLUSTER,
                       .is_confirmed = true,
                       .is_private = true,
                       .value_max = 64 * KIB + 64, /* 64 bytes for the encryption's overhead */
                       .rows_bytes = 16 * MIB },
    [TABLE_SCHEDULE] = { .name = "schedule",
                         .ownership = TABLE_OF_CLUSTER,
                         .is_confirmed = true,
                         .value_max = 1 * KIB,
                         .rows_bytes = 8 * MIB },
    [TABLE_PAUSE] = { .name = "pause",
                      .ownership = TABLE_OF_CLUSTER,
                      .is_confirmed = true,
                      .writes_equal_value = true,
                      .value_max = 256,
                      .rows_bytes = 1 * MIB },
    [TABLE_HISTORY] = { .name = "history",
                        .ownership = TABLE_OF_CLUSTER,
                        .value_max = 8 * KIB,
                        .rows_bytes = 4 * MIB },
    [TABLE_FIRED] = { .name = "fired",
                      .ownership = TABLE_OF_CLUSTER,
                      .value_max = 256,
                      .rows_bytes = 4 * MIB },
    [TABLE_SENSOR] = { .name = "sensor",
                       .ownership = TABLE_OF_CLUSTER,
                       .value_max = 2 * KIB,
                       .rows_bytes = 5 * MIB },
    [TABLE_NOTICE] = { .name = "notice",
                       .ownership = TABLE_OF_CLUSTER,
                       .value_max = 2 * KIB,
                       .rows_bytes = 4 * MIB },
    [TABLE_FIRING] = { .name = "firing",
                       .ownership = TABLE_OF_CLUSTER,
                       .is_private = true,
                       .value_max = 64 * KIB,
                       .rows_bytes = 32 * MIB },
    [TABLE_DELETED] = { .name = "deleted",
                        .ownership = TABLE_OF_CLUSTER,
                        .is_confirmed = true,
                        .value_max = 1 * KIB,
                        .rows_bytes = 4 * MIB },
    [TABLE_DECISION] = { .name = "decision",
                         .ownership = TABLE_OF_CLUSTER,
                         .value_max = 1 * KIB,
                         .rows_bytes = 1 * MIB },
    [TABLE_FOLD] = { .name = "profile_fold",
                     .ownership = TABLE_OF_CLUSTER,
                     .value_max = 8 * KIB,
                     .rows_bytes = 6 * MIB },
    [TABLE_QUOTA] = { .name = "quota",
                      .ownership = TABLE_OF_CLUSTER,
                      .is_confirmed = true,
                      .writes_equal_value = true,
                      .value_max = 512,
                      .rows_bytes = 1 * MIB },
    [TABLE_QUOTA_USE] = { .name = "quota_use",
                          .ownership = TABLE_OF_NODE,
                          .is_volatile = true,
                          .value_max = 512,
                          .rows_bytes = 256 * KIB,
                          .interval_ms = 300 },
    [TABLE_IRON] = { .name = "iron",
                     .ownership = TABLE_OF_CLUSTER,
                     .is_confirmed = true,
                     .is_private = true,
                     .value_max = 160 * KIB,
                     .rows_bytes = 32 * MIB },
    [TABLE_RUNS] = { .name = "runs",
                     .ownership = TABLE_OF_NODE,
                     .is_volatile = true,
                     .value_max = 1 * KIB,
                     .rows_bytes = 8 * KIB,
                     .interval_ms = 300,
                     .yields = true },
    [TABLE_PROFILE] = { .name = "profile",
                        .ownership = TABLE_PER_ORIGIN,
                        .is_volatile = true,
                        .value_max = 2 * KIB,
                        .rows_bytes = 512 * KIB + TABLE_STEP_PROFILES_BYTES,
                        .interval_ms = 10 * 1000,
                        .forgets = true },
};

/* Limits for types that only a newer release knows. Their rows are stored and forwarded unread. */
static const struct table_type_info unknown = {
    .name = "unknown", .ownership = TABLE_OF_CLUSTER, .value_max = 64 * KIB, .rows_bytes = 4 * MIB
};

const struct table_type_info *table_type_info(unsigned type)
{
    return type < TABLE_TYPES && infos[type].name != NULL ? &infos[type] : NULL;
}

const struct table_type_info *table_limits(unsigned type)
{
    const struct table_type_info *i = table_type_info(type);

    return i != NULL ? i : &unknown;
}

unsigned table_type_of(struct str name)
{
    for (unsigned i = 0; i < TABLE_TYPES; i++) {
        if (infos[i].name != NULL && str_eqs(name, infos[i].name)) {
            return i;
        }
    }
    return 0;
}

unsigned table_kind_of(const struct table_type_info *i)
{
    return (i->is_volatile ? TABLE_KIND_VOLATILE : 0U) |
           (i->ownership != TABLE_OF_NODE ? TABLE_KIND_CLUSTER : 0U);
}

/* Returns the joint budget of all types in one node-owned or per-origin stream of this kind. */
uint64_t table_stream_budget(unsigned kind)
{
    uint64_t sum = (uint64_t)unknown.rows_bytes;

    for (unsigned i = 0; i < TABLE_TYPES; i++) {
        if (infos[i].name != NULL && table_kind_of(&infos[i]) == kind) {
            sum += infos[i].rows_bytes;
        }
    }
    return sum;
}
