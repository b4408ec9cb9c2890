#include "tests/lib/virtual_due.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "common/insist.h"
#include "common/mem.h"
#include "tests/lib/virtual_script.h"

enum {
    FIRINGS_MAX = 700000, /* a week of seconds */
    RECORDS_MAX = 2048,
    FAULTS_MAX = 16,
    SHOWN_MAX = 20,
    SLACK_US = 500000, /* the clocks' errors, and the time in which a node loads a document */
    DEADLINE_S = 60,
    CATCH_UP_MAX = 100,
};

/* A stored run. */
struct record {
    struct run run;
    const struct due_trigger *trigger; /* NULL: a client has submitted it */
    char name[DUE_KEY_CAP], key[DUE_KEY_CAP];
    int64_t first_us, last_us; /* of a missed range */
    uint64_t count;
};

/* When a node first reported a run, and an end. Two owners' ends of a run have a sighting each. */
struct sighting {
    struct ulid run;
    int64_t created_us, ended_us;
    int64_t stored_end_us; /* that end's time in the record; 0: the run had not ended */
};

struct due_trigger due_triggers[DUE_TRIGGERS_MAX];
size_t due_triggers_len;

static struct model {
    struct due_firing *firings;
    struct record *records;
    struct fault {
        int64_t from_us, to_us;
        bool lacks_image, is_split;
    } faults[FAULTS_MAX];
    struct sighting sightings[3 * RECORDS_MAX];
    size_t firings_len, records_len, faults_len, sightings_len, violations;
    bool is_answered;
} all;

void due_begin(void)
{
    all = (struct model){ .firings = mem_alloc(FIRINGS_MAX * sizeof *all.firings),
                          .records = mem_alloc(RECORDS_MAX * sizeof *all.records) };
    INSIST(all.firings != NULL && all.records != NULL);
    due_triggers_len = 0;
}

int64_t due_now_us(void)
{
    return virtual_wall_us(virtual_now_us());
}

int64_t due_get_skew_us(void)
{
    int64_t most_us = 0;

    for (uint32_t i = 0; i < virtual_hosts_len; i++) {
        most_us = MAX(most_us, llabs(virtual_hosts[i].wall_off_us));
    }
    return most_us / DUE_SECOND_US * DUE_SECOND_US;
}

/* Returns by how much a firing of the trigger may be early or late. */
static int64_t get_leeway_us(const struct due_trigger *t)
{
    return t->spec.kind == DUE_SCHEDULE ? due_get_skew_us() : 0;
}

const char *due_kind_name(enum due_kind kind)
{
    static const char *const names[] = { "schedule", "sensor", "hook", "after", "after", "after" };

    return names[kind];
}

const char *due_name(const struct due_trigger *t, const struct due_spec *spec)
{
    static char text[DUE_KEY_CAP];

    if (spec->kind >= DUE_AFTER) {
        return spec->kind == DUE_FAN_IN ? "left" : spec->prior;
    }
    (void)snprintf(text, sizeof text, spec->is_named ? "t%u" : "%u",
                   spec->is_named ? t->number : spec->position);
    return text;
}

/* Converts a time to the milliseconds that the log shows. */
static long long to_log_ms(int64_t us)
{
    return (us - virtual_wall_us(0)) / 1000;
}

__attribute__((format(printf, 2, 3))) static void report_violation(const struct due_trigger *t,
                                                                   const char *fmt, ...)
{
    static const char *const kinds[] = { "schedule", "sensor", "hook", "after", "fan-in", "then" };
    va_list ap;

    if (all.violations++ >= SHOWN_MAX) {
        return;
    }
    printf("     ");
    if (t != NULL) {
        printf("%s t%u of %s: ", kinds[t->spec.kind], t->number, t->spec.job);
    }
    va_start(ap, fmt);
    (void)vprintf(fmt, ap);
    va_end(ap);
    printf("\n");
}

/* ---- faults ---- */

void due_begin_fault(bool lacks_image)
{
    REQUIRE(all.faults_len < FAULTS_MAX);
    all.faults[all.faults_len++] =
        (struct fault){ .from_us = due_now_us(), .lacks_image = lacks_image };
}

void due_end_fault(void)
{
    all.faults[all.faults_len - 1].to_us = due_now_us();
}

void due_note_exit(const struct virtual_host *h, bool is_killed)
{
    for (struct due_trigger *t = due_triggers; t < due_triggers + due_triggers_len; t++) {
        for (struct due_reading *r = t->readings; r < t->readings + t->inputs; r++) {
            if (r->message.reader == h && r->exit_us == 0) {
                r->exit_us = virtual_now_us();
                r->is_killed = is_killed;
            }
        }
    }
}

void due_note_split(void)
{
    all.faults[all.faults_len - 1].is_split = true;
    for (struct due_trigger *t = due_triggers; t < due_triggers + due_triggers_len; t++) {
        for (struct due_reading *r = t->readings; r < t->readings + t->inputs; r++) {
            const struct virtual_host *h = r->message.reader;
            r->was_cut_before_spread |= h != NULL && h->is_offline && r->is_low &&
                                        virtual_now_us() < r->message.read_us + DUE_SECOND_US;
        }
    }
}

/* Returns until when a firing that is due at this time may be open. */
static int64_t find_settled_us(int64_t at_us)
{
    const int64_t settle_us = DUE_SETTLE_S * DUE_SECOND_US;

    for (const struct fault *f = all.faults; f < all.faults + all.faults_len; f++) {
        if (f->from_us < at_us + settle_us && f->to_us > at_us) {
            at_us = f->to_us;
        }
    }
    return at_us + settle_us;
}

static bool lacks_image(int64_t from_us, int64_t to_us)
{
    for (const struct fault *f = all.faults; f < all.faults + all.faults_len; f++) {
        if (f->lacks_image && f->from_us <= to_us + SLACK_US && f->to_us >= from_us - SLACK_US) {
            return true;
        }
    }
    return false;
}

static bool is_just_before_split(int64_t at_us)
{
    for (const struct fault *f = all.faults; f < all.faults + all.faults_len; f++) {
        if (f->is_split && at_us <= f->from_us && at_us > f->from_us - DUE_SECOND_US) {
            return true;
        }
    }
    return false;
}

/* ---- the history of a trigger ---- */

/* What may have been true of a trigger at some moment of a period. */
struct history {
    bool was_absent, was_paused, was_active, was_retimed;
    unsigned overlaps, catch_ups; /* sets of bits */
    unsigned delay_max_s, deadline_min_s, period_min_s;
};

static bool is_paused(const struct due_spec *s)
{
    return s->is_paused || s->is_job_paused || s->is_paused_by_document;
}

static bool has_same_times(const struct due_spec *a, const struct due_spec *b)
{
    return a->period_s == b->period_s && a->phase_s == b->phase_s;
}

static struct history read_history(const struct due_trigger *t, int64_t from_us, int64_t to_us)
{
    const struct due_version *end = t->versions + t->versions_len;
    const struct due_spec *previous = NULL;
    struct history h = { .was_absent = from_us < t->versions[0].answered_us + SLACK_US,
                         .deadline_min_s = DEADLINE_S };

    for (const struct due_version *v = t->versions; v < end; v++) {
        const struct due_spec *s = &v->spec;
        if (v->asked_us - SLACK_US > to_us ||
            (v + 1 < end && v[1].answered_us + SLACK_US < from_us)) {
            continue;
        }
        h.was_absent |= s->is_removed;
        h.was_paused |= !s->is_removed && is_paused(s);
        h.was_active |= !s->is_removed && !is_paused(s);
        h.was_retimed |= previous != NULL && !has_same_times(previous, s);
        h.overlaps |= BIT(s->overlap);
        h.catch_ups |= BIT(s->catch_up);
        if (s->jitter_s + s->for_s > h.delay_max_s) {
            h.delay_max_s = s->jitter_s + s->for_s;
        }
        if (s->deadline_s != 0 && s->deadline_s < h.deadline_min_s) {
            h.deadline_min_s = s->deadline_s;
        }
        if (previous == NULL || s->period_s < h.period_min_s) {
            h.period_min_s = s->period_s;
        }
        previous = s;
    }
    return h;
}

static int64_t find_closed_us(const struct due_firing *f)
{
    const int64_t leeway_us = get_leeway_us(f->trigger);
    const struct history h =
        read_history(f->trigger, f->at_us - leeway_us, find_settled_us(f->at_us + leeway_us));

    return find_settled_us(f->at_us + leeway_us + h.delay_max_s * DUE_SECOND_US);
}

static struct history read_open_history(const struct due_firing *f)
{
    return read_history(f->trigger, f->at_us - get_leeway_us(f->trigger), find_closed_us(f));
}

/* ---- the stored runs ---- */

static bool is_missed(const struct run *run)
{
    return run->reason == RUN_REASON_MISSED;
}

static struct sighting *find_or_add_sighting(const struct run *run)
{
    const int64_t stored_end_us = run_is_ended(run) ? run->ended_us : 0;
    int64_t created_us = due_now_us();
    struct sighting *s = all.sightings;

    for (; s < all.sightings + all.sightings_len; s++) {
        if (ulid_eq(s->run, run->id) && s->stored_end_us == stored_end_us) {
            return s;
        }
        created_us = ulid_eq(s->run, run->id) ? s->created_us : created_us;
    }
    virtual_check(all.sightings_len++ < ARRAY_LEN(all.sightings), "there are too many runs");
    *s = (struct sighting){ run->id, created_us, stored_end_us != 0 ? due_now_us() : 0,
                            stored_end_us };
    return s;
}

void due_note_run(const struct run *run)
{
    (void)find_or_add_sighting(run);
}

static void add_record(const struct run *run)
{
    static const char *const keys[RUN_TRIGGER_COUNT] = { [RUN_TRIGGER_SENSOR] = "topic",
                                                         [RUN_TRIGGER_HOOK] = "content_type",
                                                         [RUN_TRIGGER_AFTER] = "run" };
    AUTO_JSON struct json_doc *doc = NULL;
    struct record *r = all.records;

    while (r < all.records + all.records_len && !ulid_eq(r->run.id, run->id)) {
        r++;
    }
    if (r == all.records + all.records_len) {
        virtual_check(all.records_len++ < RECORDS_MAX, "there are too many runs");
    } else if (r->run.epoch >= run->epoch) {
        return;
    }
    *r = (struct record){ .run = *run };
    if (due_get_skew_us() != 0) {
        const struct sighting *s = find_or_add_sighting(run);
        r->run.created_us = s->created_us;
        r->run.ended_us = s->ended_us;
    }
    if (json_parse(run->cause, strlen(run->cause), NULL, &doc, NULL) != 0) {
        return;
    }
    const struct json *missed = json_get(json_root(doc), "missed");
    (void)str_copy(r->name, sizeof r->name, json_slice(json_root(doc), "trigger"));
    if (keys[run->trigger] != NULL) {
        (void)str_copy(r->key, sizeof r->key, json_slice(json_root(doc), keys[run->trigger]));
    }
    (void)time_parse(json_slice(missed, "first"), &r->first_us);
    (void)time_parse(json_slice(missed, "last"), &r->last_us);
    r->count = json_count(missed, "count");
}

static void on_found(void *arg, int status, struct job_store_found *found)
{
    virtual_check(status == 0 && !found->more, "a store has too many runs, or does not list them");
    for (size_t i = 0; i < found->n; i++) {
        add_record(&found->runs[i]);
    }
    all.is_answered = true;
}

static int compare_records(const void *a, const void *b)
{
    const struct run *x = &((const struct record *)a)->run;
    const struct run *y = &((const struct record *)b)->run;

    if (x->created_us != y->created_us) {
        return x->created_us < y->created_us ? -1 : 1;
    }
    return ulid_cmp(x->id, y->id);
}

static void read_records(void)
{
    static const struct run_filter filter = { .limit = JOB_STORE_LIST_MAX };

    all.records_len = 0;
    for (uint32_t i = 0; i < virtual_hosts_len; i++) {
        struct node *n = virtual_hosts[i].node;
        all.is_answered = false;
        job_store_find(n->store, &n->scope, &filter, NULL, on_found, NULL);
        SCRIPT_AWAIT(all.is_answered);
    }
    qsort(all.records, all.records_len, sizeof *all.records, compare_records);
}

bool due_is_at_rest(void)
{
    read_records();
    for (const struct record *r = all.records; r < all.records + all.records_len; r++) {
        if (!run_is_ended(&r->run) || find_settled_us(r->run.ended_us) > due_now_us()) {
            return false;
        }
    }
    return true;
}

/* ---- what is due ---- */

struct due_firing *due_add_firing(const struct due_trigger *t, const char *key, int64_t at_us)
{
    INSIST(all.firings_len < FIRINGS_MAX);
    struct due_firing *f = &all.firings[all.firings_len++];
    *f = (struct due_firing){ .trigger = t, .at_us = at_us };
    INSIST(str_copy(f->key, sizeof f->key, str_of(key)) == 0);
    return f;
}

static bool is_due_at(const struct due_trigger *t, int64_t at_us)
{
    const struct due_version *end = t->versions + t->versions_len;
    const int64_t slack_us = SLACK_US + get_leeway_us(t);

    for (const struct due_version *v = t->versions; v < end && !v->spec.is_removed; v++) {
        if (at_us / DUE_SECOND_US % v->spec.period_s == v->spec.phase_s &&
            at_us >= v->asked_us - slack_us &&
            (v + 1 == end || at_us <= v[1].answered_us + slack_us)) {
            return true;
        }
    }
    return false;
}

static void derive_times(const struct due_trigger *t, int64_t end_us)
{
    const int64_t leeway_us = get_leeway_us(t);
    const int64_t first_us = t->versions[0].asked_us / DUE_SECOND_US * DUE_SECOND_US - leeway_us;

    for (int64_t at_us = first_us; at_us <= end_us; at_us += DUE_SECOND_US) {
        if (is_due_at(t, at_us)) {
            const struct history h = read_history(t, at_us - leeway_us, at_us + leeway_us);
            struct due_firing *f = due_add_firing(t, "", at_us);
            f->is_optional = h.was_retimed;
            f->must_skip = !h.was_active;
        }
    }
}

/* Was the reader cut off, or did its process end before its first write, behind the one in
 * progress, was sent? */
static bool may_be_unsent(const struct due_reading *r)
{
    return r->message.was_reader_offline || r->was_cut_before_spread ||
           (r->exit_us != 0 && r->exit_us <= r->message.read_us + 3 * r->message.reader->disk_us);
}

/* What the model knows of a sensor on one topic. */
struct topic {
    bool may_be_spent; /* before the current series of high readings */
    bool has_fired;
    struct due_firing *firing; /* of that series */
};

static void derive_reading(const struct due_trigger *t, const struct due_reading *r,
                           struct topic *topic)
{
    const int64_t at_us = virtual_wall_us(r->message.read_us);
    const struct history h = read_history(t, at_us, at_us);
    /* A process that ends in order stores the reading, but the next owner lacks the state. */
    const bool may_be_lost =
        may_be_unsent(r) && (r->is_killed || (r->is_low && virtual_hosts_len > 1));
    const bool is_sure = !h.was_paused && !h.was_absent && !may_be_lost;

    if (!h.was_active) {
        return; /* a paused sensor reads no messages */
    }
    if (r->is_low) {
        topic->has_fired = topic->firing != NULL;
        topic->may_be_spent = topic->has_fired && !is_sure;
        topic->firing = NULL;
        return;
    }
    if (topic->firing != NULL && may_be_unsent(r - 1) &&
        r[-1].message.reader != r->message.reader) {
        due_add_firing(t, r->message.topic, at_us)->is_optional = true;
    }
    if (topic->firing == NULL) {
        topic->firing = due_add_firing(t, r->message.topic, at_us);
        topic->firing->is_optional = true;
        topic->firing->may_skip = topic->has_fired && t->spec.every_s != 0;
        topic->firing->may_be_uncounted = r->message.was_reader_offline;
    }
    if (topic->firing->is_optional) {
        const struct history open =
            read_history(t, at_us, find_settled_us(at_us + t->spec.for_s * DUE_SECOND_US));
        topic->firing->may_skip |= open.was_paused;
        topic->firing->is_optional = !is_sure || topic->may_be_spent || open.was_absent ||
                                     (open.was_paused && t->spec.for_s != 0);
    }
}

static void derive_readings(const struct due_trigger *t)
{
    struct topic topic = { .firing = NULL };

    for (const struct due_reading *r = t->readings; r < t->readings + t->inputs; r++) {
        if (r != t->readings && strcmp(r->message.topic, r[-1].message.topic) != 0) {
            topic = (struct topic){ .firing = NULL };
        }
        if (r->message.reader != NULL) {
            derive_reading(t, r, &topic);
        } else if (!t->spec.is_removed) {
            report_violation(t, "no node reads %s", r->message.topic);
        }
    }
}

static bool wants_end(enum due_on on, const struct run *run)
{
    if (on == DUE_ON_MISSED || is_missed(run)) {
        return on == DUE_ON_MISSED && is_missed(run);
    }
    return on == DUE_ON_ENDED || (on == DUE_ON_SUCCEEDED) == (run->state == RUN_SUCCEEDED);
}

static void derive_steps(const struct due_trigger *t)
{
    char id[ULID_TEXT_CAP];

    for (const struct record *r = all.records; r < all.records + all.records_len; r++) {
        if (strcmp(r->run.job, t->spec.prior) == 0 && wants_end(t->spec.on, &r->run)) {
            due_add_firing(t, ulid_format(r->run.id, id), r->run.ended_us)->may_be_repeated =
                r->run.epoch > 1 && is_just_before_split(r->run.ended_us) &&
                read_history(t, r->run.ended_us, r->run.ended_us).was_paused;
        }
    }
}

/* The clients submit "left" and "right" in turn. A pause may drop an end, so from then on the model
 * does not know which ends form a round. */
static void derive_rounds(const struct due_trigger *t)
{
    bool is_unknown = false;
    unsigned ends = 0;

    for (const struct record *r = all.records; r < all.records + all.records_len; r++) {
        if (strcmp(r->run.job, "left") != 0 && strcmp(r->run.job, "right") != 0) {
            continue;
        }
        is_unknown |= read_history(t, r->run.ended_us, find_settled_us(r->run.ended_us)).was_paused;
        if (++ends % 2 == 0 || is_unknown) {
            due_add_firing(t, "", r->run.ended_us)->is_optional = is_unknown;
        }
    }
}

static void derive_firings(int64_t end_us)
{
    for (const struct due_trigger *t = due_triggers; t < due_triggers + due_triggers_len; t++) {
        if (t->spec.kind == DUE_SCHEDULE) {
            derive_times(t, end_us);
        } else if (t->spec.kind == DUE_SENSOR) {
            derive_readings(t);
        } else if (t->spec.kind == DUE_FAN_IN) {
            derive_rounds(t);
        } else if (t->spec.prior != NULL) {
            derive_steps(t);
        }
    }
    for (struct due_firing *f = all.firings; f < all.firings + all.firings_len; f++) {
        const struct history h = read_open_history(f);
        if (f->trigger->spec.kind == DUE_HOOK) {
            f->may_skip = f->is_ignored && h.was_paused;
        } else {
            f->is_optional |= h.was_absent;
            f->may_skip |= h.was_paused || h.was_retimed;
        }
        f->must_skip |= !h.was_active || f->is_ignored;
    }
}

/* ---- which firing a run belongs to ---- */

static bool is_run_of(const struct record *r, const struct due_firing *f)
{
    const struct due_spec *s = &f->trigger->spec;

    if (s->kind == DUE_SCHEDULE && r->run.scheduled_us != f->at_us) {
        return false;
    }
    if (strcmp(s->job, r->run.job) != 0 ||
        strcmp(due_kind_name(s->kind), run_trigger_name((enum run_trigger)r->run.trigger)) != 0) {
        return false;
    }
    if (s->kind != DUE_AFTER && s->kind != DUE_THEN &&
        r->run.created_us < f->at_us - SLACK_US - get_leeway_us(f->trigger)) {
        return false;
    }
    return s->kind == DUE_FAN_IN || strcmp(r->key, f->key) == 0;
}

/* Two `after` triggers may share a name. Then the run's key tells them apart: it has the position
 * at which its trigger was created, unless that was taken. */
static bool has_step_key(const struct record *r, const struct due_firing *f)
{
    struct digest hash;
    char key[256];

    (void)snprintf(key, sizeof key, "after:%s:%u:%s", r->run.job,
                   f->trigger->versions[0].spec.position, f->key);
    digest_of(DIGEST_SHA256, key, strlen(key), &hash);
    return memcmp(hash.b, r->run.request_hash, sizeof r->run.request_hash) == 0;
}

/* Unnamed triggers swap their names, so several firings can fit a run. 0: this one does not. */
static unsigned rate_match(const struct record *r, const struct due_firing *f)
{
    const struct due_trigger *t = f->trigger;
    bool had_name = false;

    if (!is_run_of(r, f)) {
        return 0;
    }
    bool has_name = has_step_key(r, f);
    for (const struct due_version *v = t->versions; v < t->versions + t->versions_len; v++) {
        if (!v->spec.is_removed && strcmp(due_name(t, &v->spec), r->name) == 0) {
            had_name = true;
            has_name |= t->spec.kind < DUE_AFTER && v->revision == r->run.revision;
        }
    }
    if (!had_name) {
        return 0;
    }
    return 1U + 8U * (f->runs + f->ranges == 0 && !f->must_skip) + 4U * has_name +
           2U * !f->is_optional + !f->may_skip;
}

/* Does an outage explain the missed range that begins with this firing? */
static bool may_be_missed(const struct due_firing *first, const struct record *r)
{
    const int64_t skew_us = due_get_skew_us();
    const struct history h =
        read_history(first->trigger, first->at_us - skew_us, r->run.created_us);
    const int64_t late_us = h.deadline_min_s * DUE_SECOND_US;
    const int64_t age_us = r->run.created_us + skew_us - r->last_us;
    const int64_t kept = h.catch_ups == BIT(DUE_ALL) ? CATCH_UP_MAX : 1;

    if (find_closed_us(first) + skew_us < first->at_us + late_us ||
        r->run.created_us + skew_us < first->at_us + late_us) {
        return false;
    }
    return age_us >= kept * h.period_min_s * DUE_SECOND_US ||
           ((h.catch_ups & BIT(DUE_NONE)) != 0 && age_us >= late_us);
}

/* With clocks apart, the times of two revisions overlap. A range has those of one period. */
static bool is_in_range(const struct due_firing *f, const struct record *r)
{
    if (f->trigger != r->trigger || f->at_us < r->first_us || f->at_us > r->last_us) {
        return false;
    }
    if (get_leeway_us(f->trigger) == 0 || !f->is_optional || r->last_us == r->first_us) {
        return true;
    }
    return (f->at_us - r->first_us) * ((int64_t)r->count - 1) % (r->last_us - r->first_us) == 0;
}

static void match_range(const struct record *r)
{
    uint64_t count = 0;
    const struct due_firing *first = NULL;

    for (struct due_firing *f = all.firings; f < all.firings + all.firings_len; f++) {
        if (is_in_range(f, r)) {
            first = f->at_us == r->first_us ? f : first;
            f->ranges++;
            count++;
        }
    }
    if (count != r->count || first == NULL || r->last_us != r->run.scheduled_us) {
        report_violation(r->trigger, "a missed range has %llu times, but says %s",
                         (unsigned long long)count, r->run.cause);
    } else if (!may_be_missed(first, r)) {
        report_violation(r->trigger, "times are missed without need: %s", r->run.cause);
    }
}

static void check_reason(const struct record *r)
{
    const struct run *run = &r->run;
    char id[ULID_TEXT_CAP];

    if (run->started_us != 0 || run->state == RUN_LOST ||
        (run->state == RUN_CANCELLED &&
         (read_history(r->trigger, run->created_us, run->ended_us).overlaps & BIT(DUE_REPLACE)))) {
        return;
    }
    if (run->state != RUN_FAILED || run->detail[0] == '\0' ||
        !(is_missed(run) ||
          (run->reason == RUN_REASON_IMAGE && lacks_image(run->created_us, run->ended_us)))) {
        report_violation(r->trigger, "run %s has not started, for no good reason: %s, '%s'",
                         ulid_format(run->id, id), run_reason_name((enum run_reason)run->reason),
                         run->detail);
    }
}

static void match_record(struct record *r)
{
    struct due_firing *best = NULL;
    unsigned best_rate = 0;
    char id[ULID_TEXT_CAP];

    for (struct due_firing *f = all.firings; f < all.firings + all.firings_len; f++) {
        const unsigned rate = rate_match(r, f);
        if (rate > best_rate) {
            best = f;
            best_rate = rate;
        }
    }
    if (best == NULL) {
        report_violation(NULL, "%s of %s: run %s of %lld ms was not due: %s",
                         run_trigger_name((enum run_trigger)r->run.trigger), r->run.job,
                         ulid_format(r->run.id, id), to_log_ms(r->run.created_us), r->run.cause);
        return;
    }
    r->trigger = best->trigger;
    check_reason(r);
    if (is_missed(&r->run)) {
        match_range(r);
    } else {
        best->runs++;
    }
}

/* ---- the checks ---- */

static bool may_overlap(const struct due_firing *f)
{
    if ((read_open_history(f).overlaps & BIT(DUE_FORBID)) == 0) {
        return false;
    }
    for (const struct record *r = all.records; r < all.records + all.records_len; r++) {
        if (r->trigger == NULL) {
            continue;
        }
        /* A schedule that is deleted and created again may respect the runs of its predecessor. */
        const bool is_inherited = r->trigger->spec.kind == DUE_SCHEDULE &&
                                  strcmp(r->run.job, f->trigger->spec.job) == 0 &&
                                  r->trigger->spec.is_removed &&
                                  r->run.created_us < f->trigger->versions[0].answered_us;
        if ((r->trigger == f->trigger || is_inherited) && !is_missed(&r->run) &&
            r->run.scheduled_us < f->at_us &&
            find_settled_us(r->run.ended_us) >= f->at_us - due_get_skew_us()) {
            return true;
        }
    }
    return false;
}

static const char *judge_firing(const struct due_firing *f)
{
    if (f->runs + f->ranges > 1) {
        return f->ranges == 0 ? "has several runs" : "is missed, and has another run";
    }
    if (f->runs + f->ranges == 0) {
        return f->is_optional || f->may_skip || may_overlap(f) ? NULL : "has vanished";
    }
    return f->must_skip ? "has a run, although the trigger was paused or deleted" : NULL;
}

/* Sums up the firings of one trigger, or of all if t is NULL. */
static struct due_totals sum_firings(const struct due_trigger *t)
{
    struct due_totals sum = { .firings = 0 };

    for (const struct due_firing *f = all.firings; f < all.firings + all.firings_len; f++) {
        if (t != NULL && f->trigger != t) {
            continue;
        }
        const struct history h = read_open_history(f);
        if (h.was_active || h.was_paused) {
            sum.firings++;
            sum.runs += f->runs;
            sum.missed += f->ranges;
            sum.skipped += f->runs + f->ranges == 0 && !f->is_optional && !f->may_be_uncounted;
            sum.optional += f->runs + f->ranges == 0 && (f->is_optional || f->may_be_uncounted);
            sum.optional += f->runs != 0 && f->may_be_repeated;
        }
    }
    return sum;
}

static void check_count(const struct due_trigger *t, const struct json *entry, const char *member,
                        size_t least, size_t most)
{
    const uint64_t count = json_count(entry, member);

    if (count < least || count > most) {
        report_violation(t, "`%s` is %llu instead of %zu to %zu", member, (unsigned long long)count,
                         least, most);
    }
}

static void check_entry(const struct due_trigger *t, const struct json *entries)
{
    const struct due_totals sum = sum_firings(t);
    unsigned position = 0;

    JSON_EACH (entry, entries) {
        if (strcmp(json_text(entry, "job"), t->spec.job) != 0 ||
            strcmp(json_text(entry, "kind"), due_kind_name(t->spec.kind)) != 0 ||
            position++ != t->spec.position) {
            continue;
        }
        if (json_flag(entry, "paused") != is_paused(&t->spec)) {
            report_violation(t, "`paused` is wrong");
        }
        if (t->spec.kind == DUE_SCHEDULE) {
            check_count(t, entry, "fired", sum.runs, sum.runs);
            check_count(t, entry, "missed", sum.missed, sum.missed);
        }
        if (t->spec.kind != DUE_HOOK) {
            check_count(t, entry, "skipped", sum.skipped, sum.skipped + sum.optional);
        }
        return;
    }
    report_violation(t, "it is not listed");
}

static void on_listed(void *arg, const struct answer_error *error, struct str text)
{
    AUTO_JSON struct json_doc *doc = NULL;

    INSIST(error == NULL && json_parse(text.p, text.n, NULL, &doc, NULL) == 0);
    for (const struct due_trigger *t = due_triggers; t < due_triggers + due_triggers_len; t++) {
        if (!t->spec.is_removed && t->spec.kind != DUE_THEN) {
            check_entry(t, json_get(json_root(doc), "triggers"));
        }
    }
    all.is_answered = true;
}

struct due_totals due_check(int64_t end_us)
{
    read_records();
    derive_firings(end_us);
    for (struct record *r = all.records; r < all.records + all.records_len; r++) {
        if (r->run.trigger != RUN_TRIGGER_API) {
            match_record(r);
        }
    }
    for (const struct due_firing *f = all.firings; f < all.firings + all.firings_len; f++) {
        const char *violation = judge_firing(f);
        if (violation != NULL) {
            report_violation(f->trigger, "the firing '%s' of %lld ms %s", f->key,
                             to_log_ms(f->at_us), violation);
        }
    }
    for (uint32_t i = 0; i < virtual_hosts_len && all.violations == 0; i++) {
        all.is_answered = false;
        (void)virtual_be(&virtual_hosts[i]);
        triggers_list(virtual_hosts[i].node, STR(""), on_listed, NULL);
        (void)virtual_be(NULL);
        SCRIPT_AWAIT(all.is_answered);
    }
    virtual_check(all.violations == 0, "%zu violations", all.violations);
    struct due_totals totals = sum_firings(NULL);
    totals.runs = all.records_len;
    all.firings = mem_free(all.firings);
    all.records = mem_free(all.records);
    return totals;
}
