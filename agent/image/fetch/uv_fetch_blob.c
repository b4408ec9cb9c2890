/*
 * The download of one blob. Received bytes collect in `fill` while a pool job writes and hashes the
 * file's `chunk`. The two buffers are swapped when the job is done. While `fill` is full, reading
 * from the source is paused.
 *
 *   WAITING ─► OPENING ─► ASKING ─► FINISHING ─► ENDED
 *                          │  ▲        │ wrong digest: start again at another source
 *                          ▼  └────────┘
 *                        RESTING (a source failed: back off, or try the next one)
 *
 * WAITING waits until fewer than blobs_max transfers are active, OPENING and FINISHING wait for the
 * disk, ASKING for the source and the disk, and RESTING for the backoff timer.
 *
 * If the disk lacks room, OPENING and ASKING repeat their pool job while room may be made.
 *
 * If the digest is wrong and one source sent all the bytes, that source is excluded. After any
 * wrong digest, bytes from different sources are no longer combined (`solo`), so the bad one can be
 * found.
 *
 * A member that refuses because it is busy (spread.h) has the blob, so no failure is counted while
 * there is such a member. The transfer rests, lists the holders again, and asks each in turn.
 *
 * A transfer from a member is measured while it is ASKING. If it is slow, it continues at another
 * member (spread.h). Each such move doubles the time until the next measurement.
 */
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "agent/image/fetch/fetch_internal.h"
#include "agent/image/store/uv_blob_file.h"
#include "common/backoff.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    PROGRESS_BYTES = 4096,
    RATE_MAX_MS = 30 * 1000,
    ROOM_POLL_MS = 250,
    ROOM_POLLS_MAX = 120,
    KEY_CAP = DIGEST_TEXT_CAP + 24,
};

enum blob_state {
    BLOB_WAITING,
    BLOB_OPENING,
    BLOB_ASKING,
    BLOB_RESTING,
    BLOB_FINISHING,
    BLOB_ENDED,
};

static const unsigned blob_next[] = {
    [BLOB_WAITING] = BIT(BLOB_OPENING) | BIT(BLOB_ENDED),
    [BLOB_OPENING] = BIT(BLOB_ASKING) | BIT(BLOB_RESTING) | BIT(BLOB_ENDED),
    [BLOB_ASKING] = BIT(BLOB_ASKING) | BIT(BLOB_RESTING) | BIT(BLOB_FINISHING) | BIT(BLOB_ENDED),
    [BLOB_RESTING] = BIT(BLOB_ASKING) | BIT(BLOB_ENDED),
    [BLOB_FINISHING] = BIT(BLOB_RESTING) | BIT(BLOB_ENDED),
    [BLOB_ENDED] = 0,
};

struct image_fetch_blob {
    struct image_fetcher *fetcher;
    struct list wants;
    struct list place; /* links the blob into fetcher->waiting */
    struct scope_timer rest;
    struct scope_hook ended;
    struct image_blob_file *file; /* NULL while a pool job uses the file, or waits for room */
    struct {
        struct image_blob_file *file;
        struct scope_timer timer;
        unsigned polls;
    } room;
    enum blob_state state;
    bool placed; /* the transfer has started, and counts in fetcher->active */
    /* The key in fetcher->blobs: digest and size, because a manifest may give a wrong size. */
    char key[KEY_CAP];
    char text[DIGEST_TEXT_CAP];
    uint64_t size;
    struct image_origins *origins;
    size_t current;

    struct image_ask *ask;
    bool over; /* the request has ended, with over_rc and over_wait_ms */
    int over_rc;
    uint64_t over_wait_ms;
    bool paused;
    uint64_t skip;     /* leading bytes of the response that the file already has */
    uint64_t asked_at; /* the file's size when the request began */

    struct buf fill;
    bool restart; /* the next request starts again at offset 0 */

    uint32_t excluded; /* bit mask of sources that lack the blob or sent wrong bytes */
    uint32_t guessed;  /* those of them that lacked it before the holders were listed again */
    uint32_t given;    /* bit mask of sources that sent the bytes so far */
    uint32_t busy;     /* bit mask of members whose latest response was a refusal */
    uint64_t retry_ms[IMAGE_SOURCES_MAX]; /* while any is busy: when each may be asked again */
    uint64_t listed_ms;                   /* when the holders were last listed again */
    bool is_relisted; /* the sources are holders; the first ones may be any members */
    bool is_refused;  /* the transfer counts in fetcher->refused */
    uint64_t bytes_per_s[IMAGE_SOURCES_MAX]; /* of each source; 0: not measured */
    uint64_t measured_ms, measured_bytes;    /* the start of the current measurement */
    unsigned moves;                          /* away from slow sources */
    int faster; /* the source to ask when the received bytes are written; -1: none */
    bool solo;
    unsigned attempts; /* consecutive attempts without progress */
    bool wrong;        /* a source has sent wrong content */
    uint64_t bytes;    /* bytes received in all attempts */
    struct err error;  /* the most recent error */
};

static void blob_pump(struct image_fetch_blob *b);
static void ask_source(void *arg);

static void blob_move(struct image_fetch_blob *b, enum blob_state to)
{
    INSIST(blob_next[b->state] & BIT(to));
    b->state = to;
}

/* ---- ending a transfer ---- */

static void kick(void *arg);

static void set_refused(struct image_fetch_blob *b, bool is_refused)
{
    struct image_fetcher *f = b->fetcher;
    if (b->is_refused != is_refused) {
        b->is_refused = is_refused;
        f->refused = is_refused ? f->refused + 1 : f->refused - 1;
        scope_defer_post(scope_of(f), &f->kick, kick, f);
    }
}

static void blob_release(void *p)
{
    struct image_fetch_blob *b = p;
    image_origins_unref(b->origins);
    buf_release(&b->fill);
}

static void blob_ended(void *arg)
{
    struct image_fetch_blob *b = arg;
    struct image_fetcher *f = b->fetcher;
    blob_move(b, BLOB_ENDED);
    b->ask = image_ask_cancel(b->ask);
    list_remove(&b->place);
    map_remove(&f->blobs, str_of(b->key));
    f->active -= b->placed ? 1 : 0;
    set_refused(b, false);
    scope_defer_post(scope_of(f), &f->kick, kick, f);
}

static void blob_end(struct image_fetch_blob *b, int rc)
{
    scope_end(scope_of(b));
    while (!list_empty(&b->wants)) {
        struct image_fetch_want *w = LIST_ITEM(b->wants.next, struct image_fetch_want, link);
        list_remove(&w->link);
        w->blob = NULL;
        w->done(w, rc, rc == 0 ? b->bytes : 0, rc == 0 ? "" : err_text(&b->error));
    }
}

/* ---- choosing a source ---- */

static bool is_excluded(const struct image_fetch_blob *b, size_t i)
{
    return (b->excluded & (1U << i)) != 0;
}

static void select_source(struct image_fetch_blob *b, size_t i)
{
    if (b->solo && i != b->current && b->file->size > 0) {
        b->restart = true;
    }
    b->current = i;
}

static bool next_source(struct image_fetch_blob *b)
{
    for (size_t k = 1; k <= b->origins->n; k++) {
        size_t i = (b->current + k) % b->origins->n;
        if (!is_excluded(b, i)) {
            select_source(b, i);
            return true;
        }
    }
    return false;
}

/* Replaces the sources by the members that have the image now, and keeps what is known of each. The
 * source `keep` stays even if it is not listed, and becomes the current one. */
static void relist_sources(struct image_fetch_blob *b, size_t keep)
{
    struct image_origins *fresh = image_origins_relist(b->fetcher, b->origins, keep);
    uint64_t retry_ms[IMAGE_SOURCES_MAX] = { 0 };
    uint64_t bytes_per_s[IMAGE_SOURCES_MAX] = { 0 };
    uint32_t excluded = 0;
    uint32_t busy = 0;
    b->listed_ms = loop_now_ms(b->fetcher->loop);
    if (fresh == NULL) {
        return;
    }
    for (size_t i = 0; i < fresh->n; i++) {
        const int old = i == 0 ? (int)keep : image_origins_find(b->origins, &fresh->v[i].target);
        if (old >= 0) {
            retry_ms[i] = b->retry_ms[old];
            bytes_per_s[i] = b->bytes_per_s[old];
            excluded |= ((b->excluded & ~b->guessed) >> old & 1U) << i;
            busy |= (b->busy >> old & 1U) << i;
        }
    }
    select_source(b, keep);
    memcpy(b->retry_ms, retry_ms, sizeof(retry_ms));
    memcpy(b->bytes_per_s, bytes_per_s, sizeof(bytes_per_s));
    b->excluded = excluded;
    b->guessed = 0;
    b->is_relisted = true;
    b->busy = busy;
    /* A sender may have left the list, so no single source is blamed for bytes of others. */
    b->given = b->given == 1U << keep ? 1U : (b->given != 0) * UINT32_MAX;
    b->current = 0;
    image_origins_unref(b->origins);
    b->origins = fresh;
}

static void ask_next_holder(void *arg)
{
    struct image_fetch_blob *b = arg;
    const uint64_t now_ms = loop_now_ms(b->fetcher->loop);
    if (now_ms >= b->listed_ms + IMAGE_RELIST_MS) {
        relist_sources(b, (size_t)__builtin_ctz(b->busy));
    }
    const int i =
        image_spread_pick_source(b->retry_ms, b->origins->n, b->current, b->excluded, now_ms);
    if (i < 0) {
        scope_timer_start(scope_of(b), &b->rest, IMAGE_RELIST_MS, 0, ask_next_holder, b);
        return;
    }
    select_source(b, (size_t)i);
    ask_source(b);
}

/* The current source has refused or failed, and some member is busy. */
static void wait_for_holder(struct image_fetch_blob *b)
{
    b->attempts = 0;
    b->retry_ms[b->current] =
        image_spread_get_retry_ms(loop_now_ms(b->fetcher->loop), sys_random_u64());
    set_refused(b, true);
    blob_move(b, BLOB_RESTING);
    scope_timer_start(scope_of(b), &b->rest, 0, 0, ask_next_holder, b);
}

/* Schedules the next download attempt. Every registry is tried once without delay; then the delay
 * doubles each time all have been tried, and is at least the Retry-After in wait_ms. */
static void rest(struct image_fetch_blob *b, uint64_t wait_ms)
{
    unsigned round = b->attempts / (unsigned)b->origins->n;
    uint64_t ms = backoff_get_pause_ms(round, IMAGE_FETCH_BACKOFF_MS, IMAGE_FETCH_BACKOFF_MAX_MS);
    if (round > 0 && ms < wait_ms) {
        ms = wait_ms;
    }
    blob_move(b, BLOB_RESTING);
    scope_timer_start(scope_of(b), &b->rest, ms, 0, ask_source, b);
}

static void retry_or_fail(struct image_fetch_blob *b, int rc, uint64_t wait_ms)
{
    if (b->busy != 0) {
        wait_for_holder(b);
    } else if (b->attempts < b->fetcher->opt.attempts_max + b->origins->n - 1 && next_source(b)) {
        rest(b, wait_ms);
    } else {
        blob_end(b, b->wrong ? -EBADMSG : rc);
    }
}

/* Returns true if the last request delivered at least PROGRESS_BYTES, or a quarter of what was
 * missing. If a few bytes counted as progress, a registry could keep the transfer alive forever. */
static bool made_progress(const struct image_fetch_blob *b)
{
    uint64_t came = b->file->size - b->asked_at;
    return came >= PROGRESS_BYTES || came >= (b->size - b->asked_at + 3) / 4;
}

/* The request to the current source has ended, but the blob is incomplete. Retries or fails. */
static void source_failed(struct image_fetch_blob *b, int rc, uint64_t wait_ms)
{
    if (rc == -ENOMEM || rc == -ENOSPC || rc == -EDQUOT) {
        blob_end(b, rc);
        return;
    }
    if (rc == -EFBIG) {
        rc = -EBADMSG; /* the response has another length than the blob */
    }
    const bool is_silent = rc == -ETIMEDOUT && !made_progress(b);
    if (rc == -EBUSY) {
        b->busy |= 1U << b->current;
    } else if (image_ask_is_final(rc) || (is_silent && b->origins->is_timeout_final)) {
        b->excluded |= 1U << b->current;
        b->guessed |= rc == -ENOENT && !b->is_relisted ? 1U << b->current : 0;
    } else if (made_progress(b)) {
        b->attempts = 0;
        relist_sources(b, b->current); /* others may have finished during a long transfer */
    } else {
        b->attempts++;
    }
    retry_or_fail(b, rc, wait_ms);
}

/* ---- slow sources ---- */

static void check_rate(void *arg);

static void begin_measurement(struct image_fetch_blob *b)
{
    b->measured_ms = loop_now_ms(b->fetcher->loop);
    b->measured_bytes = b->bytes;
    scope_timer_start(scope_of(b), &b->rest,
                      backoff_get_pause_ms(b->moves + 1, IMAGE_RATE_MS, RATE_MAX_MS), 0, check_rate,
                      b);
}

static int pick_faster_source(const struct image_fetch_blob *b)
{
    return image_spread_pick_faster_source(b->bytes_per_s, b->origins->n, b->current, b->excluded);
}

static void check_rate(void *arg)
{
    struct image_fetch_blob *b = arg;
    const uint64_t ms = loop_now_ms(b->fetcher->loop) - b->measured_ms;
    if (b->ask == NULL) {
        return;
    }
    b->bytes_per_s[b->current] = (b->bytes - b->measured_bytes) * 1000 / (ms + 1) + 1;
    /* A paused transfer waits for the disk, and with `solo` a move would discard its bytes. */
    if (b->bytes_per_s[b->current] < IMAGE_SLOW_BYTES_PER_S && !b->paused && !b->solo) {
        if (pick_faster_source(b) < 0) {
            relist_sources(b, b->current);
        }
        b->faster = pick_faster_source(b);
    }
    if (b->faster < 0) {
        begin_measurement(b);
        return;
    }
    b->moves++;
    b->ask = image_ask_cancel(b->ask);
    b->over = true;
    blob_pump(b);
}

/* ---- pool jobs ---- */

static void open_done(void *b);
static void write_done(void *b);

static void repeat_job(void *arg)
{
    struct image_fetch_blob *b = arg;
    b->file = TAKE(b->room.file);
    b->file->error = (struct err){ 0 };
    if (b->state == BLOB_OPENING) {
        b->file->need = b->size;
        SCOPE_WORK(&b->file, image_blob_file_open, open_done, b);
    } else {
        SCOPE_WORK(&b->file, image_blob_file_write, write_done, b);
    }
}

/* If the pool job has lacked room that may soon be made, schedules it again and returns true. */
static bool await_room(struct image_fetch_blob *b)
{
    const struct image_room_hook *hook = &b->fetcher->opt.on_no_room;
    if (b->file->rc != -ENOSPC || hook->fn == NULL || b->room.polls++ >= ROOM_POLLS_MAX) {
        return false;
    }
    b->file->rc = hook->fn(hook->arg, b->size, &b->file->error);
    if (b->file->rc != -EAGAIN) {
        return false;
    }
    b->room.file = TAKE(b->file);
    scope_timer_start(scope_of(b), &b->room.timer, ROOM_POLL_MS, 0, repeat_job, b);
    return true;
}

/* If the pool job has failed, ends the transfer with its error and returns true. */
static bool job_failed(struct image_fetch_blob *b)
{
    const int rc = b->file->rc;
    if (rc < 0) {
        b->error = b->file->error;
        blob_end(b, rc);
    }
    return rc < 0;
}

static void write_done(void *b)
{
    if (!await_room(b) && !job_failed(b)) {
        blob_pump(b);
    }
}

static void finish_done(void *arg)
{
    struct image_fetch_blob *b = arg;
    if (digest_eq(&b->file->got, &b->file->want)) {
        if (!job_failed(b)) {
            blob_end(b, 0);
        }
        return;
    }
    err_say(&b->error, -EBADMSG, "digest mismatch: expected %s, received %s", b->text,
            DIGEST_TEXT(&b->file->got));
    b->wrong = true;
    b->restart = true;
    if ((b->given & (b->given - 1)) == 0) {
        b->excluded |= b->given; /* a single source sent all the wrong bytes */
    }
    b->solo = true;
    b->attempts++;
    retry_or_fail(b, -EBADMSG, 0);
}

/* ---- requesting the blob ---- */

/* Checks the response's status, range and length, and returns 0 to accept its body. A 206 must
 * begin at the requested offset. A 200 has the whole blob, so the bytes that the file already has
 * are skipped. */
static int answer_head(void *arg, const struct http1_head *head)
{
    struct image_fetch_blob *b = arg;
    uint64_t from = 0;
    uint64_t total = 0;
    struct str range = http1_header(head, "Content-Range");
    set_refused(b, false);
    b->skip = 0;
    if (head->status == 206) {
        ptrdiff_t dash = str_find(range, '-');
        ptrdiff_t slash = str_find(range, '/');
        if (!str_starts(range, "bytes ") || dash < 6 || slash < dash ||
            str_u64(str_slice(range, 6, (size_t)dash - 6), &from) < 0 || from != b->asked_at ||
            (str_u64(str_slice(range, (size_t)slash + 1, range.n), &total) == 0 &&
             total != b->size)) {
            return -EBADMSG;
        }
    } else if (head->status == 200) {
        b->skip = b->asked_at;
    } else {
        return -EBADMSG;
    }
    uint64_t want = b->size - (head->status == 206 ? b->asked_at : 0);
    return head->has_length && head->length != want ? -EFBIG : 0;
}

static void answer_data(void *arg, struct str data)
{
    struct image_fetch_blob *b = arg;
    size_t over = data.n < b->skip ? data.n : (size_t)b->skip;
    b->skip -= over;
    data = str_slice(data, over, data.n);
    b->bytes += data.n;
    b->given |= data.n > 0 ? 1U << b->current : 0;
    (void)buf_addstr(&b->fill, data); /* blob_pump() checks the buffer for errors */
    if (b->fill.len >= IMAGE_FILL_MAX && b->file == NULL) {
        b->paused = true;
        image_ask_pause(b->ask);
    }
    if (b->fill.len >= IMAGE_FILL_MAX / 2 && b->file != NULL && buf_error(&b->fill) == 0) {
        blob_pump(b);
    }
}

static void answer_done(void *arg, int rc, const char *why, uint64_t wait_ms)
{
    struct image_fetch_blob *b = arg;
    b->ask = NULL;
    b->over = true;
    b->over_rc = rc;
    b->over_wait_ms = wait_ms;
    if (rc < 0) {
        err_say(&b->error, rc, "%s", why);
    }
    blob_pump(b);
}

static void ask_source(void *arg)
{
    struct image_fetch_blob *b = arg;
    char target[IMAGE_NAME_MAX + DIGEST_TEXT_CAP + 32];
    const struct image_ask_events ev = {
        .on_head = answer_head, .on_data = answer_data, .on_done = answer_done, .arg = b
    };
    snprintf(target, sizeof(target), "/v2/%s/blobs/%s", b->origins->v[b->current].repository,
             b->text);
    if (b->restart) {
        b->restart = false;
        b->file->size = 0;
        b->given = 0;
        digest_ctx_reset(b->file->hash);
    }
    b->busy &= ~(1U << b->current);
    b->over = false;
    b->over_rc = 0;
    b->faster = -1;
    b->paused = false;
    b->asked_at = b->file->size;
    /* The body limit is the blob's full size, because a source may ignore the Range header. */
    b->ask = image_ask_start(b->fetcher, b->origins, b->current, target, NULL, b->file->size,
                             b->size, &ev);
    blob_move(b, BLOB_ASKING);
    if (b->ask == NULL) {
        err_say(&b->error, -ENAMETOOLONG, "the address of the blob is too long");
        blob_end(b, -ENAMETOOLONG);
    } else if (b->fetcher->opt.list_holders != NULL) {
        begin_measurement(b);
    }
}

/* Hands buffered bytes to a pool job. Once all are written, handles the result of the request. */
static void blob_pump(struct image_fetch_blob *b)
{
    if (b->file == NULL || b->state != BLOB_ASKING) {
        return;
    }
    if (b->fill.len > 0) {
        struct buf empty = b->file->chunk;
        b->file->chunk = b->fill;
        b->fill = empty;
        SCOPE_WORK(&b->file, image_blob_file_write, write_done, b);
        if (b->paused && b->ask != NULL) {
            b->paused = false;
            image_ask_resume(b->ask);
        }
        return;
    }
    if (!b->over) {
        return;
    }
    int rc = buf_error(&b->fill) < 0 ? -ENOMEM : b->over_rc;
    bool whole = b->file->size == b->size && rc != -EFBIG && rc != -ENOMEM;
    if (rc < 0 && !whole) {
        source_failed(b, rc, b->over_wait_ms);
    } else if (b->file->size < b->size && b->faster >= 0) {
        b->attempts = made_progress(b) ? 0 : b->attempts; /* the other source may be down */
        select_source(b, (size_t)b->faster);
        ask_source(b);
    } else if (b->file->size < b->size) {
        err_say(&b->error, -EPROTO, "%s sent %llu bytes of %llu", b->origins->v[b->current].host,
                (unsigned long long)b->file->size, (unsigned long long)b->size);
        source_failed(b, -EPROTO, 0);
    } else if (b->file->size > b->size) {
        err_say(&b->error, -EBADMSG, "%s sent more than %llu bytes", b->origins->v[b->current].host,
                (unsigned long long)b->size);
        b->wrong = true;
        b->restart = true;
        source_failed(b, -EBADMSG, 0);
    } else {
        blob_move(b, BLOB_FINISHING);
        SCOPE_WORK(&b->file, image_blob_file_commit, finish_done, b);
    }
}

/* ---- starting a transfer ---- */

static void open_done(void *b)
{
    if (!await_room(b) && !job_failed(b)) {
        ask_source(b);
    }
}

/* Starts waiting blobs while fewer than blobs_max are in transfer. No member refuses a small blob,
 * so a small blob does not wait behind refused ones. */
static void kick(void *arg)
{
    struct image_fetcher *f = arg;
    LIST_EACH_SAFE (pos, &f->waiting) {
        struct image_fetch_blob *b = LIST_ITEM(pos, struct image_fetch_blob, place);
        if (f->active - f->refused >= f->opt.blobs_max) {
            return;
        }
        if (f->active >= f->opt.blobs_max && b->size >= IMAGE_LARGE_BYTES) {
            continue;
        }
        list_remove(&b->place);
        b->placed = true;
        f->active++;
        blob_move(b, BLOB_OPENING);
        SCOPE_WORK(&b->file, image_blob_file_open, open_done, b);
    }
}

static void blob_key(const struct image_descriptor *d, char dst[KEY_CAP])
{
    snprintf(dst, KEY_CAP, "%s/%llu", DIGEST_TEXT(&d->digest), (unsigned long long)d->size);
}

static struct image_fetch_blob *blob_new(struct image_fetcher *f, const struct image_descriptor *d,
                                         const char *repository, struct image_origins *origins,
                                         size_t first)
{
    struct image_fetch_blob *b = scope_open(scope_of(f), sizeof(*b), blob_release);
    b->fetcher = f;
    b->size = d->size;
    b->file = image_blob_file_new(scope_of(b), f->store, repository, d->digest.algo);
    digest_format(&d->digest, b->text);
    blob_key(d, b->key);
    if (map_add(&f->blobs, str_of(b->key), b) < 0) {
        scope_end(scope_of(b));
        return NULL;
    }
    b->file->want = d->digest;
    b->file->need = d->size;
    list_init(&b->wants);
    buf_init(&b->fill, IMAGE_FILL_CAP);
    b->origins = image_origins_ref(origins);
    b->current = first % origins->n;
    scope_hook_add(scope_of(b), &b->ended, blob_ended, b);
    list_push_back(&f->waiting, &b->place);
    return b;
}

int image_fetch_blob_want(struct image_fetcher *f, struct image_fetch_want *w,
                          const struct image_descriptor *d, const char *repository,
                          struct image_origins *origins, size_t first)
{
    char key[KEY_CAP];
    blob_key(d, key);
    struct image_fetch_blob *b = map_get(&f->blobs, str_of(key));
    w->joined = b != NULL && b->origins != origins;
    if (b == NULL) {
        b = blob_new(f, d, repository, origins, first);
    }
    if (b == NULL) {
        return -ENOMEM;
    }
    list_push_back(&b->wants, &w->link);
    w->blob = b;
    scope_defer_post(scope_of(f), &f->kick, kick, f);
    return 0;
}

uint64_t image_fetch_blob_count_bytes(const struct image_fetch_want *w)
{
    return w->blob != NULL ? w->blob->bytes : 0;
}

void image_fetch_blob_leave(struct image_fetch_want *w)
{
    struct image_fetch_blob *b = TAKE(w->blob);
    if (b == NULL) {
        return;
    }
    list_remove(&w->link);
    if (list_empty(&b->wants)) {
        scope_end(scope_of(b));
    }
}
