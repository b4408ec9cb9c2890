/* Encodes and decodes the exit record: one sector, little-endian, ending in a checksum. */
#include <errno.h>
#include <signal.h>
#include <string.h>

#include "agent/sandbox/sandbox_internal.h"
#include "common/cur.h"
#include "common/insist.h"

enum { RECORD_MAGIC = 0x31584541 /* "AEX1" */, RECORD_SUM_AT = SANDBOX_RECORD_SIZE - 8 };

_Static_assert(SANDBOX_EXIT == 1 && SANDBOX_OUTPUT == 6 && SANDBOX_LOST == 8, "on disk");

/* 64-bit FNV-1a. It detects a torn or overwritten record but not a forged one, which is enough
 * because only root and init can write the file. */
uint64_t sandbox_checksum(const void *p, size_t n)
{
    const uint8_t *b = p;
    uint64_t h = 0xcbf29ce484222325u;
    for (size_t i = 0; i < n; i++) {
        h = (h ^ b[i]) * 0x100000001b3u;
    }
    return h;
}

void sandbox_hits_say(struct sandbox_result *r)
{
    static const struct {
        uint8_t bit;
        const char *name;
    } names[] = {
        { SANDBOX_HIT_PIDS, "processes and threads" },
        { SANDBOX_HIT_DISK, "disk" },
        { SANDBOX_HIT_FILES, "files" },
        { SANDBOX_HIT_SHM, "/dev/shm" },
    };
    bool failed = r->reason == SANDBOX_SIGNAL || (r->reason == SANDBOX_EXIT && r->exit_code != 0);
    struct buf AUTO_BUF text = BUF_INIT(SANDBOX_TEXT_MAX);

    if (!failed || r->text[0] != '\0') {
        return;
    }
    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        if ((r->hits & names[i].bit) != 0) {
            buf_addf(&text, "%s%s", text.len == 0 ? "reached its limit of " : ", of ",
                     names[i].name);
        }
    }
    if (text.len != 0 && buf_error(&text) == 0) {
        sandbox_text(r->text, buf_cstr(&text));
    }
}

void sandbox_text(char dst[SANDBOX_TEXT_MAX], const char *text)
{
    size_t n = strnlen(text, SANDBOX_TEXT_MAX - 1);
    memcpy(dst, text, n);
    memset(dst + n, 0, SANDBOX_TEXT_MAX - n);
}

void sandbox_put_le(uint8_t *p, uint64_t v, size_t bytes)
{
    for (size_t i = 0; i < bytes; i++) {
        p[i] = (uint8_t)(v >> (8 * i));
    }
}

void sandbox_record_encode(const struct sandbox_result *r, uint8_t dst[SANDBOX_RECORD_SIZE])
{
    const uint64_t words[] = {
        (uint64_t)r->reason,
        (uint64_t)r->exit_code,
        (uint64_t)r->signal,
        (uint64_t)r->started_wall_us,
        (uint64_t)r->ended_wall_us,
        r->started_mono_us,
        r->ended_mono_us,
        r->setup_us,
        r->stdout_bytes,
        r->stdout_kept,
        r->stderr_bytes,
        r->stderr_kept,
        (r->stdout_truncated ? 1u : 0u) | (r->stderr_truncated ? 2u : 0u),
        r->cpu_user_us,
        r->cpu_system_us,
        r->maxrss_bytes,
        r->switches_voluntary,
        r->switches_involuntary,
    };
    /* These fields occupy bytes that earlier releases fill with zeroes. */
    const uint64_t later[] = {
        r->hits | (unsigned)r->fullest_cache.mount << 8 | (unsigned)r->fullest_cache.percent << 16,
        r->caches,
        r->disk_peak_bytes,
        r->disk_peak_files,
        r->files_bytes,
        r->files_count,
        r->read_bytes,
        r->written_bytes,
    };
    memset(dst, 0, SANDBOX_RECORD_SIZE);
    sandbox_put_le(dst, RECORD_MAGIC, 8);
    for (size_t i = 0; i < ARRAY_LEN(words); i++) {
        sandbox_put_le(dst + 8 + 8 * i, words[i], 8);
    }
    size_t at = 8 + sizeof(words);
    _Static_assert(8 + sizeof(words) + SANDBOX_TEXT_MAX <= RECORD_SUM_AT, "the text fits");
    _Static_assert(8 + sizeof(words) + SANDBOX_TEXT_MAX + SANDBOX_RETRY_MAX + sizeof(later) <=
                       RECORD_SUM_AT,
                   "and what is behind it");
    memcpy(dst + at, r->text, strnlen(r->text, SANDBOX_TEXT_MAX - 1));
    memcpy(dst + at + SANDBOX_TEXT_MAX, r->retry_after,
           strnlen(r->retry_after, SANDBOX_RETRY_MAX - 1));
    for (size_t i = 0; i < ARRAY_LEN(later); i++) {
        sandbox_put_le(dst + at + SANDBOX_TEXT_MAX + SANDBOX_RETRY_MAX + 8 * i, later[i], 8);
    }
    sandbox_put_le(dst + RECORD_SUM_AT, sandbox_checksum(dst, RECORD_SUM_AT), 8);
}

static bool result_ok(const struct sandbox_result *r)
{
    return r->reason >= SANDBOX_EXIT && r->reason <= SANDBOX_LOST && r->exit_code >= 0 &&
           r->exit_code <= 255 && r->signal >= 0 && r->signal <= 64 &&
           r->caches <= SANDBOX_CACHES_MISSING && r->stdout_kept <= r->stdout_bytes &&
           r->stderr_kept <= r->stderr_bytes;
}

int sandbox_record_decode(const void *p, size_t n, struct sandbox_result *ret)
{
    if (n != SANDBOX_RECORD_SIZE) {
        return -EBADMSG;
    }
    struct cur c;
    cur_init(&c, (const uint8_t *)p + RECORD_SUM_AT, 8);
    if (cur_le64(&c) != sandbox_checksum(p, RECORD_SUM_AT)) {
        return -EBADMSG;
    }
    cur_init(&c, p, n);
    if (cur_le64(&c) != RECORD_MAGIC) {
        return -EBADMSG;
    }
    struct sandbox_result r = { 0 };
    r.reason = (enum sandbox_reason)(cur_le64(&c) & 0xff);
    r.exit_code = (int)(int64_t)cur_le64(&c);
    r.signal = (int)(int64_t)cur_le64(&c);
    r.started_wall_us = (int64_t)cur_le64(&c);
    r.ended_wall_us = (int64_t)cur_le64(&c);
    r.started_mono_us = cur_le64(&c);
    r.ended_mono_us = cur_le64(&c);
    r.setup_us = cur_le64(&c);
    r.stdout_bytes = cur_le64(&c);
    r.stdout_kept = cur_le64(&c);
    r.stderr_bytes = cur_le64(&c);
    r.stderr_kept = cur_le64(&c);
    uint64_t flags = cur_le64(&c);
    r.stdout_truncated = (flags & 1) != 0;
    r.stderr_truncated = (flags & 2) != 0;
    r.cpu_user_us = cur_le64(&c);
    r.cpu_system_us = cur_le64(&c);
    r.maxrss_bytes = cur_le64(&c);
    r.switches_voluntary = cur_le64(&c);
    r.switches_involuntary = cur_le64(&c);
    cur_copy(&c, r.text, SANDBOX_TEXT_MAX);
    r.text[SANDBOX_TEXT_MAX - 1] = '\0';
    /* The record of an older release has zeroes in place of retry_after and hits. */
    cur_copy(&c, r.retry_after, SANDBOX_RETRY_MAX);
    r.retry_after[SANDBOX_RETRY_MAX - 1] = '\0';
    const uint64_t hits = cur_le64(&c);
    r.hits = (uint8_t)hits;
    r.fullest_cache.mount = (uint8_t)(hits >> 8);
    r.fullest_cache.percent = (uint8_t)(hits >> 16);
    r.caches = (uint8_t)cur_le64(&c);
    r.disk_peak_bytes = cur_le64(&c);
    r.disk_peak_files = cur_le64(&c);
    r.files_bytes = cur_le64(&c);
    r.files_count = cur_le64(&c);
    r.read_bytes = cur_le64(&c);
    r.written_bytes = cur_le64(&c);
    if (!cur_ok(&c) || !result_ok(&r)) {
        return -EBADMSG;
    }
    *ret = r;
    return 0;
}

struct sandbox_result sandbox_result_not_begun(int64_t wall_us)
{
    return (struct sandbox_result){ .reason = SANDBOX_LOST,
                                    .exit_code = 128 + SIGTERM,
                                    .signal = SIGTERM,
                                    .ended_wall_us = wall_us,
                                    .text = "the node went down before the job began" };
}
