/*
 * Detects sensors whose condition cannot be applied to their messages, such as `value > 80` with
 * the message {"value": 85}. Such a sensor would never fire. So the first such message is reported
 * in a row of the shared table, which is removed when a comparable message arrives.
 */
#include <stdio.h>

#include "agent/triggers/uv_triggers_internal.h"
#include "common/insist.h"
#include "common/mem.h"

enum {
    KEY_CAP = RUN_JOB_CAP + TRIGGER_NAME_MAX + 10,
    SENSORS_MAX = 20000,
    TOPIC_SHOWN_MAX = 80,
};

struct unparsable {
    bool judged, reported;
    /* "JOB/sensor:NAME", also in the shared table; the colon keeps it apart from schedules' rows */
    char key[KEY_CAP];
};

static struct str format_row_key(char dst[KEY_CAP], const char *job, const char *sensor)
{
    (void)snprintf(dst, KEY_CAP, "%s/sensor:%s", job, sensor);
    return str_of(dst);
}

static bool get_problem_row(const struct node *n, struct str key, struct table_row_view *row)
{
    return table_get(table_core(n->table), TABLE_SCHEDULE, STR(""), key, row);
}

static void delete_problem_row(struct node *n, struct str key)
{
    struct table_row_view row;

    if (get_problem_row(n, key, &row)) {
        (void)table_remove(n->table, TABLE_SCHEDULE, key, NULL, NULL, NULL);
    }
}

static struct unparsable *find_or_add_sensor(struct map *known, struct str key)
{
    struct unparsable *x = map_get(known, key);

    if (x == NULL) {
        x = mem_zalloc(sizeof *x);
        (void)str_copy(x->key, sizeof x->key, key);
        x = map_add(known, str_of(x->key), x) == 0 ? x : mem_free(x);
    }
    return x;
}

void triggers_init_parse_problems(struct map *known, uint64_t k0, uint64_t k1)
{
    map_init(known, SENSORS_MAX, k0, k1);
}

void triggers_free_parse_problems(struct map *known)
{
    struct unparsable *x;

    for (size_t i = 0; (x = map_next(known, &i)) != NULL;) {
        mem_free(x);
    }
    map_release(known);
}

void triggers_check_message_parsable(struct map *known, struct node *n, const char *job,
                                     const struct trigger_sensor_def *def, struct str topic,
                                     const struct json *const *values,
                                     struct trigger_when_work *work)
{
    char key[KEY_CAP];
    char text[TRIGGER_WHEN_FOUND_MAX + 2 * TOPIC_SHOWN_MAX];
    struct trigger_when_part part;
    struct unparsable *x = find_or_add_sensor(known, format_row_key(key, job, def->name));

    if (x == NULL || x->judged) {
        return;
    }
    if (trigger_is_condition_applicable(def->when, values, work, &part)) {
        x->judged = true;
        delete_problem_row(n, str_of(x->key));
    } else if (!x->reported && work->budget >= 0) {
        x->reported = true;
        topic = str_slice(topic, 0, TOPIC_SHOWN_MAX);
        topic.n = str_utf8_span(topic);
        (void)snprintf(text, sizeof text, "its condition cannot be evaluated for '%.*s': %s",
                       STR_ARG(topic), part.found);
        (void)triggers_write_row(n, TABLE_SCHEDULE, str_of(x->key), str_of(text), NULL, NULL, NULL);
    }
}

void triggers_clear_parse_problems(struct map *known, struct node *n,
                                   const struct trigger_entry *job)
{
    for (size_t i = 0; i < job->set->sensors_len; i++) {
        char key[KEY_CAP];
        (void)format_row_key(key, job->name, job->set->sensors[i].name);
        mem_free(map_remove(known, str_of(key)));
        delete_problem_row(n, str_of(key));
    }
}

bool triggers_write_parse_problem(const struct triggers_one *t, struct json_w *w)
{
    struct table_row_view row;
    char key[KEY_CAP];
    bool is = get_problem_row(t->node, format_row_key(key, t->job->name, t->common->name), &row);

    if (is) {
        json_kv_str(w, "problem", row.value);
    }
    return is;
}
