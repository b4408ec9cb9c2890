/* Fires a trigger by hand, now or for a past time of a schedule (a backfill). */
#include <errno.h>

#include "agent/triggers/schedules/sys_zone.h"
#include "agent/triggers/schedules/times.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/sys/sys.h"

enum { BACKFILL_TIMES_MAX = 1000, DATE_LEN = 10, MINUTES_LEN = 16, SECOND_US = 1000000 };

/* Parses RFC 3339, whose seconds may be left out. A time without an offset is one of `zone`. A date
 * alone is the start of that day, or its end if is_end is set. */
static int parse_time(struct str s, const struct trigger_zone *zone, bool is_end, int64_t *ret_us,
                      struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(128);
    const struct str rest = str_slice(s, MINUTES_LEN, SIZE_MAX);
    const bool is_date = s.n == DATE_LEN;
    int64_t local_us;

    (void)buf_addstr(&text, str_slice(s, 0, MINUTES_LEN));
    if (is_date) {
        (void)buf_adds(&text, "T00:00");
    }
    (void)buf_adds(&text, str_starts(rest, ":") ? "" : ":00");
    (void)buf_addstr(&text, rest);
    if (time_parse(buf_str(&text), ret_us) == 0) {
        return 0;
    }
    if (buf_addc(&text, 'Z') != 0 || time_parse(buf_str(&text), &local_us) != 0) {
        return err_say(e, -EINVAL,
                       "'%.*s' is not a time such as 2026-03-01T02:30 (in the schedule's zone) or "
                       "2026-03-01T01:30:00Z",
                       STR_ARG(s));
    }
    const int64_t days = is_date && is_end ? 1 : 0;
    *ret_us = trigger_zone_resolve_local_time(zone, local_us / SECOND_US + days * 86400).first *
                  SECOND_US +
              local_us % SECOND_US - days;
    return 0;
}

/* Finds the zone of the schedule t, and parses the time at which a backfill begins. */
static int parse_backfill_start(const struct triggers_one *t, struct str text,
                                const struct trigger_zone **ret_zone, int64_t *ret_us,
                                struct err *e)
{
    const struct trigger_schedule *s = t->item;

    if (t->kind->run != RUN_TRIGGER_SCHEDULE) {
        return err_say(e, -EINVAL, "trigger '%s' is not a schedule, so it has no planned times",
                       t->common->name);
    }
    int rc = trigger_zone_find(str_of(s->zone), ret_zone, e);
    rc = rc == 0 ? parse_time(text, *ret_zone, false, ret_us, e) : rc;
    if (rc == 0 && (*ret_us <= 0 || *ret_us > sys_wall_us())) {
        return err_say(e, -EINVAL, "'%.*s' is not between 1970 and now", STR_ARG(text));
    }
    return rc;
}

static int write_backfill_times(const struct triggers_one *t, struct str from, struct str to,
                                struct buf *out, struct err *e)
{
    const int64_t now_us = sys_wall_us();
    const struct trigger_zone *zone = NULL;
    int64_t at_us = 0;
    int64_t to_us = 0;
    size_t count = 0;
    struct json_w w;

    if (parse_backfill_start(t, from, &zone, &at_us, e) != 0 ||
        parse_time(to, zone, true, &to_us, e) != 0) {
        return -EINVAL;
    }
    if (to_us < at_us) {
        return err_say(e, -EINVAL, "the range ends before it begins");
    }
    json_w_begin(&w, out);
    json_kv_arr(&w, "times");
    at_us--;
    while (trigger_find_next_occurrence(t->item, zone, at_us, &at_us) && at_us <= to_us &&
           at_us <= now_us) {
        if (++count > BACKFILL_TIMES_MAX) {
            return err_say(e, -EINVAL,
                           "the range covers more than %d scheduled times: end it before %s",
                           BACKFILL_TIMES_MAX, TIME_TEXT(at_us));
        }
        json_w_cstr(&w, TIME_TEXT(at_us));
    }
    json_w_end(&w);
    json_w_end(&w);
    return 0;
}

void triggers_list_past_schedule_times(struct node *n, struct str trigger, struct str from,
                                       struct str to, answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);
    struct triggers_one t;
    struct err e = { 0 };
    enum answer_code code = triggers_resolve_name(n, trigger, false, &t, &e);

    if (code == ANSWER_OK && write_backfill_times(&t, from, to, &q->text, &e) != 0) {
        code = ANSWER_INVALID_OPTIONS;
    }
    if (code != ANSWER_OK) {
        query_refuse(q, code, "%s", err_text(&e));
    } else {
        query_text(q);
    }
}

static int parse_planned_time(const struct triggers_one *t, struct str at, int64_t *ret_us,
                              struct err *e)
{
    const struct trigger_zone *zone = NULL;
    const int rc = parse_backfill_start(t, at, &zone, ret_us, e);

    if (rc == 0 && at.n == DATE_LEN) {
        return err_say(e, -EINVAL,
                       "'%.*s' has no time of day: add one, or use a range to cover the whole day",
                       STR_ARG(at));
    }
    return rc;
}

void triggers_fire_manually(struct node *n, const struct caller *caller, struct str trigger,
                            struct str at, const struct http1_head *head, struct str payload,
                            answer_run_fn *fn, void *arg)
{
    struct triggers_one t;
    struct err e = { 0 };
    enum answer_code code = triggers_resolve_name(n, trigger, false, &t, &e);
    int64_t planned_us = sys_wall_us();

    if (code == ANSWER_OK && at.n != 0 && parse_planned_time(&t, at, &planned_us, &e) != 0) {
        code = ANSWER_INVALID_OPTIONS;
    }
    if (code != ANSWER_OK) {
        triggers_refuse_request(n, code, err_text(&e), fn, arg);
        return;
    }
    enum run_trigger run = (enum run_trigger)t.kind->run;
    struct runs_submit_args s = { .job = str_of(t.job->name),
                                  .caller = *caller,
                                  .payload = payload.n != 0 ? payload
                                                            : trigger_get_payload_option(t.common),
                                  .document = trigger_get_run_overrides(t.common),
                                  .headers = head->headers,
                                  .headers_len = head->headers_len,
                                  .trigger = run,
                                  .cause = { .trigger = str_of(t.common->name) },
                                  .scheduled_us = run == RUN_TRIGGER_SCHEDULE ? planned_us : 0 };
    s.cause.trigger_id = str_of(run == RUN_TRIGGER_SCHEDULE ? t.common->id : "");
    runs_submit(n, &s, fn, arg);
}
