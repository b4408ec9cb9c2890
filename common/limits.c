#include "common/limits.h"

struct members {
    LIMITS_MEMBERS;
};

/* NOLINTBEGIN(bugprone-macro-parentheses): names of members */
#define ROW(type, member, ...) \
    { .at = offsetof(struct members, member), .size = sizeof(type), __VA_ARGS__ },
#define OPTION_ROW(type, member, field, letter, value, help, ...) \
    ROW(type, member, .document = (field), __VA_ARGS__)
/* NOLINTEND(bugprone-macro-parentheses) */

const struct limits_row limits_table[] = { LIMITS(OPTION_ROW, ROW){ .size = 0 } };

const struct limits_row *limits_find(struct str field)
{
    for (const struct limits_row *r = limits_table; r->size != 0; r++) {
        if (r->document != NULL && str_eqs(field, r->document)) {
            return r;
        }
    }
    return NULL;
}

uint64_t limits_get(const void *limits, const struct limits_row *row)
{
    const uint8_t *at = (const uint8_t *)limits + row->at;
    uint64_t value = *at;

    if (row->size == sizeof value) {
        memcpy(&value, at, sizeof value);
    }
    return value;
}

void limits_set(void *limits, const struct limits_row *row, uint64_t value)
{
    uint8_t *at = (uint8_t *)limits + row->at;

    if (row->size == sizeof value) {
        memcpy(at, &value, sizeof value);
    } else {
        *at = value < UINT8_MAX ? (uint8_t)value : UINT8_MAX;
    }
}
