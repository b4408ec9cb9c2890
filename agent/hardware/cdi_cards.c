/* Finds devices that are listed separately but are the same physical card, mostly because two kinds
 * describe it. Such devices have a device node in common. Devices also share their driver's nodes
 * (/dev/kfd, /dev/nvidiactl), which must not count as an overlap. */
#include "agent/hardware/cdi_internal.h"
#include "common/insist.h"

static bool has(const struct cdi_card *c, uint64_t node)
{
    for (size_t i = 0; i < c->nodes_len; i++) {
        if (c->nodes[i] == node) {
            return true;
        }
    }
    return false;
}

/* Adds a device node's id to the card, once. Nodes beyond the limit are ignored, because such a
 * device is unusable anyway. */
static void add(struct cdi_card *c, uint64_t node)
{
    if (c->nodes_len < ARRAY_LEN(c->nodes) && !has(c, node)) {
        c->nodes[c->nodes_len++] = node;
        c->slice = c->slice || (node & CDI_NODE_OF_SLICE) != 0;
    }
}

/* Appends a device with the device nodes of `source`. The nodes that a CDI file lists for all its
 * devices belong to the driver, so they are used only if the device has none of its own. */
struct cdi_card *hardware_cdi_cards_add(struct cdi_cards *c, struct str kind,
                                        const struct cdi_name *source, struct cdi_lookups *looks)
{
    REQUIRE(c->len < ARRAY_LEN(c->v));
    struct cdi_card *card = &c->v[c->len++];

    *card = (struct cdi_card){ .kind = kind, .has_own = source->nodes_len != 0 };
    for (size_t i = 0; i < source->nodes_len; i++) {
        add(card, source->nodes[i]);
    }
    JSON_EACH (node, hardware_cdi_list(card->has_own ? NULL : source->common, "deviceNodes")) {
        add(card, hardware_cdi_node_id(node, looks));
    }
    return card;
}

/* Returns true if the device node belongs to the driver and not to one card: this kind has several
 * whole cards, and all of them list the node. */
static bool is_of_driver(const struct cdi_cards *c, struct str kind, uint64_t node)
{
    size_t cards = 0;

    for (const struct cdi_card *card = c->v; card < c->v + c->len; card++) {
        if (card->has_own && !card->slice && str_eq(card->kind, kind)) {
            if (!has(card, node)) {
                return false;
            }
            cards++;
        }
    }
    return cards > 1;
}

static void remove_node(struct cdi_cards *c, uint64_t node)
{
    for (struct cdi_card *card = c->v; card < c->v + c->len; card++) {
        size_t kept = 0;
        for (size_t i = 0; i < card->nodes_len; i++) {
            card->nodes[kept] = card->nodes[i];
            kept += card->nodes[i] != node ? 1 : 0;
        }
        card->nodes_len = kept;
    }
}

void hardware_cdi_cards_settle(struct cdi_cards *c)
{
    for (const struct cdi_card *card = c->v; card < c->v + c->len; card++) {
        for (size_t i = card->nodes_len; i-- > 0;) {
            if (is_of_driver(c, card->kind, card->nodes[i])) {
                remove_node(c, card->nodes[i]);
            }
        }
    }
}

bool hardware_cdi_cards_overlap(const struct cdi_card *a, const struct cdi_card *b)
{
    /* A CDI file lets several runs share a card by listing several names without device nodes of
     * their own. Such names do not count as overlapping. */
    if (a == b || (str_eq(a->kind, b->kind) && !a->has_own && !b->has_own)) {
        return false;
    }
    for (size_t i = 0; i < a->nodes_len; i++) {
        const bool counts = !a->slice || !b->slice || (a->nodes[i] & CDI_NODE_OF_SLICE) != 0;
        if (counts && has(b, a->nodes[i])) {
            return true;
        }
    }
    return false;
}
