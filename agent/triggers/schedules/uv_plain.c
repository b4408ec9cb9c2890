/* Rewrites a document's schedules into plain cron syntax (plain.h), where possible. */

#include "agent/triggers/schedules/plain.h"
#include "agent/triggers/schedules/sys_zone.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/ids.h"
#include "common/mem.h"

/* Returns the schedule's time zone, or NULL if this node does not know it. */
static const struct trigger_zone *find_schedule_zone(const struct json *schedule)
{
    const struct trigger_zone *z = NULL;
    struct str name = STR("UTC");
    struct str cron;
    struct str first;

    if (!json_str(json_get(schedule, "time_zone"), &name) &&
        json_str(json_get(schedule, "cron"), &cron)) {
        cron = str_trim(cron);
        if (str_starts(cron, "CRON_TZ=") || str_starts(cron, "TZ=")) {
            (void)str_split(&cron, ' ', &first);
            name = str_slice(first, (size_t)str_find(first, '=') + 1, first.n);
        }
    }
    return trigger_zone_find(name, &z, NULL) == 0 ? z : NULL;
}

static void write_normalized_schedule(struct json_w *w, const struct json *schedule)
{
    const struct trigger_zone *z = find_schedule_zone(schedule);

    json_w_obj(w);
    JSON_EACH (m, schedule) {
        AUTO_BUF struct buf plain = BUF_INIT(JOB_TRIGGERS_MAX);
        const bool time = str_eqs(m->key, "start_at") || str_eqs(m->key, "end_at");
        struct str s;
        int64_t us;
        json_w_keystr(w, m->key);
        if (str_eqs(m->key, "cron") && json_str(m, &s)) {
            trigger_normalize_cron(s, z, &plain);
            json_w_str(w, buf_str(&plain));
        } else if (time && json_str(m, &s) && time_parse(s, &us) != 0 &&
                   trigger_parse_time_in_zone(s, z, &us)) {
            json_w_time(w, us);
        } else {
            json_w_value(w, m);
        }
        if (buf_error(&plain) != 0 && w->out->error == 0) {
            w->out->error = buf_error(&plain);
        }
    }
    json_w_end(w);
}

static void write_normalized_schedules(struct json_w *w, const struct json *list)
{
    json_w_arr(w);
    JSON_EACH (schedule, list) {
        if (schedule->type == JSON_OBJECT) {
            write_normalized_schedule(w, schedule);
        } else {
            json_w_value(w, schedule);
        }
    }
    json_w_end(w);
}

void triggers_normalize_schedules(struct job *job)
{
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_BUF struct buf text = BUF_INIT(JOB_TRIGGERS_MAX);
    struct json_w w;

    if (job->triggers == NULL ||
        json_parse(job->triggers, strlen(job->triggers), NULL, &doc, NULL) != 0 ||
        json_root(doc)->type != JSON_OBJECT) {
        return; /* leave the error for the triggers' parser to report */
    }
    json_w_begin(&w, &text);
    JSON_EACH (m, json_root(doc)) {
        json_w_keystr(&w, m->key);
        if (str_eqs(m->key, "schedules") && m->type == JSON_ARRAY) {
            write_normalized_schedules(&w, m);
        } else {
            json_w_value(&w, m);
        }
    }
    json_w_end(&w);
    if (buf_error(&text) == 0) {
        mem_free(job->triggers);
        job->triggers = buf_take(&text);
    }
}
