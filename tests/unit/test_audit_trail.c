/* The audit trail's files: their bound, whose records go first, and the search. */
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "agent/api/sys_trail.h"
#include "common/sys/sys.h"
#include "tests/lib/cases.h"

enum { BYTES_MAX = 64 * 1024 };

static int add(struct api_trail *t, struct ulid_gen *ids, const char *token, const char *prefix)
{
    const struct api_audit_record r = { .id = ulid_next(ids, 1000, 1),
                                        .at_us = 1000000,
                                        .node = "n",
                                        .token = token,
                                        .prefix = prefix,
                                        .from = "",
                                        .via = "",
                                        .method = STR("PUT"),
                                        .path = STR("/v1/jobs/\"\xff\n"),
                                        .status = 200 };
    const int dropped = api_trail_append(t, BYTES_MAX, &r);

    assert_true(dropped >= 0);
    return dropped;
}

static size_t count(const struct api_trail *t, struct api_audit_filter f, struct ulid *ret_last)
{
    AUTO_BUF struct buf text = BUF_INIT(1 << 20);
    AUTO_JSON struct json_doc *doc = NULL;
    size_t len = 0;

    assert_int_equal(api_trail_search(t->dir, &f, &text), 0);
    assert_int_equal(json_parse(text.data, text.len, NULL, &doc, NULL), 0);
    for (const struct json *v = json_first(json_root(doc), "records"); v != NULL; v = v->next) {
        struct ulid id;
        assert_int_equal(ulid_parse(json_slice(v, "id"), &id), 0);
        assert_true(len++ == 0 || ulid_cmp(id, *ret_last) < 0);
        *ret_last = id;
    }
    return len;
}

TEST(a_busy_prefix_drops_only_its_own_records)
{
    char dir[] = "/tmp/agent-trail-XXXXXX";
    struct api_trail t = { .dir = sys_open_dir(AT_FDCWD, mkdtemp(dir), false) };
    struct api_audit_filter page = { .limit = 70 };
    struct ulid_gen ids = { .node = 1 };
    struct ulid last;
    int dropped = 0;

    for (unsigned i = 0; i < 3000; i++) {
        dropped += add(&t, &ids, i < 40 ? "root" : "busy", i < 40 ? "" : "a/b-");
    }
    AUTO_FD int fd = openat(t.dir, "operator+now", O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
    assert_int_equal(sys_write_full(fd, "{\"id\":\"00", 9), 0); /* as a full disk leaves it */
    (void)add(&t, &ids, "root", "");
    assert_int_equal(count(&t, (struct api_audit_filter){ .token = "root", .limit = 99 }, &last),
                     41);
    const size_t all = count(&t, (struct api_audit_filter){ .limit = 1000 }, &last);
    assert_true(dropped > 0 && all > BYTES_MAX / 250 && all < BYTES_MAX / 170);
    size_t paged = 0;
    for (size_t len; (len = count(&t, page, &last)) != 0; page.before = last) {
        paged += len;
    }
    assert_int_equal(paged, all);
    (void)close(t.dir);
    assert_int_equal(sys_remove_tree(AT_FDCWD, dir, NULL), 0);
}

TEST(acts_move_in_chunks_and_a_repeated_chunk_shows_once)
{
    enum { ACTS = 2000, LARGE = 64 << 20 };
    char dirs[2][32] = { "/tmp/agent-trail-XXXXXX", "/tmp/agent-trail-XXXXXX" };
    struct api_trail from = { .dir = sys_open_dir(AT_FDCWD, mkdtemp(dirs[0]), false) };
    struct api_trail to = { .dir = sys_open_dir(AT_FDCWD, mkdtemp(dirs[1]), false) };
    struct api_audit_record r = { .node = "n",
                                  .token = "t",
                                  .prefix = "",
                                  .from = "",
                                  .via = "",
                                  .method = STR("PUT"),
                                  .path = STR("/v1/jobs/j") };
    const struct api_audit_filter all = { .limit = 2 * ACTS };
    AUTO_BUF struct buf chunk = BUF_INIT(API_TRAIL_CHUNK_MAX);
    struct api_trail_cursor at = { .moved = 0 };
    struct ulid_gen ids = { .node = 1 };
    struct ulid last;
    unsigned chunks = 0;
    int fd = -1;

    for (unsigned i = 0; i <= ACTS; i++) {
        r.id = ulid_next(&ids, 1000, 1);
        r.kind = i < ACTS ? API_AUDIT_CHANGE : API_AUDIT_CALL;
        assert_int_equal(api_trail_append(&from, LARGE, &r), 0);
    }
    assert_int_equal(api_trail_close_acts(from.dir, r.id), 0);
    for (; api_trail_read_chunk(from.dir, &at, &chunk) == 1; buf_reset(&chunk)) {
        assert_int_equal(api_trail_add_chunk(&to, LARGE, buf_str(&chunk), r.id, &fd), 0);
        (void)close(fd);
        at.moved = chunks++ == 0 ? at.moved : at.read; /* the first answer is lost */
    }
    assert_int_equal(chunks, 3);
    assert_int_equal(count(&to, all, &last), ACTS);
    assert_int_equal(count(&from, all, &last), 1);
    const struct str in_folder = STR("a/b+00000000000000000000000000\n");
    assert_int_equal(api_trail_add_chunk(&to, LARGE, in_folder, r.id, &fd), -EINVAL);
    for (size_t i = 0; i < 2; i++) {
        (void)close(i == 0 ? from.dir : to.dir);
        assert_int_equal(sys_remove_tree(AT_FDCWD, dirs[i], NULL), 0);
    }
}
