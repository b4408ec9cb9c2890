/* What nodes say of their runs in the shared table. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/cluster/rows.h"
#include "agent/table/table.h"
#include "common/insist.h"
#include "tests/lib/cases.h"

static struct row_published largest(void)
{
    struct row_published t = { .started_us = INT64_MAX };

    for (size_t i = 0; i < RUN_STATE_COUNT; i++) {
        t.by_state[i] = INT64_MAX;
    }
    t.load_centi[0] = t.load_centi[1] = t.load_centi[2] = UINT32_MAX;
    t.store_bytes = t.kept_bytes = t.runs = t.jobs = INT64_MAX;
    t.images = t.image_bytes = t.image_limit_bytes = INT64_MAX;
    t.warnings = t.jobs_left_out = UINT32_MAX;
    return t;
}

TEST(what_was_told_is_read)
{
    struct buf out = BUF_INIT(4096);
    struct row_published t = largest();
    struct row_published r;

    memset(&r, 0, sizeof(r));
    row_write_node_stats(&out, &t);
    assert_int_equal(buf_error(&out), 0);
    /* The largest numbers fit into a row. */
    assert_in_range(out.len, 1, table_type_info(TABLE_RUNS)->value_max);
    assert_int_equal(row_parse_node_stats(buf_str(&out), &r, NULL), 0);
    assert_memory_equal(r.by_state, t.by_state, sizeof(t.by_state));
    assert_memory_equal(r.load_centi, t.load_centi, sizeof(t.load_centi));
    assert_true(r.started_us == t.started_us && r.jobs == t.jobs && r.kept_bytes == t.kept_bytes &&
                r.image_limit_bytes == t.image_limit_bytes && r.images == t.images);
    assert_true(r.warnings == UINT32_MAX && r.jobs_left_out == UINT32_MAX);
    buf_reset(&out);
    const struct row_job_published job = { .by_state = { 1, 2, 3, 4, 5, 6, 7, 8, 9 },
                                           .last_us = 77 };
    struct row_job_published read;
    row_write_job_stats(&out, &job);
    assert_int_equal(row_parse_job_stats(buf_str(&out), &read, NULL), 0);
    assert_memory_equal(read.by_state, job.by_state, sizeof(job.by_state));
    assert_int_equal(read.last_us, 77);
    buf_release(&out);
}

/* Each use of an image puts it last in its node's list. The others hear of it when it is new. */
TEST(images_in_another_order_are_the_same_row)
{
    uint64_t images[2][3] = { { 7, UINT64_MAX, 1 }, { 1, 7, UINT64_MAX } };
    struct buf out[2] = { BUF_INIT(4096), BUF_INIT(4096) };

    for (size_t i = 0; i < 2; i++) {
        row_write_ready_images(&out[i], images[i], 3, 4096);
    }
    assert_int_equal(out[0].len, 48);
    assert_true(str_eq(buf_str(&out[0]), buf_str(&out[1])));
    buf_release(&out[0]);
    buf_release(&out[1]);
}

/* All rows of a node together stay below the type's budget. */
TEST(the_budget_holds)
{
    assert_true(ROW_FAILURES_BYTES <= table_type_info(TABLE_RUNS)->value_max);
    assert_true(ROW_JOBS_BYTES + 2 * table_type_info(TABLE_RUNS)->value_max + 64 <=
                table_type_info(TABLE_RUNS)->rows_bytes);
}

/* Another version says less, or more, or in another way. */
TEST(other_versions_are_read)
{
    static const char *const bad[] = { "", "{", "[]", "null", "{}", "{\"free\":1}", "\"states\"" };
    struct row_published t;
    struct row_job_published job;
    struct row_load load;

    assert_int_equal(
        row_parse_node_stats(STR("{\"states\":[1,2,3,4,5,6,7,8,9,10,11],\"x\":{}}"), &t, NULL), 0);
    assert_int_equal(t.by_state[RUN_STATE_COUNT - 1], 9);
    assert_int_equal(t.started_us, 0);
    assert_int_equal(row_parse_node_stats(
                         STR("{\"states\":[1,\"a\",-3],\"load\":7,\"store\":[null]}"), &t, NULL),
                     0);
    assert_true(t.by_state[0] == 1 && t.by_state[1] == 0 && t.by_state[2] == 0 && t.runs == 0);
    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        assert_int_equal(row_parse_node_stats(str_of(bad[i]), &t, NULL), -EINVAL);
        assert_int_equal(row_parse_job_stats(str_of(bad[i]), &job, NULL), -EINVAL);
    }
    /* The load row of release 0.1.0. */
    assert_int_equal(
        row_parse_node_load(STR("{\"free\":3,\"mem\":4096,\"wait\":5,\"run\":1,\"act\":2,"
                                "\"sens\":2," /* an unknown member is ignored */
                                "\"q\":6}"),
                            &load, NULL),
        0);
    assert_true(load.slots_free == 3 && load.queued == 6 && !load.draining);
}

static struct run failed_run(unsigned n, size_t name_len)
{
    struct run r;

    run_init(&r, (struct ulid){ .b = { 1, 2, 3, 4, 5, 6, (uint8_t)n } }, 1790000000000000);
    memset(r.job, 'j', name_len);
    memset(r.node, 'n', name_len);
    r.state = RUN_FAILED;
    r.reason = RUN_REASON_EXIT;
    r.exit_code = 3;
    r.started_us = r.ended_us = 1790000000000000;
    r.output_bytes = 1 << 30;
    r.usage.measured = true;
    r.usage.memory_peak_bytes = 4096;
    return r;
}

static size_t shown(struct str text, struct buf *out)
{
    struct json_doc *doc = NULL;
    struct json_w w;
    size_t n;

    buf_reset(out);
    json_w_init(&w, out, false);
    json_w_arr(&w);
    row_append_failed_runs_json(&w, text);
    json_w_end(&w);
    assert_int_equal(json_parse(out->data, out->len, NULL, &doc, NULL), 0);
    n = json_root(doc)->count;
    json_free(doc);
    return n;
}

TEST(failures_fit_and_are_shown)
{
    struct buf row = BUF_INIT(ROW_FAILURES_BYTES);
    struct buf out = BUF_INIT(8192);
    struct run runs[5];

    for (size_t len = 0; len < RUN_JOB_CAP; len++) {
        for (unsigned i = 0; i < ARRAY_LEN(runs); i++) {
            runs[i] = failed_run(i, len);
        }
        buf_reset(&row);
        row_write_failed_runs(&row, runs, ARRAY_LEN(runs));
        assert_int_equal(buf_error(&row), 0);
        /* Three; two with the longest names. A one-off has its image instead. */
        assert_in_range(shown(buf_str(&row), &out), len <= 50 ? 3 : 2, ROW_FAILURES_MAX);
        assert_true(len > 20 || strstr(buf_cstr(&out), "{\"memory_peak_bytes\":4096}") != NULL);
    }
    assert_non_null(strstr(buf_cstr(&out), "\"exit_code\":3"));
    buf_reset(&row);
    row_write_failed_runs(&row, runs, 0);
    assert_int_equal(shown(buf_str(&row), &out), 0);
    assert_int_equal(shown(STR("[{\"id\":\"x\"},7,null,{\"id\":5}]"), &out), 0);
    assert_int_equal(shown(STR("{\"id\":1}"), &out), 0);
    assert_int_equal(shown(STR("[["), &out), 0);
    buf_release(&row);
    buf_release(&out);
}

/* One that is too long for the row is left out; the others are there. */
TEST(a_long_failure_is_left_out)
{
    struct buf row = BUF_INIT(ROW_FAILURES_BYTES);
    struct buf out = BUF_INIT(8192);
    struct run runs[3];

    for (unsigned i = 0; i < ARRAY_LEN(runs); i++) {
        runs[i] = failed_run(i, i == 1 ? 0 : 5);
    }
    memset(runs[1].image, '\x01', sizeof(runs[1].image) - 1); /* six bytes each as JSON */
    row_write_failed_runs(&row, runs, ARRAY_LEN(runs));
    assert_int_equal(buf_error(&row), 0);
    assert_int_equal(shown(buf_str(&row), &out), 2);
    buf_release(&row);
    buf_release(&out);
}

TEST(warnings_are_sentences)
{
    struct buf out = BUF_INIT(4096);
    struct json_w w;

    json_w_init(&w, &out, false);
    json_w_arr(&w);
    row_warnings_write(&w, ROW_WARN_INSECURE | ROW_WARN_FULL | 1U << 20);
    json_w_end(&w);
    assert_non_null(strstr(buf_cstr(&out), "auth.insecure = yes"));
    assert_non_null(strstr(buf_cstr(&out), "the disk is full"));
    assert_null(strstr(buf_cstr(&out), "cgroup"));
    buf_release(&out);
}

#define BESIDE "{\"revision\":2,\"profile_key\":\"/who\",\"document\":"
#define DOCUMENT "{\"name\":\"j\",\"image\":\"a:1\",\"concurrency_per_key\":3"

/* Release 0.2.0 tells concurrency_per_key without the profile_key that its own parser wants. */
TEST(a_limit_by_key_is_told_with_the_key)
{
    struct buf row = BUF_INIT(8192);
    struct job *job = NULL;

    assert_true(row_job_lacks_profile_key(STR(BESIDE DOCUMENT "}}")));
    assert_int_equal(row_job_parse(STR("j"), STR(BESIDE DOCUMENT "}}"), &job, NULL), 0);
    assert_int_equal(job->policy.concurrency_per_key, 3);
    assert_string_equal(job->profile_key, "/who");
    row_job_write(&row, job);
    assert_false(row_job_lacks_profile_key(buf_str(&row)));
    job_free(job);
    /* A run's copy of such a document has no key: the limit is in the run's record. */
    assert_int_equal(job_parse_stored(STR(DOCUMENT "}"), &job, NULL), 0);
    job_free(job);
    buf_release(&row);
}

/* Releases before 0.5 write their rows in this form. */
TEST(members_beside_the_document_are_read)
{
    struct buf row = BUF_INIT(8192);
    struct job *job = NULL;

    assert_int_equal(row_job_parse(STR("j"),
                                   STR("{\"revision\":1,\"trigger_options\":{"
                                       "\"schedule/0\":{\"payload\":\"x\"}},"
                                       "\"callers\":[\"env.Q\"],\"rate\":\"10/m\","
                                       "\"document\":{\"name\":\"j\",\"image\":\"a:1\"}}"),
                                   &job, NULL),
                     0);
    row_job_write(&row, job);
    job_free(job);
    assert_int_equal(row_job_parse(STR("j"),
                                   STR("{\"revision\":1,\"trigger_options\":7,\"document\":{"
                                       "\"name\":\"j\",\"image\":\"a:1\"}}"),
                                   &job, NULL),
                     0);
    assert_null(job->trigger_options);
    job_free(job);
    assert_int_equal(row_job_parse(STR("j"), buf_str(&row), &job, NULL), 0);
    assert_string_equal(job->trigger_options, "{\"schedule/0\":{\"payload\":\"x\"}}");
    assert_true(job->has_callers && job->callers.n == 1);
    assert_string_equal(job->callers.v[0], "env.Q");
    assert_true(job->rate.starts == 10 && job->rate.period_ms == 60000);
    job_free(job);
    buf_release(&row);
}
