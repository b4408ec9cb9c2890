/* Appends to the audit trail's files, rotates them, and searches them. */
#include "agent/api/sys_trail.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/map.h"
#include "common/mem.h"
#include "common/sys/sys.h"

#define OPEN_END "+now" /* suffix of a file that is still appended to; sorts after every id */
#define CALLS "calls-"
#define REFUSED "refused"
enum { FILES = 64, FILE_MAX = 1 << 30 };
enum { NAME_CAP = API_TRAIL_NAME_CAP, PREFIX_SHOWN = 32 };

/* ---- the folder ---- */

/* The trail's files sorted by name, so that the files of each series (see series_name()) are
 * contiguous, oldest first. */
struct listing {
    struct dirent **v;
    int len;
};

static int is_file(const struct dirent *d)
{
    return strchr(d->d_name, '+') != NULL;
}

static int by_name(const struct dirent **a, const struct dirent **b)
{
    return strcmp((*a)->d_name, (*b)->d_name);
}

static int listing_read(int dir, struct listing *l)
{
    l->len = scandirat(dir, ".", &l->v, is_file, by_name);
    return l->len < 0 ? -errno : 0;
}

static void listing_release(struct listing *l)
{
    for (int i = 0; i < l->len; i++) {
        free(l->v[i]);
    }
    free((void *)l->v);
}
#define AUTO_LISTING __attribute__((cleanup(listing_release)))

static bool is_same_series(const struct dirent *a, const struct dirent *b)
{
    return strncmp(a->d_name, b->d_name, strcspn(a->d_name, "+") + 1) == 0;
}

/* The files of release 0.4.0 have acts and calls together, and count as acts. */
static bool holds_acts(struct str name)
{
    return !str_starts(name, CALLS) && !str_starts(name, REFUSED);
}

/* ---- writing ---- */

/* If the trail's files exceed bytes_max, removes one as sys_trail.h says and returns 1. Returns 0
 * if all files fit, or -Exxx. */
static int drop_one(int dir, uint64_t bytes_max)
{
    AUTO_LISTING struct listing l = { NULL, 0 };
    const int rc = listing_read(dir, &l);
    struct half {
        uint64_t bytes, largest_bytes;
        int oldest; /* the first file of the largest series */
    } acts = { 0 }, calls = { 0 };
    uint64_t series = 0;

    for (int i = 0, first = 0; i < l.len; i++) {
        struct half *h = holds_acts(str_of(l.v[i]->d_name)) ? &acts : &calls;
        struct stat st = { .st_size = 0 };
        (void)fstatat(dir, l.v[i]->d_name, &st, 0);
        first = is_same_series(l.v[first], l.v[i]) ? first : i;
        series = (first == i ? 0 : series) + (uint64_t)st.st_size;
        h->bytes += (uint64_t)st.st_size;
        if (series > h->largest_bytes) {
            h->largest_bytes = series;
            h->oldest = first;
        }
    }
    if (rc != 0 || acts.bytes + calls.bytes <= bytes_max) {
        return rc;
    }
    const int oldest = acts.bytes > calls.bytes ? acts.oldest : calls.oldest;
    return unlinkat(dir, l.v[oldest]->d_name, 0) == 0 ? 1 : -errno;
}

/* Each token prefix has its own series. So have anonymous and refused requests, so that they cannot
 * push other records out. */
static const char *choose_series(const struct api_audit_record *r)
{
    const bool is_call = r->kind == API_AUDIT_CALL;

    if (r->prefix[0] != '\0') {
        return is_call ? CALLS "prefix-" : "prefix-";
    }
    if (r->status == 401 || r->status == 403) {
        return REFUSED;
    }
    if (r->kind == API_AUDIT_ADMIN) {
        return "admin";
    }
    if (r->token[0] != '\0') {
        return is_call ? CALLS "operator" : "operator";
    }
    return is_call ? CALLS "anyone" : "anyone";
}

/* Builds the name of the record's file: its series, then `end`. */
static void series_name(const struct api_audit_record *r, const char *end, char dst[NAME_CAP])
{
    const size_t len = strlen(r->prefix);
    char hash[24] = "";

    if (len > PREFIX_SHOWN) {
        (void)snprintf(hash, sizeof hash, "~%016llx",
                       (unsigned long long)map_hash(0, 0, r->prefix, len));
    }
    (void)snprintf(dst, NAME_CAP, "%s%.*s%s%s", choose_series(r), PREFIX_SHOWN, r->prefix, hash,
                   end);
    for (char *slash; (slash = strchr(dst, '/')) != NULL;) {
        *slash = '%';
    }
}

/* Where a record goes. In api_trail.held it is followed by the record's line. */
struct entry {
    char name[NAME_CAP];
    char closed[NAME_CAP]; /* the file's next name, if this record fills it */
    size_t len;
};

static int format_entry(const struct api_audit_record *r, struct entry *ret, struct buf *line)
{
    char end[1 + ULID_TEXT_CAP] = "+";

    api_audit_write(line, r);
    *ret = (struct entry){ .len = line->len };
    ulid_format(r->id, end + 1);
    series_name(r, OPEN_END, ret->name);
    series_name(r, end, ret->closed);
    return buf_error(line);
}

static int write_entry(struct api_trail *t, uint64_t bytes_max, const struct entry *x,
                       const void *line)
{
    const uint64_t file_max = bytes_max / FILES;
    AUTO_FD int fd = openat(t->dir, x->name, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
    int rc = fd < 0 ? -errno : sys_write_full(fd, line, x->len);
    int dropped = 0;

    if (rc == 0 && (uint64_t)lseek(fd, 0, SEEK_CUR) >= file_max) {
        rc = renameat(t->dir, x->name, t->dir, x->closed) == 0 ? 0 : -errno;
    }
    t->unchecked += x->len;
    if (rc == 0 && t->unchecked >= file_max) {
        t->unchecked = 0;
        while ((rc = drop_one(t->dir, bytes_max - file_max)) == 1) {
            dropped++;
        }
    }
    return rc < 0 ? rc : dropped;
}

int api_trail_append(struct api_trail *t, uint64_t bytes_max, const struct api_audit_record *r)
{
    AUTO_BUF struct buf line = BUF_INIT(API_AUDIT_LINE_MAX);
    struct entry x;
    const int rc = format_entry(r, &x, &line);

    return rc != 0 ? rc : write_entry(t, bytes_max, &x, line.data);
}

int api_trail_hold(struct api_trail *t, const struct api_audit_record *r)
{
    AUTO_BUF struct buf line = BUF_INIT(API_AUDIT_LINE_MAX);
    struct entry x;
    int rc = format_entry(r, &x, &line);

    if (rc == 0 && buf_reserve(&t->held, sizeof x + x.len) == NULL) {
        return buf_error(&t->held);
    }
    rc = rc != 0 ? rc : buf_add(&t->held, &x, sizeof x);
    return rc != 0 ? rc : buf_add(&t->held, line.data, x.len);
}

int api_trail_flush(struct api_trail *t, uint64_t bytes_max)
{
    AUTO_BUF struct buf held = t->held;
    struct entry x;
    int dropped = 0;

    buf_init(&t->held, held.max);
    for (size_t at = 0; at < held.len; at += sizeof x + x.len) {
        memcpy(&x, held.data + at, sizeof x);
        const int rc = write_entry(t, bytes_max, &x, held.data + at + sizeof x);
        if (rc < 0) {
            return rc;
        }
        dropped += rc;
    }
    return dropped;
}

/* ---- moving acts to another node ---- */

/* Names the open file of the series that `file` belongs to, and its name once closed at `id`. */
static int name_entry(struct str file, struct ulid id, struct entry *x)
{
    char text[ULID_TEXT_CAP];
    struct str series;

    if (!str_split(&file, '+', &series) || series.n + 1 + sizeof text > NAME_CAP) {
        return -EINVAL;
    }
    ulid_format(id, text);
    (void)snprintf(x->name, NAME_CAP, "%.*s" OPEN_END, STR_ARG(series));
    (void)snprintf(x->closed, NAME_CAP, "%.*s+%s", STR_ARG(series), text);
    return 0;
}

static bool is_closed_acts(struct str name)
{
    struct str series;
    struct ulid last;

    return holds_acts(name) && str_split(&name, '+', &series) && str_rfind(series, '/') < 0 &&
           str_rfind(series, '\0') < 0 && ulid_parse(name, &last) == 0;
}

int api_trail_close_acts(int dir, struct ulid now)
{
    AUTO_LISTING struct listing l = { NULL, 0 };
    int rc = listing_read(dir, &l);

    for (int i = 0; rc == 0 && i < l.len; i++) {
        const struct str name = str_of(l.v[i]->d_name);
        struct entry x;
        if (holds_acts(name) && str_ends(name, OPEN_END) && name_entry(name, now, &x) == 0) {
            rc = renameat(dir, x.name, dir, x.closed) == 0 ? 0 : -errno;
        }
    }
    return rc;
}

/* Points the cursor at the first closed file of acts. Returns 1, 0 if there is none, or -Exxx. */
static int find_closed_acts(int dir, struct api_trail_cursor *at)
{
    AUTO_LISTING struct listing l = { NULL, 0 };
    const int rc = listing_read(dir, &l);

    *at = (struct api_trail_cursor){ .moved = 0 };
    for (int i = 0; i < l.len; i++) {
        const struct str name = str_of(l.v[i]->d_name);
        if (name.n < sizeof at->name && is_closed_acts(name)) {
            (void)str_copy(at->name, sizeof at->name, name);
            return 1;
        }
    }
    return rc;
}

/* Returns 1 with a chunk in `out`, 0 at the file's end or if the file was dropped, or -Exxx. */
static int read_at_cursor(int dir, struct api_trail_cursor *at, struct buf *out)
{
    enum { TEXT_MAX = API_TRAIL_CHUNK_MAX - NAME_CAP - 1 };
    AUTO_FD int fd = openat(dir, at->name, O_RDONLY | O_CLOEXEC);

    if (fd < 0) {
        return errno == ENOENT ? 0 : -errno;
    }
    AUTO_MEM char *text = mem_alloc(TEXT_MAX);
    const ssize_t got = pread(fd, text, TEXT_MAX, (off_t)at->moved);
    if (got <= 0) {
        return got < 0 ? -errno : 0;
    }
    const ptrdiff_t newline = str_rfind((struct str){ text, (size_t)got }, '\n');
    const size_t len = newline >= 0 ? (size_t)newline + 1 : (size_t)got;
    at->read = at->moved + len;
    (void)buf_addf(out, "%s\n", at->name);
    (void)buf_add(out, text, len);
    (void)buf_adds(out, newline >= 0 ? "" : "\n");
    return buf_error(out) != 0 ? buf_error(out) : 1;
}

int api_trail_read_chunk(int dir, struct api_trail_cursor *at, struct buf *out)
{
    int rc = at->name[0] != '\0' ? 1 : find_closed_acts(dir, at);

    while (rc == 1 && (rc = read_at_cursor(dir, at, out)) == 0) {
        if (unlinkat(dir, at->name, 0) != 0 && errno != ENOENT) {
            return -errno;
        }
        rc = find_closed_acts(dir, at);
    }
    return rc;
}

int api_trail_add_chunk(struct api_trail *t, uint64_t bytes_max, struct str chunk, struct ulid now,
                        int *ret_fd)
{
    struct str name;
    struct entry x;

    if (!str_split(&chunk, '\n', &name) || !is_closed_acts(name) ||
        name_entry(name, now, &x) != 0) {
        return -EINVAL;
    }
    x.len = chunk.n;
    AUTO_FD int fd = openat(t->dir, x.name, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    const int rc = fd < 0 ? -errno : write_entry(t, bytes_max, &x, chunk.p);
    if (rc >= 0) {
        *ret_fd = fd_take(&fd);
    }
    return rc;
}

/* ---- searching ---- */

/* The newest matching records so far: up to the limit, plus one to tell whether there are more. */
struct found {
    struct hit {
        struct ulid id;
        char *line;
    } * v;
    size_t len, cap;
};

static void found_release(struct found *f)
{
    for (size_t i = 0; i < f->len; i++) {
        mem_free(f->v[i].line);
    }
    mem_free(f->v);
}

static void found_add(struct found *f, struct ulid id, struct str line)
{
    /* A chunk that was sent again has left its records twice. */
    for (size_t i = f->len; i > 0 && ulid_cmp(f->v[i - 1].id, id) <= 0; i--) {
        if (ulid_eq(f->v[i - 1].id, id)) {
            return;
        }
    }
    char *copy = mem_strndup(line.p, line.n);
    if (f->len == f->cap) {
        mem_free(f->v[--f->len].line);
    }
    size_t at = f->len++;
    for (; at > 0 && ulid_cmp(f->v[at - 1].id, id) < 0; at--) {
        f->v[at] = f->v[at - 1];
    }
    f->v[at] = (struct hit){ id, copy };
}

static bool is_too_old(const struct api_audit_filter *filter, const struct found *f, struct ulid id)
{
    return (int64_t)ulid_ms(id) < filter->since_us / 1000 ||
           (f->len == f->cap && ulid_cmp(id, f->v[f->len - 1].id) <= 0);
}

/* Searches from the last line backwards. A record that a full disk cut short has no newline, so
 * only the last record on a line is used. */
static void search_text(struct str text, const struct api_audit_filter *filter, struct found *f)
{
    while (text.n != 0) {
        const ptrdiff_t at = str_rfind(text, '\n');
        struct str line = str_slice(text, (size_t)(at + 1), text.n);
        const char *last = line.n != 0 ? memmem(line.p + 1, line.n - 1, "{\"id\":", 6) : NULL;
        struct ulid id;
        line = last != NULL ? str_slice(line, (size_t)(last - line.p), line.n) : line;
        text.n = at > 0 ? (size_t)at : 0;
        if (api_audit_id(line, &id) && !is_too_old(filter, f, id) &&
            (ulid_is_zero(filter->before) || ulid_cmp(id, filter->before) < 0) &&
            api_audit_matches(filter, line)) {
            found_add(f, id, line);
        }
    }
}

int api_trail_search(int dir, const struct api_audit_filter *f, struct buf *out)
{
    AUTO_LISTING struct listing l = { NULL, 0 };
    __attribute__((cleanup(found_release))) struct found found = {
        .v = mem_calloc(f->limit + 1, sizeof *found.v), .cap = f->limit + 1
    };
    int rc = listing_read(dir, &l);
    struct json_w w;

    for (int i = l.len - 1; rc == 0 && i >= 0; i--) {
        AUTO_BUF struct buf text = BUF_INIT(FILE_MAX);
        struct ulid last;
        if (ulid_parse(str_of(strchr(l.v[i]->d_name, '+') + 1), &last) != 0 ||
            !is_too_old(f, &found, last)) {
            rc = sys_read_file(dir, l.v[i]->d_name, FILE_MAX, &text, NULL);
            if (rc == 0) {
                search_text(buf_str(&text), f, &found);
            }
            rc = rc == -ENOENT ? 0 : rc;
        }
    }
    json_w_begin(&w, out);
    json_kv_arr(&w, "records");
    for (size_t i = 0; i < found.len && i < f->limit; i++) {
        json_w_raw(&w, str_of(found.v[i].line));
    }
    json_w_end(&w);
    json_kv_bool(&w, "more", found.len > f->limit);
    json_w_end(&w);
    return rc;
}
