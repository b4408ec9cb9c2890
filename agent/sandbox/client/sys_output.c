/* Reads a run's output in the agent, both while init is still writing it and afterwards. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/sandbox/sandbox_internal.h"
#include "common/cur.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/sys/sys_body.h"

static const char *const names[SANDBOX_PARTS] = { "stdout", "stderr", "stderr.tail", "index",
                                                  "exit" };

struct sandbox_output {
    int dir; /* the attempt's directory; -1: the output was one stored value (a "row") */
    struct body parts[SANDBOX_PARTS];
};

/* Returns one of the output's files, opening it now if necessary: the output may have been opened
 * while its directory was still being filled. */
static const struct body *part_of(struct sandbox_output *o, enum sandbox_part part)
{
    if (!body_exists(&o->parts[part]) && o->dir >= 0) {
        (void)body_of_file(o->dir, names[part], &o->parts[part]);
    }
    return &o->parts[part];
}

/* Opens the files, then checks that the directory still has the attempt's name. That proves the
 * files are this attempt's for as long as they stay open: the launcher renames a directory before
 * it deletes or reuses the files, and it never reuses an open file. */
static int open_parts(struct sandbox_output *o, int runs_dirfd, const char *name)
{
    /* Open stdout first: when the agent fills a directory, it creates stdout last. */
    int rc = body_of_file(o->dir, names[SANDBOX_PART_STDOUT], &o->parts[0]);

    for (size_t i = 1; rc == 0 && i < SANDBOX_PARTS; i++) {
        rc = body_of_file(o->dir, names[i], &o->parts[i]);
        rc = rc == -ENOENT ? 0 : rc;
    }
    /* Check the name through stdout: if the directory is removed without a rename, that file is
     * deleted first. */
    char path[SANDBOX_DIR_CAP + 8];
    (void)snprintf(path, sizeof path, "%s/stdout", name);
    return faccessat(runs_dirfd, path, F_OK, 0) != 0 ? -errno : rc;
}

int sandbox_output_open(int runs_dirfd, struct ulid run, uint32_t attempt,
                        struct sandbox_output **ret, struct err *e)
{
    char name[SANDBOX_DIR_CAP];
    sandbox_dir_name(run, attempt, name);
    AUTO_FD int dir = openat(runs_dirfd, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (dir < 0) {
        return err_set(e, -errno, "cannot open the run's directory '%s'", name);
    }
    struct sandbox_output *o = mem_zalloc(sizeof(*o));
    o->dir = fd_take(&dir);
    const int rc = open_parts(o, runs_dirfd, name);
    if (rc != 0) {
        sandbox_output_free(o);
        return err_set(e, rc, "cannot open the output in the run's directory '%s'", name);
    }
    *ret = o;
    return 0;
}

int sandbox_output_of_row(struct str row, struct sandbox_output **ret)
{
    struct str parts[SANDBOX_PARTS];
    int rc = sandbox_row_decode(row, parts);
    if (rc != 0) {
        return rc;
    }
    struct sandbox_output *o = mem_zalloc(sizeof(*o));
    o->dir = -1;
    for (size_t i = 0; i < SANDBOX_PARTS; i++) {
        body_of_bytes(parts[i], &o->parts[i]);
    }
    *ret = o;
    return 0;
}

int sandbox_output_to_row(const struct sandbox_output *o, struct buf *out)
{
    AUTO_BUF struct buf all = BUF_INIT(SANDBOX_ROW_PARTS_MAX);
    struct str parts[SANDBOX_PARTS];
    size_t at[SANDBOX_PARTS + 1] = { 0 };
    for (size_t i = 0; i < SANDBOX_PARTS; i++) {
        const int rc = body_read_cached(&o->parts[i], SANDBOX_ROW_PARTS_MAX - all.len, &all);
        if (rc != 0 && rc != -ENOENT) {
            return rc;
        }
        at[i + 1] = all.len;
    }
    for (size_t i = 0; i < SANDBOX_PARTS; i++) {
        parts[i] = (struct str){ buf_cstr(&all) + at[i], at[i + 1] - at[i] };
    }
    return sandbox_row_encode(parts, out);
}

struct sandbox_output *sandbox_output_free(struct sandbox_output *o)
{
    if (o != NULL) {
        for (size_t i = 0; i < SANDBOX_PARTS; i++) {
            body_release(&o->parts[i]);
        }
        fd_close(o->dir);
        mem_free(o);
    }
    return NULL;
}

const struct body *sandbox_output_part(const struct sandbox_output *o, enum sandbox_part part)
{
    return &o->parts[part];
}

int sandbox_output_result(struct sandbox_output *o, struct sandbox_result *ret, struct err *e)
{
    uint8_t bytes[SANDBOX_RECORD_SIZE];
    ssize_t n = body_pread(part_of(o, SANDBOX_PART_EXIT), bytes, sizeof(bytes), 0);
    if (n < 0) {
        return err_set(e, (int)n,
                       "cannot tell how the run ended: cannot read the run's file 'exit'");
    }
    /* A record begins with its magic number. A zero is left over from a recycled directory. */
    if (n == 0 || bytes[0] == 0) {
        return err_set(e, -ENOENT, "cannot tell how the run ended: the run's file 'exit' is empty");
    }
    int rc = sandbox_record_decode(bytes, (size_t)n, ret);
    return rc < 0 ? err_set(e, rc, "cannot decode the run's exit record") : 0;
}

bool sandbox_output_note(struct sandbox_output *o, enum sandbox_note_kind kind,
                         struct sandbox_note *ret)
{
    return sandbox_note_read(part_of(o, SANDBOX_PART_EXIT), kind, ret);
}

void sandbox_output_worker(const struct sandbox_output *o, struct ulid *ret_worker,
                           uint32_t *ret_number)
{
    uint8_t bytes[ANSWER_SIZE - ANSWER_WORKER_AT];
    const ssize_t n =
        body_pread(&o->parts[SANDBOX_PART_EXIT], bytes, sizeof(bytes), ANSWER_WORKER_AT);
    struct cur c;
    cur_init(&c, bytes, n == (ssize_t)sizeof(bytes) ? sizeof(bytes) : 0);
    cur_copy(&c, ret_worker->b, sizeof(ret_worker->b));
    *ret_number = cur_le32(&c);
}

/* Can stdout and stderr be read yet? They can once the file `stderr` exists. An output that was
 * copied from another node may have no such file if the log is empty, but it is complete once it
 * has its exit record, which was written last. */
static bool has_streams(struct sandbox_output *o)
{
    struct sandbox_result r;

    (void)part_of(o, SANDBOX_PART_INDEX);
    return body_exists(part_of(o, SANDBOX_PART_STDERR)) || sandbox_output_result(o, &r, NULL) == 0;
}

/* The layout and current length of a run's log. Until the file `stderr.tail` has a header, the
 * whole log is in the file `stderr`. */
struct log_state {
    struct log_shape shape;
    uint64_t total;
    bool live;
};

static struct log_state log_state(struct sandbox_output *o, enum sandbox_stream s)
{
    struct sandbox_result r;
    struct log_state st = { .live = sandbox_output_result(o, &r, NULL) < 0 };
    uint8_t header[LOG_HEADER];
    if (s == SANDBOX_STDOUT) {
        st.total = body_size(&o->parts[SANDBOX_PART_STDOUT]);
        st.shape = (struct log_shape){ .head = UINT64_MAX, .ring = 1 };
        return st;
    }
    /* The file `stderr.tail` may be missing: for a worker's run, the agent creates it only when the
     * log outgrows the file `stderr`. */
    if (body_pread(part_of(o, SANDBOX_PART_TAIL), header, sizeof(header), 0) != LOG_HEADER ||
        sandbox_log_header_decode(header, &st.shape, &st.total) < 0) {
        st.total = body_size(&o->parts[SANDBOX_PART_STDERR]);
        st.shape = (struct log_shape){ .head = UINT64_MAX, .ring = 1 };
    }
    return st;
}

int sandbox_output_stat(struct sandbox_output *o, enum sandbox_stream s,
                        struct sandbox_output_stat *ret, struct err *e)
{
    struct sandbox_result r = { .reason = SANDBOX_LOST };
    char mark[LOG_MARK_MAX];
    if (!has_streams(o)) {
        return err_set(e, -ENOENT, "cannot open the run's output");
    }
    *ret = (struct sandbox_output_stat){ .ended = sandbox_output_result(o, &r, NULL) == 0 };
    struct log_state st = log_state(o, s);
    ret->total = st.total;
    ret->readable = st.total;
    if (ret->ended && s == SANDBOX_STDOUT) {
        ret->total = r.stdout_bytes;
    }
    if (s == SANDBOX_STDERR) {
        struct log_chunk p = sandbox_log_locate(&st.shape, st.total, st.shape.head, !ret->ended);
        if (p.where == LOG_GAP) {
            ret->readable = st.total - p.n + sandbox_log_mark(p.n, mark);
        }
    }
    return 0;
}

/* Reads the log's next bytes from *pos on, or the marker for a gap in it. Reading the ring buffer
 * can race with init's writes. So this reads the header again afterwards, and retries if the bytes
 * may have been overwritten. */
static int read_log(struct sandbox_output *o, uint64_t *pos, void *dst, size_t n, size_t *ret_n,
                    struct err *e)
{
    for (int tries = 0; tries < 8; tries++) {
        struct log_state st = log_state(o, SANDBOX_STDERR);
        struct log_chunk p = sandbox_log_locate(&st.shape, st.total, *pos, st.live);
        if (p.where == LOG_END) {
            *ret_n = 0;
            return 0;
        }
        if (p.where == LOG_GAP) {
            *ret_n = sandbox_log_mark(p.n, dst);
            *pos += p.n;
            return 0;
        }
        size_t want = p.n < n ? (size_t)p.n : n;
        ssize_t got =
            p.where == LOG_HEAD
                ? body_pread(&o->parts[SANDBOX_PART_STDERR], dst, want, p.offset)
                : body_pread(&o->parts[SANDBOX_PART_TAIL], dst, want, LOG_HEADER + p.offset);
        if (got < 0) {
            return err_set(e, (int)got, "cannot read the run's log");
        }
        struct log_state after = log_state(o, SANDBOX_STDERR);
        if (p.where == LOG_RING && after.total - st.shape.head > after.shape.ring &&
            *pos < after.total - after.shape.ring +
                       (after.live ? sandbox_log_margin(&after.shape) / 2 : 0)) {
            continue;
        }
        *pos += (uint64_t)got;
        *ret_n = (size_t)got;
        return 0;
    }
    *ret_n = 0; /* the writer keeps overtaking us; the caller will try again */
    return 0;
}

int sandbox_output_read(struct sandbox_output *o, enum sandbox_stream s, uint64_t *pos, void *dst,
                        size_t n, size_t *ret_n, struct err *e)
{
    REQUIRE(n >= SANDBOX_READ_MIN);
    if (!has_streams(o)) {
        return err_set(e, -ENOENT, "cannot open the run's output");
    }
    if (s == SANDBOX_STDERR) {
        return read_log(o, pos, dst, n, ret_n, e);
    }
    ssize_t got = body_pread(&o->parts[SANDBOX_PART_STDOUT], dst, n, *pos);
    if (got < 0) {
        return err_set(e, (int)got, "cannot read the run's output");
    }
    *pos += (uint64_t)got;
    *ret_n = (size_t)got;
    return 0;
}

/* ---- both streams, ordered by time ---- */

static bool index_read(const struct sandbox_output *o, uint64_t entry, enum sandbox_stream *ret_s,
                       int64_t *ret_wall_us, uint64_t *ret_offset)
{
    uint8_t bytes[INDEX_ENTRY];
    if (body_pread(&o->parts[SANDBOX_PART_INDEX], bytes, sizeof(bytes), entry * INDEX_ENTRY) !=
        (ssize_t)sizeof(bytes)) {
        return false;
    }
    sandbox_index_entry_decode(bytes, ret_s, ret_wall_us, ret_offset);
    return true;
}

/* Returns the offset in stream s where the bytes of index entry m->entry end: the offset in that
 * stream's next entry, or UINT64_MAX if there is none. The next entry may be far away and is needed
 * for every chunk, so the search resumes at m->next. */
static uint64_t index_end(const struct sandbox_output *o, struct sandbox_merge *m,
                          enum sandbox_stream s)
{
    enum sandbox_stream other;
    int64_t wall;
    uint64_t offset;
    m->next = m->next > m->entry ? m->next : m->entry + 1;
    for (; index_read(o, m->next, &other, &wall, &offset); m->next++) {
        if (other == s) {
            return offset;
        }
    }
    return UINT64_MAX;
}

/* Reads the next bytes of one stream, up to offset `end`. */
static int merge_take(struct sandbox_output *o, struct sandbox_merge *m, enum sandbox_stream s,
                      uint64_t end, void *dst, size_t n, size_t *ret_n, struct err *e)
{
    uint64_t left = end - m->pos[s];
    size_t want = left < n ? (size_t)left : n;
    size_t ask = want < SANDBOX_READ_MIN ? SANDBOX_READ_MIN : want;
    uint64_t pos = m->pos[s];
    int rc = sandbox_output_read(o, s, &pos, dst, ask, ret_n, e);
    if (rc < 0) {
        return rc;
    }
    if (pos == m->pos[s] + *ret_n && *ret_n > want) {
        /* We read more than `want`, and it is not a "bytes left out" marker: cut it at `end`. */
        pos = m->pos[s] + want;
        *ret_n = want;
    }
    m->pos[s] = *ret_n > 0 ? pos : m->pos[s];
    return 0;
}

int sandbox_output_merge(struct sandbox_output *o, struct sandbox_merge *m, void *dst, size_t n,
                         size_t *ret_n, enum sandbox_stream *ret_stream, int64_t *ret_wall_us,
                         struct err *e)
{
    enum sandbox_stream next;
    int64_t wall;
    uint64_t offset;
    *ret_n = 0;
    for (; index_read(o, m->entry, ret_stream, ret_wall_us, &offset); m->entry++, m->next = 0) {
        uint64_t end = index_end(o, m, *ret_stream);
        if (m->pos[*ret_stream] >= end) {
            continue; /* this entry's bytes were already returned */
        }
        int rc = merge_take(o, m, *ret_stream, end, dst, n, ret_n, e);
        if (rc < 0 || *ret_n > 0) {
            return rc;
        }
        if (end == UINT64_MAX && !index_read(o, m->entry + 1, &next, &wall, &offset)) {
            /* This is the last entry, and it has no more bytes for now. The other stream's last
             * entry comes earlier in the index but may have grown, so try that stream. */
            *ret_stream = *ret_stream == SANDBOX_STDOUT ? SANDBOX_STDERR : SANDBOX_STDOUT;
            return merge_take(o, m, *ret_stream, UINT64_MAX, dst, n, ret_n, e);
        }
    }
    return 0;
}

int sandbox_output_timed(struct sandbox_output *o, enum sandbox_stream s, struct sandbox_merge *m,
                         void *dst, size_t n, size_t *ret_n, int64_t *ret_wall_us, struct err *e)
{
    enum sandbox_stream marked;
    uint64_t offset;
    for (; index_read(o, m->entry, &marked, ret_wall_us, &offset); m->entry++, m->next = 0) {
        uint64_t end = marked == s ? index_end(o, m, s) : 0;
        if (m->pos[s] < end) {
            return merge_take(o, m, s, end, dst, n, ret_n, e);
        }
    }
    *ret_wall_us = sys_wall_us(); /* the stream's first index entry is not written yet */
    return merge_take(o, m, s, UINT64_MAX, dst, n, ret_n, e);
}

int sandbox_output_seek(struct sandbox_output *o, enum sandbox_stream s, int64_t wall_us,
                        uint64_t *ret_pos, struct err *e)
{
    uint64_t n = body_size(&o->parts[SANDBOX_PART_INDEX]) / INDEX_ENTRY;
    enum sandbox_stream got;
    int64_t wall;
    uint64_t offset;
    if (!body_exists(&o->parts[SANDBOX_PART_INDEX])) {
        return err_set(e, -ENOENT, "cannot open the index of the run's log");
    }
    for (uint64_t i = 0; i < n && index_read(o, i, &got, &wall, &offset); i++) {
        if (got == s && wall >= wall_us) {
            *ret_pos = offset;
            return 0;
        }
    }
    struct log_state st = log_state(o, s);
    *ret_pos = st.total;
    return 0;
}
