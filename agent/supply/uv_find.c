/* Looks an image up in this node's cache, and moves it to the end of the list, which is in LRU
 * order. */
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
