/* Batches: what their lines say (agent/jobs/batch.h), and how far they are
 * (runs/batches/progress.h). */
#include <errno.h>
#include <string.h>

#include "agent/jobs/batch.h"
#include "agent/runs/batches/progress.h"
#include "common/rng.h"
#include "tests/lib/cases.h"

static struct batch_rules rules_of(const char *text, const char *problem)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct batch_rules r = { 0 };
    struct err e = { 0 };

    assert_int_equal(json_parse(text, strlen(text), NULL, &doc, NULL), 0);
    int rc = batch_rules_read(json_root(doc), &r, &e);
    assert_int_equal(rc, problem == NULL ? 0 : -EINVAL);
    if (problem != NULL && strstr(err_text(&e), problem) == NULL) {
        fail_msg("%s: '%s' is not in '%s'", text, problem, err_text(&e));
    }
    return r;
}

TEST(rules)
{
    static const char all[] = "{\"count\":5,\"concurrency\":2,\"stop_after\":{\"failed\":3,"
                              "\"succeeded\":4,\"now\":true},\"then\":\"report\"}";
    AUTO_BUF struct buf line = BUF_INIT(1024);
    struct batch_rules again;
    struct batch_rules r = rules_of(all, NULL);

    assert_int_equal(r.stop_succeeded, 4);
    batch_rules_line(&r, &line);
    assert_int_equal(batch_rules_are(buf_str(&line), &again, NULL), 1);
    assert_memory_equal(&again, &r, sizeof r);
    assert_int_equal(batch_rules_are(STR("{\"payload\":\"x\"}"), &again, NULL), 0);
    assert_int_equal(batch_rules_are(STR("{\"batch\":{},\"payload\":\"x\"}"), &again, NULL),
                     -EINVAL);
    (void)rules_of("[]", "must be an object");
    (void)rules_of("{\"count\":0}", "batch.count: must be a number from 1 to 100,000");
    (void)rules_of("{\"stop_after\":{\"lost\":1}}", "takes failed, succeeded and now");
    (void)rules_of("{\"then\":\"a/b\"}", "the name of a job");
    (void)rules_of("{\"labels\":7}", "batch.labels");
}

TEST(lines_of_text)
{
    const struct {
        struct str text;
        const char *line;
    } rows[] = {
        { STR("a \"b\""), "{\"payload\":\"a \\\"b\\\"\"}\n" },
        { STR(""), "{\"payload\":\"\"}\n" },
        { STR("\xff"), "{\"payload_base64\":\"/w==\"}\n" },
        { STR("\0"), "{\"payload_base64\":\"AA==\"}\n" },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        AUTO_BUF struct buf b = BUF_INIT(1024);
        batch_text_line(rows[i].text, &b);
        assert_string_equal(buf_cstr(&b), rows[i].line);
    }
}

TEST(one_for_all)
{
    AUTO_BUF struct buf line = BUF_INIT(1024);
    struct batch_rules r;
    struct err e = { 0 };
    struct str body = STR("{\"args\":[\"x\"],\"count\":7,\"batch\":{\"concurrency\":1}}");

    assert_int_equal(batch_one(body, &r, &line, &e), 0);
    assert_string_equal(buf_cstr(&line), "{\"args\":[\"x\"]}\n");
    assert_true(r.count == 7 && r.concurrency == 1);
    assert_int_equal(batch_one(STR("{}"), &r, &line, &e), -EINVAL);
    assert_string_equal(err_text(&e), "count: a batch needs at least one run");
}

/* ---- progress ---- */

/* Random ends of runs: never too many at a time, and each begins once. */
TEST(as_many_as_may)
{
    for (uint64_t seed = 1; seed <= 200; seed++) {
        struct rng rng;
        struct progress p;
        uint8_t begun[300] = { 0 };
        rng_init(&rng, seed);
        uint32_t len = 1 + (uint32_t)rng_below(&rng, 300);
        const struct batch_rules rules = {
            .concurrency = rng_below(&rng, 2) == 0 ? 0 : 1 + (uint32_t)rng_below(&rng, 20),
            .stop_failed = rng_below(&rng, 2) == 0 ? 0 : 1 + (uint32_t)rng_below(&rng, 9),
        };
        progress_init(&p, len, &rules);
        while (!progress_has_batch_ended(&p)) {
            p.stopped = p.stopped || progress_is_stop_rule_met(&p);
            for (uint32_t room = progress_count_free_run_slots(&p); room > 0; room--) {
                uint32_t i = progress_find_next_run_to_start(&p);
                if (i == len) {
                    break;
                }
                begun[i]++;
                progress_set_run_state(&p, i, RUN_QUEUED);
            }
            assert_true(rules.concurrency == 0 ||
                        progress_count_unfinished_runs(&p) <= rules.concurrency);
            assert_true(p.counts[RUN_QUEUED] <= PROGRESS_WAITING_MAX);
            uint32_t i = (uint32_t)rng_below(&rng, len);
            if (p.states[i] == RUN_QUEUED) {
                progress_set_run_state(&p, i, RUN_RUNNING);
            } else if (p.states[i] == RUN_RUNNING) {
                progress_set_run_state(&p, i, rng_below(&rng, 9) == 0 ? RUN_FAILED : RUN_SUCCEEDED);
            }
        }
        struct run batch = { .batch_len = len };
        progress_copy_counts_to_record(&p, &batch);
        uint64_t sum = 0;
        for (uint32_t i = 0; i < len; i++) {
            assert_true(begun[i] == 1 || (begun[i] == 0 && p.stopped));
        }
        for (unsigned s = 0; s < RUN_STATE_COUNT; s++) {
            sum += *run_batch_count(&batch, (enum run_state)s);
        }
        assert_int_equal(sum, len);
        assert_int_equal(progress_has_batch_succeeded(&p), p.counts[RUN_SUCCEEDED] == len);
        progress_release(&p);
    }
}

TEST(what_failed_begins_again)
{
    struct progress p;

    progress_init(&p, 3, &(struct batch_rules){ 0 });
    progress_set_run_state(&p, 0, RUN_SUCCEEDED);
    progress_set_run_state(&p, 2, RUN_SUCCEEDED);
    progress_set_run_state(&p, 1, PROGRESS_AGAIN);
    assert_int_equal(progress_find_next_run_to_start(&p), 1);
    assert_false(progress_has_batch_ended(&p));
    progress_set_run_state(&p, 1, RUN_SUCCEEDED);
    assert_int_equal(progress_find_next_run_to_start(&p), 3);
    assert_true(progress_has_batch_ended(&p) && progress_has_batch_succeeded(&p));
    progress_release(&p);
}
