/* Large payloads and outputs during a crash and a refill, on whole nodes. */
#include <fcntl.h>
#include <string.h>
#include <unistd.h>

#include "agent/base/files.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

enum { ENDED_RUNS = 20, SLOW_DISK_US = 50000 };

static const char zeros[VIRTUAL_PAYLOAD_LARGE];
static unsigned outputs_sent;

static void begin_cluster(void)
{
    script_begin(
        &(struct script_cluster){ .seed = test_seed("large files"), .nodes = 2, .replicas = 2 });
    script_apply(0, ",\"require\":[\"node.name=n0\"]");
}

static int write_large_output(const struct virtual_execution *x, struct str payload,
                              struct buf *output)
{
    return buf_add(output, zeros, sizeof zeros);
}

static void count_output(const struct virtual_host *from, const struct virtual_host *to,
                         const char *target, struct str body)
{
    outputs_sent += strstr(target, "file=stdout") != NULL;
}

static void note_acceptance(void *arg, const struct answer_error *error, const struct run *run,
                            bool replayed)
{
    assert_null(error);
    *(struct ulid *)arg = run->id;
}

static struct ulid accept_large_payload(void)
{
    const struct runs_submit_args args = { .job = STR("job"), .payload = { zeros, sizeof zeros } };
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);
    struct ulid id = { { 0 } };

    runs_submit(virtual_hosts[0].node, &args, note_acceptance, &id);
    (void)virtual_be(was);
    SCRIPT_AWAIT(!ulid_is_zero(id));
    return id;
}

static void await_success(struct ulid id, unsigned starts)
{
    SCRIPT_AWAIT(script_seen.starts == starts);
    script_finish(0);
    SCRIPT_AWAIT(script_record(1, id).state == RUN_SUCCEEDED);
}

static bool has_payload(struct ulid id)
{
    return faccessat(virtual_hosts[0].node->dirs.spool, ULID_TEXT(id), F_OK, 0) == 0;
}

SCENARIO(a_submit_does_not_wait_for_all_outputs_that_refill_its_replica_node)
{
    begin_cluster();
    virtual_program = write_large_output;
    for (unsigned i = 1; i <= ENDED_RUNS; i++) {
        await_success(script_accept(0, "").id, i);
    }
    virtual_sent = count_output;
    script_replace_disk(1);
    virtual_hosts[1].disk_us = SLOW_DISK_US;
    SCRIPT_AWAIT(outputs_sent != 0);
    (void)accept_large_payload();
    assert_in_range(outputs_sent, 1, ENDED_RUNS / 2);
    SCRIPT_AWAIT(outputs_sent >= ENDED_RUNS);
    virtual_cluster_stop();
}

SCENARIO(a_payload_that_a_crash_has_left_without_a_record_is_removed)
{
    char name[ULID_TEXT_CAP];

    begin_cluster();
    const struct ulid ended = accept_large_payload();
    await_success(ended, 1);
    const struct ulid running = accept_large_payload();
    const struct ulid stray = ulid_plus(running, 1000);
    assert_int_equal(files_write(virtual_hosts[0].node->dirs.spool, ulid_format(stray, name), zeros,
                                 sizeof zeros),
                     0);
    virtual_node_kill(&virtual_hosts[0], false);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[0]));
    virtual_node_start(&virtual_hosts[0]);
    SCRIPT_AWAIT(virtual_node_is_ready(&virtual_hosts[0]));
    SCRIPT_AWAIT(!has_payload(stray));
    script_pass(5);
    assert_true(has_payload(ended) && has_payload(running));
    virtual_cluster_stop();
}
