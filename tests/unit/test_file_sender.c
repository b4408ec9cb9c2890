/* The file sender on a socket pair: which bytes are copied, and what a stalled reader holds. */
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#include "common/loop/file_sender.h"
#include "common/loop/loop.h"
#include "tests/lib/cases.h"

enum { BYTES = 5 * 1024 * 1024 + 3, OFFSET = 7 };

struct world {
    uv_loop_t loop;
    uv_pipe_t ends[2];
    int readers[2];
    unsigned at; /* the pair that is in use */
    struct file_sender *sender;
    bool is_plain;
    uint64_t uncopied;
    int rc;
};

static char content[OFFSET + BYTES];

static uv_stream_t *get_stream(struct world *w)
{
    return (uv_stream_t *)&w->ends[w->at];
}

static void flow(void *arg)
{
    struct world *w = arg;
    w->rc = w->sender != NULL ? file_sender_flow(w->sender, get_stream(w), w->is_plain) : w->rc;
}

static void on_written(void *w, int status)
{
    flow(w);
}

static bool write_piece(void *w, const uv_buf_t *iov, unsigned n)
{
    return loop_write(get_stream(w), iov, n, on_written, w) >= 0;
}

static void count_bytes(void *arg, uint64_t bytes)
{
    ((struct world *)arg)->uncopied += bytes;
}

static void start(struct world *w, bool is_plain, bool is_cached)
{
    static const struct file_sender_ops ops = { write_piece, count_bytes, flow };
    char path[] = "/tmp/agent-sender-XXXXXX";
    const int fd = mkstemp(path);

    (void)signal(SIGPIPE, SIG_IGN);
    for (size_t i = 0; i < sizeof content; i++) {
        content[i] = (char)(i % 251);
    }
    assert_int_equal(unlink(path), 0);
    assert_int_equal(write(fd, content, sizeof content), sizeof content);
    assert_true(is_cached ||
                (fdatasync(fd) == 0 && posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED) == 0));
    *w = (struct world){ .is_plain = is_plain };
    assert_int_equal(uv_loop_init(&w->loop), 0);
    for (int i = 0; i < 2; i++) {
        int pair[2];
        assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, pair), 0);
        assert_int_equal(uv_pipe_init(&w->loop, &w->ends[i], 0), 0);
        assert_int_equal(uv_pipe_open(&w->ends[i], pair[0]), 0);
        w->readers[i] = pair[1];
    }
    w->sender =
        file_sender_new(&(struct file_sender_args){ STR("head"), fd, OFFSET, BYTES, &ops, w });
    flow(w);
    assert_int_equal(w->rc, -EAGAIN);
}

static void stop(struct world *w)
{
    w->sender = file_sender_free(w->sender);
    for (int i = 0; i < 2; i++) {
        uv_close((uv_handle_t *)&w->ends[i], NULL);
        (void)close(w->readers[i]);
    }
    (void)uv_run(&w->loop, UV_RUN_DEFAULT);
    assert_int_equal(uv_loop_close(&w->loop), 0);
}

static void read_whole(struct world *w)
{
    static char got[4 + BYTES + 1];

    for (size_t len = 0; len != 4 + BYTES;) {
        const ssize_t n = read(w->readers[w->at], got + len, sizeof got - len);
        assert_true(n > 0 || (n < 0 && uv_loop_alive(&w->loop)));
        len += n > 0 ? (size_t)n : 0;
        if (n < 0) {
            (void)uv_run(&w->loop, UV_RUN_NOWAIT);
        }
    }
    assert_int_equal(w->rc, 0);
    assert_memory_equal(got, "head", 4);
    assert_memory_equal(got + 4, content + OFFSET, BYTES);
}

TEST(most_of_a_plain_file_is_not_copied)
{
    for (int is_cached = 0; is_cached <= 1; is_cached++) {
        struct world w;
        start(&w, true, is_cached);
        read_whole(&w);
        assert_in_range(w.uncopied, BYTES / 4 * 3, BYTES - 2);
        stop(&w);
    }
}

TEST(no_byte_bypasses_encryption)
{
    for (int is_cached = 0; is_cached <= 1; is_cached++) {
        struct world w;
        start(&w, false, is_cached);
        read_whole(&w);
        assert_int_equal(w.uncopied, 0);
        stop(&w);
    }
}

TEST(a_stalled_reader_holds_one_small_piece)
{
    struct world w;
    start(&w, true, true);
    while (uv_stream_get_write_queue_size(get_stream(&w)) == 0) {
        (void)uv_run(&w.loop, UV_RUN_NOWAIT);
    }
    assert_in_range(uv_stream_get_write_queue_size(get_stream(&w)), 1, 16 * 1024);
    assert_int_equal(w.loop.active_reqs.count, 1); /* the write, and no pool job */
    read_whole(&w);
    stop(&w);
}

TEST(rewound_or_freed_while_a_job_runs)
{
    struct world w;
    start(&w, true, true);
    file_sender_rewind(w.sender);
    w.at = 1;
    flow(&w);
    read_whole(&w);
    stop(&w);
    start(&w, true, true);
    stop(&w);
}
