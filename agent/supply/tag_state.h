/*
 * tag_state - what a tag names, as a TABLE_TAG row has it:
 *
 *   {"digest":"sha256:…","since_us":1790000000000000}     pushed
 *   {"since_us":1790000000000000}                         deleted
 *
 * Of two states the later one stands, whichever was written to the table last. Pure.
 */
#ifndef AGENT_SUPPLY_TAG_STATE_H
#define AGENT_SUPPLY_TAG_STATE_H

#include <stdbool.h>
#include <stdint.h>

#include "common/buf.h"
#include "common/digest.h"
#include "common/str.h"

enum { SUPPLY_TAG_STATE_MAX = 192 }; /* bytes of a row's value */

struct tag_state {
    struct digest digest; /* DIGEST_NONE: the tag was deleted */
    int64_t since_us;     /* Unix time */
    bool pushed; /* set only in a repository that has an upstream: it was not pulled from there */
    bool pulled; /* it is known to have come from an upstream, and so may follow that registry */
};

void supply_tag_state_write(struct buf *out, const struct tag_state *s);
bool supply_tag_state_parse(struct str text, struct tag_state *ret);
/* Is a later than b? A total order: equal times go by the digests. */
bool supply_tag_state_later(const struct tag_state *a, const struct tag_state *b);

#endif
