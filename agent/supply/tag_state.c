#include "agent/supply/tag_state.h"

#include <string.h>

#include "common/fields.h"

static const struct fields_row state_fields[] = {
    FIELD(tag_state, digest, "digest", DIGEST, .flags = FIELDS_OMIT | FIELDS_STRICT),
    FIELD(tag_state, since_us, "since_us", UINT, .max = INT64_MAX / 2, .flags = FIELDS_REQUIRED),
    FIELD(tag_state, moved_us, "moved_us", INT, .flags = FIELDS_OMIT),
    FIELD(tag_state, pushed, "pushed", BOOL, .flags = FIELDS_OMIT),
    FIELD(tag_state, pulled, "pulled", BOOL, .flags = FIELDS_OMIT),
    FIELDS_END,
};

void supply_tag_state_write(struct buf *out, const struct tag_state *s)
{
    fields_format(out, state_fields, s);
}

bool supply_tag_state_parse(struct str text, struct tag_state *ret)
{
    struct tag_state s = { .since_us = 0 };

    if (fields_parse(text, state_fields, &s, NULL, "", NULL) != 0) {
        return false;
    }
    *ret = s;
    return true;
}

bool supply_tag_state_later(const struct tag_state *a, const struct tag_state *b)
{
    if (a->since_us != b->since_us) {
        return a->since_us > b->since_us;
    }
    return memcmp(a->digest.b, b->digest.b, 32) > 0;
}
