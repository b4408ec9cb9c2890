/* Sensors that start no runs, for the list of problems. */
#include "agent/triggers/uv_problems.h"

#include "agent/triggers/uv_triggers_internal.h"

enum { LISTED_MAX = 8192 };

/* Returns the trigger's members in GET /v1/triggers. */
static struct json_doc *describe_trigger(const struct triggers_one *t)
{
    AUTO_BUF struct buf text = BUF_INIT(LISTED_MAX);
    struct json_doc *doc = NULL;
    struct json_w w;

    json_w_begin(&w, &text);
    t->kind->list(t, &w);
    json_w_end(&w);
    (void)json_parse(text.data, text.len, NULL, &doc, NULL);
    return doc;
}

static void report_sensor_problem(const struct triggers_one *t, const struct problem_sink *sink)
{
    AUTO_JSON struct json_doc *doc = describe_trigger(t);
    const char *why = doc != NULL ? json_text(json_root(doc), "problem") : "";
    const struct problem p = { PROBLEM_SENSOR_BLOCKED, .subject = str_of(t->job->name),
                               .part = str_of(t->common->name) };

    if (why[0] != '\0' && !t->common->paused) {
        problem_report(sink, p, "%s is not started by its sensor %s: %s", t->job->name,
                       t->common->name, why);
    }
}

void triggers_report_sensor_problems(struct node *n, const struct problem_sink *sink)
{
    struct triggers_one t = { .node = n, .kind = &triggers_kind_sensors };

    for (size_t pos = 0; (t.job = map_next(&n->triggers->jobs, &pos)) != NULL;) {
        for (size_t i = 0; i < t.job->set->sensors_len; i++) {
            t.item = &t.job->set->sensors[i];
            t.common = &t.job->set->sensors[i].common;
            report_sensor_problem(&t, sink);
        }
    }
}
