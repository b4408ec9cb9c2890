/* Opens and closes the store, and keeps its pins, protected images and statistics. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>

#include "agent/image/store/store_internal.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys.h"

static const uint64_t hour_ms = 3600000;

void image_store_reload(struct image_store *s, const struct image_store_options *opt)
{
    uint64_t manifest = opt->manifest_bytes_max;
    unsigned layers = opt->layers_max;
    s->opt.upload_age_ms = opt->upload_age_ms > 0 ? opt->upload_age_ms : hour_ms;
    s->opt.manifest_bytes_max =
        manifest > 0 && manifest < IMAGE_MANIFEST_MAX ? manifest : IMAGE_MANIFEST_MAX;
    s->opt.layers_max = layers > 0 && layers < IMAGE_LAYERS_MAX ? layers : IMAGE_LAYERS_MAX;
    pthread_mutex_lock(&s->brief);
    s->stats.limit_bytes = opt->limit_bytes;
    s->min_free_bytes = opt->min_free_bytes;
    pthread_mutex_unlock(&s->brief);
}

static void take_options(struct image_store *s, const struct image_store_options *opt)
{
    s->opt = *opt;
    if (s->opt.platform.os[0] == '\0') {
        image_platform_host(&s->opt.platform);
    }
    s->opt.blob_bytes_max = opt->blob_bytes_max > 0 ? opt->blob_bytes_max : 64ULL << 30;
    s->opt.uploads_max = opt->uploads_max > 0 ? opt->uploads_max : 256;
    s->opt.grace_ms = opt->grace_ms > 0 ? opt->grace_ms : hour_ms;
    image_store_reload(s, opt);
}

static int open_database(struct image_store *s, struct err *e)
{
    char path[4096];
    int n = snprintf(path, sizeof(path), "%s/db", s->opt.data_dir);
    if (n < 0 || n >= (int)sizeof(path)) {
        return err_set(e, -ENAMETOOLONG, "cannot open the image store in the data directory");
    }
    int r = sys_mkdirs(AT_FDCWD, path, 0700, e);
    return r < 0 ? r : image_db_open(&s->db, path, e);
}

/* A backup without images has their rows but not their files. A failure here, as on a full disk,
 * must not keep the node from starting. */
static void check_blob_files(struct image_store *s)
{
    struct err e = { .code = 0 };
    const int lost = image_store_forget_lost_blobs(s, &e);
    if (lost < 0) {
        log_warn("cannot check the files of the image store: %s", err_text(&e));
    } else if (lost > 0) {
        log_warn("image store: the files of %d blobs are missing or incomplete; push their images "
                 "again unless another node has them",
                 lost);
    }
}

int image_store_init(struct image_store *s, const struct image_store_options *opt, struct err *e)
{
    uint64_t key[2];
    sys_random(key, sizeof(key));
    s->blobs = s->uploads = -1;
    pthread_mutex_init(&s->lock, NULL);
    pthread_mutex_init(&s->brief, NULL);
    map_init(&s->pins, IMAGE_PINS_MAX, key[0], key[1]);
    take_options(s, opt);
    s->started_ms = sys_mono_ms();
    s->data_dir = mem_strdup(opt->data_dir);
    s->opt.data_dir = s->data_dir;
    int r = open_database(s, e);
    if (r == 0) {
        r = image_blobs_init(s, e);
    }
    if (r == 0) {
        check_blob_files(s);
        r = image_store_count(s, e);
    }
    if (r < 0) {
        image_store_release(s);
    }
    return r;
}

void image_store_release(struct image_store *s)
{
    map_release_with_values(&s->pins);
    s->protected = mem_free(s->protected);
    image_db_close(&s->db);
    s->uploads = fd_close(s->uploads);
    s->blobs = fd_close(s->blobs);
    pthread_mutex_destroy(&s->lock);
    pthread_mutex_destroy(&s->brief);
    s->data_dir = mem_free(s->data_dir);
    s->opt.data_dir = NULL;
}

void image_store_add_stats(struct image_store *s, int64_t blobs, int64_t bytes)
{
    pthread_mutex_lock(&s->brief);
    s->stats.blobs += (uint64_t)blobs;
    s->stats.bytes += (uint64_t)bytes;
    pthread_mutex_unlock(&s->brief);
}

void image_store_note_uploads(struct image_store *s, unsigned sessions, uint64_t bytes)
{
    pthread_mutex_lock(&s->brief);
    s->stats.uploads = sessions;
    s->stats.uploads_bytes_total += bytes;
    pthread_mutex_unlock(&s->brief);
}

void image_store_note_download(struct image_store *s, uint64_t bytes)
{
    pthread_mutex_lock(&s->brief);
    s->stats.downloads_bytes_total += bytes;
    pthread_mutex_unlock(&s->brief);
}

void image_store_stats(struct image_store *s, struct image_store_stats *ret)
{
    pthread_mutex_lock(&s->brief);
    *ret = s->stats;
    ret->pins = (unsigned)s->pins.len;
    pthread_mutex_unlock(&s->brief);
}

/* ---- pins ---- */

static int pin_locked(struct image_store *s, const char *text)
{
    struct image_pin *pin = map_get(&s->pins, str_of(text));
    if (pin != NULL) {
        pin->count++;
        return 0;
    }
    pin = mem_zalloc(sizeof(*pin));
    int r = str_copy(pin->digest, sizeof(pin->digest), str_of(text));
    INSIST(r == 0);
    pin->count = 1;
    r = map_add(&s->pins, str_of(pin->digest), pin);
    if (r < 0) {
        mem_free(pin);
        return r;
    }
    return 0;
}

int image_store_pin(struct image_store *s, const struct digest *d)
{
    pthread_mutex_lock(&s->brief);
    int r = pin_locked(s, DIGEST_TEXT(d));
    pthread_mutex_unlock(&s->brief);
    return r;
}

void image_store_unpin(struct image_store *s, const struct digest *d)
{
    char text[DIGEST_TEXT_CAP];
    pthread_mutex_lock(&s->brief);
    struct image_pin *pin = map_get(&s->pins, str_of(digest_format(d, text)));
    REQUIRE(pin != NULL);
    if (--pin->count == 0) {
        map_remove(&s->pins, str_of(text));
        mem_free(pin);
    }
    pthread_mutex_unlock(&s->brief);
}

int64_t image_store_get_grace_start_us(const struct image_store *s)
{
    return sys_wall_us() - (int64_t)s->opt.grace_ms * 1000;
}

bool image_store_is_pinned(struct image_store *s, const char *digest)
{
    pthread_mutex_lock(&s->brief);
    bool pinned = map_get(&s->pins, str_of(digest)) != NULL;
    pthread_mutex_unlock(&s->brief);
    return pinned;
}

/* ---- protection from eviction ---- */

static int by_digest(const void *a, const void *b)
{
    return digest_cmp(a, b);
}

void image_store_protect(struct image_store *s, const struct digest *digests, size_t len)
{
    struct digest *sorted = len != 0 ? mem_dup(digests, len * sizeof(*digests)) : NULL;
    if (len != 0) {
        qsort(sorted, len, sizeof(*sorted), by_digest);
    }
    pthread_mutex_lock(&s->brief);
    struct digest *before = s->protected;
    s->protected = sorted;
    s->protected_len = len;
    pthread_mutex_unlock(&s->brief);
    mem_free(before);
}

bool image_store_is_protected(struct image_store *s, const char *digest)
{
    struct digest d;
    if (digest_parse(str_of(digest), &d, NULL) != 0) {
        return false;
    }
    pthread_mutex_lock(&s->brief);
    const bool found = s->protected_len != 0 &&
                       bsearch(&d, s->protected, s->protected_len, sizeof(d), by_digest) != NULL;
    pthread_mutex_unlock(&s->brief);
    return found;
}
