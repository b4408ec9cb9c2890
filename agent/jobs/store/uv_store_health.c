/* A storage error that SQLite reports is a fault at once. Any other failed write may be the
 * request's own fault, so a probe decides. Only a probe ends a fault: a request can succeed without
 * writing anything. */
#include "agent/jobs/uv_store_health.h"

#include <errno.h>
#include <stdio.h>

#include "agent/jobs/store/uv_store_internal.h"

/* A longer gap between two checks means that the process stood still, and the writer with it. */
enum { GAP_MAX_MS = 1000 };
/* Soon after the start all pages are checked, unless reads would wait long behind that. */
enum { SCAN_AFTER_MS = 2000, SCAN_BYTES_MAX = 64 * 1024 * 1024 };

static int scan_pages(struct job_db *db, void *op)
{
    int64_t pages = 0;
    int64_t is_whole = 1;
    int rc = sys_sqlite_i64(db->sql.c, "PRAGMA page_count", &pages);

    if (pages * db->page_bytes <= SCAN_BYTES_MAX) {
        rc = sys_sqlite_i64(db->sql.c, "SELECT quick_check = 'ok' FROM pragma_quick_check",
                            &is_whole);
    }
    return sys_sqlite_error(db->sql.c, "agent.db", is_whole != 0 ? rc : SQLITE_CORRUPT, NULL);
}

static void finish_scan(void *arg, int status)
{
    /* sys_sqlite_error() has reported any damage to the watch. */
}

static void scan_if_due(struct job_store *s, uint64_t now_ms)
{
    struct store_health *h = &s->health;

    h->scan_ms = h->scan_ms != 0 ? h->scan_ms : now_ms + SCAN_AFTER_MS;
    if (now_ms >= h->scan_ms) {
        h->scan_ms = UINT64_MAX;
        job_store_read(s, NULL, scan_pages, NULL, NULL, finish_scan, NULL);
    }
}

static int write_probe(struct job_db *db, void *op)
{
    char sql[32];

    (void)snprintf(sql, sizeof sql, "PRAGMA user_version=%d", JOB_STORE_VERSION);
    return sys_sqlite_exec(&db->sql, sql);
}

static void finish_probe(void *health, int status)
{
    struct store_health *h = health;

    h->is_probing = h->is_suspect = false;
    if (status == 0 && h->failure.code != -EBADMSG) {
        h->failure.code = 0;
    } else if (h->failure.code == 0 && status != -ENOBUFS && status != -ECANCELED) {
        (void)err_set(&h->failure, status, "cannot write %s", h->path);
    }
}

static void probe_if_due(struct job_store *s, uint64_t now_ms)
{
    struct store_health *h = &s->health;
    const bool is_in_doubt = h->is_suspect || h->failure.code != 0;

    if (h->is_probing ||
        now_ms - h->probed_ms < (is_in_doubt ? JOB_STORE_REPROBE_MS : JOB_STORE_PROBE_MS)) {
        return;
    }
    h->is_probing = true;
    h->probed_ms = now_ms;
    job_store_write(s, NULL, write_probe, NULL, NULL, finish_probe, h);
}

void job_store_note_write(struct job_store *s, int status)
{
    s->health.writes--;
    s->health.waited_ms = 0;
    if (status == -EIO || status == -EROFS || status == -ENOSPC || status == -EBUSY) {
        s->health.is_suspect = true;
    }
}

int job_store_check_health(struct job_store *s, uint64_t now_ms)
{
    struct store_health *h = &s->health;
    const uint64_t gap_ms = now_ms - h->checked_ms;

    if (sys_sqlite_watch_take_error(&h->watch, &h->failure) != 0 || h->checked_ms == 0) {
        h->probed_ms = now_ms;
    }
    h->checked_ms = now_ms;
    if (h->writes != 0) {
        h->waited_ms += gap_ms < GAP_MAX_MS ? gap_ms : GAP_MAX_MS;
    }
    probe_if_due(s, now_ms);
    scan_if_due(s, now_ms);
    if (h->failure.code != 0) {
        h->fault = h->failure;
    } else if (h->waited_ms >= JOB_STORE_HUNG_MS) {
        (void)err_say(&h->fault, -ETIMEDOUT, "no write to %s has completed for %d s", h->path,
                      JOB_STORE_HUNG_MS / 1000);
    } else if (job_store_is_full(s)) {
        (void)err_say(&h->fault, -ENOSPC, "the disk of %s has less than store.min_free_bytes free",
                      h->path);
    } else {
        h->fault.code = 0;
    }
    return h->fault.code;
}

const struct err *job_store_get_fault(const struct job_store *s)
{
    return &s->health.fault;
}

uint64_t job_store_get_stall_ms(const struct job_store *s)
{
    return s->health.waited_ms;
}

bool job_store_is_stuck(const struct job_store *s)
{
    return s->health.waited_ms >= JOB_STORE_STUCK_MS;
}
