/*
 * Packs the five files of a small output into one value (a "row"), for the store. The format:
 *
 *   "AOR1", then for each of stdout, stderr, stderr.tail, index and exit: a length (le32), bytes
 */
#include <errno.h>
#include <string.h>

#include "agent/sandbox/sandbox_internal.h"
#include "common/cur.h"

static const char magic[4] = { 'A', 'O', 'R', '1' };

int sandbox_row_encode(const struct str parts[SANDBOX_PARTS], struct buf *out)
{
    size_t bytes = 0;

    for (size_t i = 0; i < SANDBOX_PARTS; i++) {
        bytes += parts[i].n;
    }
    if (bytes > SANDBOX_ROW_PARTS_MAX) {
        return -EFBIG;
    }
    (void)buf_reserve(out, sizeof magic + (size_t)4 * SANDBOX_PARTS + bytes);
    (void)buf_add(out, magic, sizeof magic);
    for (size_t i = 0; i < SANDBOX_PARTS; i++) {
        (void)buf_add_le32(out, (uint32_t)parts[i].n);
        (void)buf_addstr(out, parts[i]);
    }
    return buf_error(out);
}

int sandbox_row_decode(struct str row, struct str ret[SANDBOX_PARTS])
{
    struct cur c;

    cur_init(&c, row.p, row.n);
    const bool ours = str_eq(cur_bytes(&c, sizeof magic), (struct str){ magic, sizeof magic });
    for (size_t i = 0; i < SANDBOX_PARTS; i++) {
        ret[i] = cur_bytes(&c, cur_le32(&c));
    }
    return ours && cur_done(&c) ? 0 : -EBADMSG;
}

/* ---- the response and the log of a run that a worker executed ---- */

int sandbox_piece_add(struct buf *pieces, const struct sandbox_piece *piece)
{
    (void)buf_add_u8(pieces, (uint8_t)piece->stream);
    (void)buf_add_le64(pieces, (uint64_t)piece->wall_us);
    (void)buf_add_le32(pieces, (uint32_t)piece->bytes.n);
    return buf_addstr(pieces, piece->bytes);
}

bool sandbox_piece_next(struct str *pieces, struct sandbox_piece *ret)
{
    struct cur c;

    cur_init(&c, pieces->p, pieces->n);
    ret->stream = cur_u8(&c) == SANDBOX_STDOUT ? SANDBOX_STDOUT : SANDBOX_STDERR;
    ret->wall_us = (int64_t)cur_le64(&c);
    ret->bytes = cur_bytes(&c, cur_le32(&c));
    if (!cur_ok(&c)) {
        return false;
    }
    *pieces = cur_bytes(&c, cur_left(&c));
    return true;
}

void sandbox_answer_encode(const struct sandbox_answer *a, uint8_t dst[ANSWER_SIZE])
{
    memset(dst, 0, ANSWER_SIZE);
    sandbox_record_encode(&a->result, dst);
    memcpy(dst + ANSWER_WORKER_AT, a->worker.b, sizeof a->worker.b);
    sandbox_put_le(dst + ANSWER_WORKER_AT + sizeof a->worker.b, a->number, sizeof a->number);
}

int sandbox_row_of_pieces(struct str pieces, uint64_t log_bytes, struct sandbox_answer *a,
                          struct buf *out)
{
    AUTO_BUF struct buf answer = BUF_INIT(SANDBOX_ROW_PARTS_MAX);
    AUTO_BUF struct buf log = BUF_INIT(SANDBOX_ROW_PARTS_MAX);
    AUTO_BUF struct buf index = BUF_INIT(SANDBOX_ROW_PARTS_MAX);
    uint64_t marked_us[SANDBOX_STDERR + 1] = { 0 };
    struct sandbox_piece piece;
    uint8_t record[ANSWER_SIZE];

    while (sandbox_piece_next(&pieces, &piece)) {
        struct buf *to = piece.stream == SANDBOX_STDOUT ? &answer : &log;
        if (marked_us[piece.stream] == 0 ||
            (uint64_t)piece.wall_us - marked_us[piece.stream] >= INDEX_STEP_US) {
            uint8_t entry[INDEX_ENTRY];
            sandbox_index_entry_encode(piece.stream, piece.wall_us, to->len, entry);
            (void)buf_add(&index, entry, sizeof entry);
            marked_us[piece.stream] = (uint64_t)piece.wall_us;
        }
        (void)buf_addstr(to, piece.bytes);
    }
    if (buf_error(&answer) != 0 || buf_error(&log) != 0 || buf_error(&index) != 0 ||
        log.len > sandbox_log_shape_of(log_bytes).head) {
        return -EFBIG;
    }
    a->result.stdout_bytes = a->result.stdout_kept = answer.len;
    a->result.stderr_bytes = a->result.stderr_kept = log.len;
    a->result.stderr_truncated = false;
    sandbox_answer_encode(a, record);
    const struct str parts[SANDBOX_PARTS] = {
        [SANDBOX_PART_STDOUT] = buf_str(&answer),
        [SANDBOX_PART_STDERR] = buf_str(&log),
        [SANDBOX_PART_INDEX] = buf_str(&index),
        [SANDBOX_PART_EXIT] = { (const char *)record, sizeof record },
    };
    return sandbox_row_encode(parts, out);
}
