/* Gathers the facts from which fitness.h decides this node's state, and announces that state. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/base/uv_disk.h"
#include "agent/cluster/uv_fitness_internal.h"
#include "agent/cluster/uv_keyring.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    BACKLOG_MS = 250,
    STEP_MS = 100,
    ASK_SLOWLY_MS = 500, /* after this time, members are asked at this interval */
    /* The members do not hear of a shorter catching up, and so move no duties back and forth. */
    ANNOUNCE_MS = 1000,
    ASKED_MAX = 3,  /* members that are asked for their table's versions at a time */
    CLOCKS_MAX = 9, /* clocks that are compared, including this node's */
    CLOCKS_MS = 1000,
    NAMED_MAX = 3,
    MINUTE_MS = 60000,
};

static struct fitness_shell *get_fitness_state(const struct node *n)
{
    return n->cluster->fitness;
}

/* ---- stalls and steps of the clock ---- */

static int64_t read_wall_clock_offset(void)
{
    return sys_wall_us() / 1000 - (int64_t)sys_mono_ms();
}

static bool is_fitness_update_overdue(const struct node *n)
{
    return loop_now_ms(n->loop) - get_fitness_state(n)->stepped_ms >= FITNESS_STALL_MS;
}

/* A machine that was suspended sees only a jump of its wall clock. */
static bool has_clock_jumped(const struct node *n)
{
    return llabs(read_wall_clock_offset() - get_fitness_state(n)->clock_base_ms) >=
           FITNESS_STALL_MS;
}

static uint64_t read_declared_dead_counter(const struct node *n)
{
    return n->cluster->gossip != NULL ? gossip_read_own_death(n->cluster->gossip) : 0;
}

static bool was_node_absent(const struct node *n)
{
    const struct fitness_shell *f = get_fitness_state(n);

    return f->has_joined || read_declared_dead_counter(n) > f->death ||
           (f->has_members && (is_fitness_update_overdue(n) || has_clock_jumped(n)));
}

bool fitness_has_process_stalled(const struct node *n)
{
    const uint64_t stalled_ms = get_fitness_state(n)->stalled_ms;

    return is_fitness_update_overdue(n) ||
           (stalled_ms != 0 && loop_now_ms(n->loop) - stalled_ms < BACKLOG_MS);
}

static void record_stall_or_clock_jump(struct node *n)
{
    struct fitness_shell *f = get_fitness_state(n);

    if (is_fitness_update_overdue(n)) {
        f->stalled_ms = loop_now_ms(n->loop);
    }
    if (fitness_is_clock_skewed(read_wall_clock_offset() - f->clock_base_ms)) {
        f->is_clock_outvoted = false;
        f->clock_set_ms = (uint64_t)sys_wall_us() / 1000;
    }
    f->death = read_declared_dead_counter(n);
    f->clock_base_ms = read_wall_clock_offset();
    f->stepped_ms = loop_now_ms(n->loop);
}

/* ---- queries ---- */

enum fitness fitness_get_own_state(const struct node *n)
{
    const enum fitness state = get_fitness_state(n)->core.state;

    return state == FITNESS_ACTIVE && was_node_absent(n) ? FITNESS_CATCHING_UP : state;
}

enum fitness fitness_get_own_fault(const struct node *n)
{
    return get_fitness_state(n)->core.fault;
}

bool fitness_may_start_runs(const struct node *n)
{
    const enum fitness state = fitness_get_own_state(n);

    return state == FITNESS_ACTIVE ||
           (state == FITNESS_DISK && get_fitness_state(n)->is_disk_full &&
            n->settings.store.replicas == 1);
}

uint64_t fitness_get_state_start_ms(const struct node *n)
{
    return get_fitness_state(n)->core.state_ms;
}

int64_t fitness_get_schedule_time_us(const struct node *n)
{
    const bool is_doubted = fitness_get_own_fault(n) == FITNESS_CLOCK;
    const struct table *t = table_core(n->table);

    return sys_wall_us() + (is_doubted ? table_clock_off_ms(t) : table_clock_median_ms(t)) * 1000;
}

bool fitness_is_node_isolated(const struct node *n)
{
    return n->cluster->announced.is_cut_off &&
           loop_now_ms(n->loop) - fitness_get_state_start_ms(n) >= FITNESS_FAILOVER_MS;
}

bool fitness_awaits_first_data(const struct node *n)
{
    const struct fitness_shell *f = get_fitness_state(n);

    return f->core.state == FITNESS_CATCHING_UP && !f->has_been_active &&
           n->settings.gossip.join[0] != '\0' && roster_has_new_disk_id(n);
}

bool fitness_has_stayed_in_cluster(const struct node *n)
{
    return !fitness_has_process_stalled(n) && !has_clock_jumped(n) &&
           loop_now_ms(n->loop) - get_fitness_state(n)->absent_ms >= FITNESS_RETURN_MS;
}

static uint64_t get_longest_wait_ms(const struct node *n)
{
    const struct fitness_shell *f = get_fitness_state(n);

    if (f->are_waits_ended) {
        return 0;
    }
    return f->is_returning ? n->settings.cluster.lease_ms
                           : n->settings.cluster.start_alone_after_ms;
}

bool fitness_may_catch_up_soon(const struct node *n)
{
    return fitness_get_own_state(n) == FITNESS_CATCHING_UP && !fitness_is_in_minority(n) &&
           loop_now_ms(n->loop) - get_fitness_state(n)->waits_ms < FITNESS_CATCH_UP_MS;
}

bool fitness_awaits_node(const struct node *n, uint32_t id)
{
    return loop_now_ms(n->loop) - get_fitness_state(n)->waits_ms < get_longest_wait_ms(n) &&
           fitness_is_in_awaited_set(n, id);
}

uint64_t fitness_get_catch_up_age_ms(const struct node *n)
{
    const uint64_t now = loop_now_ms(n->loop);

    return now - fitness_get_state_start_ms(n) < MINUTE_MS ? now - get_fitness_state(n)->began_ms
                                                           : 0;
}

static struct table_comparison read_table_sync_state(const struct node *n, const char *name)
{
    return table_read_comparison(table_core(n->table), str_of(name));
}

static bool is_table_synced_with_member(const struct node *n, const char *name)
{
    return read_table_sync_state(n, name).covered_ms >= get_fitness_state(n)->core.away_ms;
}

/* ---- in words ---- */

static void explain_catch_up_wait(const struct node *n, struct buf *out)
{
    const uint64_t waited_ms = loop_now_ms(n->loop) - fitness_get_state_start_ms(n);
    const uint64_t longest_ms = get_longest_wait_ms(n);
    const char *name;
    char time[32];
    size_t len = 0;

    for (size_t pos = 0; (name = fitness_get_next_awaited_node(n, &pos)) != NULL;) {
        if (!is_table_synced_with_member(n, name) && len++ < NAMED_MAX) {
            (void)buf_addf(out, "%s'%s'", len == 1 ? "it waits for " : ", ", name);
        }
    }
    if (len == 0) {
        (void)buf_adds(out, "it is comparing its data with the cluster's");
        return;
    }
    if (len > NAMED_MAX) {
        (void)buf_addf(out, " and %zu more", len - NAMED_MAX);
    }
    (void)buf_adds(out, ", which may have newer data");
    if (longest_ms != UINT64_MAX && longest_ms > waited_ms && !cluster_lacks_data(n)) {
        const uint64_t left_s = (longest_ms - waited_ms + 999) / 1000;
        (void)buf_addf(out, ", for at most %s", str_put_duration(time, sizeof time, left_s * 1000));
    }
}

static void explain_fault(const struct node *n, struct buf *out)
{
    const struct fitness_shell *f = get_fitness_state(n);
    char text[FITNESS_TEXT_CAP];

    switch (f->core.fault) {
    case FITNESS_DISK:
        (void)buf_adds(out, disk_explain_fault(n, text, sizeof text));
        return;
    case FITNESS_CLOCK:
        (void)buf_addf(
            out, "its clock is %s %s the cluster's",
            str_fmt_duration(text, sizeof text, (uint64_t)llabs(f->clock_ahead_ms) * 1000),
            f->clock_ahead_ms > 0 ? "ahead of" : "behind");
        return;
    case FITNESS_UNREACHABLE:
        if (fitness_misses_runners_alone(n)) {
            (void)buf_adds(out, "it alone cannot exchange requests with the runners");
            return;
        }
        (void)buf_addf(out, "other members cannot exchange requests with it at %s",
                       cluster_get_own_address(n, text));
        return;
    case FITNESS_REFUSED:
        (void)buf_adds(out, "its cluster has a new authority, and has not admitted it");
        return;
    case FITNESS_CRASHING:
        (void)buf_addf(out, "its last %d processes have each died within %d s of their start",
                       FITNESS_CRASHES, FITNESS_LIFE_MS / 1000);
        return;
    case FITNESS_ACTIVE:
    case FITNESS_CATCHING_UP:
        (void)buf_adds(out, "the fault is over, and it returns in a few seconds");
        return;
    }
}

const char *fitness_explain_state(const struct node *n, char dst[FITNESS_TEXT_CAP])
{
    AUTO_BUF struct buf out = BUF_INIT(4 * FITNESS_TEXT_CAP);
    const enum fitness state = fitness_get_own_state(n);

    if (fitness_is_unfit(state) || fitness_get_own_fault(n) != FITNESS_ACTIVE) {
        explain_fault(n, &out);
    } else if (fitness_is_in_minority(n)) {
        fitness_explain_split(n, &out);
    } else if (state == FITNESS_CATCHING_UP) {
        explain_catch_up_wait(n, &out);
    }
    (void)snprintf(dst, FITNESS_TEXT_CAP, "%s", buf_cstr(&out));
    return dst;
}

/* ---- the facts ---- */

static bool is_any_clock_skewed(const struct node *n)
{
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (m->alive && fitness_is_clock_skewed(read_table_sync_state(n, m->name).heard_ahead_ms)) {
            return true;
        }
    }
    return false;
}

/* Any message of the table shows that clocks may differ, but it may have been delayed. So they are
 * then measured by round trips, for as long as they differ. */
static bool is_clock_wrong(struct node *n)
{
    struct fitness_shell *f = get_fitness_state(n);
    struct fitness_clock v[CLOCKS_MAX];
    size_t len = 1;
    size_t asked = 1;

    if (!f->is_clock_outvoted && !is_any_clock_skewed(n)) {
        return false;
    }
    const bool is_due = loop_now_ms(n->loop) - f->clocks_asked_ms >= CLOCKS_MS;
    if (is_due) {
        f->clocks_asked_ms = loop_now_ms(n->loop);
        f->is_clock_synchronised = sys_clock_is_synchronised();
    }
    v[0] = (struct fitness_clock){ n->id32, 0, (int64_t)f->clock_set_ms, f->is_clock_synchronised,
                                   f->is_clock_outvoted };
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        const struct table_comparison c = read_table_sync_state(n, m->name);
        if (m->alive && m->level >= PROTOCOL_OLDEST && is_due && asked++ < CLOCKS_MAX) {
            table_catch_up(n->table, str_of(m->name));
        }
        if (m->alive && c.is_clock_measured && len < CLOCKS_MAX) {
            v[len++] = (struct fitness_clock){ m->id, c.ahead_ms,
                                               (int64_t)m->announced.clock_set_ms - c.ahead_ms,
                                               m->announced.is_clock_synchronised,
                                               m->announced.is_clock_outvoted };
        }
    }
    if (len == 1) {
        return f->is_clock_outvoted;
    }
    f->clock_ahead_ms = -fitness_pick_trusted_clock(v, len)->ahead_ms;
    const bool is_wrong = fitness_is_clock_skewed(f->clock_ahead_ms);
    f->is_clock_outvoted = is_wrong && (f->is_clock_outvoted || f->core.state == FITNESS_CLOCK);
    return is_wrong;
}

static enum fitness find_node_fault(struct node *n)
{
    struct fitness_shell *f = get_fitness_state(n);
    const enum disk_fault disk = disk_find_fault(n);

    if (cluster_keyring_is_refused(n) && !f->ignores_refusal) {
        return FITNESS_REFUSED;
    }
    if (f->keeps_crashing) {
        return FITNESS_CRASHING;
    }
    if (disk != DISK_OK) {
        f->is_disk_full = disk == DISK_FULL;
    }
    if (disk != DISK_OK && disk != DISK_FULL) {
        return FITNESS_DISK;
    }
    if (is_clock_wrong(n)) {
        return FITNESS_CLOCK;
    }
    if (fitness_is_own_node_unreachable(n)) {
        return FITNESS_UNREACHABLE;
    }
    return disk == DISK_FULL ? FITNESS_DISK : FITNESS_ACTIVE;
}

static void summarize_member_fitness(struct node *n, struct fitness_input *in)
{
    struct fitness_shell *f = get_fitness_state(n);

    /* Gossip needs a moment to find the members again. */
    in->has_stand_in = f->core.state == FITNESS_CRASHING && !fitness_is_member_search_over(n);
    f->has_members = f->has_joined = false;
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (!member_is_alive(m)) {
            continue;
        }
        f->has_members = true;
        in->has_stand_in |= !m->is_runner && !m->draining && !fitness_is_unfit(m->fitness) &&
                            m->fault == FITNESS_ACTIVE;
    }
}

static bool are_subsystems_synced(struct node *n)
{
    for (const struct node_part *const *part = n->parts; *part != NULL; part++) {
        if ((*part)->is_compared != NULL && !(*part)->is_compared(n)) {
            return false;
        }
    }
    return true;
}

static void count_synced_members(struct node *n, struct fitness_input *in)
{
    const char *name;

    in->is_runner = base_is_runner(n);
    in->is_loaded = n->ready && !cluster_is_gossip_closed(n);
    /* A side that waits gives new nodes no data. Several of those must not go on as a majority. */
    in->may_be_cut_off = fitness_may_be_cut_off(n) ||
                         (cluster_lacks_data(n) && !get_fitness_state(n)->are_waits_ended);
    in->alone_after_ms = get_longest_wait_ms(n);
    if (n->cluster->gossip == NULL) {
        return;
    }
    for (size_t pos = 0; (name = fitness_get_next_awaited_node(n, &pos)) != NULL;) {
        in->awaited++;
        if (is_table_synced_with_member(n, name)) {
            in->compared++;
            in->compared_active |= read_table_sync_state(n, name).was_current;
        }
    }
    in->are_runs_compared = in->compared != 0 && are_subsystems_synced(n);
    in->may_find_members =
        !get_fitness_state(n)->is_returning &&
        (roster_count_replica_nodes(n) > 1 || roster_find_identity_problem(n) == ROSTER_NOT_JOINED);
}

/* Asks a few members, from a random position on, for the versions of their tables. A member that
 * was compared while it was catching up is asked again when it is active. */
static void request_table_versions(struct node *n)
{
    struct fitness_shell *f = get_fitness_state(n);
    const struct roster *r = n->cluster->roster;
    const size_t first = (size_t)(sys_random_u64() % r->len);
    const uint64_t now = loop_now_ms(n->loop);
    unsigned asked = 0;

    if (now - f->asked_ms < (now - f->core.away_ms < ASK_SLOWLY_MS ? STEP_MS : ASK_SLOWLY_MS)) {
        return;
    }
    for (size_t i = 0; i < r->len && asked < ASKED_MAX; i++) {
        const struct member *m = member_find(n, str_of(r->nodes[(first + i) % r->len]->name));
        if (m != NULL && m->alive && !m->is_runner &&
            (!is_table_synced_with_member(n, m->name) ||
             (m->fitness == FITNESS_ACTIVE && !read_table_sync_state(n, m->name).was_current))) {
            table_catch_up(n->table, str_of(m->name));
            f->asked_ms = now;
            asked++;
        }
    }
}

/* ---- steps ---- */

static void add_origin(const struct node *n, struct gossip_fitness *to)
{
    to->origin = cluster_get_origin(n);
    to->disk = to->origin != 0 && !cluster_lacks_data(n) ? roster_get_disk_id(n, n->id32) : 0;
}

static void announce_state(struct node *n)
{
    const struct fitness_shell *f = get_fitness_state(n);
    const enum fitness state = f->core.state;
    const bool is_brief = state == FITNESS_CATCHING_UP &&
                          n->cluster->announced.state == FITNESS_ACTIVE &&
                          loop_now_ms(n->loop) - f->core.state_ms < ANNOUNCE_MS;
    struct gossip_fitness next = {
        .state = (uint8_t)(is_brief ? FITNESS_ACTIVE : state),
        .fault = (uint8_t)f->core.fault,
        .is_cut_off = state >= FITNESS_UNREACHABLE || (state == FITNESS_DISK && !f->is_disk_full),
        .is_in_second_half = fitness_is_in_second_half(n),
        .is_exiting = f->is_exiting,
        .is_clock_synchronised = f->is_clock_synchronised,
        .is_clock_outvoted = f->is_clock_outvoted,
        .clock_set_ms = f->clock_set_ms,
        .last_active = fitness_get_own_stamp(n),
    };

    add_origin(n, &next);
    fitness_send_due_probes(n, &next);
    cluster_announce_fitness(n, &next);
}

void fitness_announce_exit(struct node *n)
{
    get_fitness_state(n)->is_exiting = true;
    fitness_forget_starts(n);
    announce_state(n);
}

static void enter_fitness_state(struct node *n, const struct fitness_core *before)
{
    struct fitness_shell *f = get_fitness_state(n);
    const uint64_t now = loop_now_ms(n->loop);
    char text[FITNESS_TEXT_CAP];

    if (before->state == FITNESS_ACTIVE) {
        fitness_await_only_live_nodes(n);
    }
    if (f->core.state == FITNESS_CATCHING_UP) {
        f->began_ms = f->waits_ms = now;
        f->is_returning = f->has_been_active;
        f->are_waits_ended &= before->state == FITNESS_REFUSED;
    } else if (f->core.state != FITNESS_ACTIVE) {
        log_warn("this node is unfit, and other nodes take its duties: %s",
                 fitness_explain_state(n, text));
    } else if (f->has_been_active || f->has_members || now - f->began_ms >= FITNESS_SEARCH_MS) {
        log_info("this node is active, after catching up for %s",
                 str_fmt_duration(text, sizeof text, (now - f->began_ms) * 1000));
    }
    f->has_been_active |= f->core.state == FITNESS_ACTIVE;
}

/* Entering a minority and leaving it both begin the catching up anew. So does leaving a second
 * half, whose waiting runs the other half may have executed. */
static void apply_roll_call(struct node *n, bool has_stalled, struct fitness_input *in)
{
    AUTO_BUF struct buf why = BUF_INIT(4 * FITNESS_TEXT_CAP);
    struct fitness_shell *f = get_fitness_state(n);
    const bool was_in_minority = fitness_is_in_minority(n);
    const bool was_in_second_half = fitness_is_in_second_half(n);
    const bool gives_up = fitness_update_roll_call(n, has_stalled);

    if (was_in_minority == fitness_is_in_minority(n) &&
        was_in_second_half == fitness_is_in_second_half(n)) {
        return;
    }
    if (gives_up) {
        log_warn("this node ends its wait as a %s, and goes on without the silent nodes",
                 was_in_minority ? "minority" : "second half");
        f->are_waits_ended |= f->has_been_active;
        return;
    }
    if (was_in_minority || was_in_second_half) {
        in->was_away = in->has_rejoined = true;
        f->waits_ms = in->now_ms;
    }
    in->was_away |= fitness_is_in_minority(n);
    if (fitness_is_in_minority(n) || fitness_is_in_second_half(n)) {
        fitness_explain_split(n, &why);
        log_warn("this node waits: %s", buf_cstr(&why));
    }
}

/* An absence lasts until the node has caught up. That the node was declared dead is no absence:
 * the nodes of a minority say that of all others. */
static void note_absence(struct node *n, bool has_stalled)
{
    struct fitness_shell *f = get_fitness_state(n);
    const uint64_t now = loop_now_ms(n->loop);

    if (has_stalled || fitness_is_unfit(f->core.state) || fitness_is_in_minority(n) ||
        f->roll_call.has_given_up ||
        (f->core.state == FITNESS_CATCHING_UP && now - f->absent_ms < FITNESS_RETURN_MS)) {
        f->absent_ms = now;
    }
}

static void on_update_due(void *n)
{
    fitness_update(n);
}

void fitness_update(struct node *n)
{
    struct fitness_shell *f = get_fitness_state(n);
    const struct fitness_core before = f->core;
    struct fitness_input in = { .now_ms = loop_now_ms(n->loop), .was_away = was_node_absent(n) };
    const bool has_stalled = is_fitness_update_overdue(n) || has_clock_jumped(n);

    if (in.now_ms - n->started_ms >= FITNESS_LIFE_MS) {
        fitness_note_long_life(n);
    }
    fitness_update_awaited_nodes(n);
    record_stall_or_clock_jump(n);
    apply_roll_call(n, has_stalled, &in);
    summarize_member_fitness(n, &in);
    in.fault = find_node_fault(n);
    if (before.state == FITNESS_CATCHING_UP) {
        count_synced_members(n, &in);
    }
    const bool has_changed = fitness_advance_state(&f->core, &in);
    if (in.fault != before.fault && in.fault != FITNESS_ACTIVE && base_may_warn(n)) {
        char text[FITNESS_TEXT_CAP];
        log_warn("this node has a fault: %s", fitness_explain_state(n, text));
    }
    if (f->core.state != before.state) {
        enter_fitness_state(n, &before);
    }
    note_absence(n, has_stalled);
    fitness_store_awaited_nodes(n);
    announce_state(n);
    if (has_changed) {
        BASE_NOTIFY(n, fitness, n);
        loop_update_time(n->loop); /* what the parts did for a long queue is no new stall */
        f->stepped_ms = loop_now_ms(n->loop);
    }
    if (f->core.state == FITNESS_CATCHING_UP) {
        request_table_versions(n);
    }
    if (f->core.state == FITNESS_CATCHING_UP || !n->ready) {
        scope_timer_start(&n->scope, &f->timer, STEP_MS, 0, on_update_due, n);
    }
}

void fitness_schedule_update(struct node *n)
{
    scope_defer_post(&n->scope, &get_fitness_state(n)->soon, on_update_due, n);
}

void fitness_stop_awaiting_nodes(struct node *n)
{
    struct fitness_shell *f = get_fitness_state(n);

    f->are_waits_ended = f->roll_call.is_wait_ended = true;
    f->ignores_refusal |= f->core.state == FITNESS_REFUSED;
    fitness_schedule_update(n);
}

void cluster_on_table_message(struct node *n, struct str from, struct str bytes)
{
    if (n->closing) {
        return;
    }
    const enum fitness state = fitness_get_own_state(n);
    fitness_record_message_from_member(n, from);
    member_note_table_message(n, from);
    if (fitness_refuses_voter(n, from)) {
        return;
    }
    if (get_fitness_state(n)->roll_call.has_given_up) {
        fitness_note_awaited_node_heard(n, cluster_hash_node_name(from));
    }
    table_on_message(n->table, from, bytes, state == FITNESS_ACTIVE);
    if (state == FITNESS_CATCHING_UP || fitness_may_be_cut_off(n)) {
        fitness_schedule_update(n);
    }
}

static void on_member_changed(struct node *n, const struct member_news *news)
{
    struct fitness_shell *f = get_fitness_state(n);

    if (news->came) {
        /* A node that is new to its cluster has missed every write until now. */
        f->has_joined |= !f->has_members && table_count(table_core(n->table), TABLE_JOB) == 0;
        cluster_suspect_unreachable(n, news->member->name);
    }
    fitness_probe_runners_named_by(n, news->member);
    fitness_schedule_update(n);
}

/* ---- start and end ---- */

static int start_fitness_checks(struct node *n, struct err *e)
{
    struct fitness_shell *f = mem_zalloc(sizeof *f);

    n->cluster->fitness = f;
    f->began_ms = f->waits_ms = f->absent_ms = f->stepped_ms = loop_now_ms(n->loop);
    f->clock_base_ms = read_wall_clock_offset();
    f->clock_set_ms = (uint64_t)sys_wall_us() / 1000;
    fitness_init(&f->core, f->began_ms);
    fitness_load_awaited_nodes(n);
    fitness_init_reachability(n);
    fitness_count_start(n);
    if (f->keeps_crashing && fitness_get_next_awaited_node(n, &(size_t){ 0 }) != NULL) {
        char text[FITNESS_TEXT_CAP];
        f->core.state = f->core.fault = FITNESS_CRASHING;
        log_warn("this node starts as unfit: %s", fitness_explain_state(n, text));
    }
    n->cluster->announced = (struct gossip_fitness){ .state = (uint8_t)f->core.state,
                                                     .fault = (uint8_t)f->core.fault,
                                                     .is_cut_off = fitness_is_unfit(f->core.state),
                                                     .clock_set_ms = f->clock_set_ms,
                                                     .last_active = fitness_get_own_stamp(n) };
    add_origin(n, &n->cluster->announced);
    fitness_schedule_update(n);
    return 0;
}

static void free_fitness_state(struct node *n)
{
    n->cluster->fitness = mem_free(n->cluster->fitness);
}

const struct node_part fitness_part = {
    .start = start_fitness_checks,
    .ready = fitness_update,
    .tick = fitness_update,
    .member = on_member_changed,
    .drained = fitness_forget_starts,
    .release = free_fitness_state,
};
