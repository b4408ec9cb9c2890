/* An output reads the same from a row as from files, and outlives its directory. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "agent/sandbox/sandbox.h"
#include "common/rng.h"
#include "common/sys/sys.h"
#include "common/sys/sys_body.h"
#include "tests/lib/cases.h"
#include "tests/lib/seed.h"

enum { LOG_BYTES = 1024 * 1024 };

static const struct ulid id = { { 1 } };

static void write_files(int dir, struct str pieces, uint64_t log_bytes, struct sandbox_answer *a)
{
    struct sandbox_scribe *s = NULL;
    struct sandbox_piece piece;

    assert_int_equal(sandbox_scribe_new(dir, id, 1, log_bytes, 0, &s), 0);
    while (sandbox_piece_next(&pieces, &piece)) {
        assert_int_equal(sandbox_scribe_add(s, piece.stream, piece.bytes, piece.wall_us), 0);
    }
    assert_int_equal(sandbox_scribe_end(s, a), 0);
    sandbox_scribe_free(s);
}

/* Both streams with their times, as a reader gets them. */
static void transcribe(struct sandbox_output *o, struct buf *out)
{
    struct sandbox_merge m = { .entry = 0 };
    enum sandbox_stream stream;
    char piece[512];
    int64_t wall_us = 0;
    size_t n = 1;

    while (n != 0) {
        assert_int_equal(
            sandbox_output_merge(o, &m, piece, sizeof piece, &n, &stream, &wall_us, NULL), 0);
        if (n != 0) {
            (void)buf_addf(out, "[%d %lld]", (int)stream, (long long)wall_us);
            (void)buf_add(out, piece, n);
        }
    }
}

static void one_world(struct rng *rng, int dir)
{
    static char noise[400];
    AUTO_BUF struct buf pieces = BUF_INIT(1 << 20);
    AUTO_BUF struct buf direct = BUF_INIT(SANDBOX_ROW_MAX);
    AUTO_BUF struct buf packed = BUF_INIT(SANDBOX_ROW_MAX);
    AUTO_BUF struct buf of_files = BUF_INIT(1 << 20);
    AUTO_BUF struct buf of_row = BUF_INIT(1 << 20);
    struct sandbox_answer a = { .result = { .reason = SANDBOX_EXIT }, .worker = id, .number = 3 };
    struct sandbox_answer b = a;
    struct sandbox_output *files = NULL;
    struct sandbox_output *row = NULL;
    struct sandbox_piece piece = { .wall_us = 1700000000000000 };

    for (uint64_t n = rng_below(rng, 40); n != 0; n--) {
        piece.stream = rng_below(rng, 2) == 0 ? SANDBOX_STDOUT : SANDBOX_STDERR;
        piece.wall_us += (int64_t)rng_below(rng, 15000);
        piece.bytes = (struct str){ noise, 1 + (size_t)rng_below(rng, sizeof noise) };
        memset(noise, (int)rng_below(rng, 256), sizeof noise);
        assert_int_equal(sandbox_piece_add(&pieces, &piece), 0);
    }
    write_files(dir, buf_str(&pieces), LOG_BYTES, &a);
    assert_int_equal(sandbox_output_open(dir, id, 1, &files, NULL), 0);
    assert_int_equal(sys_remove_tree(dir, "01000000000000000000000000.1", NULL), 0);
    assert_int_equal(sandbox_output_to_row(files, &packed), 0);
    assert_int_equal(sandbox_row_of_pieces(buf_str(&pieces), LOG_BYTES, &b, &direct), 0);
    assert_true(str_eq(buf_str(&packed), buf_str(&direct)));
    assert_int_equal(sandbox_output_of_row(buf_str(&direct), &row), 0);
    transcribe(files, &of_files);
    transcribe(row, &of_row);
    assert_true(str_eq(buf_str(&of_files), buf_str(&of_row)));
    assert_int_equal(sandbox_output_result(files, &a.result, NULL), 0);
    sandbox_output_worker(row, &b.worker, &b.number);
    assert_true(ulid_eq(b.worker, id) && b.number == 3);
    sandbox_output_free(files);
    sandbox_output_free(row);
}

TEST(a_row_is_what_the_files_would_be)
{
    char path[] = "/tmp/row-XXXXXX";
    struct rng rng;

    rng_init(&rng, test_seed("a_row_is_what_the_files_would_be"));
    assert_non_null(mkdtemp(path));
    AUTO_FD int dir = sys_open_dir(AT_FDCWD, path, false);
    for (int i = 0; i < 100; i++) {
        one_world(&rng, dir);
    }
    assert_int_equal(sys_remove_tree(AT_FDCWD, path, NULL), 0);
}

TEST(a_log_with_a_gap_needs_files_first)
{
    static const char line[2000] = "x";
    char path[] = "/tmp/row-XXXXXX";
    AUTO_BUF struct buf pieces = BUF_INIT(1 << 20);
    AUTO_BUF struct buf packed = BUF_INIT(SANDBOX_ROW_MAX);
    struct sandbox_answer a = { .result = { .reason = SANDBOX_EXIT } };
    struct sandbox_output_stat before;
    struct sandbox_output_stat after;
    struct sandbox_output *o = NULL;

    assert_non_null(mkdtemp(path));
    AUTO_FD int dir = sys_open_dir(AT_FDCWD, path, false);
    (void)sandbox_piece_add(&pieces,
                            &(struct sandbox_piece){ SANDBOX_STDERR, 1, { line, sizeof line } });
    assert_int_equal(sandbox_row_of_pieces(buf_str(&pieces), 1024, &a, &packed), -EFBIG);
    write_files(dir, buf_str(&pieces), 1024, &a);
    assert_int_equal(sandbox_output_open(dir, id, 1, &o, NULL), 0);
    assert_int_equal(sandbox_output_stat(o, SANDBOX_STDERR, &before, NULL), 0);
    assert_int_equal(sandbox_output_to_row(o, &packed), 0);
    sandbox_output_free(o);
    assert_int_equal(sandbox_output_of_row(buf_str(&packed), &o), 0);
    assert_int_equal(sandbox_output_stat(o, SANDBOX_STDERR, &after, NULL), 0);
    assert_true(after.ended && after.total == 2000 && after.readable == before.readable);
    sandbox_output_free(o);
    assert_int_equal(sandbox_output_of_row(str_slice(buf_str(&packed), 0, packed.len - 1), &o),
                     -EBADMSG);
    assert_int_equal(sys_remove_tree(AT_FDCWD, path, NULL), 0);
}

TEST(a_body_in_memory_gives_a_descriptor_that_nobody_can_change)
{
    AUTO_BODY struct body body = { .form = BODY_NONE };
    char got[8];

    assert_int_equal(body_open(&body), -ENOENT);
    body_of_bytes(STR("hello"), &body);
    assert_int_equal(body_pread(&body, got, sizeof got, 3), 2);
    AUTO_FD int fd = body_open(&body);
    assert_int_equal(read(fd, got, sizeof got), 5);
    assert_int_equal(pwrite(fd, "x", 1, 0), -1);
}
