#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "common/cur.h"
#include "common/err.h"
#include "common/heap.h"
#include "common/insist.h"
#include "common/json.h"
#include "common/mem.h"
#include "common/rng.h"
#include "tests/lib/cases.h"

/* --- err --- */

TEST(err_sentences)
{
    struct err e = { 0 };
    assert_string_equal(err_text(NULL), "");
    assert_string_equal(err_text(&e), "");
    assert_int_equal(err_set(&e, -ENOENT, "open '%s'", "x"), -ENOENT);
    assert_string_equal(err_text(&e), "open 'x': No such file or directory");
    assert_int_equal(err_prefix(&e, "job %d", 7), -ENOENT);
    assert_string_equal(err_text(&e), "job 7: open 'x': No such file or directory");
    assert_int_equal(err_say(&e, -EINVAL, "%d is odd", 3), -EINVAL);
    assert_string_equal(err_text(&e), "3 is odd");
    assert_int_equal(err_set(NULL, -EIO, "nobody listens"), -EIO);
    assert_int_equal(err_prefix(NULL, "x"), 0);
    assert_int_equal(err_set(&e, -99999, "odd code"), -99999);
    assert_string_equal(err_text(&e), "odd code");
}

TEST(err_is_cut_not_overrun)
{
    char long_text[2 * ERR_TEXT_MAX];
    struct err e;
    memset(long_text, 'a', sizeof long_text - 1);
    long_text[sizeof long_text - 1] = '\0';
    err_set(&e, -EIO, "%s", long_text);
    assert_int_equal(strlen(e.text), ERR_TEXT_MAX - 1);
    err_prefix(&e, "%s", long_text);
    assert_int_equal(strlen(e.text), ERR_TEXT_MAX - 1);
    assert_int_equal(e.code, -EIO);
}

TEST(err_names)
{
    assert_string_equal(err_name(ENOENT), "ENOENT");
    assert_string_equal(err_name(-EAGAIN), "EAGAIN");
    assert_string_equal(err_name(99999), "E?");
}

/* --- mem --- */

/* A size that no machine has, under an allocator that is told to return NULL for it. */
static const volatile size_t too_many_bytes = SIZE_MAX / 4;

const char *__asan_default_options(void);
const char *__asan_default_options(void)
{
    return "allocator_may_return_null=1";
}

const char *__tsan_default_options(void);
const char *__tsan_default_options(void)
{
    return __asan_default_options();
}

TEST(mem_ends_the_process_with_a_message)
{
    char said[4096] = "";
    size_t len = 0;
    int status;
    int fds[2];

    assert_null(mem_try_alloc(too_many_bytes));
    assert_int_equal(pipe(fds), 0);
    const pid_t pid = fork();
    if (pid == 0) {
        (void)prctl(PR_SET_DUMPABLE, 0);
        (void)signal(SIGABRT, SIG_DFL);
        (void)dup2(fds[1], STDERR_FILENO);
        mem_free(mem_alloc(too_many_bytes));
        _exit(0);
    }
    (void)close(fds[1]);
    for (ssize_t n; (n = read(fds[0], said + len, sizeof said - 1 - len)) > 0;) {
        len += (size_t)n;
    }
    (void)close(fds[0]);
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_true(WIFSIGNALED(status) && WTERMSIG(status) == SIGABRT);
    assert_non_null(strstr(said, "out of memory: cannot allocate 4611686018427387903 bytes"));
}

TEST(mem_edges)
{
    AUTO_MEM void *none = mem_alloc(0);
    AUTO_MEM char *zero = mem_zalloc(0);
    AUTO_MEM char *text = mem_strndup("abcdef", 3);
    AUTO_MEM char *all = mem_strdup("xyz");
    assert_non_null(none);
    assert_non_null(zero);
    assert_string_equal(text, "abc");
    char *mine = TAKE(all);
    assert_null(all);
    assert_string_equal(mine, "xyz");
    mem_free(mine);
}

TEST(a_large_block_begins_at_a_cache_line)
{
    for (size_t n = 64 * 1024; n < 2000000; n = 2 * n + 1) {
        AUTO_MEM char *p = mem_alloc(n);
        assert_non_null(p);
        assert_int_equal((uintptr_t)p % 64, 0);
    }
}

/* --- cur --- */

TEST(cur_reads_both_orders)
{
    static const uint8_t bytes[] = { 1,  2,  3,  4,  5,  6,  7,  8,  9,  10, 11, 12, 13, 14,  15,
                                     16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 'a', 'b' };
    struct cur c;
    cur_init(&c, bytes, sizeof bytes);
    assert_int_equal(cur_le16(&c), 0x0201);
    assert_int_equal(cur_be16(&c), 0x0304);
    assert_int_equal(cur_le32(&c), 0x08070605);
    assert_int_equal(cur_be32(&c), 0x090a0b0c);
    assert_true(cur_le64(&c) == 0x14131211100f0e0dU);
    assert_true(cur_be64(&c) == 0x15161718191a1b1cU);
    assert_false(cur_done(&c));
    struct str s = cur_bytes(&c, 2);
    assert_true(str_eqs(s, "ab"));
    assert_true(cur_done(&c));
    assert_int_equal(cur_u8(&c), 0);
    assert_false(cur_ok(&c));
}

TEST(cur_failure_sticks)
{
    static const uint8_t bytes[] = { 1, 2, 3 };
    uint8_t copy[4] = { 9, 9, 9, 9 };
    struct cur c;
    cur_init(&c, bytes, sizeof bytes);
    cur_copy(&c, copy, 4);
    assert_int_equal(copy[0] | copy[3], 0);
    assert_false(cur_ok(&c));
    assert_int_equal(cur_u8(&c), 0); /* not 1: what follows a failure is nonsense */
    assert_int_equal(cur_bytes(&c, 1).n, 0);
    cur_init(&c, NULL, 0);
    assert_true(cur_done(&c));
    cur_skip(&c, SIZE_MAX);
    assert_false(cur_ok(&c));
    cur_init(&c, bytes, 3);
    cur_skip(&c, 2);
    cur_copy(&c, copy, 1);
    assert_int_equal(copy[0], 3);
    assert_true(cur_done(&c));
}

/* --- rng --- */

TEST(rng_repeats_and_spreads)
{
    struct rng a;
    struct rng b;
    unsigned hits[7] = { 0 };
    rng_init(&a, 42);
    rng_init(&b, 42);
    /* Pinned: simulations must repeat across versions, compilers and machines. */
    assert_true(rng_u64(&a) == 0x15780b2e0c2ec716U);
    (void)rng_u64(&b);
    for (int i = 0; i < 70000; i++) {
        uint64_t v = rng_below(&a, 7);
        assert_true(v == rng_below(&b, 7));
        assert_true(v < 7);
        hits[v]++;
    }
    for (int i = 0; i < 7; i++) {
        assert_in_range(hits[i], 9500, 10500);
    }
    for (int i = 0; i < 1000; i++) {
        double d = rng_unit(&a);
        assert_true(d >= 0 && d < 1);
        assert_int_equal(rng_below(&a, 1), 0);
    }
}

/* --- insist --- */

/* Runs fn in a child; it must abort, and say where. */
static void dies(void (*fn)(void), const char *message)
{
    int out[2];
    char text[512] = "";
    size_t n = 0;
    ssize_t got;
    int status;
    assert_int_equal(pipe(out), 0);
    pid_t pid = fork();
    if (pid == 0) {
        signal(SIGABRT, SIG_DFL);
        dup2(out[1], STDERR_FILENO);
        fn();
        _exit(0);
    }
    close(out[1]);
    while (n < sizeof text - 1 && (got = read(out[0], text + n, sizeof text - 1 - n)) > 0) {
        n += (size_t)got;
    }
    close(out[0]);
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_true(WIFSIGNALED(status) && WTERMSIG(status) == SIGABRT);
    if (strstr(text, message) == NULL) {
        fail_msg("got '%s', want '%s'", text, message);
    }
}

static void consume_too_much(void)
{
    AUTO_BUF struct buf b = BUF_INIT(10);
    buf_consume(&b, 1);
}

static void value_without_key(void)
{
    AUTO_BUF struct buf b = BUF_INIT(100);
    struct json_w w;
    json_w_init(&w, &b, false);
    json_w_obj(&w);
    json_w_int(&w, 1);
}

static void key_without_value(void)
{
    AUTO_BUF struct buf b = BUF_INIT(100);
    struct json_w w;
    json_w_init(&w, &b, false);
    json_w_obj(&w);
    json_w_key(&w, "a");
    json_w_end(&w);
}

static void end_without_begin(void)
{
    AUTO_BUF struct buf b = BUF_INIT(100);
    struct json_w w;
    json_w_init(&w, &b, false);
    json_w_end(&w);
}

static void two_documents(void)
{
    AUTO_BUF struct buf b = BUF_INIT(100);
    struct json_w w;
    json_w_init(&w, &b, false);
    json_w_arr(&w);
    json_w_end(&w);
    json_w_null(&w);
}

static void pushed_twice(void)
{
    struct heap h;
    struct heap_node n;
    heap_init(&h, 9);
    heap_node_init(&n);
    (void)heap_push(&h, &n, 1);
    (void)heap_push(&h, &n, 1);
}

static void failed_by_us(void)
{
    INSIST(1 + 1 == 3);
}

TEST(asserts_stay_on_and_name_the_place)
{
    dies(consume_too_much, "common/buf.c:");
    dies(consume_too_much, "REQUIRE(n <= b->len) failed");
    dies(value_without_key, "common/json_write.c:");
    dies(key_without_value, "common/json_write.c:");
    dies(end_without_begin, "INSIST(w->depth > 0) failed");
    dies(two_documents, "common/json_write.c:");
    dies(pushed_twice, "REQUIRE(n->index == SIZE_MAX) failed");
    dies(failed_by_us, "INSIST(1 + 1 == 3) failed");
}
