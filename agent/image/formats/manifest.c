/* Parses and writes manifests and indexes. A document's own mediaType, the Content-Type or
 * descriptor that it came with, and its structure must all agree on its kind (CVE-2021-41190). */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/image/image.h"
#include "common/insist.h"
#include "common/json.h"
#include "common/mem.h"

static const struct json_limits manifest_json_limits = { .depth_max = 16, .nodes_max = 200000 };

static const char *const index_types[] = { IMAGE_TYPE_OCI_INDEX, IMAGE_TYPE_DOCKER_LIST };
static const char *const manifest_types[] = { IMAGE_TYPE_OCI_MANIFEST, IMAGE_TYPE_DOCKER_MANIFEST };

/* Reads an optional string member. dst becomes "" if the member is absent or null. */
static int take_string(const struct json *obj, const char *key, char *dst, size_t cap,
                       struct err *e)
{
    const struct json *v = json_get(obj, key);
    struct str s = STR("");
    if (v != NULL && v->type != JSON_NULL && !json_str(v, &s)) {
        return err_say(e, -EINVAL, "'%s' is %s, not a string", key, json_type_name(v->type));
    }
    if (str_copy(dst, cap, s) < 0) {
        return err_say(e, -EINVAL, "'%s' is too long", key);
    }
    return 0;
}

static int take_platform(const struct json *obj, struct image_descriptor *d, struct err *e)
{
    const struct json *p = json_given(obj, "platform");
    if (p == NULL) {
        return 0;
    }
    if (p->type != JSON_OBJECT) {
        return err_say(e, -EINVAL, "'platform' is not an object");
    }
    d->has_platform = true;
    int r = take_string(p, "os", d->platform.os, sizeof(d->platform.os), e);
    if (r == 0) {
        r = take_string(p, "architecture", d->platform.architecture,
                        sizeof(d->platform.architecture), e);
    }
    if (r == 0) {
        r = take_string(p, "variant", d->platform.variant, sizeof(d->platform.variant), e);
    }
    return r;
}

static void take_ref_name(const struct json *obj, struct image_descriptor *d)
{
    const struct json *annotations = json_given(obj, "annotations");
    struct str name;
    if (json_str(json_get(annotations, "io.containerd.image.name"), &name) ||
        json_str(json_get(annotations, "org.opencontainers.image.ref.name"), &name)) {
        d->ref_name = mem_strndup(name.p, name.n);
    }
}

static int take_descriptor(const struct json *v, struct image_descriptor *d, struct err *e)
{
    struct str text;
    int64_t size = 0;
    if (v == NULL || v->type != JSON_OBJECT) {
        return err_say(e, -EINVAL, "a descriptor is not an object");
    }
    if (!json_str(json_get(v, "digest"), &text)) {
        return err_say(e, -EINVAL,
                       "a descriptor has no digest (each entry for a layer, config or manifest "
                       "needs one)");
    }
    int r = digest_parse(text, &d->digest, e);
    if (r < 0) {
        return -EINVAL;
    }
    if (!json_int(json_get(v, "size"), &size) || size < 0) {
        return err_say(e, -EINVAL,
                       "a descriptor has no size (each entry for a layer, config or manifest "
                       "needs one)");
    }
    d->size = (uint64_t)size;
    const struct json *urls = json_given(v, "urls");
    d->has_urls = urls != NULL && urls->type == JSON_ARRAY && urls->count > 0;
    d->has_artifact_type = json_given(v, "artifactType") != NULL;
    d->is_referrer =
        json_get(json_given(v, "annotations"), "io.containerd.manifest.subject") != NULL;
    r = take_string(v, "mediaType", d->media_type, sizeof(d->media_type), e);
    if (r == 0) {
        r = take_platform(v, d, e);
    }
    if (r < 0) {
        return r;
    }
    take_ref_name(v, d);
    return 0;
}

static int take_entries(const struct json *root, const char *key, struct image_manifest *m,
                        struct err *e)
{
    const struct json *list = json_given(root, key);
    if (list == NULL) {
        return 0; /* Go writes null for an empty list */
    }
    if (list->type != JSON_ARRAY) {
        return err_say(e, -EINVAL, "'%s' is not an array", key);
    }
    m->entries = mem_calloc(list->count + 1, sizeof(*m->entries));
    JSON_EACH (v, list) {
        struct image_descriptor *d = &m->entries[m->entries_len++];
        int r = take_descriptor(v, d, e);
        if (r < 0) {
            err_prefix(e, "%s[%zu]", key, m->entries_len - 1);
            return r;
        }
    }
    return 0;
}

static int take_subject(const struct json *root, struct image_manifest *m, struct err *e)
{
    const struct json *v = json_given(root, "subject");
    struct image_descriptor d;
    if (v == NULL) {
        return 0;
    }
    memset(&d, 0, sizeof(d));
    int r = take_descriptor(v, &d, e);
    mem_free(d.ref_name);
    if (r < 0) {
        err_prefix(e, "subject");
        return r;
    }
    m->has_subject = true;
    m->subject = d.digest;
    return 0;
}

static int take_annotations(const struct json *root, struct image_manifest *m, struct err *e)
{
    const struct json *v = json_given(root, "annotations");
    if (v == NULL) {
        return 0;
    }
    if (v->type != JSON_OBJECT) {
        return err_say(e, -EINVAL, "'annotations' is not an object");
    }
    JSON_EACH (a, v) {
        if (a->type != JSON_STRING) {
            return err_say(e, -EINVAL, "an annotation is %s, not a string",
                           json_type_name(a->type));
        }
    }
    AUTO_BUF struct buf text = BUF_INIT(2 * IMAGE_MANIFEST_MAX);
    json_format(&text, v);
    if (buf_error(&text) < 0) {
        return err_say(e, -E2BIG, "the annotations are too large");
    }
    m->annotations = buf_take(&text);
    return 0;
}

static bool in_list(struct str s, const char *const list[2])
{
    return str_eqs(s, list[0]) || str_eqs(s, list[1]);
}

/* Decides whether the JSON document is a manifest or an index, and sets m->index and m->media_type.
 * `type` is the Content-Type that it came with, or empty. */
static int decide_type(const struct json *root, struct str type, struct image_manifest *m,
                       struct err *e)
{
    ptrdiff_t semicolon = str_find(type, ';');
    type = str_trim(semicolon < 0 ? type : str_slice(type, 0, (size_t)semicolon));
    int r = take_string(root, "mediaType", m->media_type, sizeof(m->media_type), e);
    if (r < 0) {
        return r;
    }
    struct str own = str_of(m->media_type);
    if (own.n > 0 && type.n > 0 && !str_eq(own, type)) {
        return err_say(e, -EINVAL, "its mediaType is '%.*s', but its Content-Type is '%.*s'",
                       STR_ARG(own), STR_ARG(type));
    }
    if (own.n == 0 && type.n == 0) {
        type = json_given(root, "manifests") != NULL ? str_of(index_types[0])
                                                     : str_of(manifest_types[0]);
    }
    struct str effective = own.n > 0 ? own : type;
    m->index = in_list(effective, index_types);
    if (!m->index && !in_list(effective, manifest_types)) {
        return err_say(e, -EINVAL, "'%.*s' is not a supported media type for a manifest",
                       STR_ARG(effective));
    }
    if (own.n == 0 && str_copy(m->media_type, sizeof(m->media_type), type) < 0) {
        return err_say(e, -EINVAL, "the media type is too long");
    }
    bool mixed = m->index ? json_given(root, "layers") != NULL || json_given(root, "config") != NULL
                          : json_given(root, "manifests") != NULL;
    if (mixed || json_given(root, "fsLayers") != NULL) {
        return err_say(e, -EINVAL, "it is neither clearly a manifest nor clearly an index");
    }
    return 0;
}

static int take_document(const struct json *root, struct str type, struct image_manifest *m,
                         struct err *e)
{
    int64_t version = 0;
    if (root->type != JSON_OBJECT) {
        return err_say(e, -EINVAL, "it is not an object");
    }
    int r = decide_type(root, type, m, e);
    if (r < 0) {
        return r;
    }
    if (!json_int(json_get(root, "schemaVersion"), &version) || version != 2) {
        return err_say(e, -EINVAL, "its schemaVersion is not 2");
    }
    r = take_string(root, "artifactType", m->artifact_type, sizeof(m->artifact_type), e);
    if (r == 0 && !m->index) {
        r = take_descriptor(json_get(root, "config"), &m->config, e);
        if (r < 0) {
            err_prefix(e, "config");
        }
    }
    if (r == 0) {
        r = take_entries(root, m->index ? "manifests" : "layers", m, e);
    }
    if (r == 0) {
        r = take_subject(root, m, e);
    }
    if (r == 0) {
        r = take_annotations(root, m, e);
    }
    if (r == 0 && !m->index && m->artifact_type[0] == '\0') {
        r = str_copy(m->artifact_type, sizeof(m->artifact_type), str_of(m->config.media_type));
    }
    return r;
}

int image_manifest_parse(struct str text, struct str type, struct image_manifest *ret,
                         struct err *e)
{
    struct json_doc *doc = NULL;
    struct image_manifest m;
    memset(&m, 0, sizeof(m));
    if (text.n > IMAGE_MANIFEST_MAX) {
        return err_say(e, -E2BIG, "the manifest has more than %d bytes", IMAGE_MANIFEST_MAX);
    }
    int r = json_parse(text.p, text.n, &manifest_json_limits, &doc, e);
    if (r == 0) {
        r = take_document(json_root(doc), type, &m, e);
        json_free(doc);
    }
    if (r < 0) {
        image_manifest_release(&m);
        err_prefix(e, "manifest");
        return r;
    }
    *ret = m;
    return 0;
}

uint64_t image_manifest_count_blob_bytes(const struct image_manifest *m)
{
    uint64_t bytes = m->config.size;

    for (size_t i = 0; !m->index && i < m->entries_len; i++) {
        bytes += m->entries[i].size;
    }
    return bytes;
}

void image_manifest_release(struct image_manifest *m)
{
    for (size_t i = 0; i < m->entries_len; i++) {
        mem_free(m->entries[i].ref_name);
    }
    mem_free(m->config.ref_name);
    mem_free(m->entries);
    mem_free(m->annotations);
    memset(m, 0, sizeof(*m));
}

/* ---- layers ---- */

bool image_layer_is_foreign(const struct image_descriptor *d)
{
    struct str t = str_of(d->media_type);
    return str_starts(t, "application/vnd.oci.image.layer.nondistributable.") ||
           str_starts(t, "application/vnd.docker.image.rootfs.foreign.");
}

bool image_layer_type_ok(struct str media_type)
{
    static const char *const heads[] = {
        "application/vnd.oci.image.layer.v1.tar",
        "application/vnd.oci.image.layer.nondistributable.v1.tar",
        "application/vnd.docker.image.rootfs.diff.tar",
        "application/vnd.docker.image.rootfs.foreign.diff.tar",
    };
    static const char *const tails[] = { "", "+gzip", "+zstd", ".gzip", ".zstd" };
    for (size_t i = 0; i < ARRAY_LEN(heads); i++) {
        if (!str_starts(media_type, heads[i])) {
            continue;
        }
        struct str tail = str_slice(media_type, strlen(heads[i]), media_type.n);
        for (size_t k = 0; k < ARRAY_LEN(tails); k++) {
            if (str_eqs(tail, tails[k])) {
                return true;
            }
        }
    }
    return false;
}

/* ---- platforms ---- */

void image_platform_host(struct image_platform *ret)
{
    *ret = (struct image_platform)
    {
        .os = "linux",
#if defined(__x86_64__)
        .architecture = "amd64", .variant = "v1",
#elif defined(__aarch64__)
        .architecture = "arm64", .variant = "v8",
#elif defined(__riscv)
        .architecture = "riscv64",
#else
        .architecture = "unknown",
#endif
    };
}

/* Returns the number of a variant ("v2" gives 2), or 0 if the variant is empty or has another form.
 */
static uint64_t variant_number(const char *variant)
{
    uint64_t n = 0;
    if (variant[0] != 'v' || str_u64_in(str_of(variant + 1), 1, 99, &n) < 0) {
        return 0;
    }
    return n;
}

/* Ranks the platform of an index's entry for this host. Higher is better, and 0 means that it
 * cannot run here. */
static uint64_t platform_rank(const struct image_platform *p, const struct image_platform *host)
{
    if (strcmp(p->os, host->os) != 0 || strcmp(p->architecture, host->architecture) != 0) {
        return 0;
    }
    if (p->variant[0] == '\0') {
        return 2;
    }
    if (strcmp(p->variant, host->variant) == 0) {
        return 1000;
    }
    uint64_t n = variant_number(p->variant);
    return n > 0 && n < variant_number(host->variant) ? 2 + n : 0;
}

static void offer(const struct image_descriptor *d, struct buf *out)
{
    if (out->len < 200 && d->platform.architecture[0] != '\0') {
        buf_addf(out, "%s%s/%s%s%s", out->len > 0 ? ", " : "", d->platform.os,
                 d->platform.architecture, d->platform.variant[0] != '\0' ? "/" : "",
                 d->platform.variant);
    }
}

int image_index_select(const struct image_manifest *index, const struct image_platform *platform,
                       size_t *ret_i, struct err *e)
{
    AUTO_BUF struct buf offered = BUF_INIT(400);
    uint64_t best = 0;
    size_t best_i = 0;
    REQUIRE(index->index);
    for (size_t i = 0; i < index->entries_len; i++) {
        const struct image_descriptor *d = &index->entries[i];
        if (d->has_artifact_type || strcmp(d->platform.os, "unknown") == 0) {
            continue;
        }
        /* An entry without a platform ranks last. Its config is checked for the platform later. */
        uint64_t rank = d->has_platform ? platform_rank(&d->platform, platform) : 1;
        if (rank > best) {
            best = rank;
            best_i = i;
        }
        offer(d, &offered);
    }
    if (best == 0) {
        return err_say(e, -ENOENT, "the image is not for %s/%s%s%s (it is for: %s)", platform->os,
                       platform->architecture, platform->variant[0] != '\0' ? "/" : "",
                       platform->variant, offered.len > 0 ? buf_cstr(&offered) : "nothing");
    }
    *ret_i = best_i;
    return 0;
}

/* Sets *ret to the platform's x86-64 level, or to 1 for other architectures. Returns false for a
 * variant that we cannot match to machines. */
static bool level_of(const struct image_platform *p, uint8_t *ret)
{
    bool amd64 = strcmp(p->architecture, "amd64") == 0;
    uint64_t n = variant_number(p->variant);

    *ret = amd64 && n > 1 ? (uint8_t)n : 1;
    if (strchr(p->architecture, '/') != NULL) {
        return false; /* it would be ambiguous in the text form "arch/variant" */
    }
    if (amd64) {
        return p->variant[0] == '\0' || (n >= 1 && n <= IMAGE_X86_LEVEL_MAX);
    }
    return strcmp(p->architecture, "arm64") != 0 || p->variant[0] == '\0' || n == 8;
}

static bool platforms_has(const struct image_platforms *p, const char *arch, uint8_t level)
{
    for (size_t i = 0; i < p->n; i++) {
        if (p->v[i].level == level && strcmp(p->v[i].arch, arch) == 0) {
            return true;
        }
    }
    return false;
}

void image_index_platforms(const struct image_manifest *index, struct image_platforms *ret)
{
    struct image_platforms p = { .n = 0 };

    *ret = p;
    for (size_t i = 0; i < index->entries_len; i++) {
        const struct image_descriptor *d = &index->entries[i];
        const struct image_platform *of = &d->platform;
        uint8_t level;
        if (d->has_artifact_type || strcmp(of->os, "unknown") == 0) {
            continue;
        }
        if (!d->has_platform || of->architecture[0] == '\0') {
            return; /* this entry could be for any platform, so the list is unknown */
        }
        if (strcmp(of->os, "linux") != 0 || !level_of(of, &level) ||
            platforms_has(&p, of->architecture, level)) {
            continue;
        }
        if (p.n == IMAGE_PLATFORMS_MAX ||
            str_copy(p.v[p.n].arch, sizeof(p.v[p.n].arch), str_of(of->architecture)) != 0) {
            return;
        }
        p.v[p.n++].level = level;
    }
    *ret = p;
}

char *image_platform_format(const char *arch, uint8_t level, char dst[IMAGE_PLATFORM_CAP])
{
    (void)snprintf(dst, IMAGE_PLATFORM_CAP, level > 1 ? "%.15s/v%u" : "%.15s", arch, level);
    return dst;
}

int image_platform_parse(struct str s, char arch[16], uint8_t *ret_level)
{
    ptrdiff_t slash = str_find(s, '/');
    uint64_t level = 1;
    struct str name = slash >= 0 ? str_slice(s, 0, (size_t)slash) : s;

    if (slash >= 0 &&
        (s.n != name.n + 3 || s.p[name.n + 1] != 'v' ||
         str_u64_in(str_slice(s, name.n + 2, 1), 2, IMAGE_X86_LEVEL_MAX, &level) != 0)) {
        return -EINVAL;
    }
    if (name.n == 0 || str_copy(arch, 16, name) != 0) {
        return -EINVAL;
    }
    *ret_level = (uint8_t)level;
    return 0;
}

ptrdiff_t image_platforms_best(const struct image_platforms *p, struct str arch, uint8_t level)
{
    ptrdiff_t best = -1;

    for (size_t i = 0; i < p->n; i++) {
        if (str_eqs(arch, p->v[i].arch) && p->v[i].level <= level &&
            (best < 0 || p->v[i].level > p->v[best].level)) {
            best = (ptrdiff_t)i;
        }
    }
    return best;
}

void image_platform_level(struct image_platform *p, unsigned level)
{
    if (strcmp(p->architecture, "amd64") == 0) {
        (void)snprintf(p->variant, sizeof(p->variant), "v%u",
                       level < 1                     ? 1
                       : level > IMAGE_X86_LEVEL_MAX ? IMAGE_X86_LEVEL_MAX
                                                     : level);
    }
}

/* ---- writing ---- */

static void write_descriptor(struct json_w *w, const struct image_descriptor *d)
{
    json_w_obj(w);
    json_kv_cstr(w, "mediaType", d->media_type);
    json_kv_cstr(w, "digest", DIGEST_TEXT(&d->digest));
    json_kv_u64(w, "size", d->size);
    json_w_end(w);
}

int image_config_write(const struct digest *diff_ids, size_t len, struct buf *out)
{
    struct image_platform host;
    struct json_w w;
    image_platform_host(&host);
    json_w_begin(&w, out);
    json_kv_cstr(&w, "architecture", host.architecture);
    json_kv_cstr(&w, "os", host.os);
    json_kv_obj(&w, "config");
    json_w_end(&w);
    json_kv_obj(&w, "rootfs");
    json_kv_cstr(&w, "type", "layers");
    json_kv_arr(&w, "diff_ids");
    for (size_t i = 0; i < len; i++) {
        json_w_cstr(&w, DIGEST_TEXT(&diff_ids[i]));
    }
    json_w_end(&w);
    json_w_end(&w);
    json_w_end(&w);
    return buf_error(out);
}

int image_manifest_write(const struct image_descriptor *config,
                         const struct image_descriptor *layers, size_t layers_len, struct buf *out)
{
    struct json_w w;
    json_w_begin(&w, out);
    json_kv_int(&w, "schemaVersion", 2);
    json_kv_cstr(&w, "mediaType", IMAGE_TYPE_OCI_MANIFEST);
    json_w_key(&w, "config");
    write_descriptor(&w, config);
    json_kv_arr(&w, "layers");
    for (size_t i = 0; i < layers_len; i++) {
        write_descriptor(&w, &layers[i]);
    }
    json_w_end(&w);
    json_w_end(&w);
    return buf_error(out);
}
