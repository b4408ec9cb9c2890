/* Which claims of idempotency keys move when the roster changes, on whole nodes
 * (tests/lib/virtual_script.h). */
#include <stdio.h>
#include <string.h>

#include "agent/jobs/uv_store_tombstones.h"
#include "agent/runs/keys/uv_claim.h"
#include "agent/runs/replicas/uv_replicas.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

enum { FEW = 20, MANY = 10 * FEW, KEY_CAP = 16 };

static struct key {
    char text[KEY_CAP];
    char stored[JOB_STORE_KEY_MAX + 1]; /* as the nodes name the key */
    uint32_t arbiters[RUNS_ARBITERS];   /* before the change */
    unsigned moves;
    struct ulid run;
} keys[MANY];
static size_t keys_len;

static void note_claim_message(const struct virtual_host *from, const struct virtual_host *to,
                               const char *target, struct str body)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct job_store_key k;

    if (strcmp(target, "/v1/peer/claim") != 0) {
        return;
    }
    assert_int_equal(json_parse(body.p, body.n, NULL, &doc, NULL), 0);
    if (json_root(doc)->type != JSON_ARRAY) {
        assert_int_equal(runs_claim_read(json_root(doc), &k, NULL), 0);
        if (keys_len != 0 && keys[keys_len - 1].stored[0] == '\0') {
            memcpy(keys[keys_len - 1].stored, k.key, sizeof k.key);
        }
        return;
    }
    JSON_EACH (v, json_root(doc)) {
        assert_int_equal(runs_claim_read(v, &k, NULL), 0);
        for (size_t i = 0; i < keys_len; i++) {
            keys[i].moves += strcmp(keys[i].stored, k.key) == 0;
        }
    }
}

static void begin_cluster(uint32_t nodes, uint32_t zones)
{
    script_begin_in_zones(&(struct script_cluster){ test_seed("keys"), nodes, 2, 1 }, zones);
    virtual_jobs.run_min_us = virtual_jobs.run_max_us = 1000;
    script_apply(0, "");
    script_pass(5);
    keys_len = 0;
    virtual_sent = note_claim_message;
}

static void add_keys(size_t len)
{
    while (keys_len < len) {
        struct key *k = &keys[keys_len++];
        *k = (struct key){ .moves = 0 };
        (void)snprintf(k->text, sizeof k->text, "key-%u", (unsigned)keys_len);
        k->run = script_accept(0, k->text).id;
    }
}

static void get_arbiters(const struct key *k, uint32_t ret[RUNS_ARBITERS])
{
    assert_int_equal(runs_get_key_arbiters(virtual_hosts[0].node, str_of(k->stored), ret),
                     RUNS_ARBITERS);
}

static void note_arbiters(void)
{
    for (size_t i = 0; i < keys_len; i++) {
        get_arbiters(&keys[i], keys[i].arbiters);
        keys[i].moves = 0;
    }
}

struct looks {
    size_t pending, known;
};

static void on_looked(void *arg, int status, const struct job_claim *claim)
{
    struct looks *x = arg;

    x->pending--;
    x->known += status == 0 && claim->is_known;
}

static void assert_all_arbiters_have_keys(void)
{
    struct looks x = { keys_len * RUNS_ARBITERS, 0 };
    const struct job_claim look = { .how = JOB_CLAIM_LOOK };
    uint32_t now[RUNS_ARBITERS];

    for (size_t i = 0; i < keys_len; i++) {
        get_arbiters(&keys[i], now);
        for (size_t a = 0; a < RUNS_ARBITERS; a++) {
            struct node *n = virtual_hosts[script_host_of(now[a])].node;
            job_store_claim(n->store, &n->scope, str_of(keys[i].stored), &look, on_looked, &x);
        }
    }
    SCRIPT_AWAIT(x.pending == 0);
    assert_int_equal(x.known, keys_len * RUNS_ARBITERS);
}

/* `renewed` is a host that has a new disk, or SCRIPT_HOSTS. */
static void assert_only_changed_keys_moved(size_t renewed)
{
    uint32_t now[RUNS_ARBITERS];
    size_t unchanged = 0;

    script_pass(20);
    for (size_t i = 0; i < keys_len; i++) {
        bool has_changed = false;
        get_arbiters(&keys[i], now);
        for (size_t a = 0; a < RUNS_ARBITERS; a++) {
            has_changed |= !runs_id_list_contains(keys[i].arbiters, RUNS_ARBITERS, now[a]) ||
                           script_host_of(now[a]) == renewed;
        }
        assert_int_equal(keys[i].moves != 0, has_changed);
        unchanged += !has_changed;
    }
    assert_in_range(unchanged, 1, keys_len - 1);
    assert_all_arbiters_have_keys();
}

static void join_and_leave(size_t len, uint32_t zones)
{
    begin_cluster(4, zones);
    add_keys(len);
    note_arbiters();
    virtual_node_start(&virtual_hosts[4]);
    assert_only_changed_keys_moved(SCRIPT_HOSTS);
    note_arbiters();
    virtual_node_hand_over(&virtual_hosts[2]);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[2]));
    assert_only_changed_keys_moved(SCRIPT_HOSTS);
    virtual_cluster_stop();
}

SCENARIO(a_join_and_a_leave_move_only_the_keys_whose_arbiters_change)
{
    join_and_leave(FEW, 0);
    join_and_leave(MANY, 0);
}

SCENARIO(with_zones_too_only_such_keys_move)
{
    join_and_leave(2 * FEW, 2);
}

SCENARIO(an_arbiter_with_a_new_disk_gets_its_keys_again)
{
    begin_cluster(5, 0);
    add_keys(2 * FEW);
    note_arbiters();
    script_replace_disk(3);
    assert_only_changed_keys_moved(3);
    virtual_cluster_stop();
}

SCENARIO(keys_that_were_claimed_while_arbiters_were_missing_reach_them)
{
    begin_cluster(5, 0);
    for (size_t host = 3; host < 5; host++) {
        script_power_off(host);
    }
    script_pass(20);
    add_keys(2 * FEW);
    assert_int_not_equal(virtual_hosts[0].node->runs->claims->short_of_quorum, 0);
    script_pass(10);
    for (size_t host = 3; host < 5; host++) {
        virtual_node_start(&virtual_hosts[host]);
    }
    script_pass(20);
    assert_all_arbiters_have_keys();
    virtual_cluster_stop();
}

SCENARIO(keys_move_back_when_a_node_leaves_before_it_has_got_all_keys)
{
    begin_cluster(4, 0);
    add_keys(FEW);
    script_intercept(1, 4, "claim", VIRTUAL_HELD);
    virtual_node_start(&virtual_hosts[4]);
    SCRIPT_AWAIT(roster_count_replica_nodes(virtual_hosts[0].node) == 5 &&
                 virtual_node_is_ready(&virtual_hosts[4]));
    add_keys(3 * FEW);
    virtual_node_hand_over(&virtual_hosts[4]);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[4]));
    script_pass(30);
    assert_all_arbiters_have_keys();
    virtual_cluster_stop();
}

static void on_tombstone_read(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct looks *x = arg;

    x->pending--;
    x->known += status == 0;
}

SCENARIO(new_tombstones_move_at_the_next_change_although_their_arbiters_stay)
{
    struct looks x = { (size_t)FEW * RUNS_ARBITERS, 0 };
    uint32_t arbiters[RUNS_ARBITERS];
    char id[ULID_TEXT_CAP];

    begin_cluster(5, 0);
    script_set_retention(20, 0);
    add_keys(FEW);
    script_pass(100);
    virtual_node_hand_over(&virtual_hosts[0]);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[0]));
    for (size_t i = 0; i < keys_len; i++) {
        ulid_format(keys[i].run, id);
        for (size_t a = runs_get_key_arbiters(virtual_hosts[1].node, str_of(id), arbiters);
             a-- > 0;) {
            struct node *n = virtual_hosts[script_host_of(arbiters[a])].node;
            job_store_get_tombstone(n->store, &n->scope, keys[i].run, on_tombstone_read, &x);
        }
    }
    SCRIPT_AWAIT(x.pending == 0);
    assert_int_equal(x.known, FEW * RUNS_ARBITERS);
    virtual_cluster_stop();
}
