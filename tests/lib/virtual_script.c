#include "tests/lib/virtual_script.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/base/files.h"
#include "agent/cluster/uv_fitness_internal.h"
#include "agent/runs/replicas/uv_ownership.h"
#include "agent/triggers/uv_triggers.h"
#include "common/insist.h"
#include "tests/lib/virtual_broker.h"
#include "tests/lib/virtual_play.h"

enum { SECOND_US = 1000000, STEP_US = 50000, HOUR_S = 3600, RULES_MAX = 32 };

struct script_seen script_seen;
static struct virtual_cluster cluster;
static struct rule {
    size_t from, to;
    const char *route;
    enum virtual_fate fate;
} rules[RULES_MAX];
static size_t rules_len;

/* ---- the network ---- */

static enum virtual_fate find_fate(const struct virtual_host *from, const struct virtual_host *to,
                                   const char *target)
{
    const struct str route = str_slice(str_of(target), strlen("/v1/peer/"), SIZE_MAX);

    for (size_t i = rules_len; i-- > 0;) {
        if (rules[i].from == from->i && rules[i].to == to->i &&
            (rules[i].route == NULL || str_eqs(route, rules[i].route))) {
            return rules[i].fate;
        }
    }
    return VIRTUAL_DELIVERED;
}

static void on_sent(const struct virtual_host *from, const struct virtual_host *to,
                    const char *target, struct str body)
{
    script_seen.requests += find_fate(from, to, target) != VIRTUAL_DELIVERED;
}

void script_intercept(size_t from, size_t to, const char *route, enum virtual_fate fate)
{
    size_t len = 0;

    for (size_t i = 0; i < rules_len; i++) {
        if (rules[i].from != from || rules[i].to != to || rules[i].route != route) {
            rules[len++] = rules[i];
        }
    }
    REQUIRE(len < RULES_MAX);
    rules[len] = (struct rule){ from, to, route, fate };
    rules_len = len + 1;
}

/* ---- the cluster ---- */

static void on_start(struct virtual_host *h)
{
}

static void on_began(const struct virtual_host *h, struct ulid run, uint32_t attempt)
{
    script_seen.starts++;
}

void script_pass(uint64_t seconds)
{
    virtual_run(virtual_now_us() + seconds * SECOND_US);
}

void script_step(uint64_t since_us, const char *awaited)
{
    virtual_check(virtual_now_us() - since_us < (uint64_t)SCRIPT_AWAIT_S * SECOND_US,
                  "this never came true: %s", awaited);
    virtual_run(virtual_now_us() + STEP_US);
}

void script_begin(const struct script_cluster *opt)
{
    script_begin_in_zones(opt, 0);
}

void script_begin_in_zones(const struct script_cluster *opt, uint32_t zones)
{
    const uint64_t hour_us = (uint64_t)HOUR_S * SECOND_US;

    cluster =
        (struct virtual_cluster){ .seed = opt->seed, .nodes = SCRIPT_HOSTS, .on_start = on_start };
    cluster.zones = zones;
    settings_defaults(&cluster.settings);
    cluster.settings.store.replicas = opt->replicas;
    cluster.settings.store.replicas_min = opt->replicas_min != 0 ? opt->replicas_min : 1;
    cluster.settings.cluster.repair_after_ms = hour_us / 1000;
    (void)str_copy(cluster.settings.mqtt.url, sizeof cluster.settings.mqtt.url,
                   STR(VIRTUAL_BROKER));
    virtual_broker_reset();
    script_seen = (struct script_seen){ 0 };
    rules_len = 0;
    virtual_network = (struct virtual_network){ .delay_max_us = 1000, .fate = find_fate };
    virtual_jobs =
        (struct virtual_jobs){ .run_min_us = hour_us, .run_max_us = hour_us, .slots = 4 };
    virtual_box_began = on_began;
    virtual_sent = on_sent;
    if (getenv("SCRIPT_LOG") != NULL) {
        virtual_play_log("script");
    }
    virtual_cluster_start(&cluster);
    for (size_t i = 0; i < SCRIPT_HOSTS; i++) {
        virtual_hosts[i].wall_off_us = 0;
        if (i < opt->nodes) {
            virtual_node_start(&virtual_hosts[i]);
        }
    }
    for (size_t i = 0; i < opt->nodes; i++) {
        const struct node *n = virtual_hosts[i].node;
        SCRIPT_AWAIT(runs_is_membership_settled(n) && roster_count_replica_nodes(n) == opt->nodes);
    }
}

static bool is_seen_active(const struct virtual_host *h)
{
    const struct member *m = member_find(virtual_hosts[0].node, str_of(h->name));

    return m != NULL && m->alive && m->boot == virtual_node_life(h) && m->fitness == FITNESS_ACTIVE;
}

void script_start_runner(size_t host, const char *labels)
{
    virtual_hosts[host].is_runner = true;
    virtual_hosts[host].labels = labels;
    virtual_node_start(&virtual_hosts[host]);
    SCRIPT_AWAIT(is_seen_active(&virtual_hosts[host]));
}

void script_set_leave_when_idle(uint64_t seconds)
{
    cluster.settings.cluster.leave_when_idle_ms = seconds * 1000;
    virtual_cluster_reload(&cluster.settings);
}

void script_set_order_timeout(uint64_t seconds)
{
    cluster.settings.cluster.order_timeout_ms = seconds * 1000;
    virtual_cluster_reload(&cluster.settings);
}

void script_set_repair_after(uint64_t seconds)
{
    cluster.settings.cluster.repair_after_ms = seconds * 1000;
    virtual_cluster_reload(&cluster.settings);
}

void script_set_minority_wait(uint64_t seconds)
{
    cluster.settings.cluster.minority_wait_ms = seconds * 1000;
    virtual_cluster_reload(&cluster.settings);
}

void script_set_retention(uint64_t seconds, uint64_t bytes)
{
    cluster.settings.store.retention_ms = seconds * 1000;
    cluster.settings.store.retention_bytes = bytes;
    virtual_cluster_reload(&cluster.settings);
}

void script_set_table_tombstone(uint64_t seconds)
{
    cluster.settings.table.tombstone_ms = seconds * 1000;
    virtual_cluster_reload(&cluster.settings);
}

void script_set_labels(const char *labels)
{
    (void)snprintf(cluster.settings.node.labels, sizeof cluster.settings.node.labels, "%s", labels);
    virtual_cluster_reload(&cluster.settings);
}

size_t script_host_of(uint32_t node_id)
{
    size_t host = 0;

    while (cluster_hash_node_name(str_of(virtual_hosts[host].name)) != node_id) {
        host++;
        REQUIRE(host < SCRIPT_HOSTS);
    }
    return host;
}

void script_finish(size_t host)
{
    virtual_boxes_prolong(&virtual_hosts[host], 0);
}

void script_power_off(size_t host)
{
    virtual_node_kill(&virtual_hosts[host], true);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[host]));
}

void script_replace_disk(size_t host)
{
    script_power_off(host);
    virtual_node_lose_disk(&virtual_hosts[host]);
    virtual_node_start(&virtual_hosts[host]);
    SCRIPT_AWAIT(virtual_node_is_ready(&virtual_hosts[host]));
}

static void on_taken_over(void *arg, bool is_adopted)
{
}

void script_begin_take_over(size_t host, struct ulid id)
{
    const struct run run = script_record(host, id);
    struct virtual_host *owner = &virtual_hosts[script_host_of(run_owner(&run))];
    struct virtual_host *was = virtual_be(owner);

    if (virtual_node_is_ready(owner)) {
        owner->node->cluster->fitness->absent_ms = loop_now_ms(owner->node->loop);
    }
    (void)virtual_be(&virtual_hosts[host]);
    struct node *n = virtual_hosts[host].node;
    const struct inquiry question = inquiry_make_question(&run);
    const struct ownership_facts facts = { OWNERSHIP_OWNER_GONE, ownership_get_stage(&run),
                                           .answers.were_asked = true, .may_take_over = true,
                                           .is_successor = true };
    (void)runs_adopt_run(n, &question, &facts, on_taken_over, NULL);
    (void)virtual_be(was);
}

void script_take_over(size_t host, struct ulid id)
{
    script_begin_take_over(host, id);
    SCRIPT_AWAIT(script_owns_run(host, id));
}

/* ---- clients ---- */

static void on_applied(void *arg, const struct answer_error *error, const struct job *job,
                       bool created, bool changed)
{
    virtual_check(error == NULL, "a document is refused: %s", error != NULL ? error->detail : "");
    ((struct script_answer *)arg)->came = true;
}

void script_apply(size_t host, const char *more)
{
    script_apply_named(host, "job", more);
}

void script_apply_named(size_t host, const char *name, const char *more)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);
    struct script_answer answer = { .came = false };
    char text[4096];

    (void)snprintf(text, sizeof text, "{\"image\":\"" VIRTUAL_IMAGE "\",\"command\":[\"/job\"]%s}",
                   more);
    node_job_put(virtual_hosts[host].node, CALLER_NODE, str_of(name), str_of(text), 0, on_applied,
                 &answer);
    (void)virtual_be(was);
    SCRIPT_AWAIT(answer.came);
}

void script_delete_job(size_t host)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);
    struct script_answer answer = { .came = false };

    node_job_delete(virtual_hosts[host].node, STR("job"), 0, on_applied, &answer);
    (void)virtual_be(was);
    SCRIPT_AWAIT(answer.came);
}

static void on_paused(void *arg, const struct answer_error *error, struct str text)
{
    virtual_check(error == NULL, "a pause is refused: %s", error != NULL ? error->detail : "");
    ((struct script_answer *)arg)->came = true;
}

void script_pause_triggers(size_t host, const char *name)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);
    struct script_answer answer = { .came = false };

    triggers_set_paused(virtual_hosts[host].node, CALLER_NODE, str_of(name), true, on_paused,
                        &answer);
    (void)virtual_be(was);
    SCRIPT_AWAIT(answer.came);
}

static void on_answer(void *arg, const struct answer_error *error, const struct run *run,
                      bool replayed)
{
    struct script_answer *answer = arg;

    answer->came = true;
    answer->code = error != NULL ? error->code : ANSWER_OK;
    if (error == NULL) {
        answer->run = *run;
    }
}

void script_submit(size_t host, const char *key, struct script_answer *ret)
{
    script_submit_payload(host, key, STR(""), ret);
}

void script_submit_payload(size_t host, const char *key, struct str payload,
                           struct script_answer *ret)
{
    const struct runs_submit_args args = { .job = STR("job"),
                                           .payload = payload,
                                           .idempotency_key = str_of(key),
                                           .request_hash = { key[0] != '\0' } };
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);

    memset(ret, 0, sizeof *ret);
    runs_submit(virtual_hosts[host].node, &args, on_answer, ret);
    (void)virtual_be(was);
}

void script_cancel(size_t host, struct ulid id, struct script_answer *ret)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);

    memset(ret, 0, sizeof *ret);
    runs_cancel(virtual_hosts[host].node, id, on_answer, ret);
    (void)virtual_be(was);
}

void script_retry(size_t host, struct ulid id, struct script_answer *ret)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);

    memset(ret, 0, sizeof *ret);
    runs_retry(virtual_hosts[host].node, CALLER_NODE, id, false, on_answer, ret);
    (void)virtual_be(was);
}

static struct run await_acceptance(const struct script_answer *answer)
{
    SCRIPT_AWAIT(answer->came);
    virtual_check(answer->code == ANSWER_OK, "a run is refused: %s",
                  answer_code_name(answer->code));
    return answer->run;
}

struct run script_accept(size_t host, const char *key)
{
    struct script_answer answer;

    script_submit(host, key, &answer);
    return await_acceptance(&answer);
}

struct run script_accept_delayed(size_t host, unsigned seconds)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);
    struct script_answer answer = { .came = false };
    char options[32];

    (void)snprintf(options, sizeof options, "{\"delay\":\"%us\"}", seconds);
    const struct runs_submit_args args = { .job = STR("job"), .document = str_of(options) };
    runs_submit(virtual_hosts[host].node, &args, on_answer, &answer);
    (void)virtual_be(was);
    return await_acceptance(&answer);
}

struct run script_accept_batch(size_t host, const char *document)
{
    const struct runs_submit_args args = { .job = STR("job"),
                                           .spool_name = STR("batch"),
                                           .payload_bytes = strlen(document) };
    struct node *n = virtual_hosts[host].node;
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);
    struct script_answer answer = { .came = false };

    INSIST(files_write(n->dirs.spool, "batch", document, strlen(document)) == 0);
    runs_submit_batch(n, &args, RUNS_BATCH_ONE, STR(""), on_answer, &answer);
    (void)virtual_be(was);
    return await_acceptance(&answer);
}

/* ---- stores ---- */

struct stored {
    bool is_read, is_own;
    struct run run;
};

static void on_record(void *arg, int status, const struct run *run, bool own)
{
    struct stored *stored = arg;

    stored->is_read = true;
    if (status == 0) {
        stored->is_own = own;
        stored->run = *run;
    }
}

static struct stored read_record(size_t host, struct ulid id)
{
    struct node *n = virtual_hosts[host].node;
    struct stored stored = { .is_read = false };

    job_store_get_known(n->store, &n->scope, id, on_record, &stored);
    SCRIPT_AWAIT(stored.is_read);
    return stored;
}

struct run script_record(size_t host, struct ulid id)
{
    return read_record(host, id).run;
}

bool script_owns_run(size_t host, struct ulid id)
{
    return read_record(host, id).is_own;
}
