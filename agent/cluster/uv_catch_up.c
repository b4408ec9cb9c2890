/* Detects stalls of this process, and has members check this node's table for missed writes. */
#include "agent/cluster/uv_roster_internal.h"

enum {
    TICK_GAP_MAX_MS = 2000, /* a longer gap between two ticks means that this process stalled */
    CATCH_UP_MS = 5000,
    FIRST_MATCH_MS = 4000,
    ASK_MS = 100,
    BACKLOG_MS = 250,
};

static bool is_tick_overdue(const struct node *n)
{
    return loop_now_ms(n->loop) - n->cluster->roster->looked_ms >= TICK_GAP_MAX_MS;
}

bool roster_may_be_behind(const struct node *n)
{
    const struct roster *r = n->cluster->roster;

    return r->len > 1 && (is_tick_overdue(n) || loop_now_ms(n->loop) - r->resumed_ms < CATCH_UP_MS);
}

bool roster_awaits_table(const struct node *n)
{
    struct table_sizes sizes;

    if (loop_now_ms(n->loop) - n->started_ms >= FIRST_MATCH_MS ||
        (n->settings.gossip.join[0] == '\0' && roster_size(n) <= 1)) {
        return false;
    }
    table_sizes(table_core(n->table), &sizes);
    return !sizes.has_matched;
}

bool roster_has_stalled(const struct node *n)
{
    const struct roster *r = n->cluster->roster;

    return (r->looked_ms != 0 && is_tick_overdue(n)) ||
           (r->stalled_ms != 0 && loop_now_ms(n->loop) - r->stalled_ms < BACKLOG_MS);
}

/* Are there other nodes that can confirm that this node's table is up to date? */
static bool has_witnesses(const struct node *n)
{
    bool has_member = false;

    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        has_member = has_member || (m->alive && !m->hidden);
    }
    return has_member || roster_size(n) > 1;
}

bool roster_is_catching_up(const struct node *n)
{
    const struct roster *r = n->cluster->roster;

    return (is_tick_overdue(n) || (table_caught_up_ms(table_core(n->table)) < r->away_until_ms &&
                                   loop_now_ms(n->loop) - r->away_until_ms < CATCH_UP_MS)) &&
           has_witnesses(n);
}

static void ask(void *arg)
{
    struct node *n = arg;
    struct roster *r = n->cluster->roster;

    if (roster_is_catching_up(n)) {
        table_catch_up(n->table, r->away_until_ms);
        scope_timer_start(&n->scope, &r->ask, ASK_MS, 0, ask, n);
    }
}

void roster_catch_up_member(struct node *n)
{
    struct roster *r = n->cluster->roster;

    if (r->len == 1 && table_count(table_core(n->table), TABLE_JOB) == 0) {
        /* this node is new to its cluster, so it has missed every write until now */
        r->away_until_ms = loop_now_ms(n->loop);
    }
    scope_timer_start(&n->scope, &r->ask, 0, 0, ask, n);
}

uint64_t roster_catch_up_tick(struct node *n)
{
    struct roster *r = n->cluster->roster;
    const uint64_t now = loop_now_ms(n->loop);
    const uint64_t passed_ms = is_tick_overdue(n) ? 0 : now - r->looked_ms;

    if (is_tick_overdue(n)) {
        r->resumed_ms = r->away_until_ms = now;
        r->stalled_ms = r->looked_ms != 0 ? now : 0;
        scope_timer_start(&n->scope, &r->ask, 0, 0, ask, n);
    }
    r->looked_ms = now;
    return passed_ms;
}
