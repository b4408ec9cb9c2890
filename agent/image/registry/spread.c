#include "agent/image/spread.h"

#include "common/num.h"

/* The longest pause is shorter than a slot lingers, so a member that has got a slot for one layer
 * still has it when it asks again for a layer that was refused before. */
enum { PAUSE_MIN_MS = IMAGE_SLOT_LINGER_MS / 2, PAUSE_JITTER_MS = IMAGE_SLOT_LINGER_MS / 3 };

/* Returns the member's own slot, else a free slot if the repository may have another, else NULL. */
static struct image_slot *find_slot(struct image_slots *s, uint64_t repository, uint64_t member,
                                    uint64_t now_ms)
{
    struct image_slot *unused = NULL;
    unsigned receivers = 0;

    for (size_t i = 0; i < IMAGE_SLOTS_MAX; i++) {
        struct image_slot *slot = &s->v[i];
        if (slot->until_ms <= now_ms) {
            unused = slot;
        } else if (slot->repository == repository && slot->member == member) {
            return slot;
        } else if (slot->repository == repository) {
            receivers++;
        }
    }
    return receivers < IMAGE_RECEIVERS_MAX ? unused : NULL;
}

uint64_t image_slots_begin_transfer(struct image_slots *s, uint64_t repository, uint64_t member,
                                    uint64_t now_ms)
{
    struct image_slot *slot = find_slot(s, repository, member, now_ms);

    if (slot == NULL) {
        return 0;
    }
    if (slot->until_ms <= now_ms) {
        *slot =
            (struct image_slot){ .id = ++s->last_id, .repository = repository, .member = member };
    }
    slot->transfers++;
    slot->until_ms = now_ms + IMAGE_SLOT_CREDIT_MS;
    slot->requested_ms = now_ms;
    return slot->id;
}

void image_slots_note_progress(struct image_slots *s, uint64_t id, uint64_t bytes, uint64_t now_ms)
{
    for (size_t i = 0; i < IMAGE_SLOTS_MAX; i++) {
        struct image_slot *slot = &s->v[i];
        if (slot->id == id && slot->until_ms > now_ms) {
            slot->until_ms = num_min(
                slot->until_ms + bytes * 1000 / IMAGE_SLOW_BYTES_PER_S,
                num_min(now_ms + IMAGE_SLOT_CREDIT_MS, slot->requested_ms + IMAGE_SLOT_HOLD_MS));
        }
    }
}

void image_slots_end_transfer(struct image_slots *s, uint64_t id, bool is_complete, uint64_t now_ms)
{
    for (size_t i = 0; i < IMAGE_SLOTS_MAX; i++) {
        struct image_slot *slot = &s->v[i];
        if (slot->id == id && slot->until_ms > now_ms && --slot->transfers == 0) {
            slot->until_ms = now_ms + (is_complete ? IMAGE_SLOT_LINGER_MS : 0);
        }
    }
}

uint64_t image_spread_get_retry_ms(uint64_t now_ms, uint64_t random)
{
    return now_ms + PAUSE_MIN_MS + random % PAUSE_JITTER_MS;
}

int image_spread_pick_source(const uint64_t *retry_ms, size_t len, size_t current,
                             uint32_t excluded, uint64_t now_ms)
{
    for (size_t k = 1; k <= len; k++) {
        const size_t i = (current + k) % len;
        if ((excluded & (1U << i)) == 0 && retry_ms[i] <= now_ms) {
            return (int)i;
        }
    }
    return -1;
}

int image_spread_pick_faster_source(const uint64_t *bytes_per_s, size_t len, size_t current,
                                    uint32_t excluded)
{
    enum { MUCH_FASTER = 4 };
    uint64_t most = MUCH_FASTER * bytes_per_s[current];
    int fastest = -1;

    for (size_t k = 1; k < len && bytes_per_s[current] < IMAGE_SLOW_BYTES_PER_S; k++) {
        const size_t i = (current + k) % len;
        if ((excluded & (1U << i)) != 0) {
            continue;
        }
        if (bytes_per_s[i] == 0) {
            return (int)i;
        }
        if (bytes_per_s[i] > most) {
            most = bytes_per_s[i];
            fastest = (int)i;
        }
    }
    return fastest;
}
