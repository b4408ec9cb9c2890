#include "tests/lib/virtual_ledger.h"

#include <stdio.h>
#include <string.h>

#include "agent/runs/uv_runs_internal.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/map.h"

enum {
    SUBMITS_MAX = 4096,
    EXECUTIONS_MAX = 8192,
    SILENCES_MAX = 128,
    SECOND_US = 1000000,
    HEARD_US = 3 * SECOND_US,    /* the nodes have heard of each other after a silence */
    STOPPED_US = 15 * SECOND_US, /* and have stopped the attempts that were replaced */
    LAZY_WRITE_US = 50000,       /* an owner begins to store a start */
    TEXT_CAP = 160,
    REPLICAS = 2, /* the default of store.replicas */
};

static struct {
    uint64_t lease_us;
    struct ledger_run runs[SUBMITS_MAX];
    struct virtual_execution executions[EXECUTIONS_MAX];
    bool was_replaced[EXECUTIONS_MAX]; /* is_replaced() at the end of each execution */
    struct ledger_silence silences[SILENCES_MAX];
    uint32_t runs_len, executions_len, silences_len;
    struct map by_id;
} ledger;

/* ---- the record ---- */

/* NULL: a schedule's run, or the client got no answer. */
static struct ledger_run *run_of(const struct virtual_execution *x)
{
    return map_get(&ledger.by_id, ulid_key(&x->run));
}

static const char *describe(const struct virtual_execution *x, char dst[TEXT_CAP])
{
    (void)snprintf(dst, TEXT_CAP, "attempt %u of run %s (%s on %s, %llu to %llu ms)", x->attempt,
                   ULID_TEXT(x->run), x->argument, x->host->name,
                   (unsigned long long)x->began_us / 1000, (unsigned long long)x->ended_us / 1000);
    return dst;
}

static void note_execution(struct ledger_run *run, const struct virtual_execution *x)
{
    run->began_us = run->began_us == 0 || x->began_us < run->began_us ? x->began_us : run->began_us;
    run->completed = run->completed || x->completed;
}

/* Does an owner continue an earlier attempt, while no owner waits for x? So it is after a split,
 * when the owner that began x has yielded the run. The result of x is then discarded. */
static bool is_replaced(const struct virtual_execution *x)
{
    bool has_earlier_attempt = false;

    for (uint32_t i = 0; i < virtual_hosts_len; i++) {
        const struct virtual_host *h = &virtual_hosts[i];
        struct run run;
        if (virtual_node_is_ready(h) && job_core_run(get_run_queue(h->node), x->run, &run)) {
            if (run.attempt >= x->attempt) {
                return false;
            }
            has_earlier_attempt = true;
        }
    }
    return has_earlier_attempt;
}

static void on_ended(const struct virtual_execution *x)
{
    struct ledger_run *run = run_of(x);
    char text[TEXT_CAP];

    log_debug("%s %s", describe(x, text), x->completed ? "is complete" : "is cut short");
    virtual_check(ledger.executions_len < EXECUTIONS_MAX, "there are too many executions");
    ledger.was_replaced[ledger.executions_len] = is_replaced(x);
    ledger.executions[ledger.executions_len++] = *x;
    if (run != NULL) {
        note_execution(run, x);
    }
}

void ledger_start(uint64_t lease_us)
{
    ledger.lease_us = lease_us;
    ledger.runs_len = ledger.executions_len = ledger.silences_len = 0;
    map_init(&ledger.by_id, SIZE_MAX, 1, 2);
    virtual_box_ended = on_ended;
}

void ledger_stop(void)
{
    virtual_box_ended = NULL;
    map_release(&ledger.by_id);
}

struct ledger_run *ledger_submit(const char *job, const struct virtual_host *entry)
{
    INSIST(ledger.runs_len < SUBMITS_MAX);
    struct ledger_run *run = &ledger.runs[ledger.runs_len++];

    *run = (struct ledger_run){ .job = job, .entry = entry, .submitted_us = virtual_now_us() };
    return run;
}

void ledger_accepted(struct ledger_run *run, struct ulid id)
{
    run->id = id;
    run->accepted_us = virtual_now_us();
    INSIST(map_add(&ledger.by_id, ulid_key(&run->id), run) == 0);
    for (uint32_t i = 0; i < ledger.executions_len; i++) { /* the answer may come after the end */
        if (ulid_eq(ledger.executions[i].run, id)) {
            note_execution(run, &ledger.executions[i]);
        }
    }
}

struct ledger_silence *ledger_silence_begins(const struct virtual_host *host)
{
    INSIST(ledger.silences_len < SILENCES_MAX);
    struct ledger_silence *s = &ledger.silences[ledger.silences_len++];

    *s = (struct ledger_silence){ .host = host,
                                  .from_us = virtual_now_us(),
                                  .until_us = UINT64_MAX };
    return s;
}

uint32_t ledger_unfinished(const char *job, const struct ledger_run **ret)
{
    uint32_t len = 0;

    for (uint32_t i = ledger.runs_len; i-- > 0;) {
        const struct ledger_run *run = &ledger.runs[i];
        if (run->accepted_us != 0 && !run->completed && str_starts(str_of(run->job), job)) {
            *ret = run;
            len++;
        }
    }
    return len;
}

uint64_t ledger_last_end_us(const char *job, const struct ledger_run *before)
{
    for (uint32_t i = ledger.executions_len; i-- > 0;) {
        const struct virtual_execution *x = &ledger.executions[i];
        if (str_starts(str_of(x->argument), job) &&
            (before == NULL || ulid_ms(x->run) <= ulid_ms(before->id))) {
            return x->ended_us;
        }
    }
    return 0;
}

/* ---- exceptions ---- */

/* Does the silence, with the time `after_us` that follows it, touch that time? */
static bool touches(const struct ledger_silence *s, uint64_t after_us, uint64_t from_us,
                    uint64_t until_us)
{
    return s->from_us <= until_us &&
           (s->until_us == UINT64_MAX || s->until_us + after_us >= from_us);
}

static bool has_lease_ended(const struct virtual_execution *x, uint64_t at_us)
{
    for (uint32_t i = 0; i < ledger.silences_len; i++) {
        const struct ledger_silence *s = &ledger.silences[i];
        const uint64_t end_us = s->from_us + ledger.lease_us;
        if (!s->is_fenced && (s->host == NULL || s->host == x->host) && end_us <= s->until_us &&
            end_us <= at_us && touches(s, HEARD_US, x->began_us, x->ended_us)) {
            return true;
        }
    }
    return false;
}

/* host: NULL asks for splits only. */
static bool was_unreachable(const struct virtual_host *host, uint64_t from_us, uint64_t until_us)
{
    for (uint32_t i = 0; i < ledger.silences_len; i++) {
        const struct ledger_silence *s = &ledger.silences[i];
        if ((s->host == NULL || s->host == host) && touches(s, HEARD_US, from_us, until_us)) {
            return true;
        }
    }
    return false;
}

uint64_t ledger_clock_spread_us(void)
{
    int64_t least = INT64_MAX;
    int64_t most = INT64_MIN;

    for (uint32_t i = 0; i < virtual_hosts_len; i++) {
        least = virtual_hosts[i].wall_off_us < least ? virtual_hosts[i].wall_off_us : least;
        most = virtual_hosts[i].wall_off_us > most ? virtual_hosts[i].wall_off_us : most;
    }
    return (uint64_t)(most - least);
}

/* Did x start on a runner just before a full member went down? A runner stores no records, so that
 * member's may have been the only one. */
static bool is_start_in_last_moment(const struct virtual_execution *x,
                                    const struct ledger_silence *s)
{
    return x->host->is_runner && s->host != NULL && !s->host->is_runner &&
           s->from_us >= x->began_us && s->from_us - x->began_us <= LAZY_WRITE_US;
}

/* May the cluster have lost the start of `other` by at_us, or have only its time in a record? */
static bool may_miss_start(const struct ledger_limit *limit, const struct virtual_execution *other,
                           uint64_t at_us)
{
    uint32_t touched = 0;
    uint32_t silent = 0;

    for (uint32_t i = 0; i < ledger.silences_len; i++) {
        const struct ledger_silence *s = &ledger.silences[i];
        touched += touches(s, HEARD_US, other->began_us, at_us) ? 1 : 0;
        silent += touches(s, 0, at_us, at_us) ? 1 : 0;
        if (is_start_in_last_moment(other, s)) {
            return true;
        }
    }
    return silent >= REPLICAS ||
           (touched != 0 && at_us - other->began_us + ledger_clock_spread_us() >=
                                limit->period_s * (uint64_t)SECOND_US);
}

static bool is_excused(const struct ledger_limit *limit, const struct virtual_execution *other,
                       uint64_t at_us)
{
    const bool is_rate = limit->period_s != 0;

    return has_lease_ended(other, at_us) || (is_rate && may_miss_start(limit, other, at_us)) ||
           (is_rate && was_unreachable(NULL, other->began_us, at_us));
}

/* Each side of a split fires its schedules, and such a run may begin a while after the split. */
static bool may_be_fired_in_split(const struct virtual_execution *x)
{
    uint64_t first_us = x->began_us;

    for (uint32_t i = 0; i < ledger.executions_len; i++) {
        const struct virtual_execution *e = &ledger.executions[i];
        first_us = ulid_eq(e->run, x->run) && e->began_us < first_us ? e->began_us : first_us;
    }
    for (uint32_t i = 0; i < ledger.silences_len; i++) {
        const struct ledger_silence *s = &ledger.silences[i];
        if (s->host == NULL && !s->is_fenced &&
            touches(s, HEARD_US, first_us - HEARD_US, first_us)) {
            return true;
        }
    }
    return false;
}

/* ---- limits ---- */

static bool is_under(const struct ledger_limit *limit, const struct virtual_execution *x)
{
    return str_starts(str_of(x->argument), limit->jobs) && (!limit->per_key || run_of(x) != NULL);
}

/* Did `other` count against the limit when x began? x itself does. */
static bool counts_against(const struct ledger_limit *limit, const struct virtual_execution *other,
                           const struct virtual_execution *x)
{
    const uint64_t until_us = limit->period_s == 0
                                  ? other->ended_us
                                  : other->began_us + limit->period_s * (uint64_t)SECOND_US;

    return other->began_us <= x->began_us && x->began_us < until_us && is_under(limit, other) &&
           (!limit->per_key || run_of(other)->key == run_of(x)->key);
}

static void check_start(const struct ledger_limit *limit, const struct virtual_execution *x,
                        struct ledger_counts *counts)
{
    const struct virtual_execution *example = x;
    uint32_t all = 0;
    uint32_t counted = 0;
    char texts[2][TEXT_CAP];

    for (uint32_t i = 0; i < ledger.executions_len; i++) {
        const struct virtual_execution *other = &ledger.executions[i];
        if (!counts_against(limit, other, x)) {
            continue;
        }
        all++;
        const bool fired_twice = limit->of_schedule && !ulid_eq(other->run, x->run) &&
                                 (may_be_fired_in_split(other) || may_be_fired_in_split(x));
        if (!fired_twice && !is_excused(limit, other, x->began_us)) {
            counted++;
            example = other->began_us < example->began_us ? other : example;
        }
    }
    if (counted > limit->most) {
        virtual_check(false, "%s is number %u under a %s of %u%s; the first is %s",
                      describe(x, texts[0]), counted, limit->period_s != 0 ? "rate" : "limit",
                      limit->most, limit->per_key ? " for its key" : "",
                      describe(example, texts[1]));
    }
    counts->at_limit += all == limit->most ? 1 : 0;
    counts->excused += all > limit->most ? 1 : 0;
}

/* Any node may own the runs of an entry node that has left. */
static bool may_have_failed_over(const struct ledger_run *run, uint64_t until_us)
{
    bool may = was_unreachable(run->entry, run->submitted_us, until_us);

    for (uint32_t i = 0; i < virtual_hosts_len && virtual_node_is_down(run->entry); i++) {
        may = may || was_unreachable(&virtual_hosts[i], run->submitted_us, until_us);
    }
    return may;
}

static void check_order(const struct ledger_run *b, struct ledger_counts *counts)
{
    char ids[2][ULID_TEXT_CAP];

    for (const struct ledger_run *a = ledger.runs; a < b; a++) {
        const int64_t ahead_us = a->entry->wall_off_us - b->entry->wall_off_us;
        const uint64_t margin_us = SECOND_US + (ahead_us > 0 ? (uint64_t)ahead_us : 0);
        if (strcmp(a->job, b->job) != 0 || a->key != b->key || a->accepted_us == 0 ||
            a->accepted_us + margin_us > b->submitted_us) {
            continue;
        }
        if (a->began_us < b->began_us) {
            counts->ordered += a->began_us > b->accepted_us ? 1 : 0;
            continue;
        }
        virtual_check(may_have_failed_over(a, b->began_us),
                      "run %s of %s (at %s) begins at %llu ms, before the older run %s (at %s)",
                      ulid_format(b->id, ids[0]), b->job, b->entry->name,
                      (unsigned long long)b->began_us / 1000, ulid_format(a->id, ids[1]),
                      a->entry->name);
    }
}

void ledger_check_limit(const struct ledger_limit *limit, uint64_t from_us, uint64_t until_us,
                        struct ledger_counts *counts)
{
    for (uint32_t i = 0; i < ledger.executions_len; i++) {
        const struct virtual_execution *x = &ledger.executions[i];
        if (from_us <= x->prepared_us && x->began_us < until_us && is_under(limit, x)) {
            check_start(limit, x, counts);
        }
    }
    for (uint32_t i = 0; limit->ordered && i < ledger.runs_len; i++) {
        const struct ledger_run *run = &ledger.runs[i];
        if (run->accepted_us != 0 && strcmp(run->job, limit->jobs) == 0) {
            check_order(run, counts);
        }
    }
}

/* ---- each run ---- */

/* From that time on, `x` is not wanted any more because of `other`. */
static void check_stopped(const struct virtual_execution *x, const struct virtual_execution *other,
                          uint64_t since_us)
{
    char texts[2][TEXT_CAP];

    for (uint32_t i = 0; i < ledger.silences_len; i++) {
        const struct ledger_silence *s = &ledger.silences[i];
        since_us = s->from_us < x->ended_us && s->until_us > since_us ? s->until_us : since_us;
    }
    virtual_check(since_us > x->ended_us || x->ended_us - since_us < STOPPED_US,
                  "%s goes on in spite of %s", describe(x, texts[0]), describe(other, texts[1]));
}

/* Two executions of one run; `first` has ended first. */
static void check_pair(const struct virtual_execution *first, const struct virtual_execution *last)
{
    check_stopped(first, last, first->began_us > last->began_us ? first->began_us : last->began_us);
    if (first->completed && !ledger.was_replaced[first - ledger.executions] &&
        last->attempt < first->attempt && last->began_us < first->began_us) {
        check_stopped(last, first, first->ended_us);
    }
}

static void check_writes(const struct virtual_execution *x, const struct ledger_run *run)
{
    const char *dot = strchr(x->argument, '.');
    uint64_t version = 0;
    char text[TEXT_CAP];

    INSIST(dot != NULL && str_u64(str_of(dot + 1), &version) == 0);
    virtual_check(version >= run->version, "%s: version %u was confirmed before the submit at %s",
                  describe(x, text), run->version, run->entry->name);
    virtual_check(x->began_us >= run->resumed_us,
                  "%s: a pause was confirmed before the submit at %s", describe(x, text),
                  run->entry->name);
}

void ledger_check_runs(struct ledger_counts *counts)
{
    for (uint32_t i = 0; i < ledger.executions_len; i++) {
        const struct virtual_execution *x = &ledger.executions[i];
        const struct ledger_run *run = run_of(x);
        if (run != NULL) {
            check_writes(x, run);
        }
        for (uint32_t later = i + 1; later < ledger.executions_len; later++) {
            if (ulid_eq(ledger.executions[later].run, x->run)) {
                check_pair(x, &ledger.executions[later]);
            }
        }
    }
    counts->runs = ledger.runs_len;
    counts->executions = ledger.executions_len;
}
