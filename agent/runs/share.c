#include "agent/runs/share.h"

#include <stdio.h>
#include <stdlib.h>

#include "common/insist.h"
#include "common/json.h"

/* {"<id>":[active, wants], …}, and last "more":true when jobs are left out. */
void share_uses_write(struct buf *out, const struct share_use *v, size_t n)
{
    struct json_w w;

    json_w_begin(&w, out);
    for (size_t i = 0; i < n && i < SHARE_JOBS_MAX; i++) {
        char id[9];
        (void)snprintf(id, sizeof(id), "%08x", v[i].job);
        json_kv_arr(&w, id);
        json_w_int(&w, v[i].active);
        json_w_int(&w, v[i].wants);
        json_w_end(&w);
    }
    if (n > SHARE_JOBS_MAX) {
        json_kv_bool(&w, "more", true);
    }
    json_w_end(&w);
}

bool share_uses_truncated(struct str text)
{
    return str_ends(text, "\"more\":true}");
}

size_t share_uses_parse(struct str text, struct share_use *v)
{
    AUTO_JSON struct json_doc *doc = NULL;
    size_t n = 0;

    if (json_parse(text.p, text.n, NULL, &doc, NULL) != 0 || json_root(doc)->type != JSON_OBJECT) {
        return 0;
    }
    JSON_EACH (m, json_root(doc)) {
        uint8_t id[4];
        int64_t active = -1;
        int64_t wants = -1;
        if (n < SHARE_JOBS_MAX && str_unhex(m->key, id, sizeof(id)) == 0 &&
            json_int(json_at(m, 0), &active) && json_int(json_at(m, 1), &wants) && active >= 0 &&
            active <= UINT32_MAX) {
            v[n++] = (struct share_use){ (uint32_t)id[0] << 24 | (uint32_t)id[1] << 16 |
                                             (uint32_t)id[2] << 8 | id[3],
                                         (uint32_t)active, wants == 1 };
        }
    }
    return n;
}

void share_add(struct share *s, const struct share_use *p, uint32_t id)
{
    for (size_t i = 0; i < s->len; i++) {
        if (s->v[i].id == id) {
            s->v[i].active = p->active > s->v[i].active ? p->active : s->v[i].active;
            return;
        }
    }
    if (!p->wants) {
        s->idle += p->active;
    } else if (s->len < SHARE_RIVALS_MAX) {
        s->v[s->len++] = (struct share_rival){ id, p->active };
    }
}

static int by_id(const void *a, const void *b)
{
    uint32_t x = ((const struct share_rival *)a)->id;
    uint32_t y = ((const struct share_rival *)b)->id;

    return (x > y) - (x < y);
}

static uint64_t less(uint64_t a, uint64_t b)
{
    return a > b ? a - b : 0;
}

uint32_t share_of(struct share *s, uint32_t limit, uint32_t self, uint64_t turn)
{
    const uint64_t dealt = less(limit, s->idle); /* evenly, among all in v */
    uint64_t free = dealt;

    qsort(s->v, s->len, sizeof(s->v[0]), by_id);
    for (size_t i = 0; i < s->len; i++) {
        free = less(free, s->v[i].active);
    }
    for (size_t i = 0; i < s->len; i++) {
        const struct share_rival *r = &s->v[(i + turn) % s->len];
        uint64_t due = dealt / s->len + (i < dealt % s->len);
        uint64_t more = less(due, r->active);
        more = more < free ? more : free;
        if (r->id == self) {
            return (uint32_t)(r->active > due ? due : r->active + more);
        }
        free -= more;
    }
    return 0;
}
