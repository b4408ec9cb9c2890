#include "agent/triggers/sensors/uv_client_id.h"

#include <inttypes.h>
#include <stdio.h>

#include "agent/cluster/uv_roster.h"
#include "common/rendezvous.h"

enum { TEXT_CAP = 32, ROW_MAX = 1024 };

static struct str format_row_key(const char *filter, char dst[TEXT_CAP])
{
    (void)snprintf(dst, TEXT_CAP, "mqtt-%016" PRIx64, rendezvous_key(str_of(filter)));
    return str_of(dst);
}

/* Returns the value of the filter's row; empty if it has none. */
static struct str read_row(const struct node *n, const char *filter)
{
    struct table_row_view row;
    char key[TEXT_CAP];

    return table_get(table_core(n->table), TABLE_SENSOR, STR(""), format_row_key(filter, key), &row)
               ? row.value
               : STR("");
}

static bool parse_number(struct str row, uint64_t *ret)
{
    struct str line;

    return str_split(&row, '\n', &line) && str_u64(line, ret) == 0;
}

uint64_t trigger_get_client_number(const struct node *n, const char *filter)
{
    uint64_t number = 0;

    return parse_number(read_row(n, filter), &number) ? number : rendezvous_key(str_of(filter));
}

struct str trigger_get_former_filters(const struct node *n, const char *filter)
{
    struct str rest = read_row(n, filter);
    struct str number;

    return str_split(&rest, '\n', &number) ? rest : STR("");
}

uint64_t trigger_choose_client_number(const struct node *n, const char *filter, int64_t revised_us)
{
    /* Not random, because two nodes may take themselves for the filter's owner for a moment.
     * A filter that returns in a later revision gets another number: its former session may belong
     * to another filter by then, or hold messages from the time in which no sensor had it. */
    const uint64_t facts[] = { rendezvous_key(str_of(filter)), (uint64_t)revised_us,
                               roster_hash_cluster_id(n) };
    const uint64_t stored = trigger_get_client_number(n, filter);

    return stored == facts[0] && cluster_supports_protocol(n, PROTOCOL_0_7)
               ? rendezvous_key((struct str){ (const char *)facts, sizeof facts })
               : stored;
}

bool trigger_is_session_passed_on(const struct node *n, const char *filter, uint64_t number)
{
    struct table_walk walk = { .type = TABLE_SENSOR };
    struct table_row_view row;
    char key[TEXT_CAP];
    const struct str own_key = format_row_key(filter, key);
    int64_t deleted_ms = 0;

    if (read_row(n, filter).n == 0 &&
        !table_deleted(table_core(n->table), TABLE_SENSOR, STR(""), own_key, &deleted_ms)) {
        return false; /* the filter never had a row, perhaps because the table is full */
    }
    while (table_next(table_core(n->table), &walk, &row)) {
        uint64_t other = 0;
        if (str_starts(row.key, "mqtt-") && !str_eq(row.key, own_key) &&
            parse_number(row.value, &other) && other == number) {
            return true;
        }
    }
    return false;
}

void trigger_store_client_number(struct node *n, const char *filter, uint64_t number)
{
    const uint64_t shared = rendezvous_key(str_of(filter));
    char key[TEXT_CAP];
    char value[TEXT_CAP];

    if (number != shared && trigger_get_client_number(n, filter) == shared &&
        !trigger_is_session_passed_on(n, filter, number)) {
        (void)snprintf(value, sizeof value, "%" PRIu64, number);
        (void)table_write(n->table, TABLE_SENSOR, format_row_key(filter, key), str_of(value), NULL,
                          NULL, NULL);
    }
}

void trigger_forget_client_number(struct node *n, const char *filter)
{
    char key[TEXT_CAP];

    (void)table_remove(n->table, TABLE_SENSOR, format_row_key(filter, key), NULL, NULL, NULL);
}

/* ---- on the node that applies a job ---- */

/* Returns the index of the set's first sensor with that filter, or SIZE_MAX. set may be NULL. */
static size_t find_first_sensor(const struct trigger_set *set, const char *filter)
{
    for (size_t i = 0; set != NULL && i < set->sensors_len; i++) {
        if (strcmp(set->sensors[i].mqtt, filter) == 0) {
            return i;
        }
    }
    return SIZE_MAX;
}

/* Does a sensor have the filter, if `set` has the triggers of `job`? */
static bool is_filter_in_use(const struct node *n, const char *filter, const char *job,
                             const struct trigger_set *set)
{
    const struct trigger_group *g = triggers_find_group(n, TRIGGER_SENSORS, true, filter);

    if (g != NULL) {
        LIST_EACH (l, &g->refs) {
            if (strcmp(LIST_ITEM(l, struct trigger_ref, link)->entry->name, job) != 0) {
                return true;
            }
        }
    }
    return find_first_sensor(set, filter) != SIZE_MAX;
}

/* Returns the filter that the sensor had before the edit, if that has a row and no sensor keeps
 * it; or NULL. */
static const char *find_replaced_filter(const struct node *n, const struct trigger_edit *edit,
                                        const struct trigger_sensor_def *sensor)
{
    for (size_t i = 0; edit->before != NULL && i < edit->before->sensors_len; i++) {
        const struct trigger_sensor_def *old = &edit->before->sensors[i];
        if (strcmp(old->common.id, sensor->common.id) == 0 &&
            find_first_sensor(edit->before, old->mqtt) == i && read_row(n, old->mqtt).n != 0 &&
            !is_filter_in_use(n, old->mqtt, edit->job->name, edit->now)) {
            return old->mqtt;
        }
    }
    return NULL;
}

/* Is sensor i the first in the cluster that has its filter? */
static bool has_new_filter(const struct node *n, const struct trigger_edit *edit, size_t i)
{
    const char *filter = edit->now->sensors[i].mqtt;

    return filter[0] != '\0' && find_first_sensor(edit->now, filter) == i &&
           !is_filter_in_use(n, filter, edit->job->name, edit->before);
}

static void pass_session_on(struct node *n, const char *from, const char *to)
{
    AUTO_BUF struct buf value = BUF_INIT(ROW_MAX);
    struct str older = trigger_get_former_filters(n, from);
    struct str line;
    char key[TEXT_CAP];

    (void)buf_addf(&value, "%" PRIu64 "\n%s", trigger_get_client_number(n, from), from);
    while (str_split(&older, '\n', &line) && value.len + 1 + line.n < ROW_MAX) {
        if (!str_eqs(line, to)) {
            (void)buf_addf(&value, "\n%.*s", STR_ARG(line));
        }
    }
    (void)table_write(n->table, TABLE_SENSOR, format_row_key(to, key), buf_str(&value), NULL, NULL,
                      NULL);
}

void triggers_begin_edit(struct node *n, const struct job *old, const struct job *job,
                         struct trigger_edit *ret)
{
    *ret = (struct trigger_edit){ .job = job };
    (void)triggers_parse(job, &ret->now, NULL);
    if (old != NULL && ret->now != NULL && ret->now->sensors_len != 0) {
        (void)triggers_parse(old, &ret->before, NULL);
    }
    table_begin_group(n->table);
    for (size_t i = 0; ret->now != NULL && i < ret->now->sensors_len; i++) {
        const struct trigger_sensor_def *sensor = &ret->now->sensors[i];
        if (!has_new_filter(n, ret, i)) {
            continue;
        }
        const char *replaced = find_replaced_filter(n, ret, sensor);
        if (replaced != NULL) {
            pass_session_on(n, replaced, sensor->mqtt);
        } else {
            trigger_store_client_number(
                n, sensor->mqtt, trigger_choose_client_number(n, sensor->mqtt, job->updated_us));
        }
    }
}

void triggers_end_edit(struct node *n, struct trigger_edit *edit, bool is_written)
{
    for (size_t i = 0; edit->now != NULL && i < edit->now->sensors_len; i++) {
        const struct trigger_sensor_def *sensor = &edit->now->sensors[i];
        if (!has_new_filter(n, edit, i)) {
            continue;
        }
        const char *replaced = find_replaced_filter(n, edit, sensor);
        if (!is_written) {
            trigger_forget_client_number(n, sensor->mqtt);
        } else if (replaced != NULL && read_row(n, sensor->mqtt).n != 0) {
            trigger_forget_client_number(n, replaced);
        }
    }
    table_end_group(n->table);
    trigger_set_unref(edit->before);
    trigger_set_unref(edit->now);
}
