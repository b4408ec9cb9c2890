/* Lists and searches the tar file of an attempt's results; see results.h. */
#include <errno.h>
#include <stdio.h>

#include "agent/base/results.h"
#include "agent/image/image.h"
#include "agent/image/tar.h"
#include "common/base64.h"
#include "common/ids.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { CHUNK = 64 * 1024, LINKS_MAX = 8, SHOWN_MAX = 150 };

/* Called with each tar entry and the offset of its content. A result other than 0 ends the walk. */
typedef int entry_fn(void *arg, const struct image_tar_entry *entry, uint64_t at);

static int walk_with(struct image_tar *t, int fd, char *piece, entry_fn *fn, void *arg,
                     struct err *e)
{
    struct str rest = { piece, 0 };
    uint64_t at = 0;
    uint64_t content_end = 0;

    for (;;) {
        if (rest.n == 0) {
            /* If the whole next chunk lies within a file's content, skip the read and feed the
             * buffer as it is: the tar parser only counts content bytes. */
            ssize_t n = content_end >= at + CHUNK ? CHUNK : sys_pread_full(fd, piece, CHUNK, at);
            if (n <= 0) {
                return n < 0 ? err_set(e, (int)n, "cannot read the results")
                             : image_tar_finish(t, e);
            }
            rest = (struct str){ piece, (size_t)n };
        }
        struct str data;
        size_t used = 0;
        int rc = image_tar_feed(t, rest.p, rest.n, &used, &data, e);
        if (rc < 0 || rc == IMAGE_TAR_END) {
            return rc < 0 ? rc : 0;
        }
        rest = str_slice(rest, used, rest.n);
        at += used;
        if (rc == IMAGE_TAR_ENTRY) {
            content_end = at + image_tar_entry(t)->stored;
            if ((rc = fn(arg, image_tar_entry(t), at)) != 0) {
                return rc;
            }
        }
    }
}

static int walk(int fd, entry_fn *fn, void *arg, struct err *e)
{
    AUTO_IMAGE_TAR struct image_tar *t = image_tar_new();
    AUTO_MEM char *piece = mem_alloc(CHUNK);

    return walk_with(t, fd, piece, fn, arg, e);
}

/* Strips the final slash that a directory's name has in the tar file. */
static struct str unslashed(struct str path)
{
    return str_ends(path, "/") ? str_slice(path, 0, path.n - 1) : path;
}

/* JSON cannot hold a name that is not UTF-8, so its bytes are added in base64. */
static int add_exact_name(struct json_w *w, const char *key, struct str name)
{
    AUTO_BUF struct buf coded = BUF_INIT(2 * IMAGE_TAR_PATH_MAX);

    if (str_is_utf8(name)) {
        return 0;
    }
    const int rc = base64_encode(&coded, name.p, name.n);
    json_kv_str(w, key, buf_str(&coded));
    return rc;
}

static int list_one(void *arg, const struct image_tar_entry *entry, uint64_t at)
{
    struct json_w *w = arg;
    char text[TIME_TEXT_CAP];
    const int64_t last_s = INT64_C(253402300799); /* RFC 3339 ends with the year 9999 */

    json_w_obj(w);
    json_kv_str(w, "path", unslashed(entry->path));
    int rc = add_exact_name(w, "path_base64", unslashed(entry->path));
    json_kv_cstr(w, "type",
                 entry->type == IMAGE_TAR_DIR       ? "directory"
                 : entry->type == IMAGE_TAR_SYMLINK ? "link"
                                                    : "file");
    json_kv_u64(w, "size", entry->size);
    (void)snprintf(text, sizeof text, "%04o", (unsigned)entry->mode);
    json_kv_cstr(w, "mode", text);
    const int64_t s = entry->mtime_s < 0 ? 0 : entry->mtime_s < last_s ? entry->mtime_s : last_s;
    json_kv_cstr(w, "modified_at", time_format(s * 1000000, text));
    if (entry->type == IMAGE_TAR_SYMLINK) {
        json_kv_str(w, "target", entry->link);
        rc = rc == 0 ? add_exact_name(w, "target_base64", entry->link) : rc;
    }
    json_w_end(w);
    return rc;
}

int files_results_list(int tar_fd, struct json_w *w, struct err *e)
{
    return walk(tar_fd, list_one, w, e);
}

struct search {
    struct buf path;
    enum image_tar_type type;
    uint64_t at, bytes;
};

/* An entry_fn that stops the walk (returns 1) at the entry whose path is s->path, or at a link in
 * that path, and records its type and position. A link is replaced in s->path by its target, for
 * the next walk. */
static int find_one(void *arg, const struct image_tar_entry *entry, uint64_t at)
{
    struct search *s = arg;
    const struct str name = unslashed(entry->path);
    const struct str below = str_slice(buf_str(&s->path), name.n, SIZE_MAX);
    const bool is_link = entry->type == IMAGE_TAR_SYMLINK;
    char target[IMAGE_PATH_MAX];
    char rest[IMAGE_PATH_MAX];

    if (!str_eq(name, str_slice(buf_str(&s->path), 0, name.n)) ||
        (below.n != 0 && !(is_link && below.p[0] == '/'))) {
        return 0;
    }
    s->type = entry->type;
    s->at = at;
    s->bytes = entry->stored;
    if (!is_link) {
        return 1;
    }
    if (image_archive_link(entry->path.p, entry->link, target) != 0 ||
        str_copy(rest, sizeof rest, str_slice(below, target[0] == '\0' ? 1 : 0, SIZE_MAX)) != 0) {
        return 0;
    }
    buf_reset(&s->path);
    (void)buf_addf(&s->path, "%s%s", target, rest);
    return 1;
}

int files_results_find(int tar_fd, struct str path, uint64_t *ret_at, uint64_t *ret_bytes,
                       struct err *e)
{
    struct search s = { .path = BUF_INIT(4 * IMAGE_TAR_PATH_MAX), .type = IMAGE_TAR_SYMLINK };
    const struct str shown = str_slice(path, 0, SHOWN_MAX);
    int rc = 1;

    (void)buf_addstr(&s.path, unslashed(path));
    for (int i = 0; rc == 1 && s.type == IMAGE_TAR_SYMLINK && i <= LINKS_MAX; i++) {
        rc = buf_error(&s.path) != 0 ? err_set(e, buf_error(&s.path), "cannot read the results")
                                     : walk(tar_fd, find_one, &s, e);
    }
    buf_release(&s.path);
    if (rc <= 0) {
        return rc < 0 ? rc : err_say(e, -ENOENT, "the run left no file '%.*s'", STR_ARG(shown));
    }
    if (s.type == IMAGE_TAR_SYMLINK) {
        return err_say(e, -ELOOP, "'%.*s' leads through too many links", STR_ARG(shown));
    }
    if (s.type != IMAGE_TAR_FILE) {
        return err_say(e, -EISDIR, "'%.*s' is a directory", STR_ARG(shown));
    }
    *ret_at = s.at;
    *ret_bytes = s.bytes;
    return 0;
}
