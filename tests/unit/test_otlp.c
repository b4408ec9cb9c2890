#include <errno.h>
#include <string.h>

#include "agent/otlp/otlp.h"
#include "common/mem.h"
#include "tests/lib/cases.h"

TEST(an_endpoint_gets_the_paths_of_both_signals)
{
    static const char *const bad[] = { "",           "grpc://c:4317", "http://",
                                       "http://c:0", "http://c/?k=1", "http://c/v1/logs/" };
    struct otlp_endpoint to;
    struct err e = { 0 };

    assert_int_equal(otlp_endpoint_parse(STR("https://[::1]/otlp//"), &to, &e), 0);
    assert_true(to.tls);
    assert_int_equal(to.port, 443);
    assert_string_equal(to.host, "::1");
    assert_string_equal(to.path[OTLP_TRACES], "/otlp/v1/traces");
    assert_string_equal(to.path[OTLP_LOGS], "/otlp/v1/logs");
    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        assert_int_equal(otlp_endpoint_parse(str_of(bad[i]), &to, &e), -EINVAL);
        assert_non_null(strstr(err_text(&e), "otlp.endpoint"));
    }
}

TEST(headers_are_read_whole_or_not_at_all)
{
    static const char *const bad[] = { "\nhush",       "\nA=hush",    "\n: hush",    "\nhush:",
                                       "\nA: hush\rB", "\nA b: hush", "\nhost: hush" };
    AUTO_BUF struct buf many = BUF_INIT(2 * OTLP_HEADERS_BYTES);
    struct otlp_headers h;
    struct err e = { 0 };

    assert_int_equal(otlp_headers_parse(STR("\xef\xbb\xbf# c\r\n\r\nA : b: c \r\nD:e"), &h, &e), 0);
    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        assert_int_equal(otlp_headers_parse(str_of(bad[i]), &h, &e), -EINVAL);
        assert_non_null(strstr(err_text(&e), "line 2"));
        assert_null(strstr(err_text(&e), "hush"));
    }
    assert_int_equal(h.len, 2);
    assert_string_equal(h.text + h.v[0].name, "A");
    assert_string_equal(h.text + h.v[0].value, "b: c");
    assert_string_equal(h.text + h.v[1].value, "e");
    for (size_t i = 0; i <= OTLP_HEADERS_MAX; i++) {
        assert_int_equal(otlp_headers_parse(buf_str(&many), &h, &e), 0);
        (void)buf_adds(&many, "A: b\n");
    }
    assert_int_equal(otlp_headers_parse(buf_str(&many), &h, &e), -EINVAL);
    buf_reset(&many);
    (void)buf_addf(&many, "A:%0*d", OTLP_HEADERS_BYTES - 2, 0);
    assert_int_equal(otlp_headers_parse(buf_str(&many), &h, &e), 0);
    (void)buf_addc(&many, '0');
    assert_int_equal(otlp_headers_parse(buf_str(&many), &h, &e), -EINVAL);
}

TEST(no_span_ends_before_it_begins_or_quotes_the_job)
{
    const struct otlp_machine machine = { "class", "a \"processor\"" };
    const struct otlp_resource from = { "agent", "1", "n" };
    AUTO_BUF struct buf spans = BUF_INIT(OTLP_ITEM_BYTES);
    AUTO_BUF struct buf body = BUF_INIT(OTLP_ITEM_BYTES);
    AUTO_JSON struct json_doc *doc = NULL;
    uint64_t records = 0;
    struct run r;

    run_init(&r, (struct ulid){ { 1 } }, 1000);
    run_move(&r, RUN_PLACED, 5000);
    run_move(&r, RUN_PREPARING, 5000);
    run_move(&r, RUN_RUNNING, 5000);
    r.started_us = 4000; /* by the executor's clock */
    run_move(&r, RUN_FAILED, 9000);
    run_set_text(r.detail, sizeof r.detail, STR("hush"));
    run_set_text(r.command, sizeof r.command, STR("[\"hush\"]"));
    run_set_text(r.labels, sizeof r.labels, STR("{\"a\":\"hush\"}"));
    assert_int_equal(otlp_run_span(&r, r.created_us, &spans, &records), 0);
    assert_int_equal(otlp_attempt_spans(&r, &machine, &spans, &records), 0);
    assert_int_equal(otlp_request(OTLP_TRACES, &from, buf_str(&spans), &body), 0);
    assert_null(strstr(buf_cstr(&body), "hush"));
    assert_int_equal(json_parse(body.data, body.len, NULL, &doc, NULL), 0);
    const struct json *v = json_at(json_get(json_root(doc), "resourceSpans"), 0);
    v = json_get(json_at(json_get(v, "scopeSpans"), 0), "spans");
    assert_int_equal(records, 4);
    assert_string_equal(json_text(json_at(v, 3), "name"), "prepare");
    assert_string_equal(json_text(json_at(v, 3), "startTimeUnixNano"), "5000000");
    assert_string_equal(json_text(json_at(v, 3), "endTimeUnixNano"), "5000000");
}

TEST(a_line_has_the_time_of_its_first_byte)
{
    const struct otlp_source source = { .attempt = 1 };
    AUTO_MEM struct otlp_tail *t = mem_zalloc(sizeof *t);
    AUTO_BUF struct buf out = BUF_INIT(OTLP_ITEM_BYTES);
    uint64_t records = 0;

    assert_true(otlp_tail_add(t, STR("\n\nfi"), 1));
    assert_true(otlp_tail_add(t, STR("rst\n"), 2));
    assert_true(otlp_tail_add(t, STR("second"), 3));
    assert_int_equal(otlp_log_records(&source, t, &out, &records), 0);
    assert_int_equal(records, 2);
    assert_non_null(strstr(buf_cstr(&out), "\"1000\",\"body\":{\"stringValue\":\"first\"}"));
    assert_non_null(strstr(buf_cstr(&out), "\"3000\",\"body\":{\"stringValue\":\"second\"}"));
}

TEST(the_longest_log_is_less_than_an_item)
{
    struct otlp_source source = { .attempt = RUN_ATTEMPT_MAX };
    AUTO_MEM struct otlp_tail *t = mem_zalloc(sizeof *t);
    AUTO_BUF struct buf out = BUF_INIT(OTLP_ITEM_BYTES);
    char line[OTLP_TAIL_BYTES / OTLP_TAIL_LINES];
    uint64_t records = 0;

    memset(source.job, 'j', sizeof source.job - 1);
    memset(source.node, 'n', sizeof source.node - 1);
    memset(line, 1, sizeof line); /* six bytes each in JSON */
    line[sizeof line - 1] = '\n';
    while (otlp_tail_add(t, (struct str){ line, sizeof line }, 1)) {
    }
    assert_int_equal(otlp_log_records(&source, t, &out, &records), 0);
    assert_int_equal(records, OTLP_TAIL_LINES + 1);
}

TEST(rejected_records_are_a_number_or_its_text)
{
    assert_int_equal(otlp_rejected(OTLP_TRACES, STR("{\"partialSuccess\":{\"rejectedSpans\":2}}")),
                     2);
    assert_int_equal(
        otlp_rejected(OTLP_LOGS, STR("{\"partialSuccess\":{\"rejectedLogRecords\":\"3\"}}")), 3);
    assert_int_equal(otlp_rejected(OTLP_LOGS, STR("{\"partialSuccess\":{}}")), 0);
    assert_int_equal(otlp_rejected(OTLP_LOGS, STR("OK")), 0);
}

static enum otlp_verdict ask(struct otlp_queue *q, struct otlp_answer a, uint64_t now_ms)
{
    AUTO_BUF struct buf out = BUF_INIT(OTLP_ITEM_BYTES);

    assert_int_equal(otlp_queue_take(q, &out), 0);
    assert_true(out.len <= OTLP_BATCH_BYTES || q->flying == 1);
    assert_true(otlp_queue_deadline_ms(q) == UINT64_MAX);
    return otlp_queue_answered(q, &a, now_ms);
}

TEST(a_full_queue_counts_what_it_drops)
{
    enum { ITEM = OTLP_BATCH_BYTES / 4, FIT = OTLP_QUEUE_BYTES / ITEM };
    AUTO_MEM char *text = mem_zalloc(ITEM);
    struct otlp_queue q;

    otlp_queue_init(&q);
    for (size_t i = 0; i < FIT + 3; i++) {
        assert_int_equal(otlp_queue_add(&q, (struct str){ text, ITEM }, 10, 7), i < FIT);
        assert_int_equal(otlp_queue_deadline_ms(&q), i < 3 ? 7 + OTLP_BATCH_MS : 7);
    }
    assert_int_equal(q.dropped[OTLP_DROP_FULL], 30);
    assert_int_equal(ask(&q, (struct otlp_answer){ .status = 500 }, 8), OTLP_REFUSED);
    assert_int_equal(ask(&q, (struct otlp_answer){ .status = 200, .rejected = 999 }, 8),
                     OTLP_REFUSED);
    assert_int_equal(q.dropped[OTLP_DROP_REFUSED], 60);
    while (q.records != 0) {
        assert_int_equal(ask(&q, (struct otlp_answer){ .status = 200 }, 9), OTLP_TAKEN);
    }
    assert_int_equal(q.sent, FIT * 10 - 60);
    assert_int_equal(q.bytes, 0);
}

TEST(tries_come_ever_later_until_the_records_are_too_old)
{
    struct otlp_queue q;
    uint64_t now = OTLP_BATCH_MS;
    uint64_t wait = OTLP_BACKOFF_MIN_MS;

    otlp_queue_init(&q);
    assert_true(otlp_queue_add(&q, STR("{}"), 1, 0));
    for (; now < OTLP_EXPIRE_MS; now = otlp_queue_deadline_ms(&q)) {
        assert_int_equal(ask(&q, (struct otlp_answer){ .random = now * 7919 }, now), OTLP_AGAIN);
        assert_in_range(otlp_queue_deadline_ms(&q) - now, wait / 2, wait);
        wait = 2 * wait < OTLP_BACKOFF_MAX_MS ? 2 * wait : OTLP_BACKOFF_MAX_MS;
    }
    assert_true(otlp_queue_add(&q, STR("{}"), 5, now));
    (void)ask(&q, (struct otlp_answer){ .status = 429, .retry_after_ms = UINT64_MAX }, now);
    assert_int_equal(otlp_queue_deadline_ms(&q), now + OTLP_RETRY_AFTER_MAX_MS);
    assert_int_equal(q.dropped[OTLP_DROP_EXPIRED], 1);
    assert_int_equal(q.records, 5);
    otlp_queue_release(&q);
}
