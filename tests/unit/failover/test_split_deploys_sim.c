/* Changes of a job on both sides of a network split, on whole nodes (tests/lib/virtual_script.h).
 */
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"
#include "tests/lib/virtual_split.h"

#define OLD_VERSION ",\"env\":{\"VERSION\":\"old\"}"
#define NEW_VERSION ",\"env\":{\"VERSION\":\"new\"}"

enum { NODES = 3, CUT_OFF = 2 };

struct stored_job {
    bool came, is_old;
    uint32_t revision;
};

static void on_job(void *arg, const struct answer_error *error, const struct job *job, bool created,
                   bool changed)
{
    AUTO_BUF struct buf text = BUF_INIT(JOB_TEXT_MAX);

    assert_null(error);
    job_to_text(job, &text);
    *(struct stored_job *)arg = (struct stored_job){
        .came = true,
        .is_old = memmem(text.data, text.len, "\"old\"", 5) != NULL,
        .revision = job->revision,
    };
}

static struct stored_job read_revision(size_t host, uint32_t revision)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);
    struct stored_job job = { .came = false };

    node_job_get(virtual_hosts[host].node, STR("job"), revision, on_job, &job);
    (void)virtual_be(was);
    SCRIPT_AWAIT(job.came);
    return job;
}

static struct stored_job read_job(size_t host)
{
    return read_revision(host, 0);
}

static void begin_cluster(void)
{
    script_begin(&(struct script_cluster){
        .seed = test_seed("split deploys"), .nodes = NODES, .replicas = NODES });
    script_set_minority_wait(0); /* a minority that waits refuses changes */
    script_apply(0, OLD_VERSION);
}

static void assert_version_everywhere(bool is_old)
{
    for (size_t i = 0; i < NODES; i++) {
        const struct stored_job job = read_job(i);
        assert_int_equal(job.is_old, is_old);
        assert_int_equal(job.revision, read_job(0).revision);
    }
}

/* The node of the rollback has not seen the deploy, so to that node the rollback changes nothing.
 */
SCENARIO(a_rollback_undoes_a_deploy_of_the_other_side)
{
    static const uint32_t seconds[] = { 0, 5, 100 };

    for (size_t i = 0; i < ARRAY_LEN(seconds) * 4; i++) {
        const bool is_deploy_cut_off = i % 2 == 1;
        const bool is_repaired_first = i / 2 % 2 == 1;
        begin_cluster();
        virtual_split_begin(BIT(CUT_OFF));
        script_apply(is_deploy_cut_off ? CUT_OFF : 0, NEW_VERSION);
        script_pass(seconds[i / 4]);
        if (is_repaired_first) {
            virtual_split_end();
        }
        script_apply(is_deploy_cut_off ? 0 : CUT_OFF, OLD_VERSION);
        if (!is_repaired_first) {
            virtual_split_end();
        }
        SCRIPT_AWAIT(virtual_split_has_healed());
        script_pass(20);
        assert_version_everywhere(true);
        script_apply(CUT_OFF, NEW_VERSION);
        assert_version_everywhere(false);
        virtual_cluster_stop();
    }
}

SCENARIO(the_revision_that_loses_is_the_previous_one_on_all_nodes)
{
    begin_cluster();
    script_apply(0, "");
    virtual_split_begin(BIT(CUT_OFF));
    script_apply(0, OLD_VERSION);
    script_pass(100);
    script_apply(CUT_OFF, NEW_VERSION);
    virtual_split_end();
    SCRIPT_AWAIT(virtual_split_has_healed());
    script_pass(20);
    assert_version_everywhere(false);
    for (size_t i = 0; i < NODES; i++) {
        assert_int_equal(read_job(i).revision, 5);
        assert_true(read_revision(i, 4).is_old);
    }
    virtual_cluster_stop();
}

static void on_change_refused(void *arg, const struct answer_error *error, const struct job *job,
                              bool created, bool changed)
{
    assert_non_null(error);
    assert_int_equal(error->code, ANSWER_STARTING);
    ++*(unsigned *)arg;
}

SCENARIO(a_minority_changes_no_job)
{
    const struct caller caller = { .prefix = "" };
    unsigned refusals = 0;

    script_begin(&(struct script_cluster){ test_seed("split deploys"), NODES, NODES, 1 });
    script_apply(0, OLD_VERSION);
    virtual_split_begin(BIT(CUT_OFF));
    struct node *n = virtual_hosts[CUT_OFF].node;
    SCRIPT_AWAIT(fitness_is_in_minority(n));
    struct virtual_host *was = virtual_be(&virtual_hosts[CUT_OFF]);
    node_job_put(n, &caller, STR("job"), STR("{\"image\":\"other:1\"}"), 0, on_change_refused,
                 &refusals);
    node_job_delete(n, STR("job"), 0, on_change_refused, &refusals);
    (void)virtual_be(was);
    script_pass(10);
    assert_int_equal(refusals, 2);
    virtual_cluster_stop();
}
