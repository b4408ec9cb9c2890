/* Drives roll_call.h: asks the voters with the shared table's query, and counts their answers. */
#include <string.h>

#include "agent/cluster/uv_fitness_internal.h"
#include "common/code_probe.h"

enum { ASK_MS = 500, DOUBT_MS = 1000, REPEATS_MAX = 8, NAMED_MAX = 3, MINUTE_MS = 60000 };

static struct fitness_roll_call *get_roll_call(const struct node *n)
{
    return &n->cluster->fitness->roll_call;
}

static size_t count_own_votes(const struct node *n)
{
    return base_is_runner(n) ? 0 : 1;
}

/* Iterates over the voters besides this node. Start with *pos = 0. */
static struct awaited_node *get_next_voter(const struct node *n, size_t *pos)
{
    struct awaited_node *node;

    do {
        node = fitness_get_next_known_node(n, pos);
    } while (node != NULL && node->is_given_up);
    return node;
}

static bool has_answered_since(const struct node *n, const struct awaited_node *voter,
                               uint64_t since_ms)
{
    const uint64_t at_ms =
        table_read_comparison(table_core(n->table), str_of(voter->name)).answered_ms;

    return at_ms != 0 && at_ms >= since_ms;
}

static bool has_answered(const struct node *n, const struct awaited_node *voter)
{
    return has_answered_since(
        n, voter, roll_call_get_answer_start_ms(&get_roll_call(n)->core, loop_now_ms(n->loop)));
}

/* ---- queries ---- */

bool fitness_is_minority_wait_enabled(const struct node *n)
{
    /* A reload counts at once, not from the next step. */
    return get_roll_call(n)->is_enabled && n->settings.cluster.minority_wait_ms != 0;
}

bool fitness_is_in_minority(const struct node *n)
{
    return get_roll_call(n)->core.state == ROLL_CALL_MINORITY;
}

bool fitness_is_in_second_half(const struct node *n)
{
    return get_roll_call(n)->core.state == ROLL_CALL_SECOND_HALF;
}

bool fitness_may_be_cut_off(const struct node *n)
{
    return get_roll_call(n)->is_enabled && get_roll_call(n)->core.state != ROLL_CALL_IDLE &&
           !fitness_is_in_second_half(n);
}

bool fitness_may_drop_voters(const struct node *n)
{
    return !fitness_may_be_cut_off(n) && !fitness_is_in_second_half(n);
}

bool fitness_refuses_voter(const struct node *n, struct str name)
{
    const struct fitness_roll_call *r = get_roll_call(n);
    const bool has_half = r->core.state == ROLL_CALL_IDLE || r->core.state == ROLL_CALL_REJOINING;

    if (!r->is_enabled || base_is_runner(n) || r->has_outvoted_silent_half ||
        (has_half && r->voters != 0)) {
        return false;
    }
    const struct member *m = member_find(n, name);
    if (m == NULL || m->is_runner || fitness_is_known_node(n, m->id) ||
        fitness_is_former_voter(n, m)) {
        return false;
    }
    /* A member that goes on with the cluster's data is of the other side. */
    const bool has_data = m->announced.disk != 0 || m->level < PROTOCOL_0_7;
    return cluster_get_origin(n) != 0 &&
           (m->fitness != FITNESS_ACTIVE || m->announced.is_in_second_half || !has_data);
}

bool fitness_has_kept_majority(const struct node *n)
{
    return loop_now_ms(n->loop) - get_roll_call(n)->halved_ms >= FITNESS_RETURN_MS;
}

bool fitness_confirm_majority(struct node *n, uint64_t since_ms)
{
    struct fitness_roll_call *r = get_roll_call(n);

    if (r->is_enabled && r->core.state == ROLL_CALL_IDLE && r->core.confirmed_ms < since_ms) {
        r->is_requested = true;
        fitness_schedule_update(n);
        return false;
    }
    return !fitness_may_be_cut_off(n);
}

bool fitness_speaks_for_minority(const struct node *n)
{
    const struct awaited_node *voter;

    for (size_t pos = 0; (voter = get_next_voter(n, &pos)) != NULL;) {
        if (voter->id < n->id32 && has_answered(n, voter)) {
            return false;
        }
    }
    return fitness_is_in_minority(n) && !base_is_runner(n);
}

/* A live voter gives no answer while it waits itself, to a node that it does not count. */
static bool is_waiting_too(const struct node *n, const struct awaited_node *voter)
{
    const struct member *m = member_find_live_by_id(n, voter->id);

    return m != NULL && (m->fitness == FITNESS_CATCHING_UP || m->announced.is_in_second_half);
}

void fitness_explain_split(const struct node *n, struct buf *out)
{
    const uint64_t waited_ms = loop_now_ms(n->loop) - get_roll_call(n)->core.state_ms;
    const uint64_t wait_ms = n->settings.cluster.minority_wait_ms;
    const struct awaited_node *voter;
    size_t voters = count_own_votes(n);
    size_t silent = 0;
    size_t waiting = 0;
    char time[32];

    for (size_t pos = 0; (voter = get_next_voter(n, &pos)) != NULL; voters++) {
        if (has_answered(n, voter)) {
            continue;
        }
        if (is_waiting_too(n, voter)) {
            waiting++;
        } else if (silent++ < NAMED_MAX) {
            (void)buf_addf(out, "%s'%s'", silent == 1 ? "it does not reach " : ", ", voter->name);
        }
    }
    if (silent > NAMED_MAX) {
        (void)buf_addf(out, " and %zu more", silent - NAMED_MAX);
    }
    (void)buf_adds(out, silent != 0 ? ", and " : "");
    if (waiting != 0) {
        (void)buf_addf(out, "it gets no vote from %zu waiting node%s, and ", waiting,
                       waiting == 1 ? "" : "s");
    }
    if (fitness_is_in_second_half(n)) {
        (void)buf_adds(out, "as the second of two equal halves it starts no runs with a limit or "
                            "with retries.max 0");
    } else {
        (void)buf_addf(out, "as a minority (%zu of %zu nodes) it starts no runs",
                       voters - silent - waiting, voters);
    }
    if (wait_ms != UINT64_MAX && wait_ms > waited_ms) {
        const uint64_t unit_ms = wait_ms - waited_ms > MINUTE_MS ? MINUTE_MS : 1000;
        const uint64_t left_ms = (wait_ms - waited_ms + unit_ms - 1) / unit_ms * unit_ms;
        (void)buf_addf(out, ", for at most %s", str_put_duration(time, sizeof time, left_ms));
    }
}

/* ---- steps ---- */

/* A voter's death is a new doubt only if the voter has answered the roll call that its suspicion
 * began. */
static bool note_gossip_state(const struct node *n, struct awaited_node *voter,
                              const struct member *m)
{
    const enum gossip_state was = voter->gossip_state;

    voter->gossip_state = m != NULL ? m->state : GOSSIP_DEAD;
    if (m != NULL) {
        voter->has_exited = m->announced.is_exiting;
        get_roll_call(n)->has_met_voter |= m->state == GOSSIP_ALIVE && !voter->has_exited;
    }
    return voter->gossip_state != GOSSIP_ALIVE && voter->gossip_state != was &&
           (was == GOSSIP_ALIVE || has_answered_since(n, voter, get_roll_call(n)->core.began_ms));
}

static void count_voters(struct node *n, struct roll_call_input *in)
{
    struct awaited_node *voter;

    in->voters = in->answered = count_own_votes(n);
    get_roll_call(n)->has_given_up = false;
    for (size_t pos = 0; (voter = fitness_get_next_known_node(n, &pos)) != NULL;) {
        const struct member *m = member_find(n, str_of(voter->name));
        const bool is_new_doubt = note_gossip_state(n, voter, m);
        if (voter->is_given_up) {
            get_roll_call(n)->has_given_up = true;
            continue;
        }
        in->voters++;
        in->doubted += voter->gossip_state != GOSSIP_ALIVE;
        in->has_new_doubt |= is_new_doubt;
        if (has_answered(n, voter)) {
            in->answered++;
            /* Gossip's news of a state may not arrive: most of it goes to the silent nodes. */
            in->hears_active_node |=
                table_read_comparison(table_core(n->table), str_of(voter->name)).is_current;
        }
    }
}

/* The voter whose name sorts first decides between equal halves. One of two nodes that exits in
 * order passes that right to the other, so a process has it only after it has met a voter. A runner
 * follows its runs' owners instead. */
static bool lacks_tie_break(const struct node *n, size_t voters)
{
    const struct awaited_node *first = NULL;
    const struct awaited_node *voter;

    if (base_is_runner(n) || !get_roll_call(n)->is_enabled) {
        return false;
    }
    for (size_t pos = 0; (voter = get_next_voter(n, &pos)) != NULL;) {
        if (first == NULL || strcmp(voter->name, first->name) < 0) {
            first = voter;
        }
    }
    if (first == NULL || strcmp(n->settings.node.name, first->name) < 0 ||
        (voters == 2 && first->has_exited)) {
        return !get_roll_call(n)->has_met_voter;
    }
    return !has_answered(n, first);
}

/* Has this roll call asked a voter that may be alive, and got no answer that still counts? */
static bool is_voter_silent(const struct node *n, const struct awaited_node *voter)
{
    return voter->asked_ms >= get_roll_call(n)->core.began_ms && !has_answered(n, voter) &&
           (voter->gossip_state == GOSSIP_ALIVE || voter->gossip_state == GOSSIP_SUSPECT);
}

/* Every node of the cluster hears of a suspicion, so the first round asks only as many voters as
 * are needed. A voter is asked again before its answer stops counting. Silent voters may be
 * overloaded, so they are asked again in turn, REPEATS_MAX in a round. */
static void ask_voters(struct node *n, const struct roll_call_input *in)
{
    const size_t voters = in->voters;
    struct fitness_roll_call *r = get_roll_call(n);
    const uint64_t now = loop_now_ms(n->loop);
    const bool is_first_round = r->asked_ms < r->core.began_ms;
    const size_t needed = in->lacks_tie_break ? voters / 2 + 1 : (voters + 1) / 2;
    size_t left = is_first_round ? needed - count_own_votes(n) : voters;
    size_t repeats_left = REPEATS_MAX;
    size_t silent = 0;
    struct awaited_node *voter;

    if (!is_first_round && now - r->asked_ms < ASK_MS) {
        return;
    }
    r->asked_ms = now;
    for (size_t pos = 0; (voter = get_next_voter(n, &pos)) != NULL;) {
        silent += is_voter_silent(n, voter);
    }
    const uint64_t turn_ms = (silent + REPEATS_MAX - 1) / REPEATS_MAX * ASK_MS;
    for (size_t pos = 0; left != 0 && (voter = get_next_voter(n, &pos)) != NULL;) {
        const bool is_repeat = is_voter_silent(n, voter);
        if (voters > REPEATS_MAX && has_answered(n, voter) &&
            now - voter->asked_ms < ROLL_CALL_MS / 2) {
            continue; /* among many voters, one lost answer matters little */
        }
        if (is_repeat ? repeats_left != 0 && now - voter->asked_ms >= turn_ms
                      : !is_first_round || voter->gossip_state == GOSSIP_ALIVE) {
            table_call_member(n->table, str_of(voter->name));
            voter->asked_ms = now;
            repeats_left -= is_repeat;
            left--;
        }
    }
}

static void give_up_silent_voters(struct node *n, uint64_t answers_ms)
{
    struct awaited_node *voter;

    for (size_t pos = 0; (voter = get_next_voter(n, &pos)) != NULL;) {
        voter->is_given_up = !has_answered_since(n, voter, answers_ms);
    }
    get_roll_call(n)->has_given_up = true;
}

bool fitness_update_roll_call(struct node *n, bool has_stalled)
{
    struct fitness_roll_call *r = get_roll_call(n);
    const uint64_t wait_ms = n->settings.cluster.minority_wait_ms;
    struct roll_call_input in = { .now_ms = loop_now_ms(n->loop),
                                  .has_new_doubt = r->is_requested,
                                  .has_stalled = has_stalled,
                                  .wait_ms = r->is_wait_ended ? 0 : wait_ms };
    const uint64_t answers_ms = roll_call_get_answer_start_ms(&r->core, in.now_ms);
    size_t pos = 0;

    r->is_enabled = wait_ms != 0 && get_next_voter(n, &pos) != NULL;
    if (n->cluster->gossip == NULL) {
        return false;
    }
    count_voters(n, &in);
    in.lacks_tie_break = lacks_tie_break(n, in.voters);
    r->has_outvoted_silent_half |= in.voters < r->voters && r->core.state == ROLL_CALL_IDLE;
    r->voters = in.voters;
    /* At the end of a split, the other side's gossip makes live voters suspects for a moment. */
    if (2 * in.doubted < in.voters) {
        r->whole_ms = in.now_ms;
        r->has_outvoted_silent_half = false;
        fitness_forget_former_voters(n);
    } else if (in.now_ms - r->whole_ms >= DOUBT_MS) {
        r->halved_ms = in.now_ms;
    }
    const bool gives_up = roll_call_advance_state(&r->core, &in);
    r->is_requested = false;
    r->is_wait_ended &= r->core.state != ROLL_CALL_IDLE;
    if (gives_up) {
        CODE_PROBE_IF(minority_wait_ends, wait_ms != 0);
        give_up_silent_voters(n, answers_ms);
    } else if (r->core.state != ROLL_CALL_IDLE) {
        ask_voters(n, &in);
    }
    return gives_up;
}
