#include "agent/supply/tag_state.h"

#include <string.h>

#include "common/json.h"

void supply_tag_state_write(struct buf *out, const struct tag_state *s)
{
    char text[DIGEST_TEXT_CAP];
    struct json_w w;

    json_w_init(&w, out, false);
    json_w_obj(&w);
    if (s->digest.algo != DIGEST_NONE) {
        json_kv_cstr(&w, "digest", digest_format(&s->digest, text));
    }
    json_kv_int(&w, "since_us", s->since_us);
    json_w_end(&w);
}

bool supply_tag_state_parse(struct str text, struct tag_state *ret)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct tag_state s = { .since_us = 0 };
    struct str digest;

    if (json_parse(text.p, text.n, NULL, &doc, NULL) != 0 ||
        !json_int(json_get(json_root(doc), "since_us"), &s.since_us) || s.since_us < 0 ||
        s.since_us > INT64_MAX / 2) {
        return false;
    }
    const struct json *named = json_get(json_root(doc), "digest");
    if (named != NULL &&
        (!json_str(named, &digest) || digest_parse(digest, &s.digest, NULL) != 0)) {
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
