/* Passes the events of the node's life to the files of this folder. */
#include "agent/cluster/rows.h"
#include "agent/runs/replicas/uv_ownership.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { RESUME_TICK_MS = 250 };

/* A node's row with its counts of runs disappears when the node goes. */
static void on_counts_row_changed(void *arg, const struct table_row_view *row,
                                  const struct table_row_view *old)
{
    struct row_published last;

    if (row == NULL && old != NULL && old->key.n == 0 &&
        row_parse_node_stats(old->value, &last, NULL) == 0) {
        runs_get_contact(arg, cluster_hash_node_name(old->owner))->lacked_replicas =
            last.lacking[ROSTER_RUNS] != 0;
    }
}

int runs_init_replicas(struct node *n)
{
    struct runs_replicas *r = mem_zalloc(sizeof *r);

    n->replicas = r;
    list_init(&r->list);
    list_init(&r->askings);
    list_init(&r->adoptions);
    map_init(&r->by_run, RUNS_MAX, sys_random_u64(), sys_random_u64());
    r->given_up_log = (struct log_limit){ .period_ms = 60 * 1000, .burst = 1 };
    r->on_event = runs_process_job_event;
    r->on_refused = runs_yield_to_record;
    r->on_missing = runs_handle_missing_replica;
    r->judge = runs_judge_replicas;
    r->is_adopting = runs_is_adopting_run;
    runs_senders_init(n);
    runs_init_contacts(n);
    runs_failover_init(n);
    runs_repair_init(n);
    runs_evictions_init(n);
    runs_init_old_disk_check(n);
    runs_early_payloads_init(n);
    return table_watch(n->table, &n->scope, TABLE_RUNS, on_counts_row_changed, n);
}

void runs_free_replicas(struct node *n)
{
    runs_replications_free(n);
    runs_senders_free(n);
    runs_free_contacts(n);
    n->replicas = mem_free(n->replicas);
}

void runs_tick_replicas(struct node *n)
{
    if (n->replicas->lost_placements.lacks_answer && n->replicas->lost_placements.calls == 0) {
        runs_ask_for_lost_placements(n, 0);
    }
    runs_judge_held_runs(n);
    runs_failover_tick(n);
    runs_replication_tick(n);
    runs_senders_tick(n);
    runs_repair_tick(n);
    runs_evictions_tick(n);
    runs_leave_tick(n);
    runs_expire_early_payloads(n);
}

void runs_track_stored_run(struct node *n, const struct run *run)
{
    n->replicas->lost_placements.are_possible = true;
    runs_replicate_recovered_run(n, run);
    runs_hold_stored_run(runs_replication_find(n, run->id));
}

static void resume_attempts_if_confirmed(void *arg)
{
    struct node *n = arg;

    if (!runs_has_open_comparison(n, true) || fitness_is_member_search_over(n)) {
        executor_adopt(n);
    } else {
        scope_timer_start(&n->scope, &n->replicas->resume, RESUME_TICK_MS, 0,
                          resume_attempts_if_confirmed, n);
    }
}

void runs_confirm_stored_runs(struct node *n)
{
    runs_begin_replica_comparison(n);
    resume_attempts_if_confirmed(n);
}

void runs_update_replicas_for_member(struct node *n, const struct member_news *news)
{
    const struct member *m = news->member;

    if (news->went) {
        runs_replication_on_member_changed(n, m->id, false);
    }
    n->replicas->changed |= news->came || news->went || m->unfit_ms != 0;
    if (news->died && !m->is_runner) {
        runs_failover_on_member_gone(n, m->id);
    }
    if (news->came) {
        runs_note_member_arrival(n);
        n->replicas->has_evictions = true;
        runs_replication_on_member_changed(n, m->id, true);
        runs_ask_owner_about_replicas(n, m->id);
        runs_ask_for_lost_placements(n, m->id);
    }
}

void runs_update_replicas_for_fitness(struct node *n)
{
    if (fitness_is_active(n)) {
        runs_hold_runs_without_witness(n);
    }
    runs_judge_held_runs(n);
    n->replicas->lost_placements.are_possible &= !fitness_is_active(n);
    if (fitness_get_own_state(n) == FITNESS_CATCHING_UP) {
        runs_begin_replica_comparison(n);
    }
    n->replicas->changed = true;
}
