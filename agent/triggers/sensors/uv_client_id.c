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

uint64_t trigger_get_client_number(const struct node *n, const char *filter)
{
    struct str rest = read_row(n, filter);
    struct str line;
    uint64_t number = 0;

    return str_split(&rest, '\n', &line) && str_u64(line, &number) == 0
               ? number
               : rendezvous_key(str_of(filter));
}

struct str trigger_get_former_filters(const struct node *n, const char *filter)
{
    struct str rest = read_row(n, filter);
    struct str number;

    return str_split(&rest, '\n', &number) ? rest : STR("");
}

uint64_t trigger_choose_client_number(const struct node *n, const struct trigger_group *g)
{
    const struct trigger_entry *job = LIST_ITEM(g->refs.next, struct trigger_ref, link)->entry;
    /* Not random, because two nodes may take themselves for the filter's owner for a moment.
     * A filter that returns in a later revision gets another number: its former session may belong
     * to another filter by then, or hold messages from the time in which no sensor had it. */
    const uint64_t facts[] = { rendezvous_key(str_of(g->text)), (uint64_t)job->updated_us,
                               roster_hash_cluster_id(n) };
    const uint64_t stored = trigger_get_client_number(n, g->text);

    return stored == facts[0] && cluster_supports_protocol(n, PROTOCOL_0_7)
               ? rendezvous_key((struct str){ (const char *)facts, sizeof facts })
               : stored;
}

void trigger_store_client_number(struct node *n, const char *filter, uint64_t number)
{
    const uint64_t shared = rendezvous_key(str_of(filter));
    char key[TEXT_CAP];
    char value[TEXT_CAP];

    if (number != shared && trigger_get_client_number(n, filter) == shared) {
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

void trigger_move_client_number(struct node *n, const char *from, const char *to)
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
    table_begin_group(n->table);
    if (read_row(n, from).n != 0 && read_row(n, to).n == 0) {
        (void)table_write(n->table, TABLE_SENSOR, format_row_key(to, key), buf_str(&value), NULL,
                          NULL, NULL);
    }
    trigger_forget_client_number(n, from);
    table_end_group(n->table);
}
