#include "tests/lib/virtual_split.h"

#include "agent/base/uv_bodies.h"
#include "agent/cluster/uv_cluster.h"
#include "agent/gossip/uv_gossip.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/map.h"
#include "common/mem.h"
#include "tests/lib/virtual_script.h"

enum { AFTERMATH_US = 40 * 1000000 }; /* a fault or a split may stop attempts so long after it */

struct watched {
    struct ulid id;
    const struct virtual_host
        *owner;            /* the last one before the present split, or its first in it */
    uint32_t succeeded_at; /* a bit for each host that has reported a success */
    bool is_cancelled, has_succeeded_in_split;
    struct virtual_execution stopped; /* an attempt that a split must not stop; host NULL: none */
};

static struct checks {
    bool is_checked;
    struct map runs;             /* struct watched by id */
    uint32_t hosts;              /* of the last split */
    uint64_t began_us, ended_us; /* ended_us is UINT64_MAX during that split */
    uint64_t disturbed_us;       /* another fault may stop attempts until then */
    bool has_lost_disks;
} all;

static struct watched *find_or_add_run(struct ulid id)
{
    struct watched *x = map_get(&all.runs, ulid_key(&id));

    if (x == NULL) {
        x = mem_zalloc(sizeof *x);
        INSIST(x != NULL);
        x->id = id;
        INSIST(map_add(&all.runs, ulid_key(&x->id), x) == 0);
    }
    return x;
}

/* ---- the network ---- */

static bool is_cut_off(const struct virtual_host *h)
{
    return (all.hosts & BIT(h->i)) != 0;
}

/* Is the network split, or has it been so lately? */
static bool is_split_recent(void)
{
    return all.began_us != 0 &&
           (all.ended_us == UINT64_MAX || virtual_now_us() < all.ended_us + AFTERMATH_US);
}

void virtual_split_begin(uint32_t hosts)
{
    log_debug("the hosts %#x are cut off", hosts);
    if (is_split_recent()) {
        all.disturbed_us = virtual_now_us();
    }
    all.hosts = hosts;
    all.began_us = virtual_now_us();
    all.ended_us = UINT64_MAX;
    for (struct virtual_host *h = virtual_hosts; h < virtual_hosts + virtual_hosts_len; h++) {
        h->group = h->is_offline = is_cut_off(h);
    }
}

void virtual_split_end(void)
{
    log_debug("the split ends");
    all.ended_us = virtual_now_us();
    for (struct virtual_host *h = virtual_hosts; h < virtual_hosts + virtual_hosts_len; h++) {
        h->group = h->is_offline = false;
    }
}

static bool is_active_and_sees_all(struct virtual_host *h)
{
    struct virtual_host *was = virtual_be(h);
    bool is_whole = fitness_is_active(h->node);
    struct gossip_view v;

    (void)virtual_be(was);
    for (struct virtual_host *o = virtual_hosts; o < virtual_hosts + virtual_hosts_len; o++) {
        is_whole &= !virtual_node_is_ready(o) ||
                    (gossip_find(gossip_shell_core(h->gossip), str_of(o->name), &v) &&
                     v.state == GOSSIP_ALIVE);
    }
    return is_whole;
}

bool virtual_split_has_healed(void)
{
    for (struct virtual_host *h = virtual_hosts; h < virtual_hosts + virtual_hosts_len; h++) {
        if (virtual_node_is_ready(h) && !is_active_and_sees_all(h)) {
            return false;
        }
    }
    return true;
}

/* ---- what is seen ---- */

void virtual_split_note_other_fault(uint64_t us)
{
    const uint64_t until_us = virtual_now_us() + us + AFTERMATH_US;

    all.disturbed_us = until_us > all.disturbed_us ? until_us : all.disturbed_us;
}

static void on_change(void *arg, const struct run *run)
{
    const struct virtual_host *h = arg;
    const bool is_own = run_owner(run) == h->node->id32;

    if (!all.is_checked) {
        return;
    }
    struct watched *x = find_or_add_run(run->id);
    x->is_cancelled |= run->cancel_asked || run->state == RUN_CANCELLED;
    if (is_own && (x->owner == NULL || !is_split_recent())) {
        x->owner = h;
    }
    /* An executor reports its attempts for other nodes too, with `node` set to its own name. */
    const bool is_remote_attempt = !is_own && base_is_self(h->node, str_of(run->node));
    virtual_check((x->succeeded_at & BIT(h->i)) == 0 || is_remote_attempt || !run_is_ended(run) ||
                      run->state == RUN_SUCCEEDED || x->is_cancelled || run->user_retries != 0,
                  "run %s had succeeded at %s, and is now %s", ULID_TEXT(run->id), h->name,
                  run_state_name((enum run_state)run->state));
    if (is_own && !h->dying && run->state == RUN_SUCCEEDED) {
        x->succeeded_at |= BIT(h->i);
        x->has_succeeded_in_split |= is_split_recent();
    }
}

void virtual_split_watch_node(struct virtual_host *h)
{
    INSIST(!all.is_checked || watch_run(h->node, NULL, on_change, h) != NULL);
}

/* A member that is down counts, because no node can tell that it is not behind the split. */
static bool has_half_of_nodes(const struct virtual_host *h)
{
    uint32_t members = 0;
    uint32_t beside = 0;

    for (struct virtual_host *o = virtual_hosts; o < virtual_hosts + virtual_hosts_len; o++) {
        members += !o->is_runner && virtual_node_life(o) != 0 && !o->has_left;
        beside += !o->is_runner && !virtual_node_is_down(o) && is_cut_off(o) == is_cut_off(h);
    }
    return 2 * beside >= members;
}

/* Equal halves both go on, and afterwards only one of their attempts can. An attempt that began
 * before the split has to be that one. */
static bool may_lose_to_other_half(const struct virtual_execution *x)
{
    for (struct virtual_host *o = virtual_hosts; o < virtual_hosts + virtual_hosts_len; o++) {
        if (x->began_us >= all.began_us && is_cut_off(o) != is_cut_off(x->host) &&
            has_half_of_nodes(o) && virtual_boxes_have(o, x->run, true)) {
            return true;
        }
    }
    return false;
}

void virtual_split_note_stop(const struct virtual_execution *x)
{
    const struct virtual_network *net = &virtual_network;

    if (!all.is_checked || !is_split_recent() || all.disturbed_us >= all.began_us ||
        (net->late_permille | net->reset_permille | net->loss_permille) != 0) {
        return;
    }
    struct watched *run = find_or_add_run(x->run);
    if (run->owner != NULL && run->succeeded_at == 0 &&
        is_cut_off(run->owner) == is_cut_off(x->host) && has_half_of_nodes(x->host) &&
        !may_lose_to_other_half(x)) {
        run->stopped = *x;
        run->stopped.ended_us = virtual_now_us();
    }
}

void virtual_split_note_lost_disk(const struct virtual_host *h)
{
    struct watched *x;

    all.has_lost_disks |= all.began_us != 0;
    for (size_t pos = 0; all.is_checked && (x = map_next(&all.runs, &pos)) != NULL;) {
        x->succeeded_at &= ~BIT(h->i);
    }
}

/* ---- the end of a world ---- */

static void check_output(const struct virtual_host *h, struct ulid id)
{
    const struct run run = script_record(h->i, id);
    struct sandbox_output_stat st = { .total = 0 };
    struct sandbox_output *o = NULL;

    if (run.state != RUN_SUCCEEDED || run_owner(&run) != h->node->id32 || run.output_bytes == 0 ||
        run.output_bytes > h->node->settings.store.replicate_output_bytes) {
        return;
    }
    virtual_check(
        bodies_open_output(&h->node->dirs, id, run.attempt, &o, NULL) == 0 &&
            sandbox_output_stat(o, SANDBOX_STDOUT, &st, NULL) == 0 && st.total == run.output_bytes,
        "run %s has succeeded in a split, and its owner %s has %llu of its %llu bytes",
        ULID_TEXT(id), h->name, (unsigned long long)st.total, (unsigned long long)run.output_bytes);
    (void)sandbox_output_free(o);
}

void virtual_split_start_checks(void)
{
    all = (struct checks){ .is_checked = true };
    map_init(&all.runs, SIZE_MAX, 1, 2);
}

void virtual_split_finish_checks(void)
{
    char id[ULID_TEXT_CAP];
    struct watched *x;

    if (!all.is_checked) {
        return;
    }
    all.is_checked = false;
    for (size_t pos = 0; (x = map_next(&all.runs, &pos)) != NULL;) {
        const struct virtual_execution *s = &x->stopped;
        virtual_check(s->host == NULL || x->is_cancelled,
                      "attempt %u of run %s was stopped at %llu ms, although its owner and its "
                      "executor %s were not in a minority",
                      s->attempt, ulid_format(x->id, id), (unsigned long long)s->ended_us / 1000,
                      s->host != NULL ? s->host->name : "");
        for (uint32_t i = 0; i < virtual_hosts_len; i++) {
            if (x->has_succeeded_in_split && !all.has_lost_disks &&
                virtual_node_is_ready(&virtual_hosts[i])) {
                check_output(&virtual_hosts[i], x->id);
            }
        }
    }
    for (size_t pos = 0; (x = map_next(&all.runs, &pos)) != NULL;) {
        mem_free(x);
    }
    map_release(&all.runs);
}
