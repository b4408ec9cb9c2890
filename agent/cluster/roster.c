#include "agent/cluster/roster.h"

#include <errno.h>
#include <string.h>

#include "common/fields.h"
#include "common/insist.h"
#include "common/rendezvous.h"

/* ---- a node's row ---- */

static const char *const states[] = { [ROSTER_SERVING] = "serving",
                                      [ROSTER_DRAINING] = "draining",
                                      [ROSTER_LEAVING] = "leaving",
                                      [ROSTER_REMOVED] = "removed",
                                      NULL };

#define ROW(...) FIELD(roster_row, __VA_ARGS__)

static const struct fields_row row_fields[] = {
    ROW(state, "state", ENUM, .words = states, .flags = FIELDS_REQUIRED),
    ROW(disk, "disk", UINT, .flags = FIELDS_OMIT),
    ROW(zone, "zone", TEXT, .flags = FIELDS_OMIT),
    ROW(address, "address", TEXT, .flags = FIELDS_OMIT),
    ROW(joined_us, "joined_us", UINT, .flags = FIELDS_OMIT),
    ROW(job_clock, "job_clock", UINT, .flags = FIELDS_OMIT),
    ROW(is_restored, "restored", BOOL, .flags = FIELDS_OMIT),
    ROW(stored_us, "stored_us", UINT, .flags = FIELDS_OMIT),
    ROW(dropped_us, "dropped_us", UINT, .flags = FIELDS_OMIT),
    ROW(repaired_us, "repaired_us", UINT, .flags = FIELDS_OMIT),
    FIELDS_END,
};

/* A runner's row has no "state", so release 0.5.0 ignores it instead of missing a full member. */
static const struct fields_row runner_fields[] = {
    ROW(state, "runner", ENUM, .words = states, .flags = FIELDS_REQUIRED),
    ROW(disk, "disk", UINT, .flags = FIELDS_OMIT),
    ROW(zone, "zone", TEXT, .flags = FIELDS_OMIT),
    ROW(address, "address", TEXT, .flags = FIELDS_OMIT),
    ROW(joined_us, "joined_us", UINT, .flags = FIELDS_OMIT),
    FIELDS_END,
};

void roster_row_write(struct buf *out, const struct roster_row *row)
{
    fields_format(out, row->is_runner ? runner_fields : row_fields, row);
}

int roster_row_parse(struct str text, struct roster_row *ret, struct err *e)
{
    struct roster_row row = { .state = ROSTER_SERVING };
    int rc = fields_parse(text, row_fields, &row, NULL, "the roster's row", e);

    if (rc == -EINVAL) {
        row = (struct roster_row){ .is_runner = true };
        rc = fields_parse(text, runner_fields, &row, NULL, "the roster's row", NULL);
    }
    if (rc == 0) {
        *ret = row;
    }
    return rc;
}

/* ---- the data directory's identity ---- */

#define IDENTITY(...) FIELD(roster_identity, __VA_ARGS__)

static const struct fields_row identity_fields[] = {
    IDENTITY(disk, "disk", UINT, .min = 1, .flags = FIELDS_REQUIRED),
    IDENTITY(name, "name", TEXT, .flags = FIELDS_REQUIRED),
    IDENTITY(former_name, "former_name", TEXT, .flags = FIELDS_OMIT),
    IDENTITY(cluster, "cluster", TEXT, .flags = FIELDS_OMIT),
    IDENTITY(began_empty, "began_empty", BOOL),
    IDENTITY(restored_us, "restored_us", UINT, .flags = FIELDS_OMIT),
    IDENTITY(origin, "origin", UINT, .flags = FIELDS_OMIT),
    FIELDS_END,
};

void roster_identity_write(struct buf *out, const struct roster_identity *id)
{
    fields_format(out, identity_fields, id);
}

int roster_identity_parse(struct str text, struct roster_identity *ret, struct err *e)
{
    struct roster_identity id = { .disk = 0 };
    int rc = fields_parse(text, identity_fields, &id, NULL, "the identity", e);

    if (rc == 0) {
        *ret = id;
    }
    return rc;
}

/* ---- the order of replica nodes ---- */

struct rank {
    uint16_t copies; /* replicas that the node's zone has so far */
    uint64_t weight;
    uint32_t id;
};

static bool is_node_ranked_before(const struct rank *a, const struct rank *b)
{
    if (a->copies != b->copies) {
        return a->copies < b->copies;
    }
    return a->weight != b->weight ? a->weight > b->weight : a->id < b->id;
}

size_t roster_rank_nodes(const struct roster_nodes *nodes, uint64_t key, uint32_t owner,
                         size_t owner_zone, uint32_t *ret, size_t want)
{
    uint16_t copies[ROSTER_NODES_MAX];
    bool taken[ROSTER_NODES_MAX];
    size_t have = 0;

    REQUIRE(nodes->len <= ROSTER_NODES_MAX);
    for (size_t i = 0; i < nodes->len; i++) {
        copies[i] = i == owner_zone;
        taken[i] = nodes->ids[i] == owner;
    }
    for (; have < want; have++) {
        struct rank best = { .id = 0 };
        size_t at = SIZE_MAX;
        for (size_t i = 0; i < nodes->len; i++) {
            const struct rank r = { .copies = nodes->zones != NULL ? copies[nodes->zones[i]] : 0,
                                    .weight = rendezvous_weight(key, nodes->ids[i]),
                                    .id = nodes->ids[i] };
            if (!taken[i] && (at == SIZE_MAX || is_node_ranked_before(&r, &best))) {
                best = r;
                at = i;
            }
        }
        if (at == SIZE_MAX) {
            break;
        }
        taken[at] = true;
        if (nodes->zones != NULL) {
            copies[nodes->zones[at]]++;
        }
        ret[have] = best.id;
    }
    return have;
}
