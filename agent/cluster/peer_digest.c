#include "agent/cluster/peer_digest.h"

#include <errno.h>

#include "common/cur.h"
#include "common/insist.h"
#include "common/json.h"

#define HASH_LIST_MAGIC "AGH1"
#define DIGEST_MAGIC "AGS1"
enum { MAGIC_BYTES = 4, ENTRY_BYTES = 24, BUCKET_BYTES = 8 };

/* Returns the number of items that follow the magic, or 0 if the message is malformed. */
static size_t open_message(struct str body, const char *magic, size_t item_bytes, struct cur *c)
{
    cur_init(c, body.p, body.n);
    (void)cur_bytes(c, MAGIC_BYTES);
    return str_starts(body, magic) && cur_left(c) % item_bytes == 0 ? cur_left(c) / item_bytes : 0;
}

/* ---- hash lists ---- */

bool peer_is_hash_list(struct str body)
{
    return str_starts(body, HASH_LIST_MAGIC);
}

void peer_write_hash_list(struct buf *out, const struct peer_hash_list *list)
{
    (void)buf_adds(out, HASH_LIST_MAGIC);
    for (size_t i = 0; i < list->len; i++) {
        (void)buf_add(out, list->v[i].id.b, sizeof list->v[i].id.b);
        (void)buf_add_le64(out, list->v[i].hash);
    }
}

int peer_parse_hash_list(struct str body, struct peer_hash_list *ret)
{
    struct cur c;
    const size_t len = open_message(body, HASH_LIST_MAGIC, ENTRY_BYTES, &c);

    if (len == 0 || len > PEER_HASHES_MAX) {
        return -EINVAL;
    }
    for (size_t i = 0; i < len; i++) {
        cur_copy(&c, ret->v[i].id.b, sizeof ret->v[i].id.b);
        ret->v[i].hash = cur_le64(&c);
    }
    ret->len = len;
    return 0;
}

/* ---- digests ---- */

void peer_add_to_digest(struct peer_digest *d, uint64_t hash)
{
    d->sums[hash % PEER_BUCKETS_MAX] += hash;
}

void peer_remove_from_digest(struct peer_digest *d, uint64_t hash)
{
    d->sums[hash % PEER_BUCKETS_MAX] -= hash;
}

static bool is_bucket_count_valid(size_t buckets)
{
    return buckets != 0 && PEER_BUCKETS_MAX % buckets == 0;
}

static uint64_t sum_bucket(const struct peer_digest *d, size_t at, size_t buckets)
{
    uint64_t sum = 0;

    for (size_t i = at; i < PEER_BUCKETS_MAX; i += buckets) {
        sum += d->sums[i];
    }
    return sum;
}

bool peer_is_digest(struct str body)
{
    return str_starts(body, DIGEST_MAGIC);
}

void peer_write_digest(struct buf *out, const struct peer_digest *d, size_t buckets)
{
    REQUIRE(is_bucket_count_valid(buckets));
    (void)buf_adds(out, DIGEST_MAGIC);
    for (size_t i = 0; i < buckets; i++) {
        (void)buf_add_le64(out, sum_bucket(d, i, buckets));
    }
}

int peer_compare_digest(struct str body, const struct peer_digest *own,
                        struct peer_differences *ret)
{
    struct cur c;
    const size_t buckets = open_message(body, DIGEST_MAGIC, BUCKET_BYTES, &c);

    if (!is_bucket_count_valid(buckets)) {
        return -EINVAL;
    }
    for (size_t i = 0; i < buckets; i++) {
        ret->differs[i] = cur_le64(&c) != sum_bucket(own, i, buckets);
    }
    ret->len = buckets;
    return 0;
}

/* ---- the response ---- */

void peer_write_differences(struct buf *out, const struct peer_differences *d)
{
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_arr(&w, "differing");
    for (size_t i = 0; i < d->len; i++) {
        if (d->differs[i]) {
            json_w_u64(&w, i);
        }
    }
    json_w_end(&w);
    json_w_end(&w);
}

int peer_parse_differences(struct str text, size_t len, struct peer_differences *ret)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct peer_differences d = { .len = len };
    const int rc = json_parse(text.p, text.n, NULL, &doc, NULL);

    REQUIRE(len != 0 && len <= PEER_BUCKETS_MAX);
    if (rc != 0) {
        return -EINVAL;
    }
    const struct json *positions = json_get(json_root(doc), "differing");
    if (positions == NULL || positions->type != JSON_ARRAY) {
        return -EINVAL;
    }
    JSON_EACH (item, positions) {
        uint64_t at = 0;
        if (!json_uint(item, len - 1, &at)) {
            return -EINVAL;
        }
        d.differs[at] = true;
    }
    *ret = d;
    return 0;
}
