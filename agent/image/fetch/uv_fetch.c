/*
 * The state machine of one fetch, from an image name to a complete image in the store.
 *
 *   LOADING ─► ASKING ⇄ RESTING          get a document: from the store, else from the sources
 *      │  ▲       │
 *      │  │       ▼
 *      ├──┼── CHECKING                   verify its digest and parse it
 *      │  └──────┤ an index: continue with this node's entry, or go to STORING (index_alone)
 *      ▼         ▼
 *    LOOKING ─► TRANSFERRING ─► STORING ─► ENDED
 *
 * LOOKING finds out which blobs the store already has. LOADING, CHECKING, LOOKING and STORING wait
 * for a pool job, ASKING for a source, RESTING for the backoff timer, and TRANSFERRING for the
 * blobs. The config is transferred first and parsed on the pool during the other transfers, so that
 * each layer can be reported to the caller as it arrives.
 */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/image/fetch/fetch_internal.h"
#include "common/backoff.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { DOCS_MAX = IMAGE_INDEX_DEPTH_MAX + 1, PROGRESS_MIN_BYTES = 1 << 20 };

static const char accept_all[] = IMAGE_TYPE_OCI_MANIFEST
    ", " IMAGE_TYPE_OCI_INDEX ", " IMAGE_TYPE_DOCKER_MANIFEST ", " IMAGE_TYPE_DOCKER_LIST;

enum fetch_state {
    FETCH_LOADING,
    FETCH_ASKING,
    FETCH_RESTING,
    FETCH_CHECKING,
    FETCH_LOOKING,
    FETCH_TRANSFERRING,
    FETCH_STORING,
    FETCH_ENDED,
};

static const unsigned fetch_next[] = {
    [FETCH_LOADING] = BIT(FETCH_ASKING) | BIT(FETCH_CHECKING) | BIT(FETCH_ENDED),
    [FETCH_ASKING] = BIT(FETCH_RESTING) | BIT(FETCH_CHECKING) | BIT(FETCH_ENDED),
    [FETCH_RESTING] = BIT(FETCH_ASKING) | BIT(FETCH_ENDED),
    [FETCH_CHECKING] = BIT(FETCH_LOADING) | BIT(FETCH_RESTING) | BIT(FETCH_LOOKING) |
                       BIT(FETCH_STORING) | BIT(FETCH_ENDED),
    [FETCH_LOOKING] = BIT(FETCH_TRANSFERRING) | BIT(FETCH_ENDED),
    [FETCH_TRANSFERRING] = BIT(FETCH_STORING) | BIT(FETCH_ENDED),
    [FETCH_STORING] = BIT(FETCH_ENDED),
    [FETCH_ENDED] = 0,
};

struct fetch_blob_want {
    struct image_fetch_want want;
    struct image_fetch *fetch;
    size_t i; /* position in the manifest's entries; entries_len means the config */
    bool again;
};

/* The part of a fetch that is passed to pool threads: the indexes and manifest fetched so far
 * (`docs`), and the job's results. */
struct fetch_job {
    struct image_store *store;
    char repository[IMAGE_NAME_MAX + 1];
    char tag[IMAGE_TAG_MAX + 1]; /* "": none */
    struct image_fetch_doc docs[DOCS_MAX];
    size_t docs_len;    /* the last of docs is the one being fetched */
    struct digest said; /* the digest that the registry's response header claims */
    char type[IMAGE_MEDIA_TYPE_MAX + 1];
    bool here[IMAGE_FETCH_BLOBS_MAX];
    int rc;
    struct err error;
};

/* The pool job that reads the config. */
struct config_job {
    struct image_store *store;
    /* A copy of the manifest's config and entries, without their ref_name. */
    struct image_manifest m;
    struct image_config config;
    int rc;
};

struct image_fetch {
    struct image_fetcher *fetcher;
    struct fetch_job *job;
    struct scope_hook ended, caller_gone;
    struct scope_timer timeout, rest;
    uint64_t timeout_ms;
    uint64_t until_ms;      /* when the progress is checked next; 0: never */
    uint64_t checked_bytes; /* the progress at the previous check */
    enum fetch_state state;
    image_fetch_fn *fn; /* NULL: the caller's scope has ended */
    void *arg;

    struct image_origins *origins;
    bool loaded; /* the current document came from the store, not from a source */
    struct image_ask *ask;
    size_t current;
    uint32_t excluded;
    unsigned attempts;

    struct fetch_blob_want *wants;
    size_t wants_len, pending;
    struct digest *pinned; /* the image's blobs, which nothing else keeps until it is stored */
    size_t pinned_len;
    struct image_layer_hook on_layer;
    bool index_alone;
    bool digest_only;
    bool by_head; /* ask for the digest with HEAD, which registries do not count as a pull */
    struct config_job *config; /* the image's parsed config; NULL: not read (yet) */

    struct err error;
    struct image_fetched got;
};

static void fetch_move(struct image_fetch *t, enum fetch_state to)
{
    INSIST(fetch_next[t->state] & BIT(to));
    t->state = to;
}

static struct image_fetch_doc *doc_of(struct fetch_job *job)
{
    return &job->docs[job->docs_len - 1];
}

/* ---- ending a fetch ---- */

static void job_release(void *p)
{
    struct fetch_job *job = p;
    for (size_t i = 0; i < job->docs_len; i++) {
        buf_release(&job->docs[i].text);
        if (job->docs[i].parsed) {
            image_manifest_release(&job->docs[i].m);
        }
    }
}

static void fetch_ended(void *arg)
{
    struct image_fetch *t = arg;
    fetch_move(t, FETCH_ENDED);
    scope_hook_remove(&t->caller_gone);
    t->ask = image_ask_cancel(t->ask);
    for (size_t i = 0; i < t->wants_len; i++) {
        image_fetch_blob_leave(&t->wants[i].want);
    }
    for (size_t i = 0; i < t->pinned_len; i++) {
        image_store_unpin(t->fetcher->store, &t->pinned[i]);
    }
    t->origins = image_origins_unref(t->origins);
    t->fetcher->fetches_len--;
}

static void fetch_end(struct image_fetch *t, int rc)
{
    t->got.is_rate_limited = (rc == -EAGAIN || rc == -ETIME) && t->origins->is_rate_limited;
    scope_end(scope_of(t));
    if (t->fn != NULL) {
        t->fn(t->arg, rc, &t->got, rc == 0 ? "" : err_text(&t->error));
    }
}

static void fetch_fail(struct image_fetch *t, int rc, const char *why)
{
    err_say(&t->error, rc, "%s", why);
    fetch_end(t, rc);
}

/* Returns the result of the pool job that has just finished, and moves its error to the fetch. */
static int job_result(struct image_fetch *t)
{
    if (t->job->rc < 0) {
        t->error = t->job->error;
    }
    t->job->error = (struct err){ 0 };
    return t->job->rc;
}

/* ---- reporting layers before the image is complete ---- */

static bool was_downloaded(const struct image_fetch *t, size_t layer)
{
    for (size_t i = 0; i < t->wants_len; i++) {
        if (t->wants[i].i == layer) {
            return true;
        }
    }
    return false;
}

static void report_layer(const struct image_fetch *t, size_t i)
{
    const struct config_job *c = t->config;
    if (t->state != FETCH_TRANSFERRING || c == NULL || c->rc != 0 || !t->job->here[i]) {
        return;
    }
    const struct digest *blob = &c->m.entries[i].digest;
    const bool is_verified = digest_eq(blob, &c->config.diff_ids[i]) && was_downloaded(t, i);
    if (t->pending > 0 || is_verified) {
        t->on_layer.fn(t->on_layer.arg, blob, &c->config.diff_ids[i], is_verified);
    }
}

static void config_work(void *p)
{
    struct config_job *c = p;
    c->rc = image_config_load(c->store, &c->m, &c->config, NULL);
}

static void config_done(void *arg)
{
    const struct image_fetch *t = arg;
    for (size_t i = 0; i < t->config->m.entries_len; i++) {
        report_layer(t, i);
    }
}

static void config_release(void *p)
{
    struct config_job *c = p;
    image_config_release(&c->config);
    mem_free(c->m.entries);
}

/* Parses the config on the pool, for on_layer. If the config is unusable, no layer is reported,
 * but the fetch continues. */
static void read_config(struct image_fetch *t)
{
    const struct image_manifest *m = &doc_of(t->job)->m;
    if (t->on_layer.fn == NULL || t->pending == 0 ||
        m->entries_len > t->fetcher->store->opt.layers_max) {
        return;
    }
    struct config_job *c = scope_alloc(scope_of(t), sizeof(*c), config_release);
    c->m.entries = mem_calloc(m->entries_len, sizeof(*m->entries));
    c->store = t->fetcher->store;
    c->m.config = m->config;
    c->m.config.ref_name = NULL;
    c->m.entries_len = m->entries_len;
    for (size_t i = 0; i < m->entries_len; i++) {
        c->m.entries[i] = m->entries[i];
        c->m.entries[i].ref_name = NULL;
    }
    t->config = c;
    SCOPE_WORK(&t->config, config_work, config_done, t);
}

/* ---- blobs ---- */

static void store_work(void *p)
{
    struct fetch_job *job = p;
    job->rc = image_fetch_put(job->store, job->repository, job->docs, job->docs_len,
                              job->tag[0] != '\0' ? job->tag : NULL, &job->error);
}

static void store_done(void *arg)
{
    struct image_fetch *t = arg;
    t->got.digest = t->job->docs[0].digest;
    fetch_end(t, job_result(t));
}

static void transferred(struct image_fetch *t)
{
    if (t->pending == 0) {
        fetch_move(t, FETCH_STORING);
        SCOPE_WORK(&t->job, store_work, store_done, t);
    }
}

static int want_blob(struct image_fetch *t, struct fetch_blob_want *w);

static void want_done(struct image_fetch_want *want, int rc, uint64_t bytes, const char *why)
{
    struct fetch_blob_want *w = CONTAINER_OF(want, struct fetch_blob_want, want);
    struct image_fetch *t = w->fetch;
    if (t->state != FETCH_TRANSFERRING) {
        return;
    }
    /* We had joined another fetch's transfer, and its sources failed. Try once with our own. */
    if (rc < 0 && want->joined && !w->again) {
        w->again = true;
        rc = want_blob(t, w);
        why = "out of memory";
        if (rc == 0) {
            return;
        }
    }
    if (rc < 0) {
        fetch_fail(t, rc, why);
        return;
    }
    t->got.blobs++;
    t->got.bytes += want->joined ? 0 : bytes;
    t->pending--;
    t->job->here[w->i] = true;
    if (w->i < doc_of(t->job)->m.entries_len) {
        report_layer(t, w->i);
    } else {
        read_config(t);
    }
    transferred(t);
}

static int want_blob(struct image_fetch *t, struct fetch_blob_want *w)
{
    const struct image_manifest *m = &doc_of(t->job)->m;
    const struct image_descriptor *d = w->i < m->entries_len ? &m->entries[w->i] : &m->config;
    w->want.size = d->size;
    return image_fetch_blob_want(t->fetcher, &w->want, d, t->job->repository, t->origins,
                                 t->current + w->i);
}

static void look_work(void *p)
{
    struct fetch_job *job = p;
    job->rc =
        image_fetch_look(job->store, job->repository, &doc_of(job)->m, job->here, &job->error);
}

static void look_done(void *arg)
{
    struct image_fetch *t = arg;
    const int rc = job_result(t);
    if (rc < 0) {
        fetch_end(t, rc);
        return;
    }
    fetch_move(t, FETCH_TRANSFERRING);
    size_t n = doc_of(t->job)->m.entries_len + 1;
    for (size_t k = 0; k < n; k++) {
        const size_t i = (k + n - 1) % n; /* the config, then the layers from the lowest on */
        if (t->job->here[i]) {
            continue;
        }
        struct fetch_blob_want *want = &t->wants[t->wants_len++];
        *want = (struct fetch_blob_want){ .want = { .done = want_done }, .fetch = t, .i = i };
        t->pending++;
        if (want_blob(t, want) < 0) {
            fetch_fail(t, -ENOMEM, "out of memory");
            return;
        }
    }
    if (t->job->here[n - 1]) {
        read_config(t);
    }
    transferred(t);
}

static int check_sizes(const struct image_fetch *t, struct err *e)
{
    const struct image_manifest *m = &doc_of(t->job)->m;
    uint64_t blob_max = t->fetcher->store->opt.blob_bytes_max;
    uint64_t left = t->fetcher->opt.image_bytes_max;
    if (m->entries_len > IMAGE_LAYERS_MAX) {
        return err_say(e, -ENOTSUP, "the image has %zu layers; at most %d are supported",
                       m->entries_len, IMAGE_LAYERS_MAX);
    }
    for (size_t i = 0; i <= m->entries_len; i++) {
        const struct image_descriptor *d = i < m->entries_len ? &m->entries[i] : &m->config;
        uint64_t max = i < m->entries_len ? blob_max : IMAGE_CONFIG_MAX;
        if (d->size > max || d->size > left) {
            return err_say(
                e, -EFBIG,
                "the image, one of its layers or its config is over this node's size limit");
        }
        left -= d->size;
    }
    return 0;
}

/* Without pins, the store would remove the first blobs of a fetch that outlasts its grace time. */
static int pin_blobs(struct image_fetch *t)
{
    const struct image_manifest *m = &doc_of(t->job)->m;
    t->pinned = scope_alloc(scope_of(t), (m->entries_len + 1) * sizeof(*t->pinned), NULL);
    for (size_t i = 0; i <= m->entries_len; i++) {
        t->pinned[i] = i < m->entries_len ? m->entries[i].digest : m->config.digest;
        if (image_store_pin(t->fetcher->store, &t->pinned[i]) != 0) {
            return -ENOBUFS;
        }
        t->pinned_len++;
    }
    return 0;
}

static void look(struct image_fetch *t)
{
    size_t n = doc_of(t->job)->m.entries_len + 1;
    int r = check_sizes(t, &t->error);
    if (r < 0) {
        fetch_end(t, r);
        return;
    }
    t->wants = scope_alloc(scope_of(t), n * sizeof(*t->wants), NULL);
    if (pin_blobs(t) != 0) {
        fetch_fail(t, -ENOBUFS, "too many blobs are in use");
        return;
    }
    fetch_move(t, FETCH_LOOKING);
    SCOPE_WORK(&t->job, look_work, look_done, t);
}

/* ---- documents: the image's indexes and its manifest ---- */

static void load(struct image_fetch *t);
static void ask_document(struct image_fetch *t);
static void source_failed(struct image_fetch *t, int rc, uint64_t wait_ms);

/* Verifies the document's digest, and parses the document. */
static int check_document(struct fetch_job *job, struct err *e)
{
    struct image_fetch_doc *doc = doc_of(job);
    struct str text = buf_str(&doc->text);
    const struct digest *want = doc->digest.algo != DIGEST_NONE ? &doc->digest : &job->said;
    struct digest got;
    digest_of(want->algo != DIGEST_NONE ? want->algo : DIGEST_SHA256, text.p, text.n, &got);
    if (want->algo != DIGEST_NONE && !digest_eq(want, &got)) {
        return err_say(e, -EBADMSG, "digest mismatch: expected %s, received %s", DIGEST_TEXT(want),
                       DIGEST_TEXT(&got));
    }
    int r = image_manifest_parse(text, str_of(job->type), &doc->m, e);
    if (r == 0) {
        doc->digest = got;
        doc->parsed = true;
        memcpy(doc->media_type, doc->m.media_type, sizeof(doc->media_type));
    }
    return r;
}

static void check_work(void *p)
{
    struct fetch_job *job = p;
    job->rc = check_document(job, &job->error);
}

/* Selects the index's entry for this node's platform, and starts to load that document. */
static void choose(struct image_fetch *t)
{
    const struct image_manifest *m = &doc_of(t->job)->m;
    size_t i = 0;
    int r = image_index_select(m, &t->fetcher->store->opt.platform, &i, &t->error);
    if (r < 0) {
        fetch_end(t, r == -ENOENT ? -ENOTSUP : r);
        return;
    }
    if (t->job->docs_len == DOCS_MAX) {
        fetch_fail(t, -ENOTSUP, "the image's indexes are nested too deeply");
        return;
    }
    const struct image_descriptor *d = &m->entries[i];
    struct image_fetch_doc *doc = &t->job->docs[t->job->docs_len++];
    doc->digest = d->digest;
    buf_init(&doc->text, IMAGE_MANIFEST_MAX);
    memcpy(t->job->type, d->media_type, sizeof(t->job->type));
    t->excluded = 0;
    t->attempts = 0;
    load(t);
}

static void check_done(void *arg)
{
    struct image_fetch *t = arg;
    const int rc = job_result(t);
    if (rc == -EBADMSG && !t->loaded) {
        source_failed(t, -EBADMSG, 0);
    } else if (rc < 0) {
        fetch_end(t, rc);
    } else if (t->digest_only) {
        t->got.digest = doc_of(t->job)->digest;
        fetch_end(t, 0);
    } else if (doc_of(t->job)->m.index && t->index_alone) {
        transferred(t);
    } else if (doc_of(t->job)->m.index) {
        choose(t);
    } else {
        look(t);
    }
}

static void check(struct image_fetch *t)
{
    fetch_move(t, FETCH_CHECKING);
    SCOPE_WORK(&t->job, check_work, check_done, t);
}

static void load_work(void *p)
{
    struct fetch_job *job = p;
    job->rc = image_fetch_load(job->store, doc_of(job), &job->error);
}

static void load_done(void *arg)
{
    struct image_fetch *t = arg;
    const int rc = job_result(t);
    t->loaded = rc == 0;
    if (t->loaded) {
        check(t);
    } else if (rc == -ENOENT) {
        ask_document(t);
    } else {
        fetch_end(t, rc);
    }
}

static void load(struct image_fetch *t)
{
    fetch_move(t, FETCH_LOADING);
    SCOPE_WORK(&t->job, load_work, load_done, t);
}

/* ---- requesting a document from the sources ---- */

static int answer_head(void *arg, const struct http1_head *head)
{
    struct image_fetch *t = arg;
    struct str type = http1_header(head, "Content-Type");
    ptrdiff_t semicolon = str_find(type, ';');
    type = str_trim(semicolon < 0 ? type : str_slice(type, 0, (size_t)semicolon));
    t->job->said = (struct digest){ 0 };
    if (head->status != 200 || str_copy(t->job->type, sizeof(t->job->type), type) < 0) {
        return -EBADMSG;
    }
    if (head->has_length && head->length > IMAGE_MANIFEST_MAX) {
        return -EFBIG;
    }
    (void)digest_parse(http1_header(head, "Docker-Content-Digest"), &t->job->said, NULL);
    return 0;
}

static void answer_data(void *arg, struct str data)
{
    struct image_fetch *t = arg;
    t->got.bytes += data.n;
    (void)buf_addstr(&doc_of(t->job)->text, data);
}

static void answer_done(void *arg, int rc, const char *why, uint64_t wait_ms)
{
    struct image_fetch *t = arg;
    t->ask = NULL;
    if (t->by_head && rc == 0 && t->job->said.algo != DIGEST_NONE) {
        t->got.digest = t->job->said;
        fetch_end(t, 0);
        return;
    }
    if (t->by_head && (rc == 0 || rc == -EOPNOTSUPP || rc == -EBADMSG)) {
        /* HEAD gave no digest: repeat with GET. */
        t->by_head = false;
        fetch_move(t, FETCH_RESTING);
        ask_document(t);
        return;
    }
    if (rc == 0 && buf_error(&doc_of(t->job)->text) < 0) {
        rc = -EFBIG;
        why = "the manifest is too large";
    }
    if (rc < 0) {
        err_say(&t->error, rc, "%s", why);
        source_failed(t, rc, wait_ms);
        return;
    }
    t->loaded = false;
    check(t);
}

static void ask_document(struct image_fetch *t)
{
    char target[2 * IMAGE_NAME_MAX + DIGEST_TEXT_CAP];
    struct image_fetch_doc *doc = doc_of(t->job);
    const struct image_ask_events ev = {
        .on_head = answer_head, .on_data = answer_data, .on_done = answer_done, .arg = t
    };
    bool by_tag = doc->digest.algo == DIGEST_NONE;
    snprintf(target, sizeof(target), "/v2/%s/manifests/%s", t->origins->v[t->current].repository,
             by_tag ? t->job->tag : DIGEST_TEXT(&doc->digest));
    buf_reset(&doc->text);
    fetch_move(t, FETCH_ASKING);
    t->ask = image_ask_start(t->fetcher, t->origins, t->current, target, accept_all, 0,
                             IMAGE_MANIFEST_MAX, &ev);
    if (t->ask == NULL) {
        fetch_fail(t, -ENAMETOOLONG, "the address of the image is too long");
        return;
    }
    if (t->by_head) {
        image_ask_head(t->ask);
    }
    /* A registry may be pulling the image itself before it responds, so the timeout doubles each
     * time all registries have been tried. One that hangs at the first try thus costs little time.
     */
    image_ask_wait_limit(t->ask, 1U << (t->attempts / t->origins->n));
}

static bool next_source(struct image_fetch *t)
{
    for (size_t k = 1; k <= t->origins->n; k++) {
        size_t i = (t->current + k) % t->origins->n;
        if ((t->excluded & (1U << i)) == 0) {
            t->current = i;
            return true;
        }
    }
    return false;
}

static void rested(void *t)
{
    ask_document(t);
}

static void source_failed(struct image_fetch *t, int rc, uint64_t wait_ms)
{
    size_t n = t->origins->n;
    uint64_t now = loop_now_ms(t->fetcher->loop);
    bool late = t->until_ms != 0 && now + wait_ms >= t->until_ms;
    bool final =
        late || image_ask_is_final(rc) || (rc == -ETIMEDOUT && t->origins->is_timeout_final);
    t->attempts += !final;
    t->excluded |= final ? 1U << t->current : 0;
    if (t->attempts >= t->fetcher->opt.attempts_max + n - 1 || !next_source(t)) {
        fetch_end(t, rc);
        return;
    }
    uint64_t round = t->attempts / n;
    uint64_t ms = backoff_get_pause_ms(round, IMAGE_FETCH_BACKOFF_MS, IMAGE_FETCH_BACKOFF_MAX_MS);
    fetch_move(t, FETCH_RESTING);
    scope_timer_start(scope_of(t), &t->rest, round > 0 && ms < wait_ms ? wait_ms : ms, 0, rested,
                      t);
}

static void check_progress(void *arg)
{
    struct image_fetch *t = arg;
    const uint64_t bytes = image_fetch_get_progress(t).bytes;
    if (bytes < t->checked_bytes + PROGRESS_MIN_BYTES) {
        fetch_fail(t, -ETIMEDOUT, "the download of the image timed out");
        return;
    }
    t->checked_bytes = bytes;
    t->until_ms = loop_now_ms(t->fetcher->loop) + t->timeout_ms;
}

/* ---- starting a fetch ---- */

static int check_request(const struct image_fetch_request *req, struct err *e)
{
    if (!image_name_ok(str_of(req->repository)) ||
        (req->tag != NULL && !image_tag_ok(str_of(req->tag)))) {
        return err_say(e, -EINVAL, "the image's repository name or tag is invalid");
    }
    if (req->digest.algo == DIGEST_NONE && req->tag == NULL) {
        return err_say(e, -EINVAL, "cannot fetch an image without a tag or a digest");
    }
    if (req->sources_len == 0 || req->sources_len > IMAGE_SOURCES_MAX) {
        return err_say(e, -EINVAL, "an image fetch has %zu sources, but needs 1 to %d",
                       req->sources_len, IMAGE_SOURCES_MAX);
    }
    return 0;
}

static void caller_gone(void *arg)
{
    ((struct image_fetch *)arg)->fn = NULL;
}

static struct image_fetch *fetch_new(struct image_fetcher *f, const struct image_fetch_request *req,
                                     struct image_origins *origins)
{
    struct image_fetch *t = scope_open(scope_of(f), sizeof(*t), NULL);
    struct fetch_job *job = scope_alloc(scope_of(t), sizeof(*job), job_release);
    t->fetcher = f;
    t->origins = origins;
    t->job = job;
    t->on_layer = req->on_layer;
    job->store = f->store;
    str_copy(job->repository, sizeof(job->repository), str_of(req->repository));
    str_copy(job->tag, sizeof(job->tag), str_of(req->tag));
    job->docs_len = 1;
    job->docs[0].digest = req->digest;
    buf_init(&job->docs[0].text, IMAGE_MANIFEST_MAX);
    t->index_alone = req->index_alone;
    t->digest_only = t->by_head = req->digest_only;
    f->fetches_len++;
    scope_hook_add(scope_of(t), &t->ended, fetch_ended, t);
    if (req->caller != NULL) {
        scope_hook_add(req->caller, &t->caller_gone, caller_gone, t);
    }
    if (req->timeout_ms > 0) {
        t->timeout_ms = req->timeout_ms;
        t->until_ms = loop_now_ms(f->loop) + t->timeout_ms;
        scope_timer_start(scope_of(t), &t->timeout, t->timeout_ms, t->timeout_ms, check_progress,
                          t);
    }
    return t;
}

int image_fetch_start(struct image_fetcher *f, const struct image_fetch_request *req,
                      image_fetch_fn *fn, void *arg, struct image_fetch **ret, struct err *e)
{
    struct image_origins *origins = NULL;
    int r = check_request(req, e);
    if (r < 0) {
        return r;
    }
    if (f->fetches_len >= f->opt.fetches_max) {
        return err_say(
            e, -EAGAIN,
            "this node is already fetching %u images, which is the limit; try again later",
            f->opt.fetches_max);
    }
    if (image_origins_new(req, &origins) != 0) {
        return err_say(e, -EINVAL, "the address of an image source is not usable");
    }
    struct image_fetch *t = fetch_new(f, req, origins);
    if (req->digest.algo == DIGEST_NONE) {
        ask_document(t);
    } else {
        SCOPE_WORK(&t->job, load_work, load_done, t);
    }
    if (t->state == FETCH_ENDED) {
        return err_set(e, -ENAMETOOLONG, "cannot fetch an image");
    }
    t->fn = fn;
    t->arg = arg;
    if (ret != NULL) {
        *ret = t;
    }
    return 0;
}

void image_fetch_limit_silence(struct image_fetch *fetch)
{
    fetch->origins->is_timeout_final = true;
}

struct image_progress image_fetch_get_progress(const struct image_fetch *fetch)
{
    struct image_progress sum = { 0, 0 };

    for (size_t i = 0; i < fetch->wants_len; i++) {
        const struct image_fetch_want *w = &fetch->wants[i].want;
        const uint64_t bytes = image_fetch_blob_count_bytes(w);
        sum.bytes += w->blob == NULL || bytes > w->size ? w->size : bytes;
        sum.total_bytes += w->size;
    }
    return sum;
}

void image_fetch_cancel(struct image_fetch *fetch)
{
    if (fetch != NULL) {
        scope_end(scope_of(fetch));
    }
}

/* ---- the fetcher ---- */

static void fetcher_release(void *p)
{
    map_release(&((struct image_fetcher *)p)->blobs);
}

struct image_fetcher *image_fetcher_new(struct loop *l, struct image_store *store,
                                        struct http_client *client,
                                        const struct image_fetcher_options *opt)
{
    static const struct image_fetcher_options none = { 0 };
    uint64_t key[2];
    struct image_fetcher *f = scope_open(scope_of(store), sizeof(*f), fetcher_release);
    opt = opt != NULL ? opt : &none;
    f->store = store;
    f->client = client;
    f->opt.fetches_max = opt->fetches_max > 0 ? opt->fetches_max : 256;
    f->opt.blobs_max = opt->blobs_max > 0 ? opt->blobs_max : 6;
    f->opt.attempts_max = opt->attempts_max > 0 ? opt->attempts_max : 6;
    f->opt.image_bytes_max = opt->image_bytes_max > 0 ? opt->image_bytes_max : 64ULL << 30;
    f->opt.list_holders = opt->list_holders;
    f->opt.holders_arg = opt->holders_arg;
    f->opt.on_no_room = opt->on_no_room;
    sys_random(key, sizeof(key));
    map_init(&f->blobs, (size_t)f->opt.fetches_max * IMAGE_FETCH_BLOBS_MAX, key[0], key[1]);
    list_init(&f->waiting);
    f->loop = l;
    return f;
}
