/* Image sizes and cold-start costs, for placement. */
#include "agent/supply/uv_supply_internal.h"
#include "common/mem.h"

enum { SIZE_AGAIN_MS = 5000 }; /* how long an unknown size is cached */

struct route_cold_line supply_cold(const struct node *n, enum route_cold_kind kind)
{
    return route_cold_fit(&n->supply->cold[kind], kind);
}

bool supply_is_warm(struct node *n, const struct digest *d)
{
    const struct supply_image *img = supply_find(n, d);

    return img != NULL && img->state == SUPPLY_READY;
}

/* Returns the image's size from the members' TABLE_IMAGE rows, or 0 if no row has it. */
static uint64_t published_bytes(const struct node *n, const struct digest *d)
{
    struct table_walk walk = { .type = TABLE_IMAGE };
    struct table_row_view row;
    struct row_tag *t = mem_alloc(sizeof(*t));
    uint64_t bytes = 0;

    while (bytes == 0 && table_next(table_core(n->table), &walk, &row)) {
        if (row.key.n != 0 && row_parse_image_tag(row.value, t, NULL) == 0 &&
            digest_eq(&t->digest, d)) {
            bytes = t->bytes;
        }
    }
    mem_free(t);
    return bytes;
}

uint64_t supply_bytes(struct node *n, const struct digest *d)
{
    const struct supply_image *img = supply_find(n, d);
    struct supply_size *known = &n->supply->sizes[row_hash_image_digest(d) % SUPPLY_SIZES_MAX];
    uint64_t now = loop_now_ms(n->loop);

    if (img != NULL) {
        return img->resolved->size;
    }
    if (d->algo == DIGEST_NONE) {
        return 0;
    }
    if (!digest_eq(&known->digest, d) || (known->bytes == 0 && now >= known->again_ms)) {
        *known = (struct supply_size){ .digest = *d,
                                       .bytes = published_bytes(n, d),
                                       .again_ms = now + SIZE_AGAIN_MS };
    }
    return known->bytes;
}
