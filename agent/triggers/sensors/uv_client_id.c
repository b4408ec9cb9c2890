#include "agent/triggers/sensors/uv_client_id.h"

#include <inttypes.h>
#include <stdio.h>

#include "agent/cluster/uv_roster.h"
#include "common/rendezvous.h"

enum { TEXT_CAP = 32, ROW_MAX = 1024 };

static struct str format_row_key(const char *session, char dst[TEXT_CAP])
{
    (void)snprintf(dst, TEXT_CAP, "mqtt-%016" PRIx64, rendezvous_key(str_of(session)));
    return str_of(dst);
}

/* Returns the value of a row; empty if there is none. */
static struct str read_value(const struct node *n, struct str key)
{
    struct table_row_view row;

    return table_get(table_core(n->table), TABLE_SENSOR, STR(""), key, &row) ? row.value : STR("");
}

static struct str read_row(const struct node *n, const char *session)
{
    char key[TEXT_CAP];

    return read_value(n, format_row_key(session, key));
}

static bool parse_number(struct str row, uint64_t *ret)
{
    struct str line;

    return str_split(&row, '\n', &line) && str_u64(line, ret) == 0;
}

uint64_t trigger_get_client_number(const struct node *n, const char *session)
{
    uint64_t number = 0;

    return parse_number(read_row(n, session), &number) ? number : rendezvous_key(str_of(session));
}

struct str trigger_get_session_filters(const struct node *n, const char *session)
{
    struct str rest = read_row(n, session);
    struct str number;

    return str_split(&rest, '\n', &number) ? rest : STR("");
}

uint64_t trigger_choose_client_number(const struct node *n, const char *session, int64_t revised_us)
{
    /* Not random, because two nodes may take themselves for the session's owner for a moment.
     * A filter that returns in a later revision gets another number: its former session may hold
     * messages from the time in which no sensor had it. */
    const uint64_t facts[] = { rendezvous_key(str_of(session)), (uint64_t)revised_us,
                               roster_hash_cluster_id(n) };
    const uint64_t stored = trigger_get_client_number(n, session);

    return stored == facts[0] && cluster_supports_protocol(n, PROTOCOL_0_7)
               ? rendezvous_key((struct str){ (const char *)facts, sizeof facts })
               : stored;
}

/* Appends the lines that the row's value lacks, as far as they fit. */
static void append_new_lines(struct buf *value, struct str lines, const char *session)
{
    for (struct str line; str_split(&lines, '\n', &line) && value->len + 1 + line.n < ROW_MAX;) {
        struct str rest = buf_str(value);
        struct str other;
        bool is_listed = str_eqs(line, session);
        for ((void)str_split(&rest, '\n', &other); str_split(&rest, '\n', &other);) {
            is_listed = is_listed || str_eq(line, other);
        }
        if (!is_listed) {
            (void)buf_addf(value, "\n%.*s", STR_ARG(line));
        }
    }
}

void trigger_store_session(struct node *n, const char *session, uint64_t number, struct str filters)
{
    AUTO_BUF struct buf value = BUF_INIT(ROW_MAX);
    const struct str row = read_row(n, session);
    struct str older = trigger_get_session_filters(n, session);
    char key[TEXT_CAP];
    const uint64_t stored = trigger_get_client_number(n, session);
    const uint64_t shared = rendezvous_key(str_of(session));

    if (stored != number && stored != shared) {
        return;
    }
    (void)buf_addf(&value, "%" PRIu64, number);
    append_new_lines(&value, filters, session);
    append_new_lines(&value, older, session);
    if (row.n != 0 ? !str_eq(row, buf_str(&value))
                   : number != shared || str_find(buf_str(&value), '\n') >= 0) {
        (void)table_write(n->table, TABLE_SENSOR, format_row_key(session, key), buf_str(&value),
                          NULL, NULL, NULL);
    }
}

static struct str format_seen_key(const char *session, char dst[TEXT_CAP])
{
    (void)snprintf(dst, TEXT_CAP, "seen-%016" PRIx64, rendezvous_key(str_of(session)));
    return str_of(dst);
}

struct str trigger_get_seen_messages(const struct node *n, const char *session)
{
    char key[TEXT_CAP];

    return read_value(n, format_seen_key(session, key));
}

void trigger_store_seen_messages(struct node *n, const char *session, struct str seen)
{
    char key[TEXT_CAP];

    if (str_eq(seen, trigger_get_seen_messages(n, session))) {
        return;
    }
    if (seen.n != 0) {
        (void)table_write(n->table, TABLE_SENSOR, format_seen_key(session, key), seen, NULL, NULL,
                          NULL);
    } else {
        (void)table_remove(n->table, TABLE_SENSOR, format_seen_key(session, key), NULL, NULL, NULL);
    }
}

void trigger_forget_client_number(struct node *n, const char *session)
{
    char key[TEXT_CAP];

    trigger_store_seen_messages(n, session, STR(""));
    (void)table_remove(n->table, TABLE_SENSOR, format_row_key(session, key), NULL, NULL, NULL);
}

void triggers_prepare_sessions(struct node *n, const struct job *job)
{
    struct trigger_set *set = NULL;

    (void)triggers_parse(job, &set, NULL);
    for (size_t i = 0; set != NULL && i < set->sensors_len; i++) {
        const char *session = set->sensors[i].session;
        if (session[0] != '\0' && triggers_find_group(n, TRIGGER_SENSORS, true, session) == NULL) {
            trigger_store_session(
                n, session, trigger_choose_client_number(n, session, job->updated_us), STR(""));
        }
    }
    trigger_set_unref(set);
}
