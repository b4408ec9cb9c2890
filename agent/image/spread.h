/*
 * spread - the rules by which a large blob spreads among the members as a tree.
 *
 * A node that has an image (a holder) sends its large blobs to a few members at a time, and refuses
 * the others. A refused member tries the other holders, and lists them again while it waits. So
 * each node that has finished soon sends, too, and the number of holders multiplies with each
 * round.
 *
 * A slow transfer harms nobody else. A slow receiver loses its slot, and the receiver of a slow
 * holder tries the other holders, and stays with the fastest.
 *
 * Only requests with IMAGE_CAN_WAIT_HEADER are refused. Container tools and older members do not
 * send that header, and are always served.
 */
#ifndef AGENT_IMAGE_SPREAD_H
#define AGENT_IMAGE_SPREAD_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define IMAGE_CAN_WAIT_HEADER "Agent-Can-Wait"
#define IMAGE_BUSY_HEADER "Agent-Busy" /* marks a 429 response as such a refusal */

enum {
    IMAGE_LARGE_BYTES = 4 << 20, /* fewer bytes are sent faster than a new holder becomes known */
    IMAGE_RECEIVERS_MAX = 3,     /* members that get large blobs of one repository at a time */
    IMAGE_SLOTS_MAX = 256,       /* the same over all repositories */
    /* A slot stays taken for this long after its last transfer. Meanwhile the member asks for its
     * next layer, or the shared table reports it as a holder. Otherwise, on a fast network, the
     * first holder would have served everybody before any other is known. */
    IMAGE_SLOT_LINGER_MS = 2000,
    IMAGE_SLOW_BYTES_PER_S = 512 << 10,
    IMAGE_RATE_MS = 2000, /* both sides measure a transfer at this interval */
    /* A slot is free again when its member has fallen this far behind IMAGE_SLOW_BYTES_PER_S, or at
     * the latest IMAGE_SLOT_HOLD_MS after the member's latest request. Its transfers go on. */
    IMAGE_SLOT_CREDIT_MS = 8000,
    IMAGE_SLOT_HOLD_MS = 5 * 60 * 1000,
    IMAGE_RELIST_MS = 250, /* how often a refused member lists the holders */
};

/* ---- the holder ---- */

/* A slot is one member's permission to download large blobs of one repository. Slots are not per
 * blob: all members would then get the layers side by side, and none would finish early. */
struct image_slot {
    uint64_t id;
    uint64_t repository, member; /* hashes of the names */
    uint64_t until_ms;           /* from then on the slot is free */
    uint64_t requested_ms;
    unsigned transfers;
};

/* Embedded in the registry. All zeroes: every slot is free. */
struct image_slots {
    struct image_slot v[IMAGE_SLOTS_MAX];
    uint64_t last_id;
};

/* Begins a transfer. Returns the id for image_slots_end_transfer(), or 0 if the member has to wait.
 */
uint64_t image_slots_begin_transfer(struct image_slots *s, uint64_t repository, uint64_t member,
                                    uint64_t now_ms);
/* Keeps the slot for as long as a slow transfer would need for these further bytes. */
void image_slots_note_progress(struct image_slots *s, uint64_t id, uint64_t bytes, uint64_t now_ms);
void image_slots_end_transfer(struct image_slots *s, uint64_t id, bool is_complete,
                              uint64_t now_ms);

/* ---- the receiver ---- */

/* Returns the time before which a source that has just refused is not asked again. */
uint64_t image_spread_get_retry_ms(uint64_t now_ms, uint64_t random);
/* Returns the first of the `len` sources after `current` that is not in the bit mask `excluded` and
 * whose retry_ms has come, or -1. */
int image_spread_pick_source(const uint64_t *retry_ms, size_t len, size_t current,
                             uint32_t excluded, uint64_t now_ms);
/* Returns the source to which a transfer should move from `current`, or -1. bytes_per_s has the
 * rate of each source, or 0 if it is not measured. A slow transfer moves to a source that is not
 * measured, or else to the fastest if that is much faster. */
int image_spread_pick_faster_source(const uint64_t *bytes_per_s, size_t len, size_t current,
                                    uint32_t excluded);

#endif
