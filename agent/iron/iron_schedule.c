/* Converts a schedule between a client's request, its row in the shared table, and a response. */
#include <errno.h>

#include "agent/iron/iron.h"

enum { SECOND_US = 1000000, PRIORITY_STEP = 50 };
#define EVERY_MAX_S (UINT64_C(100) * 366 * 86400)

/* Sets s->start_us from "start_at" or the delay, in whole seconds, as the planner needs it. A
 * future time is rounded up, and "at once" is the current second. */
static int read_start(const struct json *o, int64_t now_us, struct iron_schedule *s, struct err *e)
{
    int64_t at_us = 0;
    const int rc = iron_read_time(o, "start_at", &at_us, e);

    if (at_us == 0 && s->options.delay_s != 0) {
        at_us = now_us + (int64_t)s->options.delay_s * SECOND_US;
    }
    s->options.delay_s = 0;
    if (at_us == s->start_us && at_us != 0) {
        return rc; /* unchanged: the client has sent back the time that it read */
    }
    if (at_us > now_us) {
        s->start_us = (at_us + SECOND_US - 1) / SECOND_US * SECOND_US;
    } else if (at_us != 0 || s->start_us == 0) {
        s->start_us = now_us / SECOND_US * SECOND_US;
    }
    return rc;
}

int iron_schedule_read(const struct json *o, int64_t now_us, struct iron_schedule *s, struct err *e)
{
    struct str name = STR("");
    int rc = iron_options_read(o, &s->options, e);

    rc = rc != 0 ? rc : iron_read_text(o, "name", JOB_IRON_NAME_MAX, &name, e);
    rc = rc != 0 ? rc : iron_read_count(o, "run_every", EVERY_MAX_S, &s->every_s, e);
    rc = rc != 0 ? rc : iron_read_count(o, "run_times", INT32_MAX, &s->times, e);
    rc = rc != 0 ? rc : iron_read_time(o, "end_at", &s->end_us, e);
    rc = rc != 0 ? rc : read_start(o, now_us, s, e);
    if (rc == 0 && s->every_s != 0 && s->every_s < IRON_EVERY_MIN_S) {
        return err_say(e, -EINVAL, "run_every: is %llu; the minimum is %d",
                       (unsigned long long)s->every_s, IRON_EVERY_MIN_S);
    }
    if (name.n != 0) {
        (void)str_copy(s->name, sizeof s->name, name);
    }
    s->created_us = s->created_us != 0 ? s->created_us : now_us;
    s->updated_us = now_us;
    return rc;
}

void iron_schedule_row(const struct iron_schedule *s, struct str payload, struct buf *out)
{
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_cstr(&w, "job", s->job);
    json_kv_cstr(&w, "project", s->project);
    json_kv_cstr(&w, "name", s->name);
    json_kv_int(&w, "priority", s->options.priority);
    json_kv_u64(&w, "timeout", s->options.timeout_s);
    json_kv_cstr(&w, "label", s->options.label);
    json_kv_cstr(&w, "cluster", s->options.cluster);
    json_kv_int(&w, "start_us", s->start_us);
    json_kv_int(&w, "end_us", s->end_us);
    json_kv_u64(&w, "every_s", s->every_s);
    json_kv_u64(&w, "times", s->times);
    json_kv_int(&w, "created_us", s->created_us);
    json_kv_int(&w, "updated_us", s->updated_us);
    json_kv_bool(&w, "cancelled", s->cancelled);
    if (s->deleted_code[0] != '\0') {
        json_kv_cstr(&w, "deleted_code", s->deleted_code);
    }
    json_kv_str(&w, "payload", payload);
    json_w_end(&w);
}

/* Reads a time from the row. Returns 0 for a value so large that adding an interval could overflow.
 */
static int64_t time_of(const struct json *row, const char *key)
{
    const uint64_t us = json_count(row, key);
    return us < (uint64_t)INT64_MAX / 2 ? (int64_t)us : 0;
}

int iron_schedule_parse(struct str id, const struct json *row, struct iron_schedule *ret)
{
    struct iron_schedule s = { .options = IRON_OPTIONS_INIT,
                               .start_us = time_of(row, "start_us"),
                               .end_us = time_of(row, "end_us"),
                               .every_s = json_count(row, "every_s"),
                               .times = json_count(row, "times"),
                               .created_us = time_of(row, "created_us"),
                               .updated_us = time_of(row, "updated_us") };

    (void)json_bool(json_get(row, "cancelled"), &s.cancelled);
    if (id.n != IRON_ID_LEN || str_copy(s.id, sizeof s.id, id) != 0 ||
        !job_name_ok(str_of(json_text(row, "job"))) ||
        str_copy(s.job, sizeof s.job, str_of(json_text(row, "job"))) != 0 ||
        str_copy(s.project, sizeof s.project, str_of(json_text(row, "project"))) != 0 ||
        str_copy(s.name, sizeof s.name, str_of(json_text(row, "name"))) != 0 ||
        str_copy(s.deleted_code, sizeof s.deleted_code, json_slice(row, "deleted_code")) != 0 ||
        iron_options_read(row, &s.options, NULL) != 0 || s.start_us == 0 ||
        s.every_s > EVERY_MAX_S) {
        return -EINVAL;
    }
    *ret = s;
    return 0;
}

void iron_schedule_write(struct json_w *w, const struct iron_project *p,
                         const struct iron_schedule *s, const struct iron_firings *firings,
                         const struct job *job, struct str payload)
{
    const struct iron_options *o = &s->options;
    const uint64_t times = s->every_s != 0 ? s->times : 1;
    const bool complete = !s->cancelled && firings->next_us == 0;
    const uint64_t code_timeout_s = job != NULL ? job->limits.timeout_ms / 1000 : 0;
    const int code_priority = job != NULL ? (int)(job->policy.priority / PRIORITY_STEP) : 0;
    char name[IRON_NAME_CAP];

    if (s->deleted_code[0] != '\0') {
        memcpy(name, s->deleted_code, sizeof name);
    } else {
        iron_code_name(p, s->job, job, name);
    }
    json_w_obj(w);
    json_kv_cstr(w, "id", s->id);
    json_kv_cstr(w, "project_id", p->id);
    json_kv_cstr(w, "code_name", name);
    json_kv_cstr(w, "name", s->name[0] != '\0' ? s->name : name);
    json_kv_cstr(w, "status", s->cancelled ? "cancelled" : complete ? "complete" : "scheduled");
    if (complete) {
        json_kv_cstr(w, "msg",
                     times != 0 && firings->count >= times ? "Ran max times." : "Reached end_at.");
    }
    json_kv_str(w, "payload", payload);
    iron_write_time(w, "start_at", s->start_us);
    iron_write_time(w, "next_start", firings->next_us);
    iron_write_time(w, "last_run_time", firings->last_us);
    iron_write_time(w, "end_at", s->end_us);
    json_kv_u64(w, "run_every", s->every_s);
    json_kv_u64(w, "run_times", times);
    json_kv_u64(w, "run_count", firings->count);
    json_kv_u64(w, "timeout", o->timeout_s != 0 ? o->timeout_s : code_timeout_s);
    json_kv_int(w, "priority", o->priority >= 0 ? o->priority : code_priority);
    json_kv_cstr(w, "cluster", o->cluster[0] != '\0' ? o->cluster : "default");
    json_kv_cstr(w, "label", o->label);
    iron_write_time(w, "created_at", s->created_us);
    iron_write_time(w, "updated_at",
                    firings->last_us > s->updated_us ? firings->last_us : s->updated_us);
    json_w_end(w);
}
