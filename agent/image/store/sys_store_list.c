/* Listings of the store's images, tags and layers, and its totals. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/image/store/store_internal.h"
#include "common/insist.h"
#include "common/map.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { DIFF_IDS_MAX = 1 << 17 };

/* SQL for the bytes of manifest m's blobs that other images use as well. For an index, the blobs
 * are those of its manifests. */
#define SHARED_SQL \
    "coalesce((SELECT sum(b.size) FROM blobs b WHERE b.digest IN" \
    "  (SELECT f.digest FROM refs f WHERE f.kind IN (1, 2) AND (f.manifest = m.digest OR" \
    "   f.manifest IN (SELECT g.digest FROM refs g WHERE g.manifest = m.digest AND g.kind = 3)))" \
    " AND EXISTS (SELECT 1 FROM refs o WHERE o.digest = b.digest AND o.kind IN (1, 2)" \
    "  AND o.manifest <> m.digest AND o.manifest NOT IN" \
    "  (SELECT g.digest FROM refs g WHERE g.manifest = m.digest AND g.kind = 3))), 0)"

/* Gives an image's digest, and the digests of the images whose layers it has besides further ones.
 * An index stands for its manifests. A base is compared only with the images that have its rarest
 * layer, because thousands of images may share its other layers. */
static const char bases_sql[] =
    "WITH uses AS (SELECT digest, count(*) AS n FROM refs WHERE kind = 2 GROUP BY digest),"
    " rarest AS (SELECT f.manifest, f.digest, min(u.n), count(*) AS layers FROM refs f"
    "  JOIN uses u USING (digest) WHERE f.kind = 2 GROUP BY f.manifest),"
    " pairs AS (SELECT o.manifest AS image, r.manifest AS base FROM rarest r"
    "  CROSS JOIN refs o ON o.digest = r.digest AND o.kind = 2"
    "  CROSS JOIN manifests om ON om.digest = o.manifest"
    "  CROSS JOIN manifests bm ON bm.digest = r.manifest AND om.layers > bm.layers"
    "  WHERE r.layers = (SELECT count(*) FROM refs f CROSS JOIN refs g USING (digest, kind)"
    "   WHERE f.manifest = r.manifest AND +f.kind = 2 AND g.manifest = o.manifest))"
    " SELECT coalesce(i.manifest, p.image), group_concat(DISTINCT coalesce(b.manifest, p.base))"
    " FROM pairs p LEFT JOIN refs i ON i.digest = p.image AND i.kind = 3"
    " LEFT JOIN refs b ON b.digest = p.base AND b.kind = 3 GROUP BY 1";

/* Gives one row per tag, and a row with a null tag for each untagged manifest that no index lists.
 * The size of an index includes the images that it lists. */
static const char list_sql[] =
    "SELECT r.name, t.tag, h.digest, m.total + coalesce((SELECT sum(c.total) FROM refs f"
    "   JOIN manifests c ON c.digest = f.digest WHERE f.manifest = m.digest AND f.kind = 3), 0),"
    "  max(m.layers, coalesce((SELECT max(c.layers) FROM refs f JOIN manifests c"
    "   ON c.digest = f.digest WHERE f.manifest = m.digest AND f.kind = 3), 0)),"
    "  max(m.created, coalesce((SELECT max(c.created) FROM refs f JOIN manifests c"
    "   ON c.digest = f.digest WHERE f.manifest = m.digest AND f.kind = 3), 0)),"
    "  coalesce(t.pushed, h.pushed), h.used, " SHARED_SQL
    " FROM holds h JOIN repos r ON r.id = h.repo JOIN manifests m ON m.digest = h.digest"
    " LEFT JOIN tags t ON t.repo = h.repo AND t.digest = h.digest"
    " WHERE t.tag IS NOT NULL OR NOT EXISTS"
    "  (SELECT 1 FROM refs f WHERE f.digest = h.digest AND f.kind = 3)"
    " ORDER BY r.name, t.tag, h.digest";

/* Fills a map from an image's digest to a text: that digest, and after a comma each of its bases.
 */
static int read_bases(struct image_store *s, struct map *bases, struct err *e)
{
    sqlite3_stmt AUTO_QUERY *q = image_db_query(&s->db, bases_sql);
    int r;

    while ((r = image_db_step(&s->db, q, e)) == 1) {
        const char *image = image_db_column_text(q, 0);
        const size_t cap = strlen(image) + strlen(image_db_column_text(q, 1)) + 2;
        char *text = mem_alloc(cap);
        (void)snprintf(text, cap, "%s,%s", image, image_db_column_text(q, 1));
        INSIST(map_add(bases, (struct str){ text, strlen(image) }, text) == 0);
    }
    return r;
}

static void write_row(struct image_store *s, struct json_w *w, sqlite3_stmt *q,
                      const struct map *bases)
{
    const char *built_on = map_get(bases, str_of(image_db_column_text(q, 2)));

    json_w_obj(w);
    json_kv_cstr(w, "repository", image_db_column_text(q, 0));
    json_w_key(w, "tag");
    if (sqlite3_column_type(q, 1) == SQLITE_NULL) {
        json_w_null(w);
    } else {
        json_w_cstr(w, image_db_column_text(q, 1));
    }
    json_kv_cstr(w, "digest", image_db_column_text(q, 2));
    json_kv_int(w, "size_bytes", sqlite3_column_int64(q, 3));
    json_kv_int(w, "shared_bytes", sqlite3_column_int64(q, 8));
    json_kv_int(w, "layers", sqlite3_column_int64(q, 4));
    json_kv_time(w, "created_at", sqlite3_column_int64(q, 5));
    json_kv_time(w, "pushed_at", sqlite3_column_int64(q, 6));
    json_kv_time(w, "last_used_at", sqlite3_column_int64(q, 7));
    json_kv_bool(w, "kept", image_store_is_pinned(s, image_db_column_text(q, 2)));
    if (built_on != NULL) {
        struct str rest = str_of(strchr(built_on, ',') + 1);
        struct str digest;
        json_kv_arr(w, "built_on");
        while (str_split(&rest, ',', &digest)) {
            json_w_str(w, digest);
        }
        json_w_end(w);
    }
    json_w_end(w);
}

int image_store_list_json(struct image_store *s, struct buf *out, struct err *e)
{
    struct image_store_stats stats;
    struct json_w w;
    struct map bases;
    map_init(&bases, SIZE_MAX, sys_random_u64(), sys_random_u64());
    json_w_begin(&w, out);
    json_kv_arr(&w, "images");
    pthread_mutex_lock(&s->lock);
    int r = read_bases(s, &bases, e);
    if (r == 0) {
        sqlite3_stmt AUTO_QUERY *q = image_db_query(&s->db, list_sql);
        while ((r = image_db_step(&s->db, q, e)) == 1) {
            write_row(s, &w, q, &bases);
        }
    }
    pthread_mutex_unlock(&s->lock);
    map_release_with_values(&bases);
    if (r < 0) {
        return r;
    }
    image_store_stats(s, &stats);
    json_w_end(&w);
    json_kv_u64(&w, "bytes", stats.bytes);
    json_kv_u64(&w, "limit_bytes", stats.limit_bytes);
    json_w_end(&w);
    return buf_error(out) < 0 ? err_set(e, buf_error(out), "cannot list the images") : 0;
}

/* ---- listing only the tags ---- */

#define TAGS_SQL \
    "SELECT r.name, t.tag, t.digest, m.total + coalesce((SELECT sum(c.total) FROM refs f" \
    "  JOIN manifests c ON c.digest = f.digest WHERE f.manifest = m.digest AND f.kind = 3), 0)," \
    " t.pushed FROM tags t JOIN repos r ON r.id = t.repo JOIN manifests m ON m.digest = t.digest"

void image_store_note_tags(struct image_store *s, int64_t repo, const char *const *tags, size_t len,
                           size_t added)
{
    struct image_pushed *p = &s->pushed;
    for (size_t i = 0; i < len && !p->incomplete; i++) {
        p->incomplete = p->len == ARRAY_LEN(p->v) ||
                        str_copy(p->v[p->len].tag, sizeof(p->v[0].tag), str_of(tags[i])) != 0;
        if (!p->incomplete) {
            p->v[p->len++].repo = repo;
        }
    }
    pthread_mutex_lock(&s->brief);
    s->stats.images += added;
    s->stats.tag_changes_total += len;
    s->stats.changes_total++;
    pthread_mutex_unlock(&s->brief);
}

static int write_tags(struct image_store *s, struct json_w *w, sqlite3_stmt *q, struct err *e)
{
    int r;
    while ((r = image_db_step(&s->db, q, e)) == 1) {
        json_w_obj(w);
        json_kv_cstr(w, "repository", image_db_column_text(q, 0));
        json_kv_cstr(w, "tag", image_db_column_text(q, 1));
        json_kv_cstr(w, "digest", image_db_column_text(q, 2));
        json_kv_int(w, "size_bytes", sqlite3_column_int64(q, 3));
        json_kv_time(w, "pushed_at", sqlite3_column_int64(q, 4));
        json_w_end(w);
    }
    image_db_reset(&q);
    return r;
}

int image_store_tags_json(struct image_store *s, bool all, struct buf *out, struct err *e)
{
    static const char every[] = TAGS_SQL " ORDER BY r.name, t.tag";
    static const char one[] = TAGS_SQL " WHERE t.repo = ?1 AND t.tag = ?2";
    struct image_pushed *p = &s->pushed;
    struct json_w w;
    json_w_begin(&w, out);
    pthread_mutex_lock(&s->lock);
    all = all || p->incomplete;
    json_kv_bool(&w, "all", all);
    json_kv_arr(&w, "images");
    int r = all ? write_tags(s, &w, image_db_query(&s->db, every), e) : 0;
    for (size_t i = 0; !all && r == 0 && i < p->len; i++) {
        sqlite3_stmt *q = image_db_query(&s->db, one);
        image_db_int(q, 1, p->v[i].repo);
        image_db_text(q, 2, p->v[i].tag);
        r = write_tags(s, &w, q, e);
    }
    p->len = 0;
    p->incomplete = r < 0;
    pthread_mutex_unlock(&s->lock);
    json_w_end(&w);
    json_w_end(&w);
    return r == 0 && buf_error(out) < 0 ? err_set(e, buf_error(out), "cannot list the tags") : r;
}

int image_store_holds_text(struct image_store *s, struct buf *out, struct err *e)
{
    static const char sql[] =
        "SELECT r.name, h.digest, coalesce((SELECT group_concat(f.digest, ' ') FROM refs f"
        "  WHERE f.manifest = h.digest AND f.kind = 3), '')"
        " FROM holds h JOIN repos r ON r.id = h.repo";
    int r;
    pthread_mutex_lock(&s->lock);
    {
        sqlite3_stmt AUTO_QUERY *q = image_db_query(&s->db, sql);
        while ((r = image_db_step(&s->db, q, e)) == 1) {
            (void)buf_addf(out, "%s@%s %s\n", image_db_column_text(q, 0),
                           image_db_column_text(q, 1), image_db_column_text(q, 2));
        }
    }
    pthread_mutex_unlock(&s->lock);
    return r == 0 && buf_error(out) < 0 ? err_set(e, buf_error(out), "cannot list the images") : r;
}

/* ---- layers and totals ---- */

static int read_diff_ids(struct image_store *s, struct digest *list, size_t *n, struct err *e)
{
    sqlite3_stmt AUTO_QUERY *q =
        image_db_query(&s->db, "SELECT DISTINCT digest FROM refs WHERE kind = 4 ORDER BY digest");
    int r;
    while ((r = image_db_step(&s->db, q, e)) == 1) {
        if (*n == DIFF_IDS_MAX) {
            return err_say(e, -E2BIG, "more than %d layers", DIFF_IDS_MAX);
        }
        if (digest_parse(str_of(image_db_column_text(q, 0)), &list[*n], e) < 0) {
            return -EIO;
        }
        ++*n;
    }
    return r;
}

static int64_t count(struct image_store *s, const char *sql, struct err *e)
{
    sqlite3_stmt AUTO_QUERY *q = image_db_query(&s->db, sql);
    int r = image_db_step(&s->db, q, e);
    return r < 0 ? r : sqlite3_column_int64(q, 0);
}

int image_store_list_diff_ids(struct image_store *s, struct digest **ret, size_t *ret_n,
                              struct err *e)
{
    size_t n = 0;
    struct digest AUTO_MEM *list = NULL;
    pthread_mutex_lock(&s->lock);
    int64_t max = count(s, "SELECT count(*) FROM refs WHERE kind = 4", e);
    int r = max < 0 ? (int)max : 0;
    if (r == 0) {
        size_t cap = max < DIFF_IDS_MAX ? (size_t)max : DIFF_IDS_MAX;
        list = mem_calloc(cap + 1, sizeof(*list));
        r = read_diff_ids(s, list, &n, e);
    }
    pthread_mutex_unlock(&s->lock);
    if (r == 0) {
        *ret = TAKE(list);
        *ret_n = n;
    }
    return r;
}

int image_store_count(struct image_store *s, struct err *e)
{
    int64_t blobs = count(s, "SELECT count(*) FROM blobs", e);
    int64_t bytes = count(s, "SELECT coalesce(sum(size), 0) FROM blobs", e);
    int64_t images = count(s, "SELECT count(*) FROM tags", e);
    if (blobs < 0 || bytes < 0 || images < 0) {
        return -EIO;
    }
    pthread_mutex_lock(&s->brief);
    s->stats.blobs = (uint64_t)blobs;
    s->stats.bytes = (uint64_t)bytes;
    if (s->stats.images != (uint64_t)images) {
        s->pushed.incomplete = true;
        s->stats.tag_changes_total++;
    }
    s->stats.images = (uint64_t)images;
    s->stats.changes_total++;
    pthread_mutex_unlock(&s->brief);
    return 0;
}
