#include "agent/cli/push/sys_install_files.h"

#include <errno.h>
#include <fcntl.h>

#include "agent/image/extend.h"
#include "agent/image/tar.h"
#include "common/map.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { DIGITS = 16, RECORD = 2 * DIGITS, NAMED_MAX = 6, CHUNK = 64 * 1024 };

#define ANY_CONTENT "----------------"
#define DIRECTORY "////////////////"
/* These hold installed packages only, so the folder must have no copy of them. */
#define PACKAGE_DIRS "node_modules .venv"
/* Package managers rewrite these without changing what the job runs. */
#define NOT_COMPARED \
    "package.json package-lock.json npm-shrinkwrap.json yarn.lock pnpm-lock.yaml uv.lock *.pyc " \
    "install-state.gz"

static void hash_path(struct str path, char dst[DIGITS + 1])
{
    uint64_t hash = map_hash(0, 0, path.p, path.n);

    for (size_t i = 0; i < DIGITS; i++, hash >>= 4) {
        dst[i] = "0123456789abcdef"[hash & 15];
    }
    dst[DIGITS] = '\0';
}

static struct str finish_content(struct digest_ctx *hash, char text[DIGEST_TEXT_CAP])
{
    struct digest content;

    digest_ctx_final(hash, &content);
    return (struct str){ digest_hex(&content, text), DIGITS };
}

/* ---- the install's files ---- */

struct listing {
    struct buf *out;
    struct digest_ctx *hash;
    bool is_in_file; /* the last record still lacks its content */
};

static void finish_record(struct listing *l)
{
    char text[DIGEST_TEXT_CAP];

    if (l->is_in_file) {
        (void)buf_addstr(l->out, finish_content(l->hash, text));
    }
    l->is_in_file = false;
}

/* Returns the start of the path that gets a record: all of it, or a directory of packages. */
static struct str shorten_path(struct str path)
{
    struct str name;

    for (struct str rest = path; str_split(&rest, '/', &name);) {
        if (str_among(name, PACKAGE_DIRS)) {
            return str_slice(path, 0, (size_t)(name.p - path.p) + name.n);
        }
    }
    return path;
}

/* Returns the part of a path of the layer that lies below `at`, or "". It points into `name`. */
static struct str find_in_folder(struct str path, struct str at, char name[IMAGE_PATH_MAX])
{
    if (image_archive_name(path, name) != 0 || !str_eq(str_slice(str_of(name), 0, at.n), at) ||
        (at.n != 0 && name[at.n] != '/')) {
        return STR("");
    }
    return str_of(name + (at.n != 0 ? at.n + 1 : 0));
}

static void start_record(struct listing *l, const struct image_tar_entry *t, struct str at)
{
    char name[IMAGE_PATH_MAX];
    char key[DIGITS + 1];
    const struct str path = find_in_folder(t->path, at, name);
    const struct str base = str_base_name(path);
    const struct str listed = shorten_path(path);

    finish_record(l);
    hash_path(listed, key);
    if (path.n == 0 || str_matches(base, STR(NOT_COMPARED)) ||
        (t->type == IMAGE_TAR_DIR && str_among(base, PACKAGE_DIRS)) ||
        (l->out->len >= RECORD &&
         str_eqs(str_slice(buf_str(l->out), l->out->len - RECORD, DIGITS), key))) {
        return;
    }
    (void)buf_adds(l->out, key);
    if (listed.n != path.n) {
        (void)buf_adds(l->out, ANY_CONTENT);
    } else if (t->type == IMAGE_TAR_DIR) {
        (void)buf_adds(l->out, DIRECTORY);
    } else if (t->type == IMAGE_TAR_HARDLINK) {
        hash_path(find_in_folder(t->link, at, name), key);
        (void)buf_adds(l->out, key);
    } else {
        l->is_in_file = true;
        digest_ctx_update(l->hash, t->link.p, t->link.n);
    }
}

int cli_install_list_files(int layer, struct str at, struct buf *out, struct err *e)
{
    AUTO_IMAGE_TAR struct image_tar *tar = image_tar_new();
    AUTO_DIGEST_CTX struct digest_ctx *hash = digest_ctx_new(DIGEST_SHA256);
    AUTO_MEM char *piece = mem_alloc(CHUNK);
    int rc = IMAGE_TAR_MORE;

    struct listing l = { .out = out, .hash = hash };
    for (uint64_t offset = 0; rc >= 0 && rc != IMAGE_TAR_END; offset += CHUNK) {
        const ssize_t got = sys_pread_full(layer, piece, CHUNK, offset);
        if (got < 0) {
            return err_set(e, (int)got, "cannot read the layer from TMPDIR");
        }
        rc = got == 0 ? IMAGE_TAR_END : rc;
        for (size_t i = 0, used = 0; i < (size_t)got && rc >= 0 && rc != IMAGE_TAR_END; i += used) {
            struct str data = STR("");
            rc = image_tar_feed(tar, piece + i, (size_t)got - i, &used, &data, e);
            if (rc == IMAGE_TAR_ENTRY) {
                start_record(&l, image_tar_entry(tar), at);
            } else if (rc == IMAGE_TAR_DATA && l.is_in_file) {
                digest_ctx_update(hash, data.p, data.n);
            }
        }
    }
    finish_record(&l);
    if (rc < 0) {
        return err_prefix(e, "the installed layer");
    }
    return buf_error(out) == 0 ? 0 : err_set(e, buf_error(out), "cannot list the installed files");
}

int cli_install_read_files(const struct json *image, struct buf *out, struct err *e)
{
    const struct json_limits limits = { .big_numbers = true };
    const struct str text = json_slice(image, "manifest");
    AUTO_JSON struct json_doc *manifest = NULL;

    if (json_parse(text.p, text.n, &limits, &manifest, e) != 0) {
        return err_prefix(e, "the manifest of the installed layer");
    }
    const int rc = buf_addstr(
        out, json_slice(json_get(json_root(manifest), "annotations"), IMAGE_INSTALL_FILES));
    return rc == 0 ? 0 : err_set(e, rc, "cannot read the list of installed files");
}

/* ---- the folder's files ---- */

/* Has the entry this content? An unreadable file has not. */
static bool has_content(const struct cli_install_args *args, const struct cli_entry *x,
                        struct str content)
{
    AUTO_DIGEST_CTX struct digest_ctx *hash = digest_ctx_new(DIGEST_SHA256);
    AUTO_MEM char *piece = mem_alloc(CHUNK);
    char text[DIGEST_TEXT_CAP];
    ssize_t got = 0;

    if (x->type == USTAR_DIR) {
        return str_eqs(content, DIRECTORY);
    }
    if (x->type == USTAR_LINK) {
        const struct str target = cli_folder_link(args->folder, x);
        digest_ctx_update(hash, target.p, target.n);
    } else {
        AUTO_FD int fd = openat(args->fd, cli_folder_path(args->folder, x).p,
                                O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
        while ((got = fd >= 0 ? sys_read(fd, piece, CHUNK) : -1) > 0) {
            digest_ctx_update(hash, piece, (size_t)got);
        }
    }
    return got == 0 && str_eq(finish_content(hash, text), content);
}

/* Appends the first names of the entries that differ from their records. Returns the number of all,
 * or -Exxx. */
static int name_differing(const struct cli_install_args *args, const struct buf *list,
                          struct buf *out)
{
    struct map records;
    char key[DIGITS + 1];
    int count = 0;

    map_init(&records, IMAGE_MANIFEST_MAX / RECORD, 0, 0);
    for (size_t at = 0; count == 0 && at + RECORD <= list->len; at += RECORD) {
        const int rc =
            map_add(&records, str_slice(buf_str(list), at, DIGITS), list->data + at + DIGITS);
        count = rc == -EEXIST ? 0 : rc;
    }
    for (size_t i = 0; count >= 0 && i < cli_folder_len(args->folder); i++) {
        const struct cli_entry *x = cli_folder_at(args->folder, i);
        const struct str path = cli_folder_path(args->folder, x);
        hash_path(path, key);
        const char *content = map_get(&records, str_of(key));
        if (content == NULL) {
            continue;
        }
        const char *linked = map_get(&records, (struct str){ content, DIGITS });
        if (!has_content(args, x, (struct str){ linked != NULL ? linked : content, DIGITS }) &&
            count++ < NAMED_MAX) {
            (void)buf_addf(out, "%s%.200s%s", count > 1 ? ", " : "", path.p,
                           x->type == USTAR_DIR ? "/" : "");
        }
    }
    map_release(&records);
    return count;
}

int cli_install_refuse_hidden(const struct cli_install_args *args, const struct json *installed,
                              struct err *e)
{
    AUTO_BUF struct buf names = BUF_INIT(4096);
    int count = 0;

    for (const struct json *v = json_first(installed, "images"); count == 0 && v != NULL;
         v = v->next) {
        AUTO_BUF struct buf list = BUF_INIT(IMAGE_MANIFEST_MAX);
        const int rc = cli_install_read_files(v, &list, e);
        if (rc != 0) {
            return rc;
        }
        count = name_differing(args, &list, &names);
    }
    if (count > NAMED_MAX) {
        (void)buf_addf(&names, " and %d more", count - NAMED_MAX);
    }
    if (count > 0) {
        const char *ignore_file = args->folder->ignore_file;
        return err_say(e, -EEXIST,
                       "the job would get the folder's copy instead of what its install step "
                       "made: %s; delete that copy, or list it in %s%s",
                       buf_cstr(&names), ignore_file,
                       strcmp(ignore_file, ".gitignore") == 0 ? " and do not track it" : "");
    }
    return count >= 0 ? 0 : err_set(e, count, "cannot compare the folder with the installed files");
}
