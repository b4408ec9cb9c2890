/* Implements image_store_retag(): applies tags that were pushed or deleted on other nodes. */
#include <errno.h>
#include <string.h>

#include "agent/image/store/store_internal.h"
#include "common/sys/sys.h"

/* The SQL condition for a local tag that a change from another node supersedes. ?1 is the
 * repository, ?2 the tag, ?3 the change's digest and ?4 its time. */
#define OUTDATED "repo = ?1 AND tag = ?2 AND digest <> ?3 AND pushed <= ?4"

static sqlite3_stmt *query(struct image_store *s, const char *sql, int64_t repo,
                           const struct image_tag_change *c, const char *digest)
{
    sqlite3_stmt *q = image_db_query(&s->db, sql);

    image_db_int(q, 1, repo);
    image_db_text(q, 2, c->ref.tag);
    image_db_text(q, 3, digest);
    image_db_int(q, 4, c->since_us);
    return q;
}

void image_store_note_untagged(struct image_store *s, int64_t repo, const char *tag)
{
    const size_t at = s->untagged.count++ % IMAGE_UNTAGGED_MAX;

    s->untagged.v[at].repo = repo;
    s->untagged.v[at].at_us = sys_wall_us();
    (void)str_copy(s->untagged.v[at].tag, sizeof s->untagged.v[at].tag, str_of(tag));
}

static bool deleted_since(const struct image_store *s, int64_t repo,
                          const struct image_tag_change *c)
{
    for (size_t i = 0; i < s->untagged.count && i < IMAGE_UNTAGGED_MAX; i++) {
        if (s->untagged.v[i].repo == repo && s->untagged.v[i].at_us >= c->since_us &&
            strcmp(s->untagged.v[i].tag, c->ref.tag) == 0) {
            return true;
        }
    }
    return false;
}

/* Applies one tag change from another node, and sets *removed if the tag is removed. The caller
 * holds the lock and has opened a transaction. */
static int retag(struct image_store *s, const struct image_tag_change *c, bool *removed,
                 struct err *e)
{
    static const char use[] = "UPDATE holds SET used = ?5 WHERE repo = ?1"
                              " AND digest = (SELECT digest FROM tags WHERE " OUTDATED ")";
    static const char drop[] = "DELETE FROM tags WHERE " OUTDATED;
    static const char add[] = "INSERT OR IGNORE INTO tags(repo, tag, digest, pushed)"
                              " SELECT ?1, ?2, ?3, ?4 FROM holds WHERE repo = ?1 AND digest = ?3";
    const char *tag = c->ref.tag;
    char digest[DIGEST_TEXT_CAP] = "none";
    int64_t repo = image_db_repo(&s->db, c->ref.repository, false, NULL);

    if (repo < 0) {
        return repo == -ENOENT
                   ? 0
                   : err_set(e, (int)repo, "cannot look up the repository '%s'", c->ref.repository);
    }
    if (c->ref.digest.algo != DIGEST_NONE && deleted_since(s, repo, c)) {
        return 0;
    }
    if (c->ref.digest.algo != DIGEST_NONE) {
        (void)digest_format(&c->ref.digest, digest);
    }
    sqlite3_stmt *q = query(s, use, repo, c, digest);
    image_db_int(q, 5, sys_wall_us());
    int r = image_db_run(&s->db, q, e);
    r = r == 0 ? image_db_run(&s->db, query(s, drop, repo, c, digest), e) : r;
    const bool dropped = r == 0 && sqlite3_changes(s->db.handle) != 0;
    r = r == 0 ? image_db_run(&s->db, query(s, add, repo, c, digest), e) : r;
    if (r == 0 && sqlite3_changes(s->db.handle) != 0) {
        image_store_note_tags(s, repo, &tag, 1, dropped ? 0 : 1);
    } else if (dropped) {
        *removed = true;
    }
    return r;
}

int image_store_retag_now(struct image_store *s, const struct image_tag_change *changes, size_t len,
                          struct err *e)
{
    bool removed = false;

    pthread_mutex_lock(&s->lock);
    int r = image_db_begin(&s->db, e);
    if (r == 0) {
        for (size_t i = 0; r == 0 && i < len; i++) {
            r = retag(s, &changes[i], &removed, e);
        }
        r = image_db_end(&s->db, r, e);
    }
    if (removed || r != 0) {
        (void)image_store_count(s, NULL);
    }
    pthread_mutex_unlock(&s->lock);
    return r;
}
