/* Parses and writes the rules and lines of a batch (batch.h). */
#include "agent/jobs/batch.h"

#include <errno.h>

#include "agent/jobs/jobs_internal.h"
#include "common/base64.h"
#include "common/mem.h"

/* ---- the rules ---- */

static int bad(struct err *e, const char *where, const char *what)
{
    return err_say(e, -EINVAL, "%s: %s", where, what);
}

static int read_number(const struct json *v, const char *where, uint32_t *ret, struct err *e)
{
    int64_t i;

    if (!json_int(v, &i) || i < 1 || i > RUN_BATCH_MAX) {
        return bad(e, where, "must be a number from 1 to 100,000");
    }
    *ret = (uint32_t)i;
    return 0;
}

static int read_stop(const struct json *v, struct batch_rules *r, struct err *e)
{
    int rc = v->type == JSON_OBJECT ? 0 : bad(e, "batch.stop_after", "must be an object");

    JSON_EACH (m, v) {
        if (rc != 0) {
            break;
        }
        if (str_eqs(m->key, "failed")) {
            rc = read_number(m, "batch.stop_after.failed", &r->stop_failed, e);
        } else if (str_eqs(m->key, "succeeded")) {
            rc = read_number(m, "batch.stop_after.succeeded", &r->stop_succeeded, e);
        } else if (!str_eqs(m->key, "now")) {
            rc = bad(e, "batch.stop_after", "takes failed, succeeded and now");
        } else if (!json_bool(m, &r->stop_now)) {
            rc = bad(e, "batch.stop_after.now", "must be true or false");
        }
    }
    return rc;
}

static int read_then(const struct json *v, struct batch_rules *r, struct err *e)
{
    struct str s;

    if (!json_str(v, &s) || !job_name_ok(s)) {
        return bad(e, "batch.then", "must be the name of a job");
    }
    return str_copy(r->then, sizeof r->then, s);
}

static int read_labels(const struct json *v, struct batch_rules *r, struct err *e)
{
    AUTO_BUF struct buf b = BUF_INIT(RUN_LABELS_CAP - 1);
    struct json_w w;

    json_w_init(&w, &b, false);
    json_w_value(&w, v);
    return v->type == JSON_OBJECT && str_copy(r->labels, sizeof r->labels, buf_str(&b)) == 0 &&
                   buf_error(&b) == 0
               ? 0
               : bad(e, "batch.labels", "must be an object of short texts");
}

int batch_rules_read(const struct json *v, struct batch_rules *ret, struct err *e)
{
    struct batch_rules r = { 0 };
    int rc = v->type == JSON_OBJECT ? 0 : bad(e, "batch", "must be an object");

    JSON_EACH (m, v) {
        if (rc != 0) {
            break;
        }
        if (str_eqs(m->key, "count")) {
            rc = read_number(m, "batch.count", &r.count, e);
        } else if (str_eqs(m->key, "concurrency")) {
            rc = read_number(m, "batch.concurrency", &r.concurrency, e);
        } else if (str_eqs(m->key, "stop_after")) {
            rc = read_stop(m, &r, e);
        } else if (str_eqs(m->key, "then")) {
            rc = read_then(m, &r, e);
        } else if (str_eqs(m->key, "labels")) {
            rc = read_labels(m, &r, e);
        } else {
            rc = err_say(e, -EINVAL,
                         "batch: unknown field '%.*s'; the fields are count, concurrency, "
                         "stop_after, then and labels",
                         STR_ARG(str_slice(m->key, 0, 40)));
        }
    }
    if (rc == 0) {
        *ret = r;
    }
    return rc;
}

void batch_rules_line(const struct batch_rules *r, struct buf *out)
{
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_obj(&w, "batch");
    if (r->count != 0) {
        json_kv_u64(&w, "count", r->count);
    }
    if (r->concurrency != 0) {
        json_kv_u64(&w, "concurrency", r->concurrency);
    }
    if (r->stop_failed != 0 || r->stop_succeeded != 0) {
        json_kv_obj(&w, "stop_after");
        if (r->stop_failed != 0) {
            json_kv_u64(&w, "failed", r->stop_failed);
        }
        if (r->stop_succeeded != 0) {
            json_kv_u64(&w, "succeeded", r->stop_succeeded);
        }
        json_kv_bool(&w, "now", r->stop_now);
        json_w_end(&w);
    }
    if (r->then[0] != '\0') {
        json_kv_cstr(&w, "then", r->then);
    }
    json_w_end(&w);
    json_w_end(&w);
    (void)buf_addc(out, '\n');
}

int batch_rules_are(struct str line, struct batch_rules *ret, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;

    if (job_json_parse(line, &doc, NULL) != 0) {
        return 0; /* not JSON: batch_run() reports that later */
    }
    const struct json *v = json_get(json_root(doc), "batch");
    if (v == NULL) {
        return 0;
    }
    int rc = json_root(doc)->count != 1 ? bad(e, "batch", "must be on a line of its own")
                                        : batch_rules_read(v, ret, e);
    return rc != 0 ? rc : 1;
}

/* ---- lines ---- */

int batch_one(struct str body, struct batch_rules *ret, struct buf *line, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct json_w w;
    uint32_t count = 0;
    int rc = job_json_parse(body, &doc, e);

    if (rc != 0 || json_root(doc)->type != JSON_OBJECT) {
        return rc != 0
                   ? rc
                   : err_say(e, -EINVAL,
                             "expected an object with \"count\"; for lines of JSON use the type "
                             "application/x-ndjson");
    }
    *ret = (struct batch_rules){ 0 };
    json_w_begin(&w, line);
    JSON_EACH (m, json_root(doc)) {
        if (rc != 0) {
            break;
        }
        if (str_eqs(m->key, "batch")) {
            rc = batch_rules_read(m, ret, e);
        } else if (str_eqs(m->key, "count")) {
            rc = read_number(m, "count", &count, e);
        } else {
            json_w_keystr(&w, m->key);
            json_w_value(&w, m);
        }
    }
    json_w_end(&w);
    (void)buf_addc(line, '\n');
    ret->count = count != 0 ? count : ret->count;
    if (rc == 0 && ret->count == 0) {
        rc = bad(e, "count", "a batch needs at least one run");
    }
    return rc != 0 ? rc : buf_error(line);
}

void batch_text_line(struct str text, struct buf *out)
{
    struct json_w w;
    /* An escaped character may take six bytes, so a long text is sent as base64. */
    bool plain = text.n < BATCH_LINE_MAX / 8 && str_is_utf8(text) && str_find(text, '\0') < 0;

    json_w_begin(&w, out);
    if (plain) {
        json_kv_str(&w, "payload", text);
    } else {
        AUTO_BUF struct buf coded = BUF_INIT(2 * text.n + 4);
        (void)base64_encode(&coded, text.p, text.n);
        json_kv_str(&w, "payload_base64", buf_str(&coded));
    }
    json_w_end(&w);
    (void)buf_addc(out, '\n');
}

void batch_write_file_line(struct str path, uint64_t bytes, struct buf *out)
{
    char name[RUN_FILE_NAME_CAP];

    run_make_file_name(path, name);
    (void)buf_addf(out, "file %llu %s\n", (unsigned long long)bytes, name);
}

bool batch_parse_file_line(struct str line, struct batch_file *ret)
{
    struct str word;

    return str_split(&line, ' ', &word) && str_eqs(word, "file") && str_split(&line, ' ', &word) &&
           str_u64_in(word, 0, INT64_MAX, &ret->bytes) == 0 &&
           str_copy(ret->name, sizeof ret->name, line) == 0;
}

/* Does the line override any option of the job? Payload, delay and size are not overrides. */
static bool differs(const struct json *line)
{
    JSON_EACH (m, line) {
        if (!str_among(m->key, "payload payload_base64 delay at size")) {
            return true;
        }
    }
    return false;
}

int batch_run(struct str line, const struct job *job, const struct settings *settings,
              struct job **ret, bool *ret_differs, struct err *e)
{
    struct job_problems *problems = mem_zalloc(sizeof *problems);
    AUTO_JSON struct json_doc *doc = NULL;
    int rc = job_json_parse(line, &doc, e);

    if (rc == 0 && json_root(doc)->type != JSON_OBJECT) {
        rc = err_say(e, -EINVAL, "expected a JSON object with the payload and options of one run");
    }
    if (rc == 0) {
        *ret_differs = differs(json_root(doc));
        rc = job_parse(line, JOB_OVERRIDE, STR(""), job, settings, ret, problems, e);
        if (rc == -EINVAL && problems->for_worker) {
            rc = e->code = -ENOTSUP;
        }
    }
    mem_free(problems);
    return rc;
}
