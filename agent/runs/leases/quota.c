#include "agent/runs/leases/quota.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>

static const struct json_limits small = { .depth_max = 4, .nodes_max = 64 };

static int parse_limit(const struct json *v, struct quota *q, struct err *e)
{
    const bool is_size = str_among(v->key, "memory disk");
    uint64_t *dst = str_eqs(v->key, "runs")     ? &q->active.runs
                    : str_eqs(v->key, "queued") ? &q->queued
                    : str_eqs(v->key, "memory") ? &q->active.memory_bytes
                    : str_eqs(v->key, "disk")   ? &q->active.disk_bytes
                                                : NULL;
    const uint64_t least = dst == &q->active.disk_bytes ? 0 : is_size ? 1 << 20 : 1;
    uint64_t value = QUOTA_NONE;
    int64_t number = -1;
    struct str text;

    if (dst == NULL) {
        return err_say(e, -EINVAL,
                       "unknown limit '%.*s'; the limits are runs, queued, memory and disk",
                       STR_ARG(str_slice(v->key, 0, 32)));
    }
    if (json_int(v, &number)) {
        value = (uint64_t)number;
    } else if (is_size && json_str(v, &text) && str_size(text, &value) != 0) {
        value = QUOTA_NONE;
    }
    if (value < least || value > INT64_MAX) {
        return err_say(e, -EINVAL, "%.*s: expected %s", STR_ARG(v->key),
                       !is_size     ? "a number of at least 1"
                       : least != 0 ? "a size of at least 1MiB, such as \"8GiB\""
                                    : "a size, such as \"100GiB\"");
    }
    *dst = value;
    return 0;
}

int quota_parse(struct str text, struct quota *ret, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct quota q = { { QUOTA_NONE, QUOTA_NONE, QUOTA_NONE }, QUOTA_NONE };
    int rc = json_parse(text.p, text.n, &small, &doc, e);

    if (rc != 0) {
        return -EINVAL;
    }
    if (json_root(doc)->type != JSON_OBJECT || json_root(doc)->count == 0) {
        return err_say(e, -EINVAL,
                       "a quota must set at least one of 'runs', 'queued', 'memory' and 'disk'");
    }
    JSON_EACH (v, json_root(doc)) {
        rc = parse_limit(v, &q, e);
        if (rc != 0) {
            return rc;
        }
    }
    *ret = q;
    return 0;
}

static void limit_write(struct json_w *w, const char *key, uint64_t v)
{
    json_w_key(w, key);
    if (v == QUOTA_NONE) {
        json_w_null(w);
    } else {
        json_w_u64(w, v);
    }
}

static void write_resource_limits(struct json_w *w, struct job_amount a)
{
    limit_write(w, "runs", a.runs);
    limit_write(w, "memory_bytes", a.memory_bytes);
    limit_write(w, "disk_bytes", a.disk_bytes);
}

static uint64_t limit_read(const struct json *o, const char *key, uint64_t absent)
{
    int64_t v = -1;

    return json_int(json_get(o, key), &v) && v >= 0 ? (uint64_t)v : absent;
}

static struct job_amount read_resource_limits(const struct json *o, uint64_t absent)
{
    return (struct job_amount){ limit_read(o, "runs", absent),
                                limit_read(o, "memory_bytes", absent),
                                limit_read(o, "disk_bytes", absent) };
}

void quota_write_json_fields(struct json_w *w, const struct quota *q)
{
    write_resource_limits(w, q->active);
    limit_write(w, "queued", q->queued);
}

void quota_row_write(struct buf *out, const struct quota *q)
{
    struct json_w w;

    json_w_begin(&w, out);
    quota_write_json_fields(&w, q);
    json_w_end(&w);
}

int quota_row_parse(struct str text, uint64_t absent, struct quota *ret)
{
    AUTO_JSON struct json_doc *doc = NULL;
    int rc = json_parse(text.p, text.n, &small, &doc, NULL);

    if (rc == 0) {
        *ret = (struct quota){ read_resource_limits(json_root(doc), absent),
                               limit_read(json_root(doc), "queued", absent) };
    }
    return rc;
}

bool quota_explain_shortage(const struct quota *q, struct job_amount used, struct job_amount want,
                            char *dst, size_t cap)
{
    const struct job_amount then = job_amount_plus(used, want);
    const bool memory = then.memory_bytes > q->active.memory_bytes;
    char sizes[3][24];

    if (then.runs > q->active.runs) {
        (void)snprintf(dst, cap, "%" PRIu64 " of %" PRIu64 " runs are active", used.runs,
                       q->active.runs);
    } else if (memory || then.disk_bytes > q->active.disk_bytes) {
        (void)snprintf(
            dst, cap, "it needs %s of %s, and %s of %s are in use",
            str_fmt_size(sizes[0], sizeof sizes[0], memory ? want.memory_bytes : want.disk_bytes),
            memory ? "memory" : "disk",
            str_fmt_size(sizes[1], sizeof sizes[1], memory ? used.memory_bytes : used.disk_bytes),
            str_fmt_size(sizes[2], sizeof sizes[2],
                         memory ? q->active.memory_bytes : q->active.disk_bytes));
    }
    return !job_amount_fits(then, q->active);
}
