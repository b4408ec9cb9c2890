/*
 * tag_state - the value of a TABLE_TAG row, which says what image a tag names:
 *
 *   {"digest":"sha256:…","since_us":1790000000000000}     pushed
 *   {"since_us":1790000000000000}                         deleted
 *
 * Of two states the one with the later since_us wins, whichever was written last. Pure.
 */
#ifndef AGENT_SUPPLY_TAG_STATE_H
#define AGENT_SUPPLY_TAG_STATE_H

#include <stdbool.h>
#include <stdint.h>

#include "common/buf.h"
#include "common/digest.h"
#include "common/str.h"

enum { SUPPLY_TAG_STATE_MAX = 256 }; /* bytes of a row's value */

struct tag_state {
    struct digest digest; /* DIGEST_NONE: the tag was deleted */
    int64_t since_us;     /* Unix time of the change */
    int64_t moved_us; /* when the tag last went from one image to another; 0: not known to have */
    bool pushed;      /* the tag was pushed; set only in a repository that has an upstream */
    bool pulled; /* the tag is known to come from an upstream, so it may follow that registry */
};

void supply_tag_state_write(struct buf *out, const struct tag_state *s);
bool supply_tag_state_parse(struct str text, struct tag_state *ret);
/* Is a later than b? This is a total order: the digests break ties. */
bool supply_tag_state_later(const struct tag_state *a, const struct tag_state *b);

#endif
