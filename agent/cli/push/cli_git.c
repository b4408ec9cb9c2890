#include "agent/cli/push/cli_git.h"

#include <errno.h>
#include <limits.h>
#include <openssl/evp.h>
#include <string.h>

#include "common/cur.h"
#include "common/digest.h"

enum { HASH_AT = 40, FLAG_EXTENDED = 0x4000, ENTRY_ALIGN = 8, VARINT_MORE = 0x80 };

struct parser {
    struct cur in;
    uint32_t version;
    size_t hash_len;
    char path[PATH_MAX]; /* of the last entry */
    size_t path_len;
    struct str hash; /* of the last entry */
};

/* An index of version 4 stores a path as the previous path, less n bytes at its end, plus a new
 * ending. Reads that n. */
static size_t read_dropped(struct cur *in)
{
    unsigned byte = cur_u8(in);
    size_t n = byte % VARINT_MORE;

    while (byte >= VARINT_MORE && n < PATH_MAX) {
        byte = cur_u8(in);
        n = (n + 1) * VARINT_MORE + byte % VARINT_MORE;
    }
    return n;
}

static bool read_entry(struct parser *p)
{
    const size_t left_before = cur_left(&p->in);

    cur_skip(&p->in, HASH_AT);
    p->hash = cur_bytes(&p->in, p->hash_len);
    if ((cur_be16(&p->in) & FLAG_EXTENDED) != 0) {
        (void)cur_be16(&p->in);
    }
    const size_t dropped = p->version == 4 ? read_dropped(&p->in) : p->path_len;
    if (dropped > p->path_len) {
        return false;
    }
    p->path_len -= dropped;
    while ((p->path[p->path_len] = (char)cur_u8(&p->in)) != '\0') {
        if (++p->path_len == sizeof p->path) {
            return false;
        }
    }
    if (p->version != 4) {
        const size_t used = left_before - cur_left(&p->in);
        cur_skip(&p->in, (ENTRY_ALIGN - used % ENTRY_ALIGN) % ENTRY_ALIGN);
    }
    return cur_ok(&p->in);
}

/* Reads the rest of a git index after its file entries. Fails if it is split or truncated. */
static int check_trailer(struct parser *p, struct err *e)
{
    while (cur_ok(&p->in) && cur_left(&p->in) > p->hash_len) {
        if (str_eqs(cur_bytes(&p->in, 4), "link")) {
            return err_say(e, -ENOTSUP, "it is split; run 'git update-index --no-split-index'");
        }
        cur_skip(&p->in, cur_be32(&p->in));
    }
    cur_skip(&p->in, p->hash_len);
    return cur_ok(&p->in) ? 0 : err_say(e, -EINVAL, "it is damaged");
}

static int read_index(struct parser *p, struct cli_git_index *ret, struct err *e)
{
    const bool is_index = str_eqs(cur_bytes(&p->in, 4), "DIRC");

    p->version = cur_be32(&p->in);
    if (!is_index || p->version < 2 || p->version > 4) {
        return err_say(e, -EINVAL, "it is not an index of version 2, 3 or 4");
    }
    for (uint32_t n = cur_be32(&p->in); n > 0; n--) {
        if (!read_entry(p)) {
            return err_say(e, -EINVAL, "it is damaged");
        }
        int rc = buf_add(&ret->offsets, &ret->text.len, sizeof ret->text.len);
        rc = rc != 0 ? rc : buf_add(&ret->text, p->path, p->path_len + 1);
        rc = rc != 0 ? rc : buf_addstr(&ret->text, p->hash);
        if (rc != 0) {
            return err_set(e, rc, "cannot list its paths");
        }
    }
    return check_trailer(p, e);
}

int cli_git_index_parse(struct str file, size_t hash_len, struct cli_git_index *ret, struct err *e)
{
    struct parser p = { .hash_len = hash_len };

    cur_init(&p.in, file.p, file.n);
    *ret = (struct cli_git_index){ BUF_INIT(CLI_GIT_INDEX_MAX), BUF_INIT(CLI_GIT_INDEX_MAX),
                                   hash_len };
    const int rc = read_index(&p, ret, e);
    if (rc != 0) {
        cli_git_index_release(ret);
    }
    return rc;
}

void cli_git_index_release(struct cli_git_index *index)
{
    buf_release(&index->text);
    buf_release(&index->offsets);
}

/* Returns a path that begins with `start` and then has the byte `next`, or NULL. */
static const char *search_paths(const struct cli_git_index *index, struct str start, char next)
{
    const size_t *offsets = (const void *)index->offsets.data;

    for (size_t low = 0, high = index->offsets.len / sizeof *offsets; low < high;) {
        const size_t middle = low + (high - low) / 2;
        const char *path = index->text.data + offsets[middle];
        int order = strncmp(path, start.p, start.n);
        order = order != 0 ? order : (unsigned char)path[start.n] - next;
        if (order == 0) {
            return path;
        }
        if (order < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return NULL;
}

bool cli_git_index_has(const struct cli_git_index *index, struct str path)
{
    return search_paths(index, path, '\0') != NULL || search_paths(index, path, '/') != NULL;
}

struct cli_git_file cli_git_index_find(const struct cli_git_index *index, struct str path)
{
    const char *found = search_paths(index, path, '\0');

    return (struct cli_git_file){ found != NULL
                                      ? (struct str){ found + path.n + 1, index->hash_len }
                                      : STR("") };
}

static bool is_object_name(struct str hash, struct str content)
{
    AUTO_BUF struct buf blob = BUF_INIT(CLI_GIT_INDEX_MAX);
    unsigned char own[EVP_MAX_MD_SIZE];
    size_t len = 0;

    (void)buf_addf(&blob, "blob %zu%c", content.n, '\0');
    (void)buf_addstr(&blob, content);
    return EVP_Q_digest(NULL, hash.n == CLI_GIT_SHA1 ? "SHA1" : "SHA256", NULL, blob.data, blob.len,
                        own, &len) == 1 &&
           str_eq(hash, (struct str){ (const char *)own, len });
}

bool cli_git_file_has_content(struct cli_git_file file, struct str content)
{
    AUTO_BUF struct buf with_lf = BUF_INIT(CLI_GIT_INDEX_MAX);
    AUTO_BUF struct buf pointer = BUF_INIT(CLI_GIT_INDEX_MAX);
    struct digest digest = { .algo = DIGEST_NONE };

    for (size_t i = 0; i < content.n; i++) {
        if (!str_starts(str_slice(content, i, 2), "\r\n")) {
            (void)buf_addc(&with_lf, content.p[i]);
        }
    }
    digest_of(DIGEST_SHA256, content.p, content.n, &digest);
    (void)buf_addf(&pointer, "version https://git-lfs.github.com/spec/v1\noid %s\nsize %zu\n",
                   DIGEST_TEXT(&digest), content.n);
    return is_object_name(file.hash, content) || is_object_name(file.hash, buf_str(&with_lf)) ||
           is_object_name(file.hash, buf_str(&pointer));
}

struct str cli_git_config_get(struct str file, const char *key, struct str otherwise)
{
    struct str line;
    struct str name;

    while (str_split(&file, '\n', &line)) {
        if (str_split(&line, '=', &name) && str_ieqs(str_trim(name), key)) {
            line = str_trim(line);
            const bool is_quoted = str_starts(line, "\"");
            line = str_slice(line, is_quoted ? 1 : 0, SIZE_MAX);
            otherwise = str_trim(str_slice(line, 0, (size_t)str_find(line, is_quoted ? '"' : '#')));
        }
    }
    return otherwise;
}
