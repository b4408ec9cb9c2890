/* Resolves an image reference to what a run needs: index, manifest, config and layers. Each
 * document is read from its blob, hashed again, and checked against the descriptor that led to it.
 */
#include <errno.h>
#include <string.h>

#include "agent/image/store/store_internal.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { USE_EVERY_S = 60 };

struct image_resolved *image_resolved_free(struct image_resolved *r)
{
    if (r != NULL) {
        image_config_release(&r->config);
        mem_free(r->layers);
        mem_free(r);
    }
    return NULL;
}

/* Looks up a manifest by digest, in any repository. */
static int find_digest(struct image_store *s, const struct digest *d,
                       struct image_manifest_info *ret, struct err *e)
{
    char text[DIGEST_TEXT_CAP];
    sqlite3_stmt AUTO_QUERY *q =
        image_db_query(&s->db, "SELECT size, media_type FROM manifests WHERE digest = ?1");
    image_db_text(q, 1, digest_format(d, text));
    int r = image_db_step(&s->db, q, e);
    if (r <= 0) {
        return r < 0 ? r : err_say(e, -ENOENT, "no image %s on this node", text);
    }
    ret->digest = *d;
    ret->tagged_us = 0;
    ret->size = (uint64_t)sqlite3_column_int64(q, 0);
    return str_copy(ret->media_type, sizeof(ret->media_type), str_of(image_db_column_text(q, 1)));
}

/* Records the image's last use, at most once a minute. Errors are ignored, so that the image can
 * still run on a full disk. */
static void count_use(struct image_store *s, const struct digest *d)
{
    int64_t now = sys_wall_us();
    sqlite3_stmt *q =
        image_db_query(&s->db, "UPDATE holds SET used = ?2 WHERE digest = ?1 AND used < ?3");
    image_db_text(q, 1, DIGEST_TEXT(d));
    image_db_int(q, 2, now);
    image_db_int(q, 3, now - (int64_t)USE_EVERY_S * 1000000);
    (void)image_db_run(&s->db, q, NULL);
}

static int find_start(struct image_store *s, const struct image_ref *ref,
                      struct image_manifest_info *ret, struct err *e)
{
    bool no_repo = false;
    int r;
    if (ref->digest.algo == DIGEST_NONE) {
        r = image_manifest_find(s, ref, ret, &no_repo, e);
        if (r == -ENOENT) {
            return err_say(e, r,
                           "it is not here: push it (agent push), or name the registry that "
                           "has it (registry.upstreams); for all of Docker Hub, put "
                           "'upstreams = *=https://docker.io' under [registry] in agent.conf");
        }
    } else {
        pthread_mutex_lock(&s->lock);
        r = find_digest(s, &ref->digest, ret, e);
        pthread_mutex_unlock(&s->lock);
    }
    if (r == 0) {
        pthread_mutex_lock(&s->lock);
        count_use(s, &ret->digest);
        pthread_mutex_unlock(&s->lock);
    }
    return r;
}

static int load_manifest(struct image_store *s, const struct image_manifest_info *at,
                         struct image_manifest *ret, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(IMAGE_MANIFEST_MAX + 1);
    int r = image_blob_load(s, &at->digest, IMAGE_MANIFEST_MAX, &text, e);
    if (r < 0) {
        return r;
    }
    if (text.len != at->size) {
        return err_say(e, -EINVAL, "a manifest has %zu bytes, but its descriptor says %llu",
                       text.len, (unsigned long long)at->size);
    }
    return image_manifest_parse(buf_str(&text), str_of(at->media_type), ret, e);
}

/* Follows indexes down to the manifest for this platform, and updates *at to describe it. */
static int find_manifest(struct image_store *s, struct image_manifest_info *at,
                         struct image_manifest *ret, struct image_resolved *image, struct err *e)
{
    for (unsigned depth = 0;; depth++) {
        int r = load_manifest(s, at, ret, e);
        if (r < 0 || !ret->index) {
            return r;
        }
        size_t i = 0;
        if (depth == 0) {
            image_index_platforms(ret, &image->platforms);
        }
        r = depth == IMAGE_INDEX_DEPTH_MAX
                ? err_say(e, -EINVAL,
                          "the image's indexes (lists of platforms) are nested more than %d deep",
                          IMAGE_INDEX_DEPTH_MAX)
                : image_index_select(ret, &s->opt.platform, &i, e);
        if (r == 0) {
            at->digest = ret->entries[i].digest;
            at->size = ret->entries[i].size;
            memcpy(at->media_type, ret->entries[i].media_type, sizeof(at->media_type));
        }
        image_manifest_release(ret);
        image->foreign = r == -ENOENT && depth == 0;
        if (r < 0) {
            return r == -ENOENT ? -ENOTSUP : r;
        }
    }
}

static int check_layers(const struct image_manifest *m, const struct image_config *c, struct err *e)
{
    if (m->entries_len != c->diff_ids_len) {
        return err_say(e, -EINVAL, "the image has %zu layers, but its config says %zu",
                       m->entries_len, c->diff_ids_len);
    }
    if (m->entries_len == 0) {
        return err_say(e, -EINVAL, "the image has no layers");
    }
    INSIST(m->entries_len <= IMAGE_LAYERS_MAX); /* image_config_parse() limits diff_ids */
    for (size_t i = 0; i < m->entries_len; i++) {
        if (!image_layer_type_ok(str_of(m->entries[i].media_type))) {
            return err_say(e, -ENOTSUP, "layers of the type '%s' are not supported",
                           m->entries[i].media_type);
        }
    }
    return 0;
}

static int take_layers(struct image_store *s, const struct image_manifest *m,
                       struct image_resolved *image, struct err *e)
{
    image->layers = mem_calloc(m->entries_len, sizeof(*image->layers));
    image->layers_len = m->entries_len;
    for (size_t i = 0; i < m->entries_len; i++) {
        struct image_resolved_layer *layer = &image->layers[i];
        uint64_t size = 0;
        layer->digest = m->entries[i].digest;
        layer->diff_id = image->config.diff_ids[i];
        layer->size = m->entries[i].size;
        memcpy(layer->media_type, m->entries[i].media_type, sizeof(layer->media_type));
        int AUTO_FD fd = image_store_blob_open(s, &layer->digest, &size);
        if (fd < 0 || size != layer->size) {
            return err_say(e, -ENOENT, "layer %s of the image is not on this node",
                           DIGEST_TEXT(&layer->digest));
        }
        image->size += size;
    }
    return 0;
}

/* Handles an image whose config is for another architecture: if it was requested directly, not
 * through an index, sets image->foreign and lists its one platform in image->platforms. */
static void take_foreign(struct image_resolved *image)
{
    const struct image_platform *of = &image->config.platform;
    struct image_platforms only = { .n = 1, .v = { { .level = 1 } } };

    if (image->platforms.n == 0 && digest_eq(&image->digest, &image->manifest_digest) &&
        strcmp(of->os, "linux") == 0 && of->architecture[0] != '\0' &&
        strchr(of->architecture, '/') == NULL &&
        str_copy(only.v[0].arch, sizeof(only.v[0].arch), str_of(of->architecture)) == 0) {
        image->platforms = only;
        image->foreign = true;
    }
}

/* Loads and checks the config. Sets *ret_foreign if the image is for another platform. */
static int load_config(struct image_store *s, const struct image_manifest *m,
                       struct image_config *ret, uint64_t *ret_size, bool *ret_foreign,
                       struct err *e)
{
    const char *type = m->config.media_type;
    if (strcmp(type, IMAGE_TYPE_OCI_CONFIG) != 0 && strcmp(type, IMAGE_TYPE_DOCKER_CONFIG) != 0) {
        return err_say(e, -ENOTSUP, "it is an artifact ('%s'), not an image", type);
    }
    AUTO_BUF struct buf text = BUF_INIT(IMAGE_CONFIG_MAX + 1);
    int r = image_blob_load(s, &m->config.digest, IMAGE_CONFIG_MAX, &text, e);
    if (r == 0) {
        r = image_config_parse(buf_str(&text), ret, e);
    }
    if (r == 0) {
        r = image_config_check(ret, &s->opt.platform, e);
        *ret_foreign = r == -ENOTSUP;
    }
    *ret_size = text.len;
    return r < 0 ? r : check_layers(m, ret, e);
}

int image_config_load(struct image_store *s, const struct image_manifest *m,
                      struct image_config *ret, struct err *e)
{
    uint64_t size = 0;
    bool foreign = false;
    return load_config(s, m, ret, &size, &foreign, e);
}

static int fill(struct image_store *s, const struct image_manifest *m, struct image_resolved *image,
                struct err *e)
{
    bool foreign = false;
    int r = load_config(s, m, &image->config, &image->size, &foreign, e);
    if (foreign) {
        take_foreign(image);
    }
    return r < 0 ? r : take_layers(s, m, image, e);
}

int image_store_resolve_now(struct image_store *s, const struct image_ref *ref,
                            struct image_resolved **ret, struct err *e)
{
    struct image_manifest_info at;
    struct image_manifest m;
    pthread_mutex_lock(&s->lock);
    int changes = image_memo_changes(s);
    pthread_mutex_unlock(&s->lock);
    int r = find_start(s, ref, &at, e);
    if (r < 0) {
        return r;
    }
    const struct digest found = at.digest;
    struct image_resolved *image = mem_zalloc(sizeof(*image));
    image->digest = at.digest;
    image->tagged_us = at.tagged_us;
    r = find_manifest(s, &at, &m, image, e);
    if (r == 0) {
        image->manifest_digest = at.digest;
        r = fill(s, &m, image, e);
        image_manifest_release(&m);
    }
    if (r < 0) {
        image->foreign = image->foreign && r == -ENOTSUP && image->platforms.n != 0;
        if (image->foreign) {
            *ret = image;
        } else {
            image_resolved_free(image);
        }
        err_prefix(e, "image '%s'", IMAGE_REF_TEXT(ref));
        return r;
    }
    pthread_mutex_lock(&s->lock);
    if (image_memo_changes(s) == changes) { /* cache only if the database is unchanged */
        image_memo_keep(s, ref, &found, changes);
    }
    pthread_mutex_unlock(&s->lock);
    *ret = image;
    return 0;
}
