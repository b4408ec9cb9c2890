/* Encodes and decodes the messages of the lease protocol (lease_wire.h). */
#include "agent/lease/lease_wire.h"

#include <string.h>

enum { VERSION = 1 };

/* Upper bounds on a ticket's amounts, so that no sum over a cluster's tickets can overflow. */
#define RUNS_MAX UINT32_MAX
#define BYTES_MAX (UINT64_C(1) << 52)

static void text_write(struct buf *out, const char *text)
{
    (void)buf_add_u8(out, (uint8_t)strlen(text));
    (void)buf_adds(out, text);
}

static bool text_read(struct cur *c, char dst[LEASE_NAME_CAP])
{
    const struct str text = cur_bytes(c, cur_u8(c));

    return str_find(text, '\0') < 0 && str_copy(dst, LEASE_NAME_CAP, text) == 0;
}

static void write_attempt_id(struct buf *out, const struct lease_id *id)
{
    (void)buf_add(out, id->run.b, sizeof id->run.b);
    (void)buf_add_le32(out, id->attempt);
}

static void read_attempt_id(struct cur *c, struct lease_id *ret)
{
    cur_copy(c, ret->run.b, sizeof ret->run.b);
    ret->attempt = cur_le32(c);
}

static void write_resource_amount(struct buf *out, const struct lease_amount *a)
{
    (void)buf_add_le64(out, a->runs);
    (void)buf_add_le64(out, a->memory_bytes);
    (void)buf_add_le64(out, a->disk_bytes);
}

static void read_resource_amount(struct cur *c, struct lease_amount *ret)
{
    ret->runs = cur_le64(c);
    ret->memory_bytes = cur_le64(c);
    ret->disk_bytes = cur_le64(c);
}

void lease_write_report_header(struct buf *out, const struct lease_report_head *h)
{
    const uint64_t numbers[] = {
        h->boot, h->session, h->seq, h->shards, h->view, h->echo, h->term
    };

    (void)buf_add_u8(out, VERSION);
    (void)buf_add_u8(out, h->flags);
    (void)buf_add_le32(out, h->lines);
    for (size_t i = 0; i < sizeof numbers / sizeof numbers[0]; i++) {
        (void)buf_add_le64(out, numbers[i]);
    }
}

bool lease_read_report_header(struct cur *c, struct lease_report_head *ret)
{
    uint64_t *const numbers[] = { &ret->boot, &ret->session, &ret->seq, &ret->shards,
                                  &ret->view, &ret->echo,    &ret->term };
    const uint8_t version = cur_u8(c);

    ret->flags = cur_u8(c);
    ret->lines = cur_le32(c);
    for (size_t i = 0; i < sizeof numbers / sizeof numbers[0]; i++) {
        *numbers[i] = cur_le64(c);
    }
    return cur_ok(c) && version == VERSION && ret->lines <= LEASE_LINES_MAX;
}

void lease_write_report_line(struct buf *out, const struct lease_line *line)
{
    write_attempt_id(out, &line->id);
    (void)buf_add_u8(out, line->state);
    if ((line->state & LEASE_LINE_ALIVE) == 0) {
        return;
    }
    (void)buf_add_u8(out, line->shard);
    (void)buf_add_u8(out, line->ask_flags);
    (void)buf_add_le32(out, line->doubted);
    (void)buf_add_le32(out, line->started_ago_ms);
    (void)buf_add_le64(out, line->number);
    (void)buf_add_le64(out, line->rank);
    write_resource_amount(out, &line->amount);
    text_write(out, line->key);
    text_write(out, line->job.name);
    text_write(out, line->job.quota_prefix);
    write_resource_amount(out, &line->job.quota);
    for (size_t i = 0; i < LEASE_SCOPES; i++) {
        (void)buf_add_le32(out, line->job.limits[i].concurrency);
        (void)buf_add_le32(out, line->job.limits[i].starts);
        (void)buf_add_le32(out, line->job.limits[i].period_ms);
    }
    (void)buf_add_u8(out, line->job.exclusive);
    text_write(out, line->schedule);
}

bool lease_read_report_line(struct cur *c, struct lease_line *ret)
{
    memset(ret, 0, sizeof *ret);
    read_attempt_id(c, &ret->id);
    ret->state = cur_u8(c);
    if ((ret->state & LEASE_LINE_ALIVE) == 0) {
        return cur_ok(c);
    }
    ret->shard = cur_u8(c);
    ret->ask_flags = cur_u8(c);
    ret->doubted = cur_le32(c);
    ret->started_ago_ms = cur_le32(c);
    ret->number = cur_le64(c);
    ret->rank = cur_le64(c);
    read_resource_amount(c, &ret->amount);
    if (!text_read(c, ret->key) || !text_read(c, ret->job.name) ||
        !text_read(c, ret->job.quota_prefix)) {
        return false;
    }
    read_resource_amount(c, &ret->job.quota);
    for (size_t i = 0; i < LEASE_SCOPES; i++) {
        ret->job.limits[i].concurrency = cur_le32(c);
        ret->job.limits[i].starts = cur_le32(c);
        ret->job.limits[i].period_ms = cur_le32(c);
    }
    ret->job.exclusive = cur_u8(c) != 0;
    return text_read(c, ret->schedule) && cur_ok(c) && ret->shard < LEASE_SHARDS &&
           ret->amount.runs <= RUNS_MAX && ret->amount.memory_bytes <= BYTES_MAX &&
           ret->amount.disk_bytes <= BYTES_MAX;
}

void lease_write_response_header(struct buf *out, const struct lease_answer_head *h)
{
    (void)buf_add_u8(out, VERSION);
    (void)buf_add_u8(out, h->flags);
    (void)buf_add_le32(out, h->verdicts);
    (void)buf_add_le64(out, h->term);
}

bool lease_read_response_header(struct cur *c, struct lease_answer_head *ret)
{
    const uint8_t version = cur_u8(c);

    ret->flags = cur_u8(c);
    ret->verdicts = cur_le32(c);
    ret->term = cur_le64(c);
    return cur_ok(c) && version == VERSION && ret->verdicts <= LEASE_LINES_MAX;
}

void lease_verdict_write(struct buf *out, const struct lease_wire_verdict *v)
{
    write_attempt_id(out, &v->id);
    (void)buf_add_le64(out, v->number);
    (void)buf_add_u8(out, (uint8_t)v->verdict);
    (void)buf_add_le32(out, v->node);
    (void)buf_add_le32(out, v->wait_ms);
}

bool lease_verdict_read(struct cur *c, struct lease_wire_verdict *ret)
{
    read_attempt_id(c, &ret->id);
    ret->number = cur_le64(c);
    const uint8_t verdict = cur_u8(c);
    ret->verdict = verdict < LEASE_VERDICTS ? (enum lease_verdict)verdict : LEASE_PENDING;
    ret->node = cur_le32(c);
    ret->wait_ms = cur_le32(c);
    return cur_ok(c) && verdict < LEASE_VERDICTS;
}
