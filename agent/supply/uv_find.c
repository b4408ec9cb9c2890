/* Finds an image among those that this node remembers; the list is in the order of their use. */
#include "agent/supply/uv_supply_internal.h"

struct supply_image *supply_find(struct node *n, const struct digest *d)
{
    LIST_EACH (pos, &n->supply->images) {
        struct supply_image *img = LIST_ITEM(pos, struct supply_image, link);
        if (digest_eq(&img->resolved->digest, d)) {
            list_remove(&img->link);
            list_push_back(&n->supply->images, &img->link);
            return img;
        }
    }
    return NULL;
}
