/* The blocking part of image_store_base(): reads the manifests and configs of a base image, and
 * adds its layers to the new image's repository. */
#include <errno.h>

#include "agent/image/store/store_internal.h"
#include "common/json.h"
#include "common/sys/sys.h"

struct reading {
    struct image_store *store;
    const struct image_base_request *request;
    struct json_w w;
    size_t images;
    struct digest missing;
};

/* Checks that a layer of the base image is in the store, and adds it to the new image's repository.
 * If an earlier push has put it there, nothing is written. */
static int mount_layer(const struct reading *r, const struct image_descriptor *layer, struct err *e)
{
    const char *into = r->request->repository;
    uint64_t size = 0;
    AUTO_FD int fd = image_store_blob_open(r->store, &layer->digest, &size);

    if (fd < 0 || size != layer->size) {
        return err_say(e, -ENOENT, "a layer of the image is not stored on this node");
    }
    if (into[0] == '\0' || image_blob_stat(r->store, into, &layer->digest, &size, NULL) == 0) {
        return 0;
    }
    return image_blob_mount(r->store, "", into, &layer->digest, e);
}

static void write_platform(struct json_w *w, const struct image_platform *p)
{
    json_kv_obj(w, "platform");
    json_kv_cstr(w, "architecture", p->architecture);
    json_kv_cstr(w, "os", p->os);
    if (p->variant[0] != '\0') {
        json_kv_cstr(w, "variant", p->variant);
    }
    json_w_end(w);
}

static int read_image(struct reading *r, const struct image_descriptor *d,
                      const struct image_manifest *m, struct str manifest, struct err *e)
{
    AUTO_BUF struct buf config = BUF_INIT(IMAGE_CONFIG_MAX + 1);
    int rc = image_blob_load(r->store, &m->config.digest, IMAGE_CONFIG_MAX, &config, e);

    if (rc == 0 && r->images++ == IMAGE_BASE_PLATFORMS_MAX) {
        rc = err_say(e, -E2BIG,
                     "the base image has more than %d platforms that fit the cluster's nodes",
                     IMAGE_BASE_PLATFORMS_MAX);
    }
    for (size_t i = 0; rc == 0 && i < m->entries_len; i++) {
        rc = mount_layer(r, &m->entries[i], e);
    }
    if (rc != 0) {
        return rc;
    }
    json_w_obj(&r->w);
    if (d->has_platform) {
        write_platform(&r->w, &d->platform);
    }
    json_kv_str(&r->w, "manifest", manifest);
    json_kv_str(&r->w, "config", buf_str(&config));
    json_w_end(&r->w);
    return 0;
}

static int read_document(struct reading *r, const struct image_descriptor *d, unsigned depth,
                         struct err *e);

/* Reads the images that an OCI index has for the requested platforms. It goes in the index's order,
 * so that the result does not depend on the order of the request. */
static int read_index(struct reading *r, const struct image_manifest *index, unsigned depth,
                      struct err *e)
{
    size_t chosen[IMAGE_BASE_PLATFORMS_MAX];
    struct err none = { .code = 0 };
    size_t n = 0;
    int rc = 0;

    if (depth == IMAGE_INDEX_DEPTH_MAX) {
        return err_say(e, -EINVAL,
                       "the image's indexes (lists of platforms) are nested more than %d deep",
                       IMAGE_INDEX_DEPTH_MAX);
    }
    for (size_t i = 0; i < r->request->platforms_len; i++) {
        n += image_index_select(index, &r->request->platforms[i], &chosen[n], &none) == 0 ? 1 : 0;
    }
    if (n == 0) {
        return err_say(e, -ENOTSUP, "%s", err_text(&none));
    }
    for (size_t i = 0; rc == 0 && i < index->entries_len; i++) {
        bool wanted = false;
        for (size_t k = 0; k < n; k++) {
            wanted = wanted || chosen[k] == i;
        }
        rc = wanted ? read_document(r, &index->entries[i], depth + 1, e) : 0;
    }
    return rc;
}

static int read_document(struct reading *r, const struct image_descriptor *d, unsigned depth,
                         struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(IMAGE_MANIFEST_MAX + 1);
    struct image_manifest m;
    int rc = image_blob_load(r->store, &d->digest, IMAGE_MANIFEST_MAX, &text, e);

    rc = rc != 0 ? rc : image_manifest_parse(buf_str(&text), str_of(d->media_type), &m, e);
    if (rc == 0) {
        rc = m.index ? read_index(r, &m, depth, e) : read_image(r, d, &m, buf_str(&text), e);
        image_manifest_release(&m);
    }
    if (rc == -ENOENT && r->missing.algo == DIGEST_NONE) {
        r->missing = d->digest;
    }
    return rc;
}

int image_store_base_now(struct image_store *s, const struct image_base_request *request,
                         struct buf *out, struct digest *ret_missing, struct err *e)
{
    const struct image_descriptor top = { .digest = request->digest };
    struct reading r = { .store = s, .request = request };

    json_w_begin(&r.w, out);
    json_kv_cstr(&r.w, "digest", DIGEST_TEXT(&request->digest));
    json_kv_arr(&r.w, "images");
    const int rc = read_document(&r, &top, 0, e);
    json_w_end(&r.w);
    json_w_end(&r.w);
    *ret_missing = r.missing;
    return rc != 0 ? rc : buf_error(out);
}
